//! Clients of a node that comes and goes: each reads again and again, whoever answers or not. Knows not why it is gone.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_lab::demo::replies::Heard;
use featuregrid_lab::demo::session::Session;
use featuregrid_lab::demo::workload::Workload;
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_simulations::random::Random;
use tokio::task::JoinSet;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};

/// Clients at once.
const CLIENTS: usize = 4;
/// From one reply to the next question: some hundred reads a second leave the machine to the node.
const PAUSE: Duration = Duration::from_millis(10);
/// After a failure: as clients that are patient and not polite.
const AGAIN: Duration = Duration::from_millis(50);
/// How long a reply is waited for.
const PATIENCE: Duration = Duration::from_secs(1);
/// The last life has caught up when it is asked for a last answer.
const LAST_MAX: Duration = Duration::from_secs(60);
/// Replies that are kept for the oracle, drawn evenly from all of them.
const REPLIES_MAX: usize = 2000;

/// What all of them were told.
#[derive(Default)]
pub(super) struct Told {
    /// Reads that were answered.
    pub(super) reads: u64,
    /// Reads that were not.
    pub(super) failed: u64,
    /// Replies that are older than what their session had seen.
    pub(super) regressions: u64,
    /// From the start of each life that answered to its first answer; sorted in the end.
    pub(super) recoveries: Vec<Duration>,
    pub(super) replies: Vec<Heard>,
    /// When the life began that has answered nobody yet.
    awaited: Option<Instant>,
}

impl Told {
    fn keep(&mut self, heard: Heard, random: &mut Random) {
        if self.replies.len() < REPLIES_MAX {
            self.replies.push(heard);
        } else if let Some(place) = self.replies.get_mut(random.below(self.reads) as usize) {
            *place = heard;
        }
    }
}

pub(super) struct Clients {
    told: Arc<Mutex<Told>>,
    /// Whether the next reply is the last that a client wants.
    end: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Clients {
    /// Starts them; nobody need be there yet.
    pub(super) fn start(node: &Endpoint, workload: Workload, seed: u64) -> Self {
        let (told, end, mut tasks) = (Arc::default(), Arc::default(), JoinSet::new());
        for client in 0..CLIENTS {
            let random = Random::new(seed).fork(&format!("client {client}"));
            let client = Client {
                // Connects with the first question, and again whenever it has to.
                node: FeatureGridClient::new(node.connect_lazy()),
                session: Session::new(workload, random.fork("asked")),
                random: random.fork("kept"),
                told: Arc::clone(&told),
                end: Arc::clone(&end),
            };
            tasks.spawn(client.read());
        }
        Self { told, end, tasks }
    }

    /// A new life begins now.
    pub(super) fn await_life(&self) {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).awaited = Some(Instant::now());
    }

    /// Lets each of them hear one more reply; what all were told.
    ///
    /// # Errors
    /// When nobody answers them any more.
    pub(super) async fn end(mut self) -> anyhow::Result<Told> {
        self.end.store(true, Ordering::Relaxed);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        tokio::time::timeout(LAST_MAX, ended).await.context("the last process does not answer its clients")?;
        let mut told = std::mem::take(&mut *self.told.lock().unwrap_or_else(PoisonError::into_inner));
        told.recoveries.sort_unstable();
        Ok(told)
    }
}

/// One of them, and what it shares with the others.
struct Client {
    node: FeatureGridClient<Channel>,
    session: Session,
    random: Random,
    told: Arc<Mutex<Told>>,
    end: Arc<AtomicBool>,
}

impl Client {
    async fn read(mut self) {
        loop {
            let is_last = self.end.load(Ordering::Relaxed);
            let is_answered = self.ask().await;
            if is_answered && is_last {
                return;
            }
            tokio::time::sleep(if is_answered { PAUSE } else { AGAIN }).await;
        }
    }

    /// One question; whether it was answered.
    async fn ask(&mut self) -> bool {
        let (asked, begin) = (self.session.ask(), Instant::now());
        let mut request = Request::new(asked.clone());
        request.set_timeout(PATIENCE);
        let answer = self.node.get_features(request).await;
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        let reply = match answer {
            Ok(reply) => reply.into_inner(),
            Err(status) => {
                tracing::debug!(%status, "a read failed");
                told.failed += 1;
                return false;
            }
        };
        told.reads += 1;
        told.regressions += u64::from(!self.session.hear(&reply));
        // What was asked before a life began was answered by the one before it.
        if let Some(since) = told.awaited.take_if(|since| *since <= begin) {
            told.recoveries.push(since.elapsed());
        }
        told.keep(Heard { asked, reply }, &mut self.random);
        true
    }
}
