//! The gRPC server for other nodes. It rejects messages that are not encrypted with a key of the cluster.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::sinks::SinkStatus;
use featuregrid_base::clock;
use featuregrid_erasure::ErasureFindings;
use featuregrid_protocol::bundle::SegmentNotice;
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{NodeId, Nonce};
use featuregrid_protocol::usage::UsageRecord;
use featuregrid_protocol::wire::peer::peer_server::{Peer, PeerServer as Service};
use featuregrid_protocol::wire::peer::{Heard, Sealed};
use tonic::transport::Server as Transport;
use tonic::{Request, Response, Status, Streaming};

use super::membership::Membership;
use super::message::{
    CostReport, Envelope, LeaseBytes, LeaseQuery, NodeFindings, PeerMessage, SearchedKeys, SinkQuery, SinkStatuses,
    SnapshotSizes, SupportedLevel,
};
use super::read_client::MESSAGE_BYTES_MAX;
use super::seeds::ANY_CLUSTER;
use crate::cluster::gossip::ClusterKeyring;
use crate::cluster::ownership::OwnershipHandle;
use crate::listening::{BoundPort, CONNECTION_WINDOW_BYTES, PENDING_RESETS_MAX, RunningServer};
use crate::routing::{ReadRouter, RemoteReply, RemoteRequest};
use crate::tls::TlsContext;

/// Pings only close the connections of dead nodes. They are rare, because every pair of nodes has quiet connections.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Listens until it is dropped.
pub(super) struct PeerServer {
    _listening: RunningServer,
}

impl PeerServer {
    pub(super) fn start(bound: BoundPort, service: SealedCalls, tls: Option<&Arc<TlsContext>>) -> Self {
        let router = Transport::builder()
            .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keepalive_interval(Some(PING_INTERVAL))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .add_service(Service::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX));
        Self { _listening: bound.serve("the server for other nodes", router, tls) }
    }
}

/// The handlers for requests from other nodes, available after this node has started.
#[tonic::async_trait]
pub trait PeerRequests: Send + Sync {
    /// The node's read router, from which heartbeats get the served ranges and the active definitions.
    fn router(&self) -> &ReadRouter;
    /// Receives decoded rows, and related messages, from the nodes that read the log.
    fn feed(&self, messages: Vec<FeedMessage>);
    fn receive_notice(&self, notice: SegmentNotice);
    fn receive_costs(&self, from: NodeId, report: CostReport);
    async fn answer(&self, request: RemoteRequest) -> RemoteReply;
    fn sinks(&self, query: &SinkQuery) -> Vec<SinkStatus>;
    fn backfill(&self) -> BackfillProgress;
    fn usage(&self) -> UsageRecord;
    async fn search(&self, keys: &[ErasureKey]) -> ErasureFindings;
}

#[derive(Clone, Default)]
pub(super) struct AttachedNode(pub(super) Arc<OnceLock<Weak<dyn PeerRequests>>>);

impl AttachedNode {
    /// `None` before the node has started, and after it has stopped.
    pub(super) fn get(&self) -> Option<Arc<dyn PeerRequests>> {
        self.0.get()?.upgrade()
    }
}

/// The peer gRPC service. Decrypts requests and encrypts replies, handles membership and ownership messages itself, and
/// forwards the rest to `PeerRequests`.
pub(super) struct SealedCalls {
    pub(super) keyring: Arc<ClusterKeyring>,
    pub(super) membership: Arc<Membership>,
    pub(super) ownership: Arc<OnceLock<OwnershipHandle>>,
    pub(super) requests: AttachedNode,
}

#[tonic::async_trait]
impl Peer for SealedCalls {
    /// Receives a peer's stream of one-way messages.
    async fn speak(&self, request: Request<Streaming<Sealed>>) -> Result<Response<Heard>, Status> {
        let mut stream = request.into_inner();
        while let Some(Sealed { body }) = stream.message().await? {
            // Decryption needs the cluster's id, which is unknown until this node has joined.
            let Some((_, cluster)) = self.membership.me() else { continue };
            self.dispatch(decode(&self.open(cluster, &body)?)?).await;
        }
        Ok(Response::new(Heard {}))
    }

    async fn level(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let (incarnation, _) = started(self.membership.me())?;
        self.open_request(request)?;
        self.reply(&SupportedLevel { incarnation, newest: FormatLevel::NEWEST })
    }

    async fn sinks(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let query = decode(&self.open_request(request)?)?;
        self.reply(&SinkStatuses(started(self.requests.get())?.sinks(&query)))
    }

    async fn backfill(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        self.open_request(request)?;
        self.reply(&started(self.requests.get())?.backfill())
    }

    async fn usage(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        self.open_request(request)?;
        self.reply(&started(self.requests.get())?.usage())
    }

    async fn search(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let SearchedKeys(keys) = decode(&self.open_request(request)?)?;
        self.reply(&NodeFindings(started(self.requests.get())?.search(&keys).await))
    }

    async fn snapshots(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        self.open_request(request)?;
        self.reply(&SnapshotSizes(started(self.ownership.get())?.owned().snapshot_bytes().into_iter().collect()))
    }

    /// Tells a starting node the location of the object store. The caller does not know the cluster's id yet, so both
    /// sides use a placeholder.
    async fn store(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        // Only a node that has joined a cluster answers.
        started(self.membership.me())?;
        let location = started(self.membership.store.get())?.location();
        self.open(ANY_CLUSTER, &request.into_inner().body)?;
        Ok(Response::new(Sealed { body: self.keyring.seal(ANY_CLUSTER, location.as_bytes()) }))
    }

    async fn lease(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let LeaseQuery(holder) = decode(&self.open_request(request)?)?;
        let lease = LeaseBytes::read(&**started(self.membership.store.get())?, holder).await;
        self.reply(&lease.map_err(|error| Status::unavailable(error.to_string()))?)
    }

    async fn ask(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let question = decode(&self.open_request(request)?)?;
        self.reply(&started(self.requests.get())?.answer(question).await)
    }
}

/// Requires a component that exists only after startup, and otherwise fails with `Unavailable`.
fn started<T>(part: Option<T>) -> Result<T, Status> {
    part.ok_or_else(|| Status::unavailable("this node is still starting"))
}

fn decode<T: StoredRecord>(message: &[u8]) -> Result<T, Status> {
    codec::decode(message).map_err(|error| Status::invalid_argument(error.to_string()))
}

impl SealedCalls {
    /// Decrypts a request. Calls without arguments use this too, to authenticate the sender.
    fn open_request(&self, request: Request<Sealed>) -> Result<Vec<u8>, Status> {
        let (_, cluster) = started(self.membership.me())?;
        self.open(cluster, &request.into_inner().body)
    }

    fn reply(&self, reply: &impl StoredRecord) -> Result<Response<Sealed>, Status> {
        let encoded = codec::encode(reply).map_err(|error| Status::out_of_range(error.to_string()))?;
        let (_, cluster) = started(self.membership.me())?;
        Ok(Response::new(Sealed { body: self.keyring.seal(cluster, &encoded) }))
    }

    fn open(&self, cluster: Nonce, body: &[u8]) -> Result<Vec<u8>, Status> {
        self.keyring.open(cluster, body).ok_or_else(|| {
            Status::permission_denied("the message is not encrypted with a key of this cluster; check gossip.keys")
        })
    }

    async fn dispatch(&self, Envelope { from, message }: Envelope) {
        match (message, self.ownership.get()) {
            (PeerMessage::Heartbeat(heartbeat), _) => _ = self.membership.record_heartbeat(heartbeat),
            (PeerMessage::Ownership { to, message }, Some(ownership)) => ownership.deliver(from, to, message),
            (PeerMessage::VerifiedTime(time), _) => {
                // The sender's clock agrees with that of the object store. Record when its time arrived, and how far
                // the local clock is ahead.
                *self.membership.verified_time.lock() = Some((clock::monotonic(), clock::wall() - time));
            }
            (PeerMessage::SetIntent(intent), _) => self.membership.set_intent(intent),
            (PeerMessage::Transfer { range, to }, Some(ownership)) => {
                if let Err(error) = ownership.transfer(range, to).await {
                    tracing::warn!(%range, %to, %error, "cannot move a range");
                }
            }
            (PeerMessage::SnapshotNow, Some(ownership)) => ownership.request_snapshots(),
            (PeerMessage::Feed(message), _) => {
                if let Some(node) = self.requests.get() {
                    node.feed(vec![message]);
                }
            }
            (PeerMessage::FeedBundle(messages), _) => {
                if let Some(node) = self.requests.get() {
                    node.feed(messages);
                }
            }
            (PeerMessage::Segment(notice), _) => {
                if let Some(node) = self.requests.get() {
                    node.receive_notice(notice);
                }
            }
            (PeerMessage::Costs(report), _) => {
                if let Some(node) = self.requests.get() {
                    node.receive_costs(from.node, report);
                }
            }
            (PeerMessage::Ownership { .. } | PeerMessage::Transfer { .. } | PeerMessage::SnapshotNow, None) => {}
        }
    }
}
