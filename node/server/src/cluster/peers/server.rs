//! The gRPC server for other nodes. It rejects messages that are not encrypted with a key of the cluster.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use featuregrid_protocol::codec;
use featuregrid_protocol::wire::peer::peer_server::{Peer, PeerServer as Service};
use featuregrid_protocol::wire::peer::{Heard, Sealed};
use tonic::transport::Server as Transport;
use tonic::{Request, Response, Status, Streaming};

use super::Feeding;
use super::asking::MESSAGE_BYTES_MAX;
use super::hearsay::Hearsay;
use super::message::{Said, Word};
use crate::cluster::gossip::Keyring;
use crate::cluster::ownership::Ledger;
use crate::listening::{BoundPort, PENDING_RESETS_MAX, RunningServer};
use crate::routing::{Grid, Question};
use crate::tls::Tls;

/// Listens until it is dropped.
pub(super) struct PeerServer {
    _listening: RunningServer,
}

impl PeerServer {
    pub(super) fn start(bound: BoundPort, ear: Ear, tls: Option<&Arc<Tls>>) -> Self {
        let alive = Some(Duration::from_secs(2));
        let router = Transport::builder()
            .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
            .http2_keepalive_interval(alive)
            .http2_keepalive_timeout(alive)
            .add_service(Service::new(ear).max_decoding_message_size(MESSAGE_BYTES_MAX));
        Self { _listening: bound.serve("the server for other nodes", router, tls) }
    }
}

/// Dispatches incoming messages and forwarded reads.
pub(super) struct Ear {
    pub(super) keyring: Arc<Keyring>,
    pub(super) hearsay: Arc<Hearsay>,
    pub(super) ledger: Arc<OnceLock<Ledger>>,
    pub(super) grid: Arc<OnceLock<Weak<Grid>>>,
    pub(super) feeding: Arc<OnceLock<Feeding>>,
}

#[tonic::async_trait]
impl Peer for Ear {
    async fn speak(&self, request: Request<Streaming<Sealed>>) -> Result<Response<Heard>, Status> {
        let mut stream = request.into_inner();
        while let Some(Sealed { body }) = stream.message().await? {
            // The cluster's nonce is unknown until the incarnation has joined.
            let Some((_, grid)) = self.hearsay.me() else { continue };
            let Some(message) = self.keyring.open(grid, &body) else {
                return Err(Status::permission_denied(
                    "the message is not encrypted with a key of this cluster; check gossip.keys",
                ));
            };
            let said = codec::decode::<Said>(&message).map_err(|error| Status::invalid_argument(error.to_string()))?;
            self.hear(said).await;
        }
        Ok(Response::new(Heard {}))
    }

    async fn ask(&self, request: Request<Sealed>) -> Result<Response<Sealed>, Status> {
        let not_yet = || Status::unavailable("this node is still starting");
        let (_, grid) = self.hearsay.me().ok_or_else(not_yet)?;
        let question = self.keyring.open(grid, &request.into_inner().body);
        let question = question.ok_or_else(|| {
            Status::permission_denied("the message is not encrypted with a key of this cluster; check gossip.keys")
        })?;
        let question =
            codec::decode::<Question>(&question).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let reply = self.grid.get().and_then(Weak::upgrade).ok_or_else(not_yet)?.answer(question).await;
        let reply = codec::encode(&reply).map_err(|error| Status::out_of_range(error.to_string()))?;
        Ok(Response::new(Sealed { body: self.keyring.seal(grid, &reply) }))
    }
}

impl Ear {
    async fn hear(&self, Said { from, word }: Said) {
        match (word, self.ledger.get()) {
            (Word::Notice(notice), _) => self.hearsay.notice(notice),
            (Word::Steward { to, message }, Some(ledger)) => ledger.heard(from, to, message),
            (Word::Intend(intent), _) => self.hearsay.intend(intent),
            (Word::Give { range, to }, Some(ledger)) => {
                if let Err(error) = ledger.give(range, to).await {
                    tracing::warn!(%range, %to, %error, "cannot move a range");
                }
            }
            (Word::Hurry, Some(ledger)) => ledger.hurry(),
            (Word::Feed(said), _) => {
                if let Some(feeding) = self.feeding.get() {
                    feeding(said);
                }
            }
            (Word::Steward { .. } | Word::Give { .. } | Word::Hurry, None) => {}
        }
    }
}
