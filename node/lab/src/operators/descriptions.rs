//! Texts of `docs/reference/operators.md`: what each operator returns, and how the state of two tiles (the aggregates
//! of time slices) is merged.

use featuregrid_protocol::plan::{AccumulatorSet, Operator, VarianceKind};

const RATIO: &str = "exact quotient, rounded once";
const QUANTILES: &str = "exact up to 256 distinct numbers, then a relative error of 1/64 to 1/4";
const DISTINCT: &str = "exact up to 128 distinct values or `exact_up_to`, then a standard error of 3.3 %";
const CATEGORIES: &str = "exact up to 64 distinct values or `exact_up_to`, then null with status OVERFLOW";
const HISTOGRAM: &str = "exact up to 64 distinct values or `exact_up_to`, the others in `__other__`";
const DECAYED: &str = "weights within 8 x 10^-7, then an exact quotient, rounded once";
const ANOMALY: &str = "exact up to 256 distinct numbers, then the middles of the buckets of `percentile`";

/// One row of the table of operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OperatorDescription {
    /// The value that the operator returns.
    pub(super) result: &'static str,
    /// The value for a window without events.
    pub(super) empty: &'static str,
    /// Rounding and limits.
    pub(super) exactness: &'static str,
}

pub(super) fn describe(operator: Operator) -> OperatorDescription {
    let of = |result, empty, exactness| OperatorDescription { result, empty, exactness };
    match operator {
        Operator::Count => of("number of events", "0", "exact"),
        Operator::Sum => of("sum", "0", "exact"),
        Operator::Mean => of("arithmetic mean", "null", RATIO),
        Operator::Min => of("smallest number", "null", "exact"),
        Operator::Max => of("largest number", "null", "exact"),
        Operator::First => of("value of the earliest event", "null", "exact"),
        Operator::Last => of("value of the latest event", "null", "exact"),
        Operator::FirstN(_) => of("values of the `n` earliest events, earliest first", "empty list", "exact"),
        Operator::LastN(_) => of("values of the `n` latest events, latest first", "empty list", "exact"),
        Operator::LastNDistinct(_) => of("`n` most recent distinct values, latest first", "empty list", "exact"),
        Operator::MinBy => of("value of the event with the smallest `by`; if equal, the earliest", "null", "exact"),
        Operator::MaxBy => of("value of the event with the largest `by`; if equal, the latest", "null", "exact"),
        Operator::MinByN(_) => of("values of the `n` events with the smallest `by`", "empty list", "exact"),
        Operator::MaxByN(_) => of("values of the `n` events with the largest `by`", "empty list", "exact"),
        Operator::Variance(VarianceKind::Population) => of("population variance", "null", RATIO),
        Operator::Variance(VarianceKind::Sample) => {
            of("sample variance (divided by n - 1)", "null, also for one event", RATIO)
        }
        Operator::Stddev(VarianceKind::Population) => {
            of("square root of `variance`", "null", "root of a rounded number")
        }
        Operator::Stddev(VarianceKind::Sample) => {
            of("square root of `variance_sample`", "null, also for one event", "root of a rounded number")
        }
        Operator::Percentile(_) => {
            of("smallest number that at least `p` percent of the numbers do not exceed", "null", QUANTILES)
        }
        Operator::Median => of("percentile with `p: 50`", "null", QUANTILES),
        Operator::DistinctCount => of("number of distinct values", "0", DISTINCT),
        Operator::Mode => of("most frequent value", "null", CATEGORIES),
        Operator::ModeShare => of("share of events that have the most frequent value", "null", CATEGORIES),
        Operator::TopK(_) => of("`k` most frequent values, most frequent first", "empty list", CATEGORIES),
        Operator::TopKShare(_) => of("share of events for each value of `top_k`", "empty list", CATEGORIES),
        Operator::Histogram => of("number of events per value", "no counts", HISTOGRAM),
        Operator::Entropy => of("entropy of the values, in nats", "null", CATEGORIES),
        Operator::Any => of("whether at least one value is true", "null", "exact"),
        Operator::All => of("whether no value is false", "null", "exact"),
        Operator::TimeSinceFirst => of("seconds from the earliest event to the end of the window", "null", "exact"),
        Operator::TimeSinceLast => of("seconds from the latest event to the end of the window", "null", "exact"),
        Operator::MeanGap => of("mean seconds between consecutive events", "null, also for one event", RATIO),
        Operator::Rate => of("events per second of the window's length", "0", RATIO),
        Operator::DecayedCount => of("number of events, weighted by age", "0", DECAYED),
        Operator::DecayedSum => of("sum, weighted by age", "0", DECAYED),
        Operator::DecayedMean => of("mean, weighted by age", "null", DECAYED),
        Operator::DecayedVariance => of("variance, weighted by age", "null", DECAYED),
        Operator::DecayedStddev => of("square root of `decayed_variance`", "null", "root of a rounded number"),
        Operator::AnomalyCount(_) => {
            of("number of values more than `sigmas` standard deviations from the mean of `baseline`", "0", ANOMALY)
        }
        Operator::AnomalyRate(_) => of("share of events that `anomaly_count` counts", "null", ANOMALY),
    }
}

/// State that a tile holds besides the count: its name, and how two tiles are merged.
pub(super) const STATE: [(AccumulatorSet, &str, &str); 19] = [
    (AccumulatorSet::SUM, "sum", "added"),
    (AccumulatorSet::SQUARES, "sum of squares", "added"),
    (AccumulatorSet::MIN, "minimum", "the smaller one"),
    (AccumulatorSet::MAX, "maximum", "the larger one"),
    (AccumulatorSet::FIRST, "first event time", "the earlier one"),
    (AccumulatorSet::LAST, "last event time", "the later one"),
    (AccumulatorSet::FIRST_ROW, "first event", "the earlier one in the total order"),
    (AccumulatorSet::LAST_ROW, "last event", "the later one in the total order"),
    (AccumulatorSet::first_rows(1), "first `n` events", "the earliest `n` of both"),
    (AccumulatorSet::last_rows(1), "last `n` events", "the latest `n` of both"),
    (AccumulatorSet::last_distinct(1), "last `n` distinct values", "the latest `n` of both, each value once"),
    (AccumulatorSet::LEAST_ROW, "events with the smallest `by`", "the smallest of both: one, or `n`"),
    (AccumulatorSet::GREATEST_ROW, "events with the largest `by`", "the largest of both: one, or `n`"),
    (
        AccumulatorSet::DISTINCT,
        "distinct values",
        "union; above `exact_up_to` values, the maximum of each of 1024 HyperLogLog registers",
    ),
    (AccumulatorSet::QUANTILES, "number distribution", "counts added; above 256 distinct numbers, in wider buckets"),
    (AccumulatorSet::WEIGHTS, "sum of weights", "added"),
    (AccumulatorSet::WEIGHTED, "weighted sum", "added"),
    (AccumulatorSet::WEIGHTED_SQUARES, "weighted sum of squares", "added"),
    (
        AccumulatorSet::CATEGORIES,
        "counts per value",
        "added for the `exact_up_to` values with the smallest hashes, the others together",
    ),
];
