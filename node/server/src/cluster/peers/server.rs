//! The gRPC server for other nodes. It rejects messages that are not encrypted with a key of the cluster.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_base::clock;
use featuregrid_protocol::codec;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::wire::peer::peer_server::{Peer, PeerServer as Service};
use featuregrid_protocol::wire::peer::{Heard, Sealed};
use parking_lot::Mutex;
use tonic::transport::Server as Transport;
use tonic::{Request, Response, Status, Streaming};

use super::FeedHandler;
use super::membership::Membership;
use super::message::{Envelope, PeerMessage, SupportedLevel};
use super::message::{SinkStatuses, SnapshotSizes};
use super::read_client::MESSAGE_BYTES_MAX;
use super::seeds::ANY_CLUSTER;
use crate::cluster::gossip::ClusterKeyring;
use crate::cluster::ownership::OwnershipHandle;
use crate::listening::{BoundPort, PENDING_RESETS_MAX, RunningServer};
use crate::routing::{ReadRouter, RemoteRequest};
use crate::tls::TlsContext;

/// Listens until it is dropped.
pub(super) struct PeerServer {
    _listening: RunningServer,
}

impl PeerServer {
    pub(super) fn start(bound: BoundPort, service: PeerService, tls: Option<&Arc<TlsContext>>) -> Self {
        let alive = Some(Duration::from_secs(2));
        let router = Transport::builder()
            .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
            .http2_keepalive_interval(alive)
            .http2_keepalive_timeout(alive)
            .add_service(Service::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX));
        Self { _listening: bound.serve("the server for other nodes", router, tls) }
    }
}

/// Dispatches incoming messages and forwarded reads.
pub(super) struct PeerService {
    pub(super) keyring: Arc<ClusterKeyring>,
    pub(super) membership: Arc<Membership>,
    pub(super) ownership: Arc<OnceLock<OwnershipHandle>>,
    pub(super) router: Arc<OnceLock<Weak<ReadRouter>>>,
    pub(super) feed_handler: Arc<OnceLock<FeedHandler>>,
    pub(super) sink_handler: Arc<OnceLock<super::SinkHandler>>,
    pub(super) backfill: Arc<Mutex<BackfillProgress>>,
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn speak(&self, request: Request<Streaming<Sealed>>) -> Result<Response<Heard>, Status> {
        let mut stream = request.into_inner();
        while let Some(Sealed { body }) = stream.message().await? {
            // The cluster's nonce is unknown until the incarnation has joined.
            let Some((_, cluster)) = self.membership.me() else { continue };
            let message = self.open(cluster, &body)?;
            let envelope =
                codec::decode::<Envelope>(&message).map_err(|error| Status::invalid_argument(error.to_string()))?;
            self.dispatch(envelope).await;
        }
        Ok(Response::new(Heard {}))
    }

    async fn level(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let (incarnation, cluster) =
            self.membership.me().ok_or_else(|| Status::unavailable("this node is still starting"))?;
        self.open(cluster, &request.into_inner().body)?;
        let reply = codec::encode(&SupportedLevel { incarnation, newest: FormatLevel::NEWEST });
        let reply = reply.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(Sealed { body: self.keyring.seal(cluster, &reply) }))
    }

    async fn sinks(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let started = self.membership.me().zip(self.sink_handler.get());
        let ((_, cluster), handler) = started.ok_or_else(|| Status::unavailable("this node is still starting"))?;
        let query = codec::decode(&self.open(cluster, &request.into_inner().body)?);
        let reply = query.and_then(|query| codec::encode(&SinkStatuses(handler(&query))));
        let reply = reply.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(Sealed { body: self.keyring.seal(cluster, &reply) }))
    }

    async fn backfill(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let (_, cluster) = self.membership.me().ok_or_else(|| Status::unavailable("this node is still starting"))?;
        self.open(cluster, &request.into_inner().body)?;
        let reply = codec::encode(&*self.backfill.lock()).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(Sealed { body: self.keyring.seal(cluster, &reply) }))
    }

    async fn snapshots(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let started = self.membership.me().zip(self.ownership.get());
        let ((_, cluster), ownership) = started.ok_or_else(|| Status::unavailable("this node is still starting"))?;
        self.open(cluster, &request.into_inner().body)?;
        let reply = codec::encode(&SnapshotSizes(ownership.owned().snapshot_bytes().into_iter().collect()));
        let reply = reply.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(Sealed { body: self.keyring.seal(cluster, &reply) }))
    }

    async fn store(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let location = self.membership.me().and(self.membership.store.get());
        let location = location.ok_or_else(|| Status::unavailable("this node is still starting"))?;
        self.open(ANY_CLUSTER, &request.into_inner().body)?;
        Ok(Response::new(Sealed { body: self.keyring.seal(ANY_CLUSTER, location.as_bytes()) }))
    }

    async fn ask(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let not_yet = || Status::unavailable("this node is still starting");
        let (_, cluster) = self.membership.me().ok_or_else(not_yet)?;
        let question = self.open(cluster, &request.into_inner().body)?;
        let question =
            codec::decode::<RemoteRequest>(&question).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let reply = self.router.get().and_then(Weak::upgrade).ok_or_else(not_yet)?.answer(question).await;
        let reply = codec::encode(&reply).map_err(|error| Status::out_of_range(error.to_string()))?;
        Ok(Response::new(Sealed { body: self.keyring.seal(cluster, &reply) }))
    }
}

impl PeerService {
    fn open(&self, cluster: Nonce, body: &[u8]) -> Result<Vec<u8>, Status> {
        self.keyring.open(cluster, body).ok_or_else(|| {
            Status::permission_denied("the message is not encrypted with a key of this cluster; check gossip.keys")
        })
    }

    async fn dispatch(&self, Envelope { from, message: word }: Envelope) {
        match (word, self.ownership.get()) {
            (PeerMessage::Heartbeat(heartbeat), _) => self.membership.record_heartbeat(heartbeat),
            (PeerMessage::Ownership { to, message }, Some(ownership)) => ownership.deliver(from, to, message),
            (PeerMessage::VerifiedTime(time), _) => {
                *self.membership.verified_time.lock() = Some((clock::monotonic(), clock::wall() - time));
            }
            (PeerMessage::SetIntent(intent), _) => self.membership.set_intent(intent),
            (PeerMessage::Transfer { range, to }, Some(ownership)) => {
                if let Err(error) = ownership.transfer(range, to).await {
                    tracing::warn!(%range, %to, %error, "cannot move a range");
                }
            }
            (PeerMessage::SnapshotNow, Some(ownership)) => ownership.request_snapshots(),
            (PeerMessage::Feed(feed_message), _) => {
                if let Some(feed_handler) = self.feed_handler.get() {
                    feed_handler(feed_message);
                }
            }
            (PeerMessage::Ownership { .. } | PeerMessage::Transfer { .. } | PeerMessage::SnapshotNow, None) => {}
        }
    }
}
