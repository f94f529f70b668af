//! Measures read latency for benchmarks: over gRPC at a fixed rate, or by calling the node's read router directly.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest, Status, Token};
use featuregrid_protocol::wire::{FeatureMatrix, KnownLayout};
use featuregrid_server::node::Node;
use featuregrid_server::routing::RoutedRead;
use featuregrid_server::serve::GrpcServer;
use tonic::transport::{Channel, Endpoint};

use super::cases::ReadCase;
use crate::in_process::{CATCH_UP_TIMEOUT, entity_now, view_read};
use crate::load::pace::{ScheduledRead, send_reads};
use crate::statistics::LatencyPercentiles;

/// Number of connections, used round-robin to model several clients.
const CONNECTIONS: usize = 4;
/// A round fails above this number of in-flight requests: the node is overloaded, and percentiles would only reflect
/// the round's duration.
const IN_FLIGHT_MAX: usize = 4096;
const REPLY_BYTES_MAX: usize = 64 << 20;
const UNREADABLE: &str = "cannot read a packed reply";

#[derive(Clone)]
pub(crate) struct BenchClients {
    clients: Vec<FeatureGridClient<Channel>>,
}

/// The results of sending one case for a fixed duration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadRound {
    pub(crate) percentiles: LatencyPercentiles,
    pub(crate) reads: usize,
    /// Number of values with the status `Present`.
    pub(crate) present: usize,
}

impl BenchClients {
    /// Starts a server for the node, and connects to it.
    pub(crate) async fn serve(node: &Arc<Node>) -> anyhow::Result<(GrpcServer, Self)> {
        let server = GrpcServer::start(Arc::clone(node), "127.0.0.1:0").await?;
        server.set_serving().await;
        let address = server.address();

        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS {
            let channel = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true).connect().await?;
            clients.push(FeatureGridClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX));
        }
        Ok((server, Self { clients }))
    }

    /// Sends the case's requests at its rate and waits for the last reply.
    pub(crate) async fn round(&self, case: ReadCase, duration: Duration) -> anyhow::Result<ReadRound> {
        let requests: Vec<GetFeaturesRequest> = case.users().into_iter().map(|users| request(users, case)).collect();
        let clients = self.clients.clone();

        // Fetch the layout of the packed replies first, so that the measured replies can omit it.
        let first = clients[0].clone().get_features(requests[0].clone()).await?.into_inner();
        let layout = FeatureMatrix::new(first, KnownLayout::default()).context(UNREADABLE)?.layout().clone();

        let read = move |ScheduledRead { number, due, in_flight }| {
            let mut client = clients[number % CONNECTIONS].clone();
            let request = GetFeaturesRequest { known_layout: layout.id, ..requests[number % requests.len()].clone() };
            let layout = layout.clone();
            async move {
                ensure!(
                    in_flight < IN_FLIGHT_MAX,
                    "{case}: {in_flight} requests are waiting; the node cannot answer {} per second",
                    case.rate
                );
                let reply =
                    FeatureMatrix::new(client.get_features(request).await?.into_inner(), layout).context(UNREADABLE)?;
                Ok((due.elapsed(), present(&reply, case)?))
            }
        };

        let (latencies, present): (Vec<Duration>, Vec<usize>) =
            send_reads(case.rate, duration, std::future::pending(), read).await?.into_iter().unzip();
        Ok(ReadRound {
            reads: latencies.len(),
            percentiles: LatencyPercentiles::of(latencies),
            present: present.iter().sum(),
        })
    }

    /// Reads one user's features from state that has seen `token`.
    pub(crate) async fn read_at_least(&self, user: &str, token: Token) -> anyhow::Result<()> {
        let entity = EntityKey { parts: vec![user.to_owned()], as_of_micros: None };
        let request = GetFeaturesRequest {
            entities: vec![entity],
            views: vec!["user_spend".to_owned()],
            at_least: Some(token),
            ..GetFeaturesRequest::default()
        };
        self.clients[0].clone().get_features(request).await.context("cannot read an event back")?;
        Ok(())
    }
}

fn request(users: Vec<String>, case: ReadCase) -> GetFeaturesRequest {
    let entity = |user: String| EntityKey { parts: vec![user], as_of_micros: None };
    GetFeaturesRequest {
        entities: users.into_iter().map(entity).collect(),
        service: case.service.to_owned(),
        packed: true,
        ..GetFeaturesRequest::default()
    }
}

/// Measures the latency of sequential in-process reads, one for each user.
pub(crate) async fn probe(node: &Node, users: impl Iterator<Item = u64>) -> anyhow::Result<LatencyPercentiles> {
    let mut latencies = Vec::new();
    for user in users {
        let read = user_read(node, user);
        let begin = Instant::now();
        node.router.read(read).await?;
        latencies.push(begin.elapsed());
    }
    Ok(LatencyPercentiles::of(latencies))
}

/// Builds a read of one user, with a timeout long enough for a node that is still catching up with its log.
pub(crate) fn user_read(node: &Node, user: u64) -> RoutedRead {
    view_read(&node.router.plan(), 0, [entity_now(&format!("u{user}"))], CATCH_UP_TIMEOUT)
}

/// Checks the shape of the reply, and counts its values with the status `Present`.
fn present(reply: &FeatureMatrix, case: ReadCase) -> anyhow::Result<usize> {
    let entities = reply.reply().views.first().map_or(0, |view| view.effective_instants_micros.len());
    if reply.names().len() != case.features || entities != case.entities {
        bail!("{case}: the reply has an unexpected number of values");
    }

    let present = |feature| (0..entities).filter(|entity| reply.status(feature, *entity) == Status::Present).count();
    Ok((0..case.features).map(present).sum())
}
