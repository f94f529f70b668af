//! The client for requests to other nodes: forwarded reads, and queries about format levels, sinks, backfills,
//! snapshots, usage, leases and erased keys. All messages are encrypted with the cluster's keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_actors::sinks::SinkStatus;
use featuregrid_erasure::ErasureFindings;
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, NodeId, Nonce};
use featuregrid_protocol::limits::{OBJECT_BYTES_MAX, READ_MESSAGE_BYTES_MAX};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::usage::UsageRecord;
use featuregrid_protocol::wire::peer::Sealed;
use featuregrid_protocol::wire::peer::peer_client::PeerClient;
use parking_lot::Mutex;
use tonic::Response;
use tonic::transport::{Channel, Endpoint};

use super::membership::Membership;
use super::message::{
    LeaseBytes, LeaseQuery, NodeFindings, SearchedKeys, SinkQuery, SinkStatuses, SnapshotSizes, SupportedLevel,
};
use crate::cluster::gossip::ClusterKeyring;
use crate::routing::{ReadError, RemoteReply, RemoteRequest, TableReply, TableRequest};
use crate::tls::NodeDialer;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Keepalive interval and timeout: an unresponsive connection is closed after twice this.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a request, including encryption overhead.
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
        match answered {
            Ok(reply) => {
                self.membership.unresponsive_nodes().record_reply(&node);
                Some(reply)
            }
            Err(error) => {
                tracing::debug!(%node, %error, "a node did not answer");
                None
            }
        }
    }

    async fn try_send(&self, node: NodeId, request: &RemoteRequest) -> anyhow::Result<RemoteReply> {
        match self.grpc(node)?.ask(self.seal(&codec::encode(request)?)?).await {
            // The message is too large, which neither another node nor a retry would fix.
            Err(status) if status.code() == tonic::Code::OutOfRange => Ok(RemoteReply::Refused(ReadError::TooLarge)),
            reply => self.open(reply?),
        }
    }

    fn cluster(&self) -> anyhow::Result<Nonce> {
        let (_, cluster) = self.membership.me().context("this node is still starting")?;
        Ok(cluster)
    }

    fn seal(&self, request: &[u8]) -> anyhow::Result<Sealed> {
        Ok(self.seal_for(self.cluster()?, request))
    }

    fn seal_for(&self, cluster: Nonce, request: &[u8]) -> Sealed {
        Sealed { body: self.keyring.seal(cluster, request) }
    }

    fn open<T: StoredRecord>(&self, reply: Response<Sealed>) -> anyhow::Result<T> {
        self.open_from(self.cluster()?, reply)
    }

    fn open_from<T: StoredRecord>(&self, cluster: Nonce, reply: Response<Sealed>) -> anyhow::Result<T> {
        let opened = self.keyring.open(cluster, &reply.into_inner().body);
        let plaintext = opened.context("the message is not encrypted with a key of this cluster; check gossip.keys")?;
        Ok(codec::decode(&plaintext)?)
    }

    /// The cached client for a node, which connects on first use and reconnects after failures.
    fn grpc(&self, node: NodeId) -> anyhow::Result<PeerClient<Channel>> {
        let address =
            self.membership.member_id(node).ok_or_else(|| anyhow::anyhow!("the node is not a cluster member"))?.address;
        let mut channels = self.channels.lock();
        if let Some((_, client)) = channels.get(&node).filter(|(known, _)| *known == address) {
            return Ok(client.clone());
        }

        let client = self.connect(address)?;
        channels.retain(|node, _| self.membership.member_id(*node).is_some());
        channels.insert(node, (address, client.clone()));
        Ok(client)
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<PeerClient<Channel>> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_INTERVAL)
            .tcp_nodelay(true);
        Ok(PeerClient::new(self.dialer.connect_lazy(&endpoint)).max_decoding_message_size(READ_MESSAGE_BYTES_MAX))
    }
}

/// Requests to the node at an address, which work without gossip and before this node has joined. They fail if that
/// node belongs to another cluster.
pub(crate) struct DirectCalls {
    pub(super) client: Arc<PeerReadClient>,
    pub(super) cluster: Nonce,
    pub(super) address: SocketAddr,
}

impl DirectCalls {
    pub(crate) async fn incarnation(self) -> anyhow::Result<Incarnation> {
        let Self { client, cluster, address } = self;
        let reply = client.connect(address)?.level(client.seal_for(cluster, &[])).await?;
        Ok(client.open_from::<SupportedLevel>(cluster, reply)?.incarnation)
    }

    /// The lease of `holder` in the peer's object store. `None` if the peer's release lacks this call.
    pub(crate) async fn lease(self, holder: Incarnation) -> anyhow::Result<Option<LeaseBytes>> {
        let Self { client, cluster, address } = self;
        let request = client.seal_for(cluster, &codec::encode(&LeaseQuery(holder))?);
        match client.connect(address)?.lease(request).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
            reply => client.open_from(cluster, reply?).map(Some),
        }
    }
}

/// Typed requests to one peer. A call without arguments sends an empty encrypted message, which authenticates the
/// sender.
pub(crate) struct PeerCalls {
    pub(super) client: Arc<PeerReadClient>,
    pub(crate) member: Incarnation,
}

impl PeerCalls {
    /// The newest format level that the peer can read. A release without this call supports only level 1.
    pub(crate) async fn level(self) -> anyhow::Result<SupportedLevel> {
        let Self { client, member } = self;
        match client.grpc(member.node)?.level(client.seal(&[])?).await {
            Ok(reply) => client.open(reply),
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                Ok(SupportedLevel { incarnation: member, newest: FormatLevel::ONE })
            }
            Err(status) => anyhow::bail!("{}", status.message()),
        }
    }

    pub(crate) async fn sinks(self, query: &SinkQuery) -> anyhow::Result<Vec<SinkStatus>> {
        let Self { client, member } = self;
        let reply = client.grpc(member.node)?.sinks(client.seal(&codec::encode(query)?)?).await?;
        Ok(client.open::<SinkStatuses>(reply)?.0)
    }

    pub(crate) async fn backfill(self) -> anyhow::Result<BackfillProgress> {
        let Self { client, member } = self;
        let reply = client.grpc(member.node)?.backfill(client.seal(&[])?).await?;
        client.open(reply)
    }

    pub(crate) async fn usage(self) -> anyhow::Result<UsageRecord> {
        let Self { client, member } = self;
        let reply = client.grpc(member.node)?.usage(client.seal(&[])?).await?;
        client.open(reply)
    }

    pub(crate) async fn search(self, keys: &[ErasureKey]) -> anyhow::Result<ErasureFindings> {
        let Self { client, member } = self;
        let request = client.seal(&codec::encode(&SearchedKeys(keys.to_vec()))?)?;
        let result = client.grpc(member.node)?.search(request).await;
        let reply = result.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
        Ok(client.open::<NodeFindings>(reply)?.0)
    }

    /// The snapshot size of each range that the peer owns.
    pub(crate) async fn snapshot_bytes(self) -> anyhow::Result<BTreeMap<RangeId, u64>> {
        let Self { client, member } = self;
        let reply = client.grpc(member.node)?.snapshots(client.seal(&[])?).await?;
        Ok(client.open::<SnapshotSizes>(reply)?.0.into_iter().collect())
    }

    pub(crate) async fn table(self, request: TableRequest, deadline: Instant) -> TableReply {
        match self.client.send(self.member.node, &RemoteRequest::Table(request), deadline).await {
            Some(RemoteReply::Table(reply)) => reply,
            _ => TableReply::Unable,
        }
    }
}
