//! The gRPC clients of benchmarks.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::{
    EntityKey, FeatureColumn, GetFeaturesRequest, GetFeaturesResponse, Status, Token,
};
use featuregrid_simulations::random::RandomStream;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};

use super::cases::{ReadCase, users};
use super::latency::LatencyPercentiles;
use super::pace::pace;

/// Number of connections, used round-robin to model several clients.
const CONNECTIONS: usize = 4;
/// Number of distinct requests per case, built before the measurement.
const REQUESTS: usize = 256;
/// A round fails above this number of in-flight requests: the node is overloaded, and percentiles would only reflect
/// the round's duration.
const IN_FLIGHT_MAX: usize = 4096;
const REPLY_BYTES_MAX: usize = 64 << 20;

pub(in crate::bench) struct BenchClients {
    clients: Vec<FeatureGridClient<Channel>>,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::bench) struct ReadRound {
    pub(in crate::bench) percentiles: LatencyPercentiles,
    pub(in crate::bench) reads: usize,
    /// Number of values read; `present` counts those with the status `Present`.
    pub(in crate::bench) values: usize,
    pub(in crate::bench) present: usize,
}

impl BenchClients {
    pub(in crate::bench) async fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS {
            let channel = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true).connect().await?;
            clients.push(FeatureGridClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX));
        }
        Ok(Self { clients })
    }

    /// Sends the case's requests at its rate and waits for the last reply. Blocks the thread.
    pub(in crate::bench) fn round(
        &self,
        runtime: &Handle,
        case: &ReadCase,
        duration: Duration,
    ) -> anyhow::Result<ReadRound> {
        let mut random = RandomStream::new(11);
        let requests: Vec<GetFeaturesRequest> = (0..REQUESTS).map(|_| request(&mut random, case)).collect();
        let mut tasks = JoinSet::new();
        let mut latencies = Vec::new();
        let mut present = 0;
        let mut values = 0;
        let mut take = |done: Result<anyhow::Result<(Duration, usize)>, _>| -> anyhow::Result<()> {
            let (latency, found) = done.context("a read panicked")??;
            latencies.push(latency);
            present += found;
            values += case.entities * case.features;
            Ok(())
        };
        let mut turn = 0;
        pace(case.rate, duration, |intended| -> anyhow::Result<()> {
            let client = self.clients[turn % CONNECTIONS].clone();
            let request = requests[turn % REQUESTS].clone();
            tasks.spawn_on(timed_read(client, request, intended, *case), runtime);
            turn += 1;
            while let Some(done) = tasks.try_join_next() {
                take(done)?;
            }
            if tasks.len() > IN_FLIGHT_MAX {
                bail!("{case}: {} requests are waiting; the node cannot answer {} per second", tasks.len(), case.rate);
            }
            Ok(())
        })?;
        runtime.block_on(async {
            while let Some(done) = tasks.join_next().await {
                take(done)?;
            }
            anyhow::Ok(())
        })?;
        Ok(ReadRound { reads: latencies.len(), percentiles: LatencyPercentiles::of(latencies), values, present })
    }

    /// Reads one user's features from state that has seen `token`.
    pub(in crate::bench) async fn read_at_least(&self, user: &str, token: Token) -> anyhow::Result<()> {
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

fn request(random: &mut RandomStream, case: &ReadCase) -> GetFeaturesRequest {
    let entity = |user: String| EntityKey { parts: vec![user], as_of_micros: None };
    GetFeaturesRequest {
        entities: users(random, case.entities).into_iter().map(entity).collect(),
        service: case.service.to_owned(),
        ..GetFeaturesRequest::default()
    }
}

/// Sends one request. Returns the latency from its scheduled time to the decoded reply, and the number of present
/// values.
async fn timed_read(
    mut client: FeatureGridClient<Channel>,
    request: GetFeaturesRequest,
    intended: Instant,
    case: ReadCase,
) -> anyhow::Result<(Duration, usize)> {
    let reply = client.get_features(request).await?.into_inner();
    let latency = intended.elapsed();
    Ok((latency, present(&reply, case)?))
}

fn present(reply: &GetFeaturesResponse, case: ReadCase) -> anyhow::Result<usize> {
    let entities = reply.views.first().map_or(0, |view| view.effective_instants_micros.len());
    if reply.features.len() != case.features || entities != case.entities {
        bail!("{case}: the reply has an unexpected number of values");
    }
    let present =
        |column: &FeatureColumn| (0..entities).filter(|entity| column.status(*entity) == Status::Present).count();
    Ok(reply.features.iter().map(present).sum())
}
