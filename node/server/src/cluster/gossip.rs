//! Who else is there: SWIM membership (Das, Gupta and Motivala, 2002) by foca, on a thread of its own, every datagram sealed.
//! Knows no range and no claim: what it says is hearsay, and costs time where it is wrong.

mod keyring;
mod seat;
mod thread;

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use featuregrid_actors::ownership::placement::Liveness;
use featuregrid_protocol::ids::Nonce;
use tokio::task::JoinHandle;

pub use self::keyring::{KeyError, Keyring};
pub use self::seat::Seat;
use self::thread::Talker;

/// Seeds are looked up again this often: pods come and go behind one name.
const SEEDS_EVERY: Duration = Duration::from_secs(5);
/// The same while nobody is known.
const SEEDS_EVERY_ALONE: Duration = Duration::from_millis(500);

/// How soon a silent node is held to be dead, and how patient that is with stalls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// About a second; a process that stalls as long is suspected wrongly, which costs little.
    #[default]
    Fast,
    /// Two to three seconds, for noisy machines.
    Mid,
}

/// Told of everybody that is heard of, whenever that changes.
pub type Listener = Box<dyn Fn(Vec<(Seat, Liveness)>) + Send>;

/// What gossip is begun with.
pub struct Beginning {
    /// Where datagrams come and go.
    pub socket: UdpSocket,
    /// This node.
    pub me: Seat,
    /// The grid: datagrams of others are dropped.
    pub grid: Nonce,
    /// Seals them.
    pub keyring: Arc<Keyring>,
    /// `HOST:PORT` of nodes that may know others; a name may stand for many.
    pub seeds: Vec<String>,
    /// How patient it is.
    pub profile: Profile,
    /// Who is told.
    pub listener: Listener,
}

/// Addresses behind the seeds' names.
type Seeds = Arc<Mutex<Vec<SocketAddr>>>;

/// Gossips until it is dropped; then says goodbye.
pub struct Gossip {
    talker: Option<Talker>,
    looking: JoinHandle<()>,
}

impl Gossip {
    /// Begins. To be called within a tokio runtime.
    ///
    /// # Errors
    /// When the system has no thread left.
    pub fn start(beginning: Beginning) -> std::io::Result<Self> {
        let found = Seeds::default();
        let (names, own) = (beginning.seeds.clone(), beginning.me.address);
        let looking = tokio::runtime::Handle::current().spawn(look_up(names, own, Arc::clone(&found)));
        Ok(Self { talker: Some(Talker::start(beginning, found)?), looking })
    }
}

impl Drop for Gossip {
    fn drop(&mut self) {
        self.looking.abort();
        drop(self.talker.take());
    }
}

/// Looks the seeds' names up, again and again.
async fn look_up(names: Vec<String>, own: SocketAddr, found: Seeds) {
    loop {
        let mut addresses = Vec::new();
        for name in &names {
            match tokio::net::lookup_host(name).await {
                Ok(all) => addresses.extend(all.filter(|address| *address != own)),
                // A headless service has no name before its first pod.
                Err(error) => tracing::debug!(name, %error, "cannot resolve a seed"),
            }
        }
        let is_alone = addresses.is_empty();
        *found.lock().unwrap_or_else(PoisonError::into_inner) = addresses;
        tokio::time::sleep(if is_alone { SEEDS_EVERY_ALONE } else { SEEDS_EVERY }).await;
    }
}

#[cfg(test)]
mod tests;
