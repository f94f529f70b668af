//! Simulates network, object store and log faults inside a node of a chaos run. Only the hidden command `chaos-node`
//! enables them.
//!
//! The run writes the name of the current fault to a file beside the node's data folder, so the fault survives a
//! restart. The node writes the number of *effects* (affected messages and requests) to a second file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::ValueEnum as _;
use featuregrid_actors::ports::{PutOutcome, StoreReply, StoreRequest};
use featuregrid_base::entropy;
use featuregrid_base::log::{
    EventLog, LastRecords, LocalLog, LogConsumer, LogError, LogEvent, NewRecord, OpenLog, PartitionBounds,
    TopicIdentity,
};
use featuregrid_base::retry::wait_until;
use featuregrid_object_store::object::{BoxFuture, ObjectStore, request_timeout};
use featuregrid_protocol::ids::{Offset, PartitionId, TopicId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::row::Position;
use featuregrid_server::cluster::gossip::MessageLoss;
use featuregrid_simulations::environment::store::StoreFaultRates;
use featuregrid_simulations::random::RandomStream;
use parking_lot::Mutex;

use super::plan::ChaosFault;

/// How often the node checks whether a fault has begun or ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a request hangs before it fails.
const HANG: Duration = Duration::from_secs(1);
const STORE_ERRORS: StoreFaultRates =
    StoreFaultRates { outage: false, unknown_applied: 150, unknown_lost: 150, conflict: 100, slow: 300, delay_ms: 500 };

/// The two files through which the run and one node communicate.
#[derive(Clone, Debug)]
pub struct FaultFiles {
    fault: PathBuf,
    effects: PathBuf,
}

impl FaultFiles {
    #[must_use]
    pub fn beside(data_folder: &Path) -> Self {
        Self { fault: data_folder.with_extension("fault"), effects: data_folder.with_extension("effects") }
    }

    pub(super) fn inject(&self, fault: ChaosFault) -> io::Result<()> {
        std::fs::write(&self.effects, "")?;
        std::fs::write(&self.fault, fault.name())
    }

    pub(super) fn heal(&self) -> io::Result<()> {
        std::fs::write(&self.fault, "")
    }

    pub(super) fn effects(&self) -> u64 {
        std::fs::read_to_string(&self.effects).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    fn fault(&self) -> Option<ChaosFault> {
        ChaosFault::from_str(&std::fs::read_to_string(&self.fault).ok()?, false).ok()
    }
}

#[derive(Debug)]
pub struct NodeFaults {
    /// The current fault, and the number of its effects.
    state: Mutex<(Option<ChaosFault>, u64)>,
    /// Whether the brokers are librdkafka's mock cluster.
    pub has_mock_brokers: bool,
    /// The delay of every read from the object store, during the whole run.
    store_latency: Option<Duration>,
}

impl NodeFaults {
    /// Starts a thread that watches the fault file. First waits for any store fault to end, because a node exits if it
    /// cannot open the store.
    pub async fn follow(
        files: FaultFiles,
        has_mock_brokers: bool,
        store_latency: Option<Duration>,
    ) -> io::Result<Arc<Self>> {
        let store_faults = [ChaosFault::StoreCut, ChaosFault::StoreOutage, ChaosFault::StoreErrors];
        wait_until(|| files.fault().is_none_or(|fault| !store_faults.contains(&fault))).await;

        let faults = Arc::new(Self { state: Mutex::new((files.fault(), 0)), has_mock_brokers, store_latency });
        let followed = Arc::clone(&faults);
        std::thread::Builder::new().name("faults".to_owned()).spawn(move || followed.watch(&files))?;
        Ok(faults)
    }

    fn watch(&self, files: &FaultFiles) {
        let draft = files.effects.with_added_extension("part");
        let mut written = 0;
        loop {
            std::thread::park_timeout(POLL_INTERVAL);
            let fault = files.fault();
            let mut state = self.state.lock();
            if state.0 != fault {
                *state = (fault, 0);
            }
            let effects = state.1;
            drop(state);

            let has_changed = written != effects;
            written = effects;
            if has_changed && effects > 0 {
                // Without the file, the run finds no effect, and is inconclusive.
                let _ =
                    std::fs::write(&draft, effects.to_string()).and_then(|()| std::fs::rename(&draft, &files.effects));
            }
        }
    }

    /// Returns whether one of `faults` is active, and if so counts one effect.
    fn strikes(&self, faults: &[ChaosFault]) -> bool {
        let mut state = self.state.lock();
        let is_current = state.0.is_some_and(|current| faults.contains(&current));
        if is_current {
            state.1 += 1;
        }
        is_current
    }

    #[must_use]
    pub fn wrap_store(self: &Arc<Self>, inner: Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
        Arc::new(Faulty { inner, faults: Arc::clone(self) })
    }

    pub fn wrap_log(self: &Arc<Self>, open: Box<OpenLog>) -> Box<OpenLog> {
        let faults = Arc::clone(self);
        Box::new(move |plan| Ok(Arc::new(Faulty { inner: open(plan)?, faults: Arc::clone(&faults) })))
    }
}

impl MessageLoss for NodeFaults {
    fn loses_outgoing(&self) -> bool {
        self.strikes(&[ChaosFault::Isolate, ChaosFault::OneWay])
    }

    fn loses_incoming(&self) -> bool {
        self.strikes(&[ChaosFault::Isolate])
    }
}

/// Wraps an object store, a log or a consumer, and applies the active fault to its calls.
#[derive(Debug)]
struct Faulty<T> {
    inner: T,
    faults: Arc<NodeFaults>,
}

impl Faulty<Arc<dyn ObjectStore>> {
    /// Performs the request under the active fault. Returns `None` if the request or its reply is lost.
    async fn perform_or_fail(&self, request: StoreRequest, timeout: Duration) -> Option<StoreReply> {
        if self.faults.strikes(&[ChaosFault::StoreCut, ChaosFault::StoreOutage]) {
            tokio::time::sleep(HANG).await;
            return None;
        }
        if let Some(latency) = self.faults.store_latency {
            let is_write = matches!(request, StoreRequest::Put { .. });
            tokio::time::sleep(if is_write { 2 * latency } else { latency }).await;
        }

        let mut random = RandomStream::new(entropy::number());
        let mut fails = |per_mille| random.chance(per_mille) && self.faults.strikes(&[ChaosFault::StoreErrors]);
        if fails(STORE_ERRORS.slow) {
            tokio::time::sleep(Duration::from_millis(entropy::number() % u64::from(STORE_ERRORS.delay_ms))).await;
        }

        let StoreRequest::Put { id, .. } = request else {
            return Some(self.inner.perform_within(request, timeout).await);
        };
        if fails(STORE_ERRORS.conflict) {
            return Some(StoreReply::Put { id, outcome: PutOutcome::Retry });
        }
        if fails(STORE_ERRORS.unknown_lost) {
            return None;
        }
        let reply = self.inner.perform_within(request, timeout).await;
        if fails(STORE_ERRORS.unknown_applied) { None } else { Some(reply) }
    }
}

impl ObjectStore for Faulty<Arc<dyn ObjectStore>> {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let unanswered = request.unanswered();
        let deadline = request_timeout(&request, timeout);
        Box::pin(async move {
            tokio::time::timeout(deadline, self.perform_or_fail(request, timeout))
                .await
                .ok()
                .flatten()
                .unwrap_or(unanswered)
        })
    }

    fn location(&self) -> String {
        self.inner.location()
    }

    fn last_failure(&self) -> Option<String> {
        self.inner.last_failure()
    }
}

impl Faulty<Arc<dyn EventLog>> {
    /// Blocks while the log is stalled, and fails if the stall lasts longer than `HANG`.
    fn require_answer(&self) -> Result<(), LogError> {
        let until = Instant::now() + HANG;
        while self.faults.strikes(&[ChaosFault::LogStall]) {
            if Instant::now() >= until {
                let help = "wait until the fault log_stall ends";
                return Err(LogError::Unavailable {
                    what: "the brokers".to_owned(),
                    why: "no answer".to_owned(),
                    help,
                });
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl EventLog for Faulty<Arc<dyn EventLog>> {
    fn local(&self) -> Option<&dyn LocalLog> {
        self.inner.local()
    }

    fn follow(&self, plan: &Plan) -> Result<(), LogError> {
        self.inner.follow(plan)
    }

    fn name(&self, partition: PartitionId) -> String {
        self.inner.name(partition)
    }

    fn topic(&self, partition: PartitionId) -> TopicId {
        self.inner.topic(partition)
    }

    fn identities(&self) -> Result<Vec<TopicIdentity>, LogError> {
        self.inner.identities()
    }

    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        self.inner.partitions()
    }

    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        self.require_answer().and_then(|()| self.inner.bounds(partition))
    }

    fn ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        self.require_answer().and_then(|()| self.inner.ends(partitions))
    }

    fn open(&self, from: &[(PartitionId, Offset)]) -> Result<Box<dyn LogConsumer>, LogError> {
        Ok(Box::new(Faulty { inner: self.inner.open(from)?, faults: Arc::clone(&self.faults) }))
    }

    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        self.inner.append(records)
    }
}

impl LogConsumer for Faulty<Box<dyn LogConsumer>> {
    fn assign(&mut self, from: &[(PartitionId, Offset)]) -> Result<(), LogError> {
        self.inner.assign(from)
    }

    fn assign_after(&mut self, from: &[(PartitionId, Offset)], last: &LastRecords) -> Result<(), LogError> {
        self.inner.assign_after(from, last)
    }

    fn poll(&mut self, wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        if self.faults.strikes(&[ChaosFault::LogStall]) {
            std::thread::park_timeout(wait);
            return Ok(());
        }
        self.inner.poll(wait, sink)
    }

    fn pause(&mut self, paused: bool) -> Result<(), LogError> {
        self.inner.pause(paused)
    }

    fn is_retrying(&self) -> bool {
        self.inner.is_retrying()
    }
}
