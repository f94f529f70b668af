//! Records when features and services are read, and by whom. All nodes merge their reads into one stored object.
//!
//! To keep reads cheap, time is divided into periods. A read only checks whether the same caller has already read the
//! same names in this period, and only the first such read leaves a note. A background task turns the notes into this
//! node's usage record, and flushes the record to the object store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::record::{get_stored, update};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{Plan, ServiceResult};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::usage::{LastRead, UsageRecord, UsageSubject};
use parking_lot::{Mutex, RwLock};

use crate::cluster::peers::PeerCalls;
use crate::services::{MemberReply, NodeServices, REPLY_TIMEOUT};

const TICK: Duration = Duration::from_secs(1);
/// The length of a period, and therefore the precision of the recorded read times.
const PERIOD_TICKS: u64 = 10;
/// The flush interval when only the timestamps of known readers have changed.
const STORE_TICKS: u64 = 300;
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct UsageTracker {
    services: Arc<NodeServices>,
    /// The number of the current period.
    period: AtomicU64,
    /// The reads that are not in `own` yet. A `ServiceResult` identifies a feature by its position in the compiled
    /// definitions, because names would slow down reads.
    notes: Mutex<BTreeMap<NoteKey, BTreeMap<ServiceResult, Timestamp>>>,
    /// The reads of this process.
    own: Mutex<UsageRecord>,
    /// The reads that need no flush: the record that was last written, plus any local reads that the write dropped to
    /// meet the size limit.
    flushed: Mutex<UsageRecord>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NoteKey {
    /// The version of the definitions that answered the read.
    index: ControlIndex,
    /// The caller.
    identity: Arc<str>,
    service: String,
}

/// The callers that have requested one particular list of features in the current period.
#[derive(Debug, Default)]
pub(crate) struct RecentReaders(RwLock<PeriodReaders>);

#[derive(Debug, Default)]
struct PeriodReaders {
    period: u64,
    /// Sorted by pointer address, which is cheaper to compare than text. Two copies of one name only cost a second
    /// note.
    identities: Vec<Arc<str>>,
}

/// The reads of all nodes.
pub(crate) struct ClusterUsage {
    pub(crate) record: UsageRecord,
    /// Messages about reads that may be missing from `record`.
    pub(crate) warnings: Vec<String>,
}

impl PeriodReaders {
    fn find(&self, identity: &str) -> Result<usize, usize> {
        self.identities.binary_search_by_key(&identity.as_ptr(), |known| known.as_ptr())
    }
}

impl UsageTracker {
    pub(crate) fn new(services: Arc<NodeServices>) -> Arc<Self> {
        Arc::new(Self {
            services,
            period: AtomicU64::default(),
            notes: Mutex::default(),
            own: Mutex::default(),
            flushed: Mutex::default(),
        })
    }

    /// Whether this is the first read of `identity` in the period, which needs a [`Self::note`].
    #[inline]
    pub(crate) fn is_first_read(&self, RecentReaders(readers): &RecentReaders, identity: &Arc<str>) -> bool {
        let period = self.period.load(Relaxed);
        let known = readers.read();
        if known.period == period && known.find(identity).is_ok() {
            return false;
        }
        drop(known);

        let mut known = readers.write();
        if known.period != period {
            known.period = period;
            known.identities.clear();
        }
        let Err(position) = known.find(identity) else { return false };
        known.identities.insert(position, Arc::clone(identity));
        true
    }

    /// Notes a read of `results`. `service` is the name of the requested feature service, or empty if there is none.
    #[cold]
    pub(crate) fn note(&self, plan: &Plan, identity: &Arc<str>, service: &str, results: &[ServiceResult]) {
        let now = clock::wall();
        let key = NoteKey { index: plan.index, identity: Arc::clone(identity), service: service.to_owned() };
        self.notes.lock().entry(key).or_default().extend(results.iter().map(|result| (*result, now)));
    }

    /// Moves the pending notes into this node's usage record.
    fn add_notes(&self) {
        // Lock `own` first, so that a report waits for the notes that another thread has taken.
        let mut own = self.own.lock();
        let notes = std::mem::take(&mut *self.notes.lock());

        let history = self.services.plans.history();
        for (NoteKey { index, identity, service }, results) in &notes {
            let Some(plan) = history.plan(*index) else { continue };
            let Some(time) = results.values().max() else { continue };
            let read = LastRead { time: *time, identity: identity.to_string() };
            own.add_results(plan, results.keys().copied(), &read);
            if !service.is_empty() {
                own.add(UsageSubject::Service(service.clone()), &read);
            }
        }
    }

    /// Reports this node's reads. Also starts a new period, so that the next report has the time of any later read.
    pub(crate) fn own(&self) -> UsageRecord {
        self.period.fetch_add(1, Relaxed);
        self.add_notes();
        self.own.lock().clone().truncated()
    }

    /// Whether nodes may exchange and store their usage. At a lower format level, some may run a release without it.
    pub(crate) fn is_shared(&self) -> bool {
        self.services.plans.format_level() >= FormatLevel::USAGE_RECORDS
    }

    pub(crate) async fn of_cluster(&self) -> ClusterUsage {
        let mut usage = ClusterUsage { record: self.own(), warnings: Vec::new() };
        if !self.is_shared() {
            return usage;
        }

        // Ask the nodes before the store: a node that stops in between stores its reads, so none are missed.
        let asked = self.services.ask_members(UsageRecord::default(), Instant::now() + REPLY_TIMEOUT, PeerCalls::usage);
        for MemberReply { name, reply } in asked.await {
            match reply {
                Ok(record) => usage.record.merge(&record),
                Err(_) => {
                    usage.warnings.push(format!("node {name} is not responding, so its newest reads are not known"))
                }
            }
        }

        match self.read_stored().await {
            Ok(stored) => {
                usage.record.merge(&stored);
                if usage.record.is_full() {
                    usage.warnings.push("the usage record is full, so earlier readers may be missing".to_owned());
                }
            }
            Err(why) => {
                usage.warnings.push(format!("{why}, so the reads from before the nodes started are not known"));
            }
        }
        usage
    }

    /// Reads the cluster's record from the object store. The error is the reason, for a warning.
    async fn read_stored(&self) -> Result<UsageRecord, String> {
        match tokio::time::timeout(STORE_TIMEOUT, get_stored(&*self.services.objects, &ObjectKey::Usage)).await {
            Ok(Ok(stored)) => Ok(stored.unwrap_or_default()),
            Ok(Err(_)) => Err(format!("{} is damaged", ObjectKey::Usage)),
            Err(_) => Err("the object store is not responding".to_owned()),
        }
    }

    pub(crate) fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Usage, Arc::clone(self), async |tracker| {
            for tick in 1..u64::MAX {
                clock::next_tick(TICK).await;

                if tick % PERIOD_TICKS == 0 {
                    tracker.period.fetch_add(1, Relaxed);
                }
                tracker.add_notes();

                // Flush new readers immediately, and mere timestamps rarely. Only a node with a valid lease may write.
                let has_news = tracker.own.lock().has_news_for(&tracker.flushed.lock());
                if (has_news || tick % STORE_TICKS == 0) && tracker.services.ownership.is_leased() {
                    tracker.flush().await;
                }
            }
        })
    }

    /// Writes the reads that are not in the store yet. After a failure, the next call retries them.
    pub(crate) async fn flush(&self) {
        if !self.is_shared() {
            return;
        }

        self.add_notes();
        let plan = self.services.plans.latest();
        self.own.lock().prune(&plan, clock::wall());
        let own = self.own.lock().clone();

        let with_own = |mut record: UsageRecord| {
            record.merge(&own);
            record.prune(&plan, clock::wall());
            record
        };
        let flushed = self.flushed.lock().clone();
        let has_nothing_new = with_own(flushed.clone()) == flushed;
        if has_nothing_new {
            return;
        }

        let written = update(&*self.services.objects, &ObjectKey::Usage, STORE_TIMEOUT, |decoded| {
            let current: UsageRecord = match decoded {
                Ok(Some(record)) => record,
                Ok(None) => UsageRecord::default(),
                Err(error) => {
                    tracing::warn!(%error, "the usage record is damaged, so a new one is started");
                    UsageRecord::default()
                }
            };
            let merged = with_own(current.clone()).truncated();
            // `None` skips the write.
            Ok((merged != current).then_some(merged))
        });
        match tokio::time::timeout(STORE_TIMEOUT, written).await {
            Ok(Ok(stored)) => *self.flushed.lock() = with_own(stored.unwrap_or_default()),
            _ => tracing::debug!("cannot store the usage record yet, will retry"),
        }
    }
}
