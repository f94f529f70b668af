//! SWIM membership (Das, Gupta and Motivala, 2002) using foca, with encrypted datagrams. Gossip affects latency only:
//! ownership is decided in the object store.
//!
//! `keyring` encrypts, `member_id` identifies a member, `thread` runs the event loop.

mod keyring;
mod member_id;
mod thread;

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ownership::placement::MemberLiveness;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind, ThreadHandle};
use featuregrid_protocol::ids::Nonce;
use parking_lot::Mutex;

pub use self::keyring::{ClusterKeyring, MessageLoss};
pub use self::member_id::MemberId;
use self::thread::GossipLoop;

/// Seeds are resolved repeatedly, because the pods behind a name change.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while no seed resolves to another node.
const RESOLVE_INTERVAL_ALONE: Duration = Duration::from_millis(500);

/// Failure detection timing: a trade-off between fast detection and tolerance of stalls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GossipProfile {
    /// Detects a failure in about a second. A process that stalls as long is wrongly suspected, which costs little.
    #[default]
    Fast,
    /// Detects a failure in two to three seconds, for noisy machines.
    Mid,
}

/// Called with all known members whenever the list changes.
pub type MembershipListener = Box<dyn Fn(Vec<(MemberId, MemberLiveness)>) + Send>;

pub struct GossipSettings {
    pub socket: UdpSocket,
    pub me: MemberId,
    /// The random number in the cluster's first control entry, which identifies the cluster. Datagrams of other
    /// clusters are dropped.
    pub cluster: Nonce,
    pub keyring: Arc<ClusterKeyring>,
    /// `HOST:PORT` of the seed nodes; a name may resolve to several addresses.
    pub seeds: Vec<String>,
    pub profile: GossipProfile,
    pub listener: MembershipListener,
}

/// Resolved addresses of the seeds.
type Seeds = Arc<Mutex<Vec<SocketAddr>>>;

/// Runs gossip until dropped, then announces departure.
pub struct GossipService {
    thread: ThreadHandle,
    _resolver: TaskHandle,
}

impl GossipService {
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(settings: GossipSettings) -> std::io::Result<Self> {
        let found = Seeds::default();
        let names = settings.seeds.clone();
        let own_address = settings.me.address;
        let resolver = tasks::spawn(TaskKind::Seeds, Arc::clone(&found), move |found| {
            resolve_seeds(names.clone(), own_address, found)
        });

        let run = move |cancellation: &_| GossipLoop::new(settings, found).run(cancellation);
        Ok(Self { thread: tasks::spawn_thread_once(TaskKind::Gossip, run)?, _resolver: resolver })
    }
}

impl Drop for GossipService {
    fn drop(&mut self) {
        self.thread.join();
    }
}

/// Resolves the seeds periodically.
async fn resolve_seeds(names: Vec<String>, own_address: SocketAddr, found: Seeds) {
    loop {
        let mut addresses = Vec::new();
        for name in &names {
            match tokio::net::lookup_host(name).await {
                Ok(all) => addresses.extend(all.filter(|address| *address != own_address)),
                // A headless service has no name before its first pod.
                Err(error) => tracing::debug!(name, %error, "cannot resolve a seed"),
            }
        }

        let is_alone = addresses.is_empty();
        *found.lock() = addresses;
        tokio::time::sleep(if is_alone { RESOLVE_INTERVAL_ALONE } else { RESOLVE_INTERVAL }).await;
    }
}

#[cfg(test)]
mod tests;
