//! Reads at their own times, each of a session that never goes back, and what became of them. Knows no log.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_protocol::client::Client;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_server::convert::encode;
use featuregrid_simulations::random::Random;
use serde::Serialize;
use tokio::task::JoinSet;
use tonic::Status;

use super::{Counts, Settings, millis};
use crate::bench::traffic::latency::Percentiles;
use crate::bench::traffic::pace::pace;
use crate::demo::replies::Heard;
use crate::demo::session::Session;
use crate::demo::workload::Workload;

/// Sessions that take turns: as many users as look at the same time.
const SESSIONS: usize = 64;
/// Replies that are kept for the oracle, drawn evenly from all of them.
const REPLIES_MAX: usize = 1000;
/// Reads that failed with less than this between them are of one cause.
const APART: Duration = Duration::from_secs(1);
/// Entities of one of the last reads.
const LAST_ENTITIES: usize = 100;
/// The last reads are tried for so long: everything has been appended, and is to be there soon.
const LAST_MAX: Duration = Duration::from_secs(60);

/// What became of reads.
#[derive(Clone, Debug, Serialize)]
pub struct Reads {
    /// How many there were.
    pub reads: u64,
    /// Those that got no answer, or too late.
    pub failed: u64,
    /// What was said instead, and how often.
    pub failures: BTreeMap<String, u64>,
    /// From when a read was due to its reply.
    pub(crate) latency_ms: Percentiles,
    /// The longest time from a first read that failed until none did any more.
    pub all_keys_after_ms: f64,
    /// The oldest state that answered: for so long it may have lacked records.
    pub staleness_ms: f64,
}

/// What was heard.
pub(super) struct HeardAll {
    pub(super) reads: Reads,
    pub(super) replies: Vec<Heard>,
}

struct Answered {
    due: Instant,
    took: Duration,
    answer: Result<Heard, Status>,
}

/// See the module.
pub(super) struct Readers {
    client: Client,
    workload: Workload,
    monotonic: bool,
    sessions: Vec<Arc<Mutex<Session>>>,
    random: Random,
}

impl Readers {
    pub(super) fn new(client: Client, settings: &Settings) -> Self {
        let Settings { workload, entities, monotonic, seed, .. } = *settings;
        let random = Random::new(seed).fork("load");
        let session = |number| {
            let random = random.fork(&format!("session {number}"));
            Arc::new(Mutex::new(Session::new(workload, random).of(entities)))
        };
        Self { client, workload, monotonic, sessions: (0..SESSIONS).map(session).collect(), random }
    }

    /// Reads so often each second, for so long.
    pub(super) async fn read(&self, rate: u64, lasts: Duration, counts: Arc<Counts>) -> anyhow::Result<HeardAll> {
        let (client, sessions, runtime) =
            (self.client.clone(), self.sessions.clone(), tokio::runtime::Handle::current());
        let (mut random, monotonic) = (self.random.fork("kept"), self.monotonic);
        let reading = tokio::task::spawn_blocking(move || {
            let (mut asking, mut told) = (JoinSet::new(), Told { counts, ..Told::default() });
            let mut turn = 0;
            pace(rate as f64, lasts, |due| {
                let session = Arc::clone(&sessions[turn % SESSIONS]);
                turn += 1;
                asking.spawn_on(ask(client.clone(), session, monotonic, due), &runtime);
                while let Some(Ok(answered)) = asking.try_join_next() {
                    told.take(answered, &mut random);
                }
                Ok::<(), std::convert::Infallible>(())
            })?;
            runtime.block_on(async {
                while let Some(answered) = asking.join_next().await {
                    told.take(answered.context("a read panicked")?, &mut random);
                }
                anyhow::Ok(())
            })?;
            anyhow::Ok(told.end())
        });
        reading.await.context("the readers")?
    }

    /// Everybody's features, from state that holds everything before `ends`.
    pub(super) async fn read_everybody(&self, ends: &OffsetVector) -> anyhow::Result<Vec<Heard>> {
        let shown = self.workload.shown();
        let keys: Vec<u32> = (1..=self.workload.keys()).collect();
        let (mut heard, late) = (Vec::new(), Instant::now() + LAST_MAX);
        for keys in keys.chunks(LAST_ENTITIES) {
            let entity = |key: &u32| EntityKey { parts: vec![format!("{}{key}", shown.letter)], as_of_micros: None };
            let asked = GetFeaturesRequest {
                entities: keys.iter().map(entity).collect(),
                views: vec![shown.view.to_owned()],
                at_least: Some(encode::token(ends)),
                ..GetFeaturesRequest::default()
            };
            let reply = loop {
                match self.client.get_features(asked.clone()).await {
                    Ok(reply) => break reply,
                    Err(status) if Instant::now() >= late => return Err(status).context("the last reads"),
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            };
            heard.push(Heard { asked, reply });
        }
        Ok(heard)
    }
}

async fn ask(client: Client, session: Arc<Mutex<Session>>, monotonic: bool, due: Instant) -> Answered {
    let mut asked = session.lock().unwrap_or_else(PoisonError::into_inner).ask();
    if !monotonic {
        asked.at_least = None;
    }
    let answer = client.get_features(asked.clone()).await;
    let took = due.elapsed();
    let answer = answer.map(|reply| {
        // Replies overtake each other, so an older one is no news.
        let _ = session.lock().unwrap_or_else(PoisonError::into_inner).hear(&reply);
        Heard { asked, reply }
    });
    Answered { due, took, answer }
}

/// What is known so far.
#[derive(Default)]
struct Told {
    counts: Arc<Counts>,
    latencies: Vec<Duration>,
    /// When reads were due that failed, and when that was known.
    failed: Vec<(Instant, Instant)>,
    failures: BTreeMap<String, u64>,
    staleness: i64,
    replies: Vec<Heard>,
}

impl Told {
    fn take(&mut self, answered: Answered, random: &mut Random) {
        let Answered { due, took, answer } = answered;
        self.counts.reads.fetch_add(1, Ordering::Relaxed);
        match answer {
            Ok(heard) => {
                self.latencies.push(took);
                self.staleness = self.staleness.max(staleness(&heard.reply));
                if self.replies.len() < REPLIES_MAX {
                    self.replies.push(heard);
                } else if let Some(place) = self.replies.get_mut(random.below(self.latencies.len() as u64) as usize) {
                    *place = heard;
                }
            }
            Err(status) => {
                self.counts.failed.fetch_add(1, Ordering::Relaxed);
                self.failed.push((due, due + took));
                let after_ms = took.as_millis() as u64;
                tracing::debug!(after_ms, %status, "a read failed");
                let said = format!("{:?}: {}", status.code(), status.message());
                *self.failures.entry(said).or_default() += 1;
            }
        }
    }

    fn end(self) -> HeardAll {
        let failed = self.failed.len() as u64;
        let reads = Reads {
            reads: self.latencies.len() as u64 + failed,
            failed,
            failures: self.failures,
            latency_ms: Percentiles::of(self.latencies),
            all_keys_after_ms: millis(Span(longest(self.failed).as_micros() as i64)),
            staleness_ms: millis(Span(self.staleness)),
        };
        HeardAll { reads, replies: self.replies }
    }
}

/// The oldest state of a reply, microseconds.
fn staleness(reply: &GetFeaturesResponse) -> i64 {
    reply.views.iter().flat_map(|view| &view.staleness_micros).copied().max().unwrap_or(0)
}

/// The longest run of failures, from when the first was due to when the last was known.
fn longest(mut failed: Vec<(Instant, Instant)>) -> Duration {
    failed.sort_unstable();
    let (mut longest, mut run) = (Duration::ZERO, None::<(Instant, Instant)>);
    for (due, known) in failed {
        run = match run {
            Some((first, last)) if due < last + APART => Some((first, last.max(known))),
            _ => Some((due, known)),
        };
        longest = longest.max(run.map_or(Duration::ZERO, |(first, last)| last - first));
    }
    longest
}

#[cfg(test)]
mod tests {
    //! Failures that are close are one outage.
    use super::*;

    #[test]
    fn the_longest_outage_counts() {
        let begin = Instant::now();
        let at = |from: u64, to: u64| (begin + Duration::from_millis(from), begin + Duration::from_millis(to));
        assert_eq!(longest(Vec::new()), Duration::ZERO);
        let failed = vec![at(5000, 5200), at(0, 250), at(900, 1150), at(9000, 9100)];
        assert_eq!(longest(failed), Duration::from_millis(1150));
    }
}
