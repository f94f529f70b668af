//! Texts of `docs/reference/operators.md`: what each operator returns, and how the state of two tiles (the aggregates
//! of time slices) is merged.

use featuregrid_protocol::plan::{AccumulatorSet, Operator, VarianceKind};

const RATIO: &str = "exact quotient, rounded once";
const QUANTILES: &str = "exact for up to 256 distinct numbers; beyond that, the maximum relative error ranges from \
     1/64 to 1/4, depending on how widely the numbers are spread";
const DISTINCT: &str =
    "exact for up to `exact_up_to` distinct values (default 128); beyond that, the standard error is 3.3%";
const CATEGORIES: &str =
    "exact for up to `exact_up_to` distinct values (default 64); beyond that, the result is null with status OVERFLOW";
const HISTOGRAM: &str =
    "exact for up to `exact_up_to` distinct values (default 64); any further values are counted under `__other__`";
const DECAYED: &str = "weights are accurate to within 8 x 10^-7; the result is an exact quotient, rounded once";
const ANOMALY: &str = "exact for up to 256 distinct numbers; beyond that, the numbers are grouped into buckets, as \
     for `percentile`, and each number is approximated by its bucket's midpoint";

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
        Operator::MinBy => {
            of("value of the event with the smallest `by`; the earliest event wins a tie", "null", "exact")
        }
        Operator::MaxBy => of("value of the event with the largest `by`; the latest event wins a tie", "null", "exact"),
        Operator::MinByN(_) => of("values of the `n` events with the smallest `by`", "empty list", "exact"),
        Operator::MaxByN(_) => of("values of the `n` events with the largest `by`", "empty list", "exact"),
        Operator::Variance(VarianceKind::Population) => of("population variance", "null", RATIO),
        Operator::Variance(VarianceKind::Sample) => {
            of("sample variance (divided by n - 1)", "null (needs two events)", RATIO)
        }
        Operator::Stddev(VarianceKind::Population) => {
            of("square root of `variance`", "null", "square root of the rounded variance")
        }
        Operator::Stddev(VarianceKind::Sample) => {
            of("square root of `variance_sample`", "null (needs two events)", "square root of the rounded variance")
        }
        Operator::Percentile(_) => of(
            "smallest input `x` such that at least `p` percent of the inputs are less than or equal to `x`",
            "null",
            QUANTILES,
        ),
        Operator::Median => of("percentile with `p: 50`", "null", QUANTILES),
        Operator::DistinctCount => of("number of distinct values", "0", DISTINCT),
        Operator::Mode => of("most frequent value", "null", CATEGORIES),
        Operator::ModeShare => of("share of events that have the most frequent value", "null", CATEGORIES),
        Operator::TopK(_) => of("`k` most frequent values, most frequent first", "empty list", CATEGORIES),
        Operator::TopKShare(_) => of("share of events for each value that `top_k` returns", "empty list", CATEGORIES),
        Operator::Histogram => of("number of events per value", "empty histogram", HISTOGRAM),
        Operator::Entropy => of("entropy of the values, in nats", "null", CATEGORIES),
        Operator::Any => of("whether at least one value is true", "null", "exact"),
        Operator::All => of("whether all values are true", "null", "exact"),
        Operator::TimeSinceFirst => of("seconds from the earliest event to the end of the window", "null", "exact"),
        Operator::TimeSinceLast => of("seconds from the latest event to the end of the window", "null", "exact"),
        Operator::MeanGap => of("mean time between events, in seconds", "null (needs two events)", RATIO),
        Operator::Rate => of("number of events divided by the window length in seconds", "0", RATIO),
        Operator::DecayedCount => of("number of events, weighted by age", "0", DECAYED),
        Operator::DecayedSum => of("sum, weighted by age", "0", DECAYED),
        Operator::DecayedMean => of("mean, weighted by age", "null", DECAYED),
        Operator::DecayedVariance => of("variance, weighted by age", "null", DECAYED),
        Operator::DecayedStddev => {
            of("square root of `decayed_variance`", "null", "square root of the rounded variance")
        }
        Operator::AnomalyCount(_) => {
            of("number of values lying more than `sigmas` standard deviations from the `baseline` mean", "0", ANOMALY)
        }
        Operator::AnomalyRate(_) => {
            of("share of events that are anomalies, as defined for `anomaly_count`", "null", ANOMALY)
        }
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
    (AccumulatorSet::FIRST_ROW, "first event", "the earlier one in the [total order](aggregates.md#first-and-last)"),
    (AccumulatorSet::LAST_ROW, "last event", "the later one in the [total order](aggregates.md#first-and-last)"),
    (AccumulatorSet::first_rows(1), "first `n` events", "the earliest `n` events from the two tiles"),
    (AccumulatorSet::last_rows(1), "last `n` events", "the latest `n` events from the two tiles"),
    (AccumulatorSet::last_distinct(1), "last `n` distinct values", "the latest `n` distinct values from the two tiles"),
    (
        AccumulatorSet::LEAST_ROW,
        "events with the smallest `by`",
        "the event (or `n` events) with the smallest `by` from the two tiles",
    ),
    (
        AccumulatorSet::GREATEST_ROW,
        "events with the largest `by`",
        "the event (or `n` events) with the largest `by` from the two tiles",
    ),
    (
        AccumulatorSet::DISTINCT,
        "distinct values",
        "the union of the two sets; above `exact_up_to` values, the sets are HyperLogLog sketches, which are merged by \
         taking the maximum of each of their 1024 registers",
    ),
    (
        AccumulatorSet::QUANTILES,
        "numeric distribution",
        "the counts are added; above 256 distinct numbers, the numbers are grouped into wider buckets",
    ),
    (AccumulatorSet::WEIGHTS, "sum of weights", "added"),
    (AccumulatorSet::WEIGHTED, "weighted sum", "added"),
    (AccumulatorSet::WEIGHTED_SQUARES, "weighted sum of squares", "added"),
    (
        AccumulatorSet::CATEGORIES,
        "counts per value",
        "the counts for each value are added; if there are more than `exact_up_to` values, those with the smallest \
         hashes keep their own counts, and the rest share one count",
    ),
];
