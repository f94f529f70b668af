//! Clients that read random entities of a simulated workload, and record the replies for the reference implementation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::convert::encode;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::client::Client;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::wire::v1::GetFeaturesRequest;
use featuregrid_simulations::random::RandomStream;
use parking_lot::Mutex;

use super::lag::AppendTimes;
use super::pace::{ScheduledRead, send_reads};
use super::read_log::{ReadLog, logged_read};
use super::session::ReadSession;
use super::workload::SimulatedWorkload;
use crate::reference::replies::RecordedRead;

/// Entities per request in the final reads.
const FINAL_READ_ENTITIES: usize = 100;
/// How long the final reads are retried while the cluster catches up.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
pub(crate) struct ClientSettings {
    pub(crate) workload: SimulatedWorkload,
    pub(crate) seed: u64,
    /// The number of sessions, which take turns to model concurrent users.
    pub(crate) sessions: usize,
    /// Entities per read.
    pub(crate) entities: usize,
    /// Whether each session requires the highest offsets that it has seen (its token) as `at_least`.
    pub(crate) monotonic: bool,
    /// A scheduled read is skipped while this many reads are in flight.
    pub(crate) in_flight_max: usize,
    /// Size of the sample of replies.
    pub(crate) replies_max: usize,
}

pub(crate) struct WorkloadClients {
    pub(crate) client: Client,
    pub(crate) log: Mutex<ReadLog<RecordedRead>>,
    pub(super) appends: AppendTimes,
    settings: ClientSettings,
    sessions: Vec<Mutex<ReadSession>>,
}

impl WorkloadClients {
    pub(crate) fn new(client: Client, settings: ClientSettings) -> Arc<Self> {
        let ClientSettings { workload, seed, entities, .. } = settings;
        let random = RandomStream::new(seed).fork("load");
        let session = |number| ReadSession::new(workload, entities, random.fork(&format!("session {number}")));
        let sessions = (0..settings.sessions).map(session).map(Mutex::new).collect();
        let log = Mutex::new(ReadLog::new(Instant::now(), settings.replies_max, seed));
        Arc::new(Self { client, log, appends: AppendTimes::default(), settings, sessions })
    }

    /// Sends `rate` reads per second, until `duration` has passed or `stop` completes.
    pub(crate) async fn run(
        self: &Arc<Self>,
        rate: u64,
        duration: Duration,
        stop: impl Future<Output = ()>,
    ) -> anyhow::Result<()> {
        let clients = Arc::clone(self);
        let read = move |ScheduledRead { number, due, in_flight }| {
            let clients = Arc::clone(&clients);
            async move {
                if in_flight < clients.settings.in_flight_max {
                    clients.read(&clients.sessions[number % clients.sessions.len()], due).await;
                }
                Ok(())
            }
        };
        send_reads(rate as f64, duration, stop, read).await.map(drop)
    }

    /// Sends the session's next read and records the outcome. Returns `None` if the read failed.
    async fn read(&self, session: &Mutex<ReadSession>, due: Instant) -> Option<()> {
        let mut request = session.lock().next_request();
        if !self.settings.monotonic {
            request.at_least = None;
        }
        let reply = logged_read(&self.client, request.clone(), due, &self.log).await?;

        session.lock().observe(&reply);
        let read = RecordedRead { request, reply };
        for token in read.tokens() {
            self.appends.observe(&token, due);
        }

        let is_regression = !read.has_required_offsets();
        let mut log = self.log.lock();
        log.regressions += u64::from(is_regression);
        log.offer(read);
        Some(())
    }

    /// Gets one more reply for each session, so that the last state is checked against all that a session has seen.
    pub(crate) async fn read_in_each_session(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + FINAL_READ_TIMEOUT;
        for session in &self.sessions {
            let read =
                async || self.read(session, Instant::now()).await.context("the node does not answer its clients");
            repeat_until(deadline, read).await?;
        }
        Ok(())
    }

    /// Reads the features of all entities from state that has reached `ends`.
    pub(super) async fn read_all_entities(&self, ends: &OffsetVector) -> anyhow::Result<Vec<RecordedRead>> {
        let workload = self.settings.workload;
        let deadline = Instant::now() + FINAL_READ_TIMEOUT;
        let mut recorded = Vec::new();
        for numbers in Vec::from_iter(1..=workload.keys()).chunks(FINAL_READ_ENTITIES) {
            let request =
                GetFeaturesRequest { at_least: Some(encode::token(ends)), ..workload.request(numbers.iter().copied()) };
            let read = async || self.client.get_features(request.clone()).await.context("the final reads failed");
            let reply = repeat_until(deadline, read).await?;
            recorded.push(RecordedRead { request, reply });
        }
        Ok(recorded)
    }
}

async fn repeat_until<T>(deadline: Instant, attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let result = attempt().await;
        if result.is_ok() {
            return result;
        }
        let can_retry = backoff.pause_before(deadline).await;
        if !can_retry {
            return result;
        }
    }
}
