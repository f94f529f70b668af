//! Coverage counters for generated inputs and reads, which show that the comparison is not vacuous.

mod traits;

use std::collections::BTreeMap;

use featuregrid_oracle::ReferenceAnswer;
use featuregrid_protocol::limits::BUCKETS_MAX;
use featuregrid_protocol::plan::{Measure, MeasureType, Operator, Plan, ViewPlan, Window, WindowShift};
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::{EdgePrecision, Value, ValueStatus};
use serde::Serialize;

use self::traits::{formula_traits, list_traits};
use super::log::CaseParameters;
use super::training;

/// Counts by name.
pub type CoverageHistogram = BTreeMap<String, u64>;

/// All histograms; the fields are the keys of `count_case` in a report.
#[derive(Clone, Debug, Default, Serialize)]
pub struct WindowsCoverage {
    /// Found values by operator and input type.
    pub operators: CoverageHistogram,
    /// Found values by kind of window.
    pub windows: CoverageHistogram,
    /// Found values by window length.
    pub window_lengths: CoverageHistogram,
    /// Found values by window shift.
    pub shifts: CoverageHistogram,
    /// All values by status.
    pub statuses: CoverageHistogram,
    /// Values by flag.
    pub flags: CoverageHistogram,
    /// Found values by their use of lists, declared limits and keyless views.
    pub lists: CoverageHistogram,
    /// Found derived values by their type and by what they use.
    pub formulas: CoverageHistogram,
    /// Reads by the strategy that chose their evaluation time.
    pub instants: CoverageHistogram,
    /// Cases by time scale.
    pub scales: CoverageHistogram,
    /// Cases by number of records.
    pub sizes: CoverageHistogram,
    /// Sources by allowed lateness.
    pub lateness: CoverageHistogram,
    /// Cases by maximum partition lag.
    pub lags: CoverageHistogram,
    /// Records by outcome.
    pub fates: CoverageHistogram,
    /// Other events.
    pub events: CoverageHistogram,
}

/// The read counters of one case, keyed by static strings to avoid formatting.
#[derive(Debug, Default)]
pub(super) struct ReadCoverage {
    by_operator: BTreeMap<(&'static str, &'static str), u64>,
    by_window: BTreeMap<&'static str, u64>,
    by_length: BTreeMap<&'static str, u64>,
    by_shift: BTreeMap<&'static str, u64>,
    by_status: BTreeMap<&'static str, u64>,
    by_flag: BTreeMap<&'static str, u64>,
    by_list: BTreeMap<&'static str, u64>,
    by_formula: BTreeMap<&'static str, u64>,
    by_instant: BTreeMap<&'static str, u64>,
    /// Values that were found and in range; `absent` counts the rest.
    pub(super) compared: u64,
    pub(super) absent: u64,
}

/// Whether the key was found and the evaluation time was in range.
fn is_found(status: ValueStatus) -> bool {
    !matches!(status, ValueStatus::NotFound | ValueStatus::OutOfRange)
}

/// The name of a measure's input type.
fn read_by(measure: &Measure) -> &'static str {
    match measure.value {
        None => "rows",
        Some((_, MeasureType::Numbers(_))) => "numbers",
        Some((_, MeasureType::Bools)) => "truths",
        Some((_, MeasureType::Texts)) => "texts",
        Some((_, MeasureType::WideDecimals(_))) => "wide decimals",
        Some((_, MeasureType::Records)) => "records",
    }
}

fn kind(window: Window) -> &'static str {
    match window {
        Window::Rolling { .. } => "rolling",
        Window::Exact { .. } => "exact",
        Window::Tumbling { .. } => "tumbling",
        Window::Complete { .. } => "complete",
        Window::Calendar { is_complete: false, .. } => "calendar",
        Window::Calendar { is_complete: true, .. } => "calendar last",
        Window::Session { is_last: false, .. } => "session",
        Window::Session { is_last: true, .. } => "session last",
        Window::Lifetime => "lifetime",
        Window::LastN { within: None, .. } => "last events",
        Window::LastN { within: Some(_), .. } => "last events within",
        Window::Decay(_) => "half-life",
    }
}

fn length(span: Span) -> &'static str {
    match span {
        Span(0) => "none",
        _ if span <= Span::seconds(10) => "up to 10s",
        _ if span <= Span::seconds(60) => "up to 1m",
        _ if span <= Span::seconds(3_600) => "up to 1h",
        _ if span <= Span::seconds(86_400) => "up to 1d",
        _ => "longer than 1d",
    }
}

fn size(records: u64) -> &'static str {
    match records {
        0..100 => "up to 99 records",
        100..240 => "up to 239 records",
        _ => "1500 to 3999 records",
    }
}

impl ReadCoverage {
    pub(super) fn add(&mut self, chosen: &'static str, view: &ViewPlan, answer: &ReferenceAnswer) {
        *self.by_instant.entry(chosen).or_default() += 1;
        if answer.edge == EdgePrecision::Rounded {
            *self.by_instant.entry("(rounded)").or_default() += 1;
        }
        for reading in &answer.readings {
            *self.by_status.entry(reading.status.name()).or_default() += 1;
            *if is_found(reading.status) { &mut self.compared } else { &mut self.absent } += 1;
            let flags = [
                ("inexact input", reading.inexact_input),
                ("partial coverage", reading.partial_coverage),
                ("rounded tail", reading.rounded),
            ];
            flags.iter().filter(|(_, is_set)| *is_set).for_each(|(name, _)| self.flag(name, 1));
        }
        let mut many = Vec::new();
        let found = view.features.iter().zip(&answer.readings).filter(|(_, reading)| is_found(reading.status));
        for (feature, reading) in found.clone() {
            let column = view.ladders[feature.ladder].columns[feature.column];
            let measure = &view.measures[column.measure];
            list_traits(view, measure, reading).for_each(|name| *self.by_list.entry(name).or_default() += 1);
            let reads = read_by(measure);
            *self.by_operator.entry((feature.operator.name(), reads)).or_default() += 1;
            *self.by_window.entry(kind(feature.window)).or_default() += 1;
            *self.by_length.entry(feature.window.span().map_or("no length", length)).or_default() += 1;
            let shift = match feature.shift {
                WindowShift::Nothing => "at the instant",
                WindowShift::Current => "without the current event",
                WindowShift::Back(_) => "back",
            };
            *self.by_shift.entry(shift).or_default() += 1;
            if let (Operator::DistinctCount, Value::Int(different)) = (feature.operator, &reading.value) {
                self.flag("estimated count", u64::from(*different > i128::from(measure.exact_limits().distinct)));
                // The count is an estimate, so allow a margin.
                let certain = BUCKETS_MAX + BUCKETS_MAX / 4;
                many.extend((*different > certain as i128).then_some((column.measure, feature.window)));
            }
        }
        let bucketed = found.filter(|(feature, _)| {
            let measure = view.ladders[feature.ladder].columns[feature.column].measure;
            let is_percentile = matches!(feature.operator, Operator::Percentile(_) | Operator::Median);
            is_percentile && many.contains(&(measure, feature.window))
        });
        self.flag("percentile of buckets", bucketed.count() as u64);
        let derived = view.derived.iter().zip(&answer.readings[view.features.len()..]);
        for (derived, reading) in derived.filter(|(_, reading)| is_found(reading.status)) {
            *self.by_operator.entry(("derived", "results")).or_default() += 1;
            formula_traits(view, &derived.formula, reading)
                .for_each(|name| *self.by_formula.entry(name).or_default() += 1);
        }
    }

    fn flag(&mut self, name: &'static str, times: u64) {
        *self.by_flag.entry(name).or_default() += times;
    }
}

impl WindowsCoverage {
    pub(super) fn count_case(&mut self, extent: &CaseParameters, plan: &Plan) {
        count(&mut self.scales, extent.scale, 1);
        count(&mut self.sizes, size(extent.records), 1);
        count(&mut self.lags, length(extent.lag), 1);
        for source in &plan.sources {
            count(&mut self.lateness, length(source.allowed_lateness), 1);
            let is_long = source.allowed_lateness.0 >= extent.longest.0;
            count(&mut self.lateness, "as long as the longest window, or longer", u64::from(is_long));
        }
    }

    pub(super) fn count_reads(&mut self, counted: &ReadCoverage) {
        for ((operator, reads), times) in &counted.by_operator {
            count(&mut self.operators, &format!("{operator} of {reads}"), *times);
        }
        let all = [
            (&mut self.windows, &counted.by_window),
            (&mut self.window_lengths, &counted.by_length),
            (&mut self.shifts, &counted.by_shift),
            (&mut self.statuses, &counted.by_status),
            (&mut self.flags, &counted.by_flag),
            (&mut self.lists, &counted.by_list),
            (&mut self.formulas, &counted.by_formula),
            (&mut self.instants, &counted.by_instant),
        ];
        for (histogram, counted) in all {
            counted.iter().for_each(|(name, times)| count(histogram, name, *times));
        }
    }

    pub(super) fn count_outcomes(&mut self, counters: &PartitionCounters) {
        let PartitionCounters { late, dead_lettered, tombstones, unmatched, routed, .. } = *counters;
        let fates = [
            ("late", late),
            ("dead", dead_lettered),
            ("tombstone", tombstones),
            ("unmatched", unmatched),
            ("routed", routed),
        ];
        fates.into_iter().for_each(|(name, times)| count(&mut self.fates, name, times));
    }

    pub(super) fn count_event(&mut self, what: &'static str, times: u64) {
        count(&mut self.events, what, times);
    }

    pub(super) fn count_training(&mut self, training: &training::TrainingCoverage) {
        let training::TrainingCoverage { known, happened, differ, out_of_range, rounded, drafted } = *training;
        let counts = [
            ("training rows as known", known),
            ("training rows as happened", happened),
            ("training rows of which both differ", differ),
            ("training rows out of range", out_of_range),
            ("training rows with a rounded instant", rounded),
            ("training records decoded ahead", drafted),
        ];
        counts.into_iter().for_each(|(name, times)| self.count_event(name, times));
    }

    /// Adds the counts of `other`.
    pub(super) fn add(&mut self, other: &Self) {
        let mine = [
            &mut self.operators,
            &mut self.windows,
            &mut self.window_lengths,
            &mut self.shifts,
            &mut self.statuses,
            &mut self.flags,
            &mut self.lists,
            &mut self.formulas,
            &mut self.instants,
            &mut self.scales,
            &mut self.sizes,
            &mut self.lateness,
            &mut self.lags,
            &mut self.fates,
            &mut self.events,
        ];
        for (mine, (_, theirs)) in mine.into_iter().zip(other.histograms()) {
            theirs.iter().for_each(|(name, times)| count(mine, name, *times));
        }
    }

    /// Every histogram with its name.
    pub fn histograms(&self) -> impl Iterator<Item = (&'static str, &CoverageHistogram)> {
        [
            ("operators", &self.operators),
            ("windows", &self.windows),
            ("window_lengths", &self.window_lengths),
            ("shifts", &self.shifts),
            ("statuses", &self.statuses),
            ("flags", &self.flags),
            ("lists", &self.lists),
            ("formulas", &self.formulas),
            ("instants", &self.instants),
            ("scales", &self.scales),
            ("sizes", &self.sizes),
            ("lateness", &self.lateness),
            ("lags", &self.lags),
            ("fates", &self.fates),
            ("events", &self.events),
        ]
        .into_iter()
    }
}

fn count(histogram: &mut CoverageHistogram, name: &str, times: u64) {
    if let Some(counted) = histogram.get_mut(name) {
        *counted += times;
    } else if times > 0 {
        histogram.insert(name.to_owned(), times);
    }
}
