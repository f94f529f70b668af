//! The client for forwarded reads, format levels, sinks, backfills and snapshots.
//! All messages are encrypted with the cluster's keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, NodeId, Nonce};
use featuregrid_protocol::limits::OBJECT_BYTES_MAX;
use featuregrid_protocol::wire::peer::Sealed;
use featuregrid_protocol::wire::peer::peer_client::PeerClient;
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};

use super::membership::Membership;
use super::message::SupportedLevel;
use super::message::{SinkQuery, SinkStatuses, SnapshotSizes};
use crate::cluster::gossip::ClusterKeyring;
use crate::routing::{RemoteReply, RemoteRequest};
use crate::tls::NodeDialer;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Keepalive interval and timeout: an unresponsive connection is closed after twice this.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a message, including encryption overhead.
pub(super) const MESSAGE_BYTES_MAX: usize = OBJECT_BYTES_MAX + (64 << 10);

pub(super) struct PeerReadClient {
    membership: Arc<Membership>,
    keyring: Arc<ClusterKeyring>,
    dialer: NodeDialer,
    channels: Mutex<BTreeMap<NodeId, (SocketAddr, PeerClient<Channel>)>>,
}

impl PeerReadClient {
    pub(super) fn new(membership: Arc<Membership>, keyring: Arc<ClusterKeyring>, dialer: NodeDialer) -> Self {
        Self { membership, keyring, dialer, channels: Mutex::default() }
    }

    /// Sends a request; `None` if it fails or the deadline passes.
    pub(super) async fn send(&self, node: NodeId, request: &RemoteRequest, deadline: Instant) -> Option<RemoteReply> {
        let answered = tokio::time::timeout_at(deadline.into(), self.try_send(node, request)).await.ok()?;
        answered
            .inspect(|_| self.membership.unresponsive_nodes().record_reply(&node))
            .inspect_err(|error| tracing::debug!(%node, %error, "a node did not answer"))
            .ok()
    }

    async fn try_send(&self, node: NodeId, request: &RemoteRequest) -> anyhow::Result<RemoteReply> {
        let (_, cluster) = self.membership.me().ok_or_else(|| anyhow::anyhow!("this node is still starting"))?;
        let body = self.keyring.seal(cluster, &codec::encode(request)?);
        let Sealed { body } = self.client(node)?.ask(Sealed { body }).await?.into_inner();
        self.open(cluster, &body)
    }

    pub(super) async fn level(&self, incarnation: Incarnation) -> anyhow::Result<SupportedLevel> {
        let (_, cluster) = self.membership.me().ok_or_else(|| anyhow::anyhow!("this node is still starting"))?;
        let body = self.keyring.seal(cluster, &[]);
        match self.client(incarnation.node)?.level(Sealed { body }).await {
            Ok(reply) => self.open(cluster, &reply.into_inner().body),
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                Ok(SupportedLevel { incarnation, newest: FormatLevel::ONE })
            }
            Err(status) => anyhow::bail!("{}", status.message()),
        }
    }

    pub(super) async fn sinks(&self, node: NodeId, query: &SinkQuery) -> anyhow::Result<SinkStatuses> {
        let (_, cluster) = self.membership.me().ok_or_else(|| anyhow::anyhow!("this node is still starting"))?;
        let body = self.keyring.seal(cluster, &codec::encode(query)?);
        self.open(cluster, &self.client(node)?.sinks(Sealed { body }).await?.into_inner().body)
    }

    pub(super) async fn backfill(&self, node: NodeId) -> anyhow::Result<BackfillProgress> {
        let (_, cluster) = self.membership.me().ok_or_else(|| anyhow::anyhow!("this node is still starting"))?;
        let body = self.keyring.seal(cluster, &[]);
        self.open(cluster, &self.client(node)?.backfill(Sealed { body }).await?.into_inner().body)
    }

    pub(super) async fn snapshots(&self, node: NodeId) -> anyhow::Result<SnapshotSizes> {
        let (_, cluster) = self.membership.me().ok_or_else(|| anyhow::anyhow!("this node is still starting"))?;
        let body = self.keyring.seal(cluster, &[]);
        self.open(cluster, &self.client(node)?.snapshots(Sealed { body }).await?.into_inner().body)
    }

    fn open<T: StoredRecord>(&self, cluster: Nonce, body: &[u8]) -> anyhow::Result<T> {
        let opened = self.keyring.open(cluster, body).ok_or_else(|| {
            anyhow::anyhow!("the message is not encrypted with a key of this cluster; check gossip.keys")
        })?;
        Ok(codec::decode(&opened)?)
    }

    /// The client for a node. It connects on first use and reconnects after failures.
    fn client(&self, node: NodeId) -> anyhow::Result<PeerClient<Channel>> {
        let address =
            self.membership.member_id(node).ok_or_else(|| anyhow::anyhow!("the node is not a cluster member"))?.address;
        let mut channels = self.channels.lock();
        if let Some((_, client)) = channels.get(&node).filter(|(known, _)| *known == address) {
            return Ok(client.clone());
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_INTERVAL)
            .tcp_nodelay(true);
        let client = PeerClient::new(self.dialer.connect_lazy(&endpoint)).max_decoding_message_size(MESSAGE_BYTES_MAX);
        channels.insert(node, (address, client.clone()));
        Ok(client)
    }
}
