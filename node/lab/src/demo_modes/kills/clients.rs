//! Clients that keep reading while the node is killed and restarted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_simulations::random::RandomStream;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};

use crate::demo::replies::RecordedRead;
use crate::demo::session::ReadSession;
use crate::demo::workload::SimulatedWorkload;

const CLIENTS: usize = 4;
/// Pause between reads. A few hundred reads per second leave most of the CPU to the node.
const PAUSE: Duration = Duration::from_millis(10);
/// Delay after a failed read; there is no backoff.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the final replies. The last incarnation has already caught up by then.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of the uniform sample of replies that is compared with the reference implementation.
const REPLIES_MAX: usize = 2000;

/// The combined results of all clients.
#[derive(Default)]
pub(super) struct ClientResults {
    /// Successful reads.
    pub(super) reads: u64,
    pub(super) failed: u64,
    /// Replies that are older than what their session had seen.
    pub(super) regressions: u64,
    /// Time from the start of each incarnation to its first reply, if it sent one. Sorted at the end.
    pub(super) recoveries: Vec<Duration>,
    pub(super) replies: Vec<RecordedRead>,
    /// Start time of the current incarnation, until its first reply.
    restarted_at: Option<Instant>,
}

impl ClientResults {
    fn sample(&mut self, recorded: RecordedRead, random: &mut RandomStream) {
        if self.replies.len() < REPLIES_MAX {
            self.replies.push(recorded);
        } else if let Some(place) = self.replies.get_mut(random.below(self.reads) as usize) {
            *place = recorded;
        }
    }
}

pub(super) struct RetryingClients {
    results: Arc<Mutex<ClientResults>>,
    /// Makes each client stop after its next successful read.
    end: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl RetryingClients {
    /// Starts the clients. The node does not have to be running yet.
    pub(super) fn start(node: &Endpoint, workload: SimulatedWorkload, seed: u64, deadline: Option<Duration>) -> Self {
        let results = Arc::default();
        let end = Arc::default();
        let mut tasks = JoinSet::new();
        for client in 0..CLIENTS {
            let random = RandomStream::new(seed).fork(&format!("client {client}"));
            let client = RetryingClient {
                // Connects on the first request and reconnects as needed.
                node: FeatureGridClient::new(node.connect_lazy()),
                session: ReadSession::new(workload, random.fork("asked")),
                random: random.fork("kept"),
                deadline: deadline.unwrap_or(READ_TIMEOUT),
                results: Arc::clone(&results),
                end: Arc::clone(&end),
            };
            tasks.spawn(client.read());
        }
        Self { results, end, tasks }
    }

    /// Records that a new incarnation starts now.
    pub(super) fn mark_restart(&self) {
        self.results.lock().restarted_at = Some(Instant::now());
    }

    /// Waits for one more reply per client and returns the results.
    ///
    /// # Errors
    /// The node does not reply in time.
    pub(super) async fn end(mut self) -> anyhow::Result<ClientResults> {
        self.end.store(true, Ordering::Relaxed);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        tokio::time::timeout(FINAL_READ_TIMEOUT, ended)
            .await
            .context("the last process does not answer its clients")?;
        let mut results = std::mem::take(&mut *self.results.lock());
        results.recoveries.sort_unstable();
        Ok(results)
    }
}

struct RetryingClient {
    node: FeatureGridClient<Channel>,
    session: ReadSession,
    random: RandomStream,
    deadline: Duration,
    results: Arc<Mutex<ClientResults>>,
    end: Arc<AtomicBool>,
}

impl RetryingClient {
    async fn read(mut self) {
        loop {
            let is_last = self.end.load(Ordering::Relaxed);
            let is_answered = self.read_once().await;
            if is_answered && is_last {
                return;
            }
            tokio::time::sleep(if is_answered { PAUSE } else { RETRY_DELAY }).await;
        }
    }

    /// Sends one read and returns whether it succeeded.
    async fn read_once(&mut self) -> bool {
        let message = self.session.next_request();
        let begin = Instant::now();
        let mut request = Request::new(message.clone());
        request.set_timeout(self.deadline);
        let answer = self.node.get_features(request).await;
        let mut results = self.results.lock();
        let reply = match answer {
            Ok(reply) => reply.into_inner(),
            Err(status) => {
                tracing::debug!(%status, "a read failed");
                results.failed += 1;
                return false;
            }
        };
        results.reads += 1;
        results.regressions += u64::from(!self.session.observe(&reply));
        // A request sent before the restart may have been served by the previous process.
        if let Some(since) = results.restarted_at.take_if(|since| *since <= begin) {
            results.recoveries.push(since.elapsed());
        }
        results.sample(RecordedRead { request: message, reply }, &mut self.random);
        true
    }
}
