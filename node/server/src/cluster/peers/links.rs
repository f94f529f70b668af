//! One outgoing stream per peer, opened on first use. Sending never blocks; undeliverable messages are dropped.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::wire::peer::Sealed;
use featuregrid_protocol::wire::peer::peer_client::PeerClient;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;

use super::hearsay::Hearsay;
use super::message::{Said, Word};
use crate::cluster::gossip::Keyring;
use crate::tls::Dial;

/// Queue capacity per peer. Excess messages are dropped.
const WAITING_MAX: usize = 1024;
const CONNECT_MAX: Duration = Duration::from_secs(1);
const AGAIN: Duration = Duration::from_millis(100);

struct Line {
    address: SocketAddr,
    waiting: Sender<Sealed>,
}

pub(super) struct Links {
    runtime: Handle,
    hearsay: Arc<Hearsay>,
    keyring: Arc<Keyring>,
    dial: Dial,
    lines: Mutex<BTreeMap<NodeId, Line>>,
}

impl Links {
    pub(super) fn new(runtime: Handle, hearsay: Arc<Hearsay>, keyring: Arc<Keyring>, dial: Dial) -> Self {
        Self { runtime, hearsay, keyring, dial, lines: Mutex::default() }
    }

    /// Sends a message, best effort.
    pub(super) fn say(&self, to: NodeId, word: Word) {
        let (Some((from, grid)), Some(seat)) = (self.hearsay.me(), self.hearsay.seat(to)) else { return };
        let body = match codec::encode(&Said { from, word }) {
            Ok(message) => self.keyring.seal(grid, &message),
            Err(error) => return tracing::error!(%error, "cannot encode a message to another node"),
        };
        let mut lines = self.lines.lock();
        let line = lines.entry(to).or_insert_with(|| self.line(seat.address));
        if line.address != seat.address {
            *line = self.line(seat.address);
        }
        if line.waiting.try_send(Sealed { body }).is_err() {
            tracing::trace!(%to, "a message was dropped because the queue is full");
        }
    }

    fn line(&self, address: SocketAddr) -> Line {
        let (waiting, received) = channel(WAITING_MAX);
        self.runtime.spawn(carry(self.dial.clone(), address, received));
        Line { address, waiting }
    }
}

/// Forwards queued messages to one address, reconnecting as needed, until the queue is closed.
async fn carry(dial: Dial, address: SocketAddr, mut waiting: Receiver<Sealed>) {
    while let Some(first) = waiting.recv().await {
        if let Err(error) = stream(&dial, address, first, &mut waiting).await {
            tracing::debug!(%address, %error, "the connection to another node was lost");
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// One stream; ends when it breaks.
async fn stream(dial: &Dial, address: SocketAddr, first: Sealed, waiting: &mut Receiver<Sealed>) -> anyhow::Result<()> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(CONNECT_MAX).tcp_nodelay(true);
    let mut client = PeerClient::new(dial.connect(&endpoint).await?);
    let (carried, stream) = channel(WAITING_MAX);
    carried.send(first).await?;
    let speaking = client.speak(ReceiverStream::new(stream));
    let pumping = async {
        while let Some(message) = waiting.recv().await {
            if carried.send(message).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        spoken = speaking => { spoken?; }
        () = pumping => {}
    }
    Ok(())
}
