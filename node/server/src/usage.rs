//! Records when features and services are read, and by whom. All nodes merge their reads into one stored object.
//!
//! A read only finds out that the same caller has read the same names in this period. The first one leaves a note.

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
/// The time of a read is this exact.
const PERIOD_TICKS: u64 = 10;
/// For reads that are no news.
const STORE_TICKS: u64 = 300;
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct UsageTracker {
    services: Arc<NodeServices>,
    period: AtomicU64,
    /// They have indexes, because names would cost a read more.
    notes: Mutex<BTreeMap<NoteKey, BTreeMap<ServiceResult, Timestamp>>>,
    /// The reads of this process.
    own: Mutex<UsageRecord>,
    /// What the store had after the last write, and the reads that did not fit into that write.
    stored: Mutex<UsageRecord>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NoteKey {
    index: ControlIndex,
    identity: Arc<str>,
    service: String,
}

/// Who has read one list of names in the current period.
#[derive(Debug, Default)]
pub(crate) struct RecentReaders(RwLock<PeriodReaders>);

#[derive(Debug, Default)]
struct PeriodReaders {
    period: u64,
    /// Sorted by address, which is cheaper to compare. Two copies of one name only cost a second note.
    identities: Vec<Arc<str>>,
}

/// The reads of all nodes.
pub(crate) struct ClusterUsage {
    pub(crate) record: UsageRecord,
    /// Which reads it lacks.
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
            stored: Mutex::default(),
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
        if std::mem::replace(&mut known.period, period) != period {
            known.identities.clear();
        }
        known.find(identity).inspect_err(|at| known.identities.insert(*at, Arc::clone(identity))).is_err()
    }

    /// `service` is empty unless the results were requested by its name.
    #[cold]
    pub(crate) fn note(&self, plan: &Plan, identity: &Arc<str>, service: &str, results: &[ServiceResult]) {
        let now = clock::wall();
        let key = NoteKey { index: plan.index, identity: Arc::clone(identity), service: service.to_owned() };
        self.notes.lock().entry(key).or_default().extend(results.iter().map(|result| (*result, now)));
    }

    fn add_notes(&self) {
        // Locked first, so that a report waits for the notes that another thread has taken.
        let mut own = self.own.lock();
        let notes = std::mem::take(&mut *self.notes.lock());
        let history = self.services.plans.history();
        for (NoteKey { index, identity, service }, results) in &notes {
            let Some((plan, time)) = history.plan(*index).zip(results.values().max()) else { continue };
            let read = LastRead { time: *time, identity: identity.to_string() };
            own.add_results(plan, results.keys().copied(), &read);
            if !service.is_empty() {
                own.add(UsageSubject::Service(service.clone()), &read);
            }
        }
    }

    /// The next report has the time of any read after this one.
    pub(crate) fn own(&self) -> UsageRecord {
        self.period.fetch_add(1, Relaxed);
        self.add_notes();
        self.own.lock().clone().truncated()
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.services.plans.format_level() >= FormatLevel::FOUR
    }

    pub(crate) async fn of_cluster(&self) -> ClusterUsage {
        let mut usage = ClusterUsage { record: self.own(), warnings: Vec::new() };
        if !self.is_shared() {
            return usage;
        }
        // The nodes come first, because one that stops meanwhile stores its reads.
        let asked = self.services.ask_members(UsageRecord::default(), Instant::now() + REPLY_TIMEOUT, PeerCalls::usage);
        for MemberReply { name, reply } in asked.await {
            match reply {
                Ok(record) => usage.record.merge(&record),
                Err(_) => {
                    usage.warnings.push(format!("node {name} does not answer, so its newest reads are not known"))
                }
            }
        }
        let why =
            match tokio::time::timeout(STORE_TIMEOUT, get_stored(&*self.services.objects, &ObjectKey::Usage)).await {
                Ok(Ok(stored)) => {
                    usage.record.merge(&stored.unwrap_or_default());
                    if usage.record.is_full() {
                        usage.warnings.push("the usage record is full, so earlier readers may be missing".to_owned());
                    }
                    return usage;
                }
                Ok(Err(_)) => format!("{} is damaged", ObjectKey::Usage),
                Err(_) => "the object store does not answer".to_owned(),
            };
        usage.warnings.push(format!("{why}, so the reads from before the start of the nodes are not known"));
        usage
    }

    pub(crate) fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Usage, Arc::clone(self), async |tracker| {
            for tick in 1u64.. {
                clock::next_tick(TICK).await;

                tracker.period.fetch_add((tick % PERIOD_TICKS == 0).into(), Relaxed);
                tracker.add_notes();
                let has_news = tracker.own.lock().has_news_for(&tracker.stored.lock());
                if (has_news || tick % STORE_TICKS == 0) && tracker.services.ownership.is_leased() {
                    tracker.flush().await;
                }
            }
        })
    }

    /// Stores the reads that the store lacks. After a failure, the next call has them again.
    pub(crate) async fn flush(&self) {
        if !self.is_shared() {
            return;
        }
        self.add_notes();
        let plan = self.services.plans.latest();
        self.own.lock().prune(&plan, clock::wall());
        let own = self.own.lock().clone();
        let with_own = |mut stored: UsageRecord| {
            stored.merge(&own);
            stored.prune(&plan, clock::wall());
            stored
        };
        let known = self.stored.lock().clone();
        if with_own(known.clone()) == known {
            return;
        }

        let written = update(&*self.services.objects, &ObjectKey::Usage, STORE_TIMEOUT, |stored| {
            let stored =
                stored.inspect_err(|error| tracing::warn!(%error, "the record of reads is damaged, and begins anew"));
            let stored: UsageRecord = stored.ok().flatten().unwrap_or_default();
            let merged = with_own(stored.clone()).truncated();
            Ok((merged != stored).then_some(merged))
        });
        match tokio::time::timeout(STORE_TIMEOUT, written).await {
            Ok(Ok(stored)) => *self.stored.lock() = with_own(stored.unwrap_or_default()),
            _ => tracing::debug!("the record of reads is stored later"),
        }
    }
}
