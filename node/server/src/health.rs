//! Feature health: the distributions of the values that models receive. A read only copies a sample into a bounded
//! queue; everything else happens in the background.
//!
//! A *profile* is the distribution of one feature's values, kept per hour. `sampler` takes the sample, and `store`
//! exchanges profiles with other nodes through the object store. `report` compares them to detect drift, and
//! [`mod@reference`] profiles a training set.

pub mod reference;
mod report;
mod sampler;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use featuregrid_actors::health::{HealthHour, HealthSeries, HourProfiles};
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::definition::WrittenDefinitions;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

pub use self::sampler::{ReadSampler, SampleRate};
use self::store::{StoreExchange, StoredProfiles};
use crate::state::plans::PlanRegistry;

/// How often the sample queue is drained.
const DRAIN_INTERVAL: Duration = Duration::from_millis(200);
/// The sampling rate is adjusted every second, which is after this many drains.
const DRAINS_PER_SECOND: u64 = 5;
/// How long a stopping node waits for the object store to accept its profiles.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HealthSettings {
    /// `health.sample`
    pub rate: SampleRate,
    /// `health.every`
    pub interval: Span,
    /// `health.keep`
    pub retention: Span,
    /// `health.drift`
    pub threshold: f64,
    /// `health.push`: whether the values after a push count, instead of those before it.
    pub counts_after_push: bool,
}

/// The threshold is never NaN.
impl Eq for HealthSettings {}

impl Default for HealthSettings {
    fn default() -> Self {
        Self {
            rate: SampleRate::PerSecond(100),
            interval: Span::seconds(300),
            retention: Span::seconds(14 * 86_400),
            threshold: 0.25,
            counts_after_push: false,
        }
    }
}

/// For each view that clients can read, one *series* per feature, followed by one for the view's staleness. A series is
/// the key under which profiles are stored. The key includes a hash of the feature's definition, so that a changed
/// feature starts anew.
type PlanSeries = Vec<Vec<HealthSeries>>;

pub struct HealthMonitor {
    pub sampler: ReadSampler,
    pub(crate) settings: HealthSettings,
    /// Identifies this node and this run of its process.
    me: Incarnation,
    plans: Arc<PlanRegistry>,
    objects: Arc<dyn ObjectStore>,
    /// A cache of the series for one version of the definitions.
    series: Mutex<Option<(ControlIndex, Arc<PlanSeries>)>>,
    /// The profiles of what this process has served in each hour, and whether they have changed since they were stored.
    own: Mutex<BTreeMap<HealthHour, (HourProfiles, bool)>>,
    /// The last hour whose profiles were too large to store.
    oversized_hour: AtomicU32,
    /// The profiles that were last read from the object store.
    stored: Mutex<Arc<StoredProfiles>>,
    /// The state of this node's reads and writes of stored profiles.
    exchange: tokio::sync::Mutex<StoreExchange>,
    /// A cache of the summaries of past hours, for reports.
    timeline: tokio::sync::Mutex<report::PastHours>,
}

impl HealthMonitor {
    #[must_use]
    pub fn new(
        settings: HealthSettings,
        me: Incarnation,
        plans: Arc<PlanRegistry>,
        objects: Arc<dyn ObjectStore>,
    ) -> Self {
        Self {
            sampler: ReadSampler::new(settings.rate),
            settings,
            me,
            plans,
            objects,
            series: Mutex::default(),
            own: Mutex::default(),
            oversized_hour: AtomicU32::default(),
            stored: Mutex::default(),
            exchange: tokio::sync::Mutex::default(),
            timeline: tokio::sync::Mutex::default(),
        }
    }

    /// Whether the cluster's format level allows storing profiles.
    fn is_stored(&self) -> bool {
        self.plans.format_level() >= FormatLevel::HEALTH_PROFILES
    }

    /// The series of the definitions with this version number, or `None` if that version was never in force.
    fn series(&self, index: ControlIndex) -> Option<Arc<PlanSeries>> {
        let mut cached = self.series.lock();
        if let Some((cached_index, series)) = cached.as_ref()
            && *cached_index == index
        {
            return Some(Arc::clone(series));
        }

        let plan = Arc::clone(self.plans.history().plan(index)?);
        let written = WrittenDefinitions::parse(&self.plans.text(index));
        let views = plan.reads().readable_views().map(|view| {
            let scope = written.scope(view.name());
            let series_of = |feature: &str| HealthSeries {
                view: view.name().to_owned(),
                feature: feature.to_owned(),
                definition: xxh3_64(format!("{scope}; {}", written.result(view.name(), feature)).as_bytes()),
            };
            // The staleness series has an empty feature name.
            view.results().chain([""]).map(series_of).collect()
        });

        let series: Arc<PlanSeries> = Arc::new(views.collect());
        *cached = Some((index, Arc::clone(&series)));
        Some(series)
    }

    /// Adds the queued samples to the profiles of this hour.
    fn drain(&self) {
        // Locked first, so that a report waits for the samples that another thread has taken.
        let mut own = self.own.lock();
        for batch in self.sampler.take() {
            let Some(series) = self.series(batch.index) else { continue };
            let (profiles, is_changed) = own.entry(HealthHour::of(clock::wall())).or_default();
            *is_changed = true;
            // `result` is the index of a feature, or `None` for the staleness.
            for (result, values) in batch.columns {
                let view_series = &series[batch.view];
                let staleness_index = view_series.len() - 1;
                let profile = profiles.0.entry(view_series[result.unwrap_or(staleness_index)].clone()).or_default();
                for value in values {
                    profile.add(value, batch.weight);
                }
            }
        }
    }

    /// Starts the background task, which stores profiles only while `is_leased` returns `true`.
    pub fn start(self: &Arc<Self>, is_leased: impl Fn() -> bool + Clone + Send + Sync + 'static) -> TaskHandle {
        tasks::spawn(TaskKind::Health, Arc::clone(self), move |monitor| monitor.run(is_leased.clone()))
    }

    async fn run(self: Arc<Self>, is_leased: impl Fn() -> bool) {
        let draining = async {
            for drains in 1..u64::MAX {
                clock::next_tick(DRAIN_INTERVAL).await;
                self.drain();
                if drains.is_multiple_of(DRAINS_PER_SECOND) {
                    self.sampler.next_second();
                }
            }
        };

        // Store this node's profiles, and fetch those of the other nodes. A maximum age of zero forces the fetch.
        let exchanging = async {
            loop {
                if is_leased() {
                    self.write().await;
                }
                self.read(Duration::ZERO).await;
                tokio::time::sleep(self.settings.interval.to_duration()).await;
            }
        };
        tokio::join!(draining, exchanging);
    }

    /// Stores what has been served since the last time.
    pub async fn flush(&self) {
        // A timeout is harmless, because no feature value depends on profiles.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.write()).await;
    }
}
