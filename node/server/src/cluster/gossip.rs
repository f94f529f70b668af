//! SWIM membership (Das, Gupta and Motivala, 2002) using foca, with encrypted datagrams. Gossip affects latency only:
//! ownership is decided in the object store.
//!
//! `keyring` encrypts, `seat` identifies a member, `thread` runs the event loop.

mod keyring;
mod seat;
mod thread;

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ownership::placement::MemberLiveness;
use featuregrid_protocol::ids::Nonce;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

pub use self::keyring::{KeyError, Keyring};
pub use self::seat::Seat;
use self::thread::Talker;

/// Seeds are resolved repeatedly, because the pods behind a name change.
const SEEDS_EVERY: Duration = Duration::from_secs(5);
/// The interval while no seed resolves to another node.
const SEEDS_EVERY_ALONE: Duration = Duration::from_millis(500);

/// Failure detection timing: a trade-off between fast detection and tolerance of stalls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// About a second; a process that stalls as long is suspected wrongly, which costs little.
    #[default]
    Fast,
    /// Two to three seconds, for noisy machines.
    Mid,
}

/// Called with all known members whenever the list changes.
pub type Listener = Box<dyn Fn(Vec<(Seat, MemberLiveness)>) + Send>;

pub struct Beginning {
    pub socket: UdpSocket,
    pub me: Seat,
    /// The cluster's genesis nonce. Datagrams of other clusters are dropped.
    pub grid: Nonce,
    pub keyring: Arc<Keyring>,
    /// `HOST:PORT` of the seed nodes; a name may resolve to several addresses.
    pub seeds: Vec<String>,
    pub profile: Profile,
    pub listener: Listener,
}

/// Resolved addresses of the seeds.
type Seeds = Arc<Mutex<Vec<SocketAddr>>>;

/// Runs gossip until dropped, then announces departure.
pub struct Gossip {
    talker: Option<Talker>,
    looking: JoinHandle<()>,
}

impl Gossip {
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(beginning: Beginning) -> std::io::Result<Self> {
        let found = Seeds::default();
        let names = beginning.seeds.clone();
        let own = beginning.me.address;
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

/// Resolves the seeds periodically.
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
        *found.lock() = addresses;
        tokio::time::sleep(if is_alone { SEEDS_EVERY_ALONE } else { SEEDS_EVERY }).await;
    }
}

#[cfg(test)]
mod tests;
