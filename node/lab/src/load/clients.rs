//! The clients of a load test: send reads at scheduled times and collect latencies, failures and sample replies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_protocol::client::Client;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_server::convert::encode;
use featuregrid_simulations::random::RandomStream;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::JoinSet;
use tonic::Status;

use super::lag::AppendTimes;
use super::{LoadSettings, ReadCounters, millis};
use crate::bench::traffic::latency::LatencyPercentiles;
use crate::bench::traffic::pace::pace;
use crate::demo::replies::RecordedRead;
use crate::demo::session::ReadSession;
use crate::demo::workload::SimulatedWorkload;

/// Number of sessions, used round-robin to model concurrent users.
const SESSIONS: usize = 64;
/// Size of the uniform sample of replies that is compared with the reference implementation.
const REPLIES_MAX: usize = 1000;
/// Failures closer together than this count as one outage.
const OUTAGE_GAP: Duration = Duration::from_secs(1);
/// Entities per request in the final reads.
const FINAL_READ_ENTITIES: usize = 100;
/// How long the final reads are retried while the cluster catches up.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Serialize)]
pub struct ReadStatistics {
    pub reads: u64,
    /// Reads that failed or timed out.
    pub failed: u64,
    /// Number of failures per error message.
    pub failures: BTreeMap<String, u64>,
    /// From a read's scheduled time to its reply.
    pub(crate) latency_ms: LatencyPercentiles,
    /// Duration of the longest outage.
    pub all_keys_after_ms: f64,
    /// The maximum staleness of any reply.
    pub staleness_ms: f64,
    /// The longest time for which an event had been acknowledged when a read began whose reply lacks it.
    pub lag_ms: f64,
}

/// Statistics and a sample of the replies.
pub(super) struct LoadResults {
    pub(super) reads: ReadStatistics,
    pub(super) replies: Vec<RecordedRead>,
}

struct CompletedRead {
    due: Instant,
    took: Duration,
    answer: Result<RecordedRead, Status>,
}

pub(super) struct LoadClients {
    client: Client,
    workload: SimulatedWorkload,
    monotonic: bool,
    sessions: Vec<Arc<Mutex<ReadSession>>>,
    random: RandomStream,
}

impl LoadClients {
    pub(super) fn new(client: Client, settings: &LoadSettings) -> Self {
        let LoadSettings { workload, entities, monotonic, seed, .. } = *settings;
        let random = RandomStream::new(seed).fork("load");
        let session = |number| {
            let random = random.fork(&format!("session {number}"));
            Arc::new(Mutex::new(ReadSession::new(workload, random).with_entities(entities)))
        };
        Self { client, workload, monotonic, sessions: (0..SESSIONS).map(session).collect(), random }
    }

    /// Sends reads at the rate and for the time of the settings.
    pub(super) async fn read(&self, settings: &LoadSettings, appends: Arc<AppendTimes>) -> anyhow::Result<LoadResults> {
        let LoadSettings { reads: rate, duration, counts, is_interrupted, .. } = settings.clone();
        let client = self.client.clone();
        let sessions = self.sessions.clone();
        let runtime = tokio::runtime::Handle::current();
        let collector = Arc::new(Mutex::new(ResultCollector::new(counts, appends, self.random.fork("kept"))));
        let monotonic = self.monotonic;
        let reading = tokio::task::spawn_blocking(move || {
            let mut in_flight = JoinSet::new();
            let mut turn = 0;
            let paced = pace(rate as f64, duration, |due| {
                if is_interrupted.load(Ordering::Relaxed) {
                    return Err(None);
                }
                let session = Arc::clone(&sessions[turn % SESSIONS]);
                turn += 1;
                let read = timed_read(client.clone(), session, monotonic, due);
                let collector = Arc::clone(&collector);
                // Within the task, because freeing a reply on another thread costs more than decoding it.
                in_flight.spawn_on(
                    async move {
                        let completed = read.await;
                        collector.lock().record(&completed);
                    },
                    &runtime,
                );
                std::iter::from_fn(|| in_flight.try_join_next()).try_for_each(|ended| ended.map_err(Some))
            });
            if let Err(Some(error)) = paced {
                return Err(error).context("a read panicked");
            }
            runtime.block_on(async {
                while let Some(ended) = in_flight.join_next().await {
                    ended.context("a read panicked")?;
                }
                anyhow::Ok(())
            })?;
            anyhow::Ok(Arc::into_inner(collector).context("a read has not ended")?.into_inner().finish())
        });
        reading.await.context("the read loop panicked")?
    }

    /// Reads the features of all entities from state that has reached `ends`.
    pub(super) async fn read_all_entities(&self, ends: &OffsetVector) -> anyhow::Result<Vec<RecordedRead>> {
        let shown = self.workload.display();
        let keys: Vec<u32> = (1..=self.workload.keys()).collect();
        let mut recorded = Vec::new();
        let deadline = Instant::now() + FINAL_READ_TIMEOUT;
        for keys in keys.chunks(FINAL_READ_ENTITIES) {
            let entity =
                |key: &u32| EntityKey { parts: vec![format!("{}{key}", shown.key_prefix)], as_of_micros: None };
            let request = GetFeaturesRequest {
                entities: keys.iter().map(entity).collect(),
                views: vec![shown.view.to_owned()],
                at_least: Some(encode::token(ends)),
                ..GetFeaturesRequest::default()
            };
            let reply = loop {
                match self.client.get_features(request.clone()).await {
                    Ok(reply) => break reply,
                    Err(status) if Instant::now() >= deadline => return Err(status).context("the final reads failed"),
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            };
            recorded.push(RecordedRead { request, reply });
        }
        Ok(recorded)
    }
}

async fn timed_read(client: Client, session: Arc<Mutex<ReadSession>>, monotonic: bool, due: Instant) -> CompletedRead {
    let mut request = session.lock().next_request();
    if !monotonic {
        request.at_least = None;
    }
    let answer = client.get_features(request.clone()).await;
    let took = due.elapsed();
    let answer = answer.map(|reply| {
        // Concurrent replies can arrive out of order, so an older one is not a regression.
        let _ = session.lock().observe(&reply);
        RecordedRead { request, reply }
    });
    CompletedRead { due, took, answer }
}

struct ResultCollector {
    counts: Arc<ReadCounters>,
    latencies: Vec<Duration>,
    /// Scheduled time and completion time of each failed read.
    failed: Vec<(Instant, Instant)>,
    failures: BTreeMap<String, u64>,
    staleness: i64,
    appends: Arc<AppendTimes>,
    lag: Duration,
    replies: Vec<RecordedRead>,
    /// Samples the replies.
    random: RandomStream,
}

impl ResultCollector {
    fn new(counts: Arc<ReadCounters>, appends: Arc<AppendTimes>, random: RandomStream) -> Self {
        Self {
            counts,
            latencies: Vec::new(),
            failed: Vec::new(),
            failures: BTreeMap::new(),
            staleness: 0,
            appends,
            lag: Duration::ZERO,
            replies: Vec::new(),
            random,
        }
    }

    fn record(&mut self, completed: &CompletedRead) {
        let CompletedRead { due, took, ref answer } = *completed;
        self.counts.reads.fetch_add(1, Ordering::Relaxed);
        match answer {
            Ok(recorded) => {
                self.latencies.push(took);
                self.record_staleness(&recorded.reply);
                self.record_lag(&recorded.reply, due);
                if self.replies.len() < REPLIES_MAX {
                    self.replies.push(recorded.clone());
                } else if let Some(place) =
                    self.replies.get_mut(self.random.below(self.latencies.len() as u64) as usize)
                {
                    *place = recorded.clone();
                }
            }
            Err(status) => {
                self.counts.failed.fetch_add(1, Ordering::Relaxed);
                self.failed.push((due, due + took));
                let after_ms = took.as_millis() as u64;
                tracing::debug!(after_ms, %status, "a read failed");
                let message = format!("{:?}: {}", status.code(), status.message());
                *self.failures.entry(message).or_default() += 1;
            }
        }
    }

    fn record_staleness(&mut self, reply: &GetFeaturesResponse) {
        let staleness = reply.views.iter().flat_map(|view| &view.staleness_micros).copied().max().unwrap_or(0);
        if staleness > self.staleness {
            self.staleness = staleness;
            tracing::debug!(staleness_ms = staleness / 1000, "the highest staleness so far");
        }
    }

    fn record_lag(&mut self, reply: &GetFeaturesResponse, due: Instant) {
        for token in &reply.tokens {
            let token = encode::offsets(Some(token.clone()));
            let lag = self.appends.lag(&token, due);
            if lag > self.lag {
                self.lag = lag;
                tracing::debug!(lag_ms = lag.as_millis() as u64, ?token, "the longest lag so far");
            }
        }
    }

    fn finish(self) -> LoadResults {
        let failed = self.failed.len() as u64;
        let reads = ReadStatistics {
            reads: self.latencies.len() as u64 + failed,
            failed,
            failures: self.failures,
            latency_ms: LatencyPercentiles::of(self.latencies),
            all_keys_after_ms: millis(Span(longest_outage(self.failed).as_micros() as i64)),
            staleness_ms: millis(Span(self.staleness)),
            lag_ms: millis(Span(self.lag.as_micros() as i64)),
        };
        LoadResults { reads, replies: self.replies }
    }
}

/// The longest run of failures, from the scheduled time of the first to the completion of the last.
fn longest_outage(mut failed: Vec<(Instant, Instant)>) -> Duration {
    failed.sort_unstable();
    let mut longest_outage = Duration::ZERO;
    let mut run = None::<(Instant, Instant)>;
    for (due, known) in failed {
        run = match run {
            Some((first, last)) if due < last + OUTAGE_GAP => Some((first, last.max(known))),
            _ => Some((due, known)),
        };
        longest_outage = longest_outage.max(run.map_or(Duration::ZERO, |(first, last)| last - first));
    }
    longest_outage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_outage_counts() {
        let begin = Instant::now();
        let at = |from: u64, to: u64| (begin + Duration::from_millis(from), begin + Duration::from_millis(to));
        assert_eq!(longest_outage(Vec::new()), Duration::ZERO);
        let failed = vec![at(5000, 5200), at(0, 250), at(900, 1150), at(9000, 9100)];
        assert_eq!(longest_outage(failed), Duration::from_millis(1150));
    }
}
