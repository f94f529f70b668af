//! Builds the feature health report. The distribution (profile) of each feature's recently served values is compared
//! with a reference: a stored training set, or else the previous day. Drift is measured by the population stability
//! index (PSI).
//!
//! Profiles are stored per hour and *series*. Each view has one series per feature (also called a *result*), followed
//! by one for its staleness. The *current* period consists of this hour and the previous one.
//!
//! A node has its own profiles in memory (`own`), and reads those of the other nodes from the object store (`stored`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use featuregrid_actors::health::{
    FeatureProfile, HealthHour, HealthSeries, HourProfiles, ProfileMeasure, bars, stability_index,
};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::clock;
use featuregrid_files::input::names;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{Plan, ResultType};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::ValueStatus;
use featuregrid_protocol::wire::v1;

use super::HealthMonitor;
use super::store::{PROFILES_TOO_LARGE, StoredProfiles};

const QUANTILES: [u32; 7] = [1, 5, 25, 50, 75, 95, 99];
const TIMELINE_HOURS: u32 = 48;
/// How long profiles from the store are reused, so that an auto-refreshing page does not read the store each time.
const STORED_AGE_MAX: Duration = Duration::from_secs(2);
const STORE_TIMEOUT: Duration = Duration::from_secs(4);

/// What a summary was computed from: the time of the reference, and the total size of the hour's objects. The summary
/// is recomputed when either changes.
type SummaryBasis = (Option<Timestamp>, u64);

/// A cache of the summaries of past hours.
#[derive(Default)]
pub(super) struct PastHours(BTreeMap<HealthHour, (SummaryBasis, BTreeMap<HealthSeries, v1::HealthHour>)>);

/// One feature's entry in the report.
struct FeatureReport {
    health: v1::FeatureHealth,
    /// Advice for the user, if the feature's profiles are too coarse to detect all drift.
    coarse_advice: Option<&'static str>,
}

/// Computes the points of timelines, each of which summarizes one feature in one hour.
struct HourSummarizer<'a> {
    stored: &'a StoredProfiles,
    /// What the profiles of each feature measure.
    measures: BTreeMap<&'a HealthSeries, ProfileMeasure>,
}

impl HourSummarizer<'_> {
    /// Compares `served` with the stored reference, or else with the same hour of the day before.
    fn summarize(
        &self,
        hour: HealthHour,
        series: &HealthSeries,
        served: &FeatureProfile,
        day_before: Option<&FeatureProfile>,
    ) -> Option<v1::HealthHour> {
        let measure = *self.measures.get(series)?;
        let reference = self.stored.reference.as_ref().and_then(|profiles| profiles.of(series, measure)).or(day_before);
        let psi = reference.and_then(|reference| stability_index(served, reference, measure));
        Some(v1::HealthHour {
            start_micros: hour.start().0,
            rows: served.rows(),
            missing_ratio: served.missing_ratio()?,
            psi,
        })
    }
}

impl HealthMonitor {
    /// Reports on one view, or on all views if `view` is `None`. If `result` selects one feature of the view, the
    /// report also has its histogram and hourly timeline.
    pub async fn report(
        &self,
        plan: &Plan,
        view: Option<usize>,
        result: Option<usize>,
    ) -> v1::GetFeatureHealthResponse {
        // `read` refreshes `self.stored`, and returns whether these profiles are now recent enough.
        let mut is_recent = tokio::time::timeout(STORE_TIMEOUT, self.read(STORED_AGE_MAX)).await == Ok(true);
        let mut report = self.recent_report(plan, view, result);
        if let Some((view, result)) = view.zip(result) {
            let (hours, has_all_hours) = self.timeline(plan, view, result).await;
            is_recent = is_recent && has_all_hours;
            if let Some(feature) = report.features.first_mut() {
                feature.hours = hours;
            }
        }

        if !self.is_stored() {
            report.warnings.push(
                "this covers only what one node has served since it started; for all nodes, run `featuregrid upgrade`"
                    .to_owned(),
            );
        } else if !is_recent {
            report.warnings.push(
                "the object store did not respond in time, so recent reads on other nodes may be missing".to_owned(),
            );
        }
        report
    }

    /// Like [`Self::report`], but uses the profiles last read from the object store, and omits the timeline.
    #[must_use]
    pub fn recent_report(
        &self,
        plan: &Plan,
        view: Option<usize>,
        result: Option<usize>,
    ) -> v1::GetFeatureHealthResponse {
        self.drain();
        let now = HealthHour::of(clock::wall());
        let stored = Arc::clone(&self.stored.lock());
        let series_by_view = self.series(plan.index).unwrap_or_default();

        let mut features = Vec::new();
        // The features whose profiles are too coarse to detect all drift, grouped by the advice for them.
        let mut coarse: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (view_index, view_series) in series_by_view.iter().enumerate() {
            if view.is_some_and(|selected| selected != view_index) {
                continue;
            }
            let Some((staleness_series, feature_series)) = view_series.split_last() else { continue };
            let staleness = self.profile(&stored, &now.current(), staleness_series).values;

            for (result_index, series) in feature_series.iter().enumerate() {
                if result.is_some_and(|selected| selected != result_index) {
                    continue;
                }
                let result_type = plan.reads().readable(view_index).result_type(result_index);
                let with_histogram = result.is_some();
                let FeatureReport { health, coarse_advice } =
                    self.feature_report(&stored, now, series, result_type, with_histogram);
                if let Some(advice) = coarse_advice {
                    coarse.entry(advice).or_default().push(format!("{}:{}", series.view, series.feature));
                }
                features.push(v1::FeatureHealth {
                    staleness_micros_p50: staleness.quantile(50).map(|micros| micros as i64),
                    staleness_micros_p99: staleness.quantile(99).map(|micros| micros as i64),
                    ..health
                });
            }
        }

        // A node does not store the profiles of an hour if they are too large. `is_partial` tells that the store lacks
        // such an hour, and `oversized_hour` is the last such hour of this node.
        let is_oversized = stored.is_partial || HealthHour(self.oversized_hour.load(Relaxed)) >= now.earlier(1);
        let mut warnings = Vec::from_iter(is_oversized.then(|| PROFILES_TOO_LARGE.to_owned()));
        for (advice, coarse_features) in coarse {
            warnings.push(format!(
                "drift of {} may go unnoticed, because profiles from before format level 4 have only 16 buckets for strings and only the length of vectors; {advice}",
                names::listed(coarse_features.iter())
            ));
        }

        v1::GetFeatureHealthResponse {
            features,
            since_micros: now.earlier(1).start().0,
            drift_threshold: self.settings.threshold,
            reference: stored.reference.as_ref().map(|profiles| v1::HealthReference {
                file: profiles.file.clone(),
                rows: profiles.rows,
                stored_micros: profiles.stored.0,
            }),
            warnings,
        }
    }

    /// Compares a feature's current profile with its reference. Leaves the staleness and the timeline empty.
    fn feature_report(
        &self,
        stored: &StoredProfiles,
        now: HealthHour,
        series: &HealthSeries,
        result_type: ResultType,
        with_histogram: bool,
    ) -> FeatureReport {
        let measure = ProfileMeasure::of(result_type);
        let served = self.profile(stored, &now.current(), series);
        let (kind, reference) = match stored.reference.as_ref().and_then(|profiles| profiles.of(series, measure)) {
            Some(reference) => ("stored", reference.clone()),
            None => ("previous_day", self.profile(stored, &now.previous_day(), series)),
        };
        let psi = stability_index(&served, &reference, measure);

        // Texts and vectors need the details that profiles have from format level 4 on.
        let is_vector = matches!(result_type, ResultType::Vector(_));
        let needs_details = is_vector || measure == ProfileMeasure::Text;
        let has_details = || served.has_details() && reference.has_details();
        let is_coarse = psi.is_some() && needs_details && !has_details();
        let coarse_advice = is_coarse.then(|| self.coarse_advice(kind, &reference));

        // A vector feature is shown by the distribution of its norms, if both profiles have them.
        let (shown_measure, shown_served, shown_reference) = match (served.of_norms(), reference.of_norms()) {
            (Some(served_norms), Some(reference_norms)) if is_vector => ("norm", served_norms, reference_norms),
            _ => (measure.name(), served, reference),
        };
        let mut histogram = Vec::new();
        if with_histogram {
            for bar in bars(&shown_served, &shown_reference) {
                histogram.push(v1::HealthBar {
                    from: bar.from,
                    to: bar.to,
                    share: bar.share,
                    reference_share: bar.reference_share,
                });
            }
        }

        let has_reference = shown_reference.sampled > 0;
        let health = v1::FeatureHealth {
            view: series.view.clone(),
            feature: series.feature.clone(),
            measure: shown_measure.to_owned(),
            served: Some(summary(&shown_served, measure)),
            reference: has_reference.then(|| summary(&shown_reference, measure)),
            reference_kind: if has_reference { kind } else { "" }.to_owned(),
            psi,
            has_drifted: psi.is_some_and(|psi| psi > self.settings.threshold),
            bars: histogram,
            ..v1::FeatureHealth::default()
        };
        FeatureReport { health, coarse_advice }
    }

    /// The advice for a feature whose served or reference profile lacks details. After an upgrade, such profiles leave
    /// the current period within two hours, and the previous day's period within 26.
    fn coarse_advice(&self, reference_kind: &str, reference: &FeatureProfile) -> &'static str {
        if self.plans.format_level() < FormatLevel::HEALTH_DETAILS {
            "run `featuregrid upgrade`"
        } else if reference.has_details() {
            "this ends two hours after the upgrade"
        } else if reference_kind == "stored" {
            "store the reference again"
        } else {
            "this ends 26 hours after the upgrade"
        }
    }

    /// Merges the profiles of a series over the given hours and all nodes.
    fn profile(&self, stored: &StoredProfiles, hours: &[HealthHour], series: &HealthSeries) -> FeatureProfile {
        let own = self.own.lock();
        let parts = hours.iter().flat_map(|hour| [stored.hours.get(hour), own.get(hour).map(|(own, _)| own)]);
        let mut sum = FeatureProfile::default();
        for part in parts.filter_map(|profiles| profiles?.0.get(series)) {
            sum.merge(part);
        }
        sum
    }

    /// Returns the hourly summaries of one feature, and whether the store supplied all hours in time. The hours that
    /// were loaded are cached for the next call.
    async fn timeline(&self, plan: &Plan, view: usize, result: usize) -> (Vec<v1::HealthHour>, bool) {
        let now = HealthHour::of(clock::wall());
        let stored = Arc::clone(&self.stored.lock());
        let series_by_view = self.series(plan.index).unwrap_or_default();
        let Some(requested) = series_by_view.get(view).and_then(|view_series| view_series.get(result)) else {
            return (Vec::new(), true);
        };

        // The cache has the summaries of all features, so the measures of all are needed.
        let mut measures: BTreeMap<&HealthSeries, ProfileMeasure> = BTreeMap::new();
        for (view_series, readable) in series_by_view.iter().zip(plan.reads().readable_views()) {
            let Some((_staleness, feature_series)) = view_series.split_last() else { continue };
            for (index, series) in feature_series.iter().enumerate() {
                measures.insert(series, ProfileMeasure::of(readable.result_type(index)));
            }
        }
        let summarizer = HourSummarizer { stored: &stored, measures };

        let mut past = self.timeline.lock().await;
        past.0.retain(|hour, _| *hour > now.earlier(TIMELINE_HOURS));
        let loading = self.refresh_past_hours(&mut past, now, &summarizer);
        let has_all_hours = matches!(tokio::time::timeout(STORE_TIMEOUT, loading).await, Ok(Some(())));

        let current = now.current().into_iter().filter_map(|hour| {
            let [served, before] = [hour, hour.earlier(24)].map(|hour| self.profile(&stored, &[hour], requested));
            summarizer.summarize(hour, requested, &served, Some(&before))
        });
        let cached = past.0.values().filter_map(|(_, summaries)| summaries.get(requested).copied());
        (cached.chain(current).collect(), has_all_hours)
    }

    /// Computes the summaries that are missing or outdated in the cache. Returns `None` if an hour cannot be loaded.
    async fn refresh_past_hours(
        &self,
        past: &mut PastHours,
        now: HealthHour,
        summarizer: &HourSummarizer<'_>,
    ) -> Option<()> {
        let stored = summarizer.stored;
        // The two latest hours are still changing, and are never cached.
        for hour in (2..TIMELINE_HOURS).map(|ago| now.earlier(ago)) {
            let basis = summary_basis(stored, hour);
            if past.0.get(&hour).is_some_and(|(cached_basis, _)| *cached_basis == basis) {
                continue;
            }

            let served = self.whole_hour(stored, hour).await?;
            let day_before = self.whole_hour(stored, hour.earlier(24)).await?;
            let points = served.0.iter().filter_map(|(series, profile)| {
                Some((series.clone(), summarizer.summarize(hour, series, profile, day_before.0.get(series))?))
            });
            past.0.insert(hour, (basis, points.collect()));
        }
        Some(())
    }

    /// Loads the profiles of an hour from the store, and merges this node's own into them.
    async fn whole_hour(&self, stored: &StoredProfiles, hour: HealthHour) -> Option<HourProfiles> {
        let mut profiles = self.load_hour(&stored.listing, hour).await?.profiles;
        if let Some((own, _)) = self.own.lock().get(&hour) {
            profiles.merge(own);
        }
        Some(profiles)
    }
}

fn summary_basis(stored: &StoredProfiles, hour: HealthHour) -> SummaryBasis {
    let objects = stored.listing.iter().filter(|listed| matches!(listed.key, ObjectKey::Health(of, _) if of == hour.0));
    let reference_time = stored.reference.as_ref().map(|profiles| profiles.stored);
    (reference_time, objects.map(|listed| listed.bytes).sum())
}

fn summary(profile: &FeatureProfile, measure: ProfileMeasure) -> v1::ValueSummary {
    let named = |(name, count): (&str, u64)| (count > 0).then(|| (name.to_owned(), count));
    let quantiles =
        QUANTILES.into_iter().filter(|_| !matches!(measure, ProfileMeasure::Text | ProfileMeasure::Presence));
    v1::ValueSummary {
        rows: profile.rows(),
        sampled_rows: profile.sampled,
        missing_ratio: profile.missing_ratio(),
        statuses: ValueStatus::ALL.map(ValueStatus::name).into_iter().zip(profile.statuses).filter_map(named).collect(),
        // With all bits set, `flag_names` lists every flag.
        flags: v1::FeatureColumn::flag_names(u32::MAX).zip(profile.flags).filter_map(named).collect(),
        quantiles: quantiles.filter_map(|percent| Some((percent, profile.values.quantile(percent.into())?))).collect(),
    }
}
