//! One outgoing stream per peer, opened on first use. Sending never blocks; undeliverable messages are dropped.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::wire::peer::Sealed;
use featuregrid_protocol::wire::peer::peer_client::PeerClient;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;

use super::membership::Membership;
use super::message::{Envelope, PeerMessage};
use crate::cluster::gossip::ClusterKeyring;
use crate::tls::NodeDialer;

/// Queue capacity per peer. Excess messages are dropped.
const WAITING_MAX: usize = 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay is constant, because a restarted node must receive heartbeats before its peer discovery times out.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

struct PeerLink {
    address: SocketAddr,
    queue: Sender<Sealed>,
}

pub(super) struct PeerLinks {
    runtime: Handle,
    membership: Arc<Membership>,
    keyring: Arc<ClusterKeyring>,
    dialer: NodeDialer,
    links: Mutex<BTreeMap<NodeId, PeerLink>>,
}

impl PeerLinks {
    pub(super) fn new(
        runtime: Handle,
        membership: Arc<Membership>,
        keyring: Arc<ClusterKeyring>,
        dialer: NodeDialer,
    ) -> Self {
        Self { runtime, membership, keyring, dialer, links: Mutex::default() }
    }

    /// Sends a message, best effort.
    pub(super) fn send(&self, to: NodeId, message: PeerMessage) {
        let Some((from, cluster)) = self.membership.me() else { return };
        let Some(member_id) = self.membership.member_id(to) else { return };
        let body = match codec::encode(&Envelope { from, message }) {
            Ok(encoded) => self.keyring.seal(cluster, &encoded),
            Err(error) => return tracing::error!(%error, "cannot encode a message to another node"),
        };

        let mut links = self.links.lock();
        // Before adding a link, drop those of nodes that are no longer members.
        if !links.contains_key(&to) {
            links.retain(|node, _| self.membership.member_id(*node).is_some());
        }
        let link = links.entry(to).or_insert_with(|| self.open_link(member_id.address));
        if link.address != member_id.address {
            *link = self.open_link(member_id.address);
        }

        if link.queue.try_send(Sealed { body }).is_err() {
            tracing::trace!(%to, "a message was dropped because the queue is full");
        }
    }

    fn open_link(&self, address: SocketAddr) -> PeerLink {
        let (queue, received) = channel(WAITING_MAX);
        let _context = self.runtime.enter();
        let dialer = self.dialer.clone();
        let run = move |received| run_link(dialer.clone(), address, received);
        // The receiver is shared behind a mutex, so that it survives a restart of the task.
        tasks::spawn(TaskKind::PeerLink, Arc::new(tokio::sync::Mutex::new(received)), run).detach();
        PeerLink { address, queue }
    }
}

/// Forwards queued messages to one address, reconnecting as needed, until the queue is closed.
async fn run_link(dialer: NodeDialer, address: SocketAddr, queue: Arc<tokio::sync::Mutex<Receiver<Sealed>>>) {
    let mut queue = queue.lock().await;
    while let Some(first) = queue.recv().await {
        if let Err(error) = stream(&dialer, address, first, &mut queue).await {
            tracing::debug!(%address, %error, "the connection to another node was lost");
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

/// Opens one stream and forwards messages until the stream breaks or the queue is closed.
async fn stream(
    dialer: &NodeDialer,
    address: SocketAddr,
    first: Sealed,
    queue: &mut Receiver<Sealed>,
) -> anyhow::Result<()> {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true);
    let mut client = PeerClient::new(dialer.connect(&endpoint).await?);

    // The call consumes its input stream, but `queue` must outlive a broken connection. So each call gets a channel of
    // its own, into which the messages are moved.
    let (outgoing, stream) = channel(WAITING_MAX);
    outgoing.send(first).await?;
    let call = client.speak(ReceiverStream::new(stream));
    let pumping = async {
        while let Some(message) = queue.recv().await {
            if outgoing.send(message).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        result = call => { result?; }
        () = pumping => {}
    }
    Ok(())
}
