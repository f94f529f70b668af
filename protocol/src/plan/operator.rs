//! Aggregation operators, with their argument and result types.
//!
//! `accumulators` defines the state that operators need. `parameter` and `baseline` define their parameters.
//!
//! A row is what one event contributes to a view. "Empty" means that the window contains no row.

mod baseline;
mod accumulators;
mod parameter;

pub use accumulators::{AccumulatorSet, ExactLimits};
pub use baseline::{AnomalyBaseline, SigmaThreshold};
pub use parameter::PercentileLevel;
use serde::{Deserialize, Serialize};

use super::{ExponentialDecay, MeasureType, Window};
use crate::expression::{ListType, ResultType, ValueType};
use crate::number::NumericDomain;

/// Durations are returned in seconds with microsecond precision.
pub const SECONDS: NumericDomain = NumericDomain::Decimal(6);

/// An operator of a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    Count,
    /// 0 when empty.
    Sum,
    /// Null when empty.
    Mean,
    /// Null when empty.
    Min,
    /// Null when empty.
    Max,
    /// The value of the earliest row; null when empty.
    First,
    /// The value of the latest row; null when empty.
    Last,
    /// The values of the n earliest rows, earliest first.
    FirstN(u16),
    /// The values of the n latest rows, latest first.
    LastN(u16),
    /// The n most recent distinct values, latest first.
    LastNDistinct(u16),
    /// The value of the row with the smallest `by`, the earliest on ties; null when empty.
    MinBy,
    /// The value of the row with the largest `by`, the latest on ties; null when empty.
    MaxBy,
    /// The values of the n rows with the smallest `by`, in the order in which `MinBy` would choose them.
    MinByN(u16),
    /// The values of the n rows with the largest `by`, in the order in which `MaxBy` would choose them.
    MaxByN(u16),
    Variance(VarianceKind),
    Stddev(VarianceKind),
    /// The nearest-rank percentile; null when empty.
    Percentile(PercentileLevel),
    /// The 50th percentile.
    Median,
    DistinctCount,
    /// The most frequent value; null when empty.
    Mode,
    /// The fraction of rows with the most frequent value; null when empty.
    ModeShare,
    /// The k most frequent values, most frequent first.
    TopK(u16),
    /// The fraction of rows for each of the k most frequent values.
    TopKShare(u16),
    /// The number of rows per value.
    Histogram,
    /// The entropy of the values in nats; null when empty.
    Entropy,
    /// Whether any value is true; null when empty.
    Any,
    /// Whether all values are true; null when empty.
    All,
    /// Seconds from the oldest row to the evaluation time; null when empty.
    TimeSinceFirst,
    /// Seconds from the newest row to the evaluation time; null when empty.
    TimeSinceLast,
    /// Mean seconds between consecutive rows; null for fewer than two rows.
    MeanGap,
    /// Rows per second over the window's length.
    Rate,
    /// The sum of the row weights.
    DecayedCount,
    /// The weighted sum; 0 when empty.
    DecayedSum,
    /// The weighted mean; null when empty.
    DecayedMean,
    /// The weighted variance; null when empty.
    DecayedVariance,
    /// The square root of the weighted variance.
    DecayedStddev,
    /// The number of outliers relative to a baseline; null if the baseline has no variance.
    AnomalyCount(AnomalyBaseline),
    /// The fraction of rows that are outliers.
    AnomalyRate(AnomalyBaseline),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VarianceKind {
    /// Divides by n; null when empty.
    Population,
    /// Divides by n - 1; null for fewer than two rows.
    Sample,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorArgument {
    /// No argument: the operator uses only the number or the times of rows.
    Rows,
    Number,
    Bool,
    /// A number, boolean or text.
    Any,
}

impl Operator {
    /// One operator for each name, with example parameters and a baseline of one hour.
    pub const ALL: [Self; 38] = [
        Self::Count,
        Self::Sum,
        Self::Mean,
        Self::Min,
        Self::Max,
        Self::First,
        Self::Last,
        Self::FirstN(3),
        Self::LastN(3),
        Self::LastNDistinct(3),
        Self::MinBy,
        Self::MaxBy,
        Self::Variance(VarianceKind::Population),
        Self::Variance(VarianceKind::Sample),
        Self::Stddev(VarianceKind::Population),
        Self::Stddev(VarianceKind::Sample),
        Self::Percentile(PercentileLevel::whole(95)),
        Self::Median,
        Self::DistinctCount,
        Self::Mode,
        Self::ModeShare,
        Self::TopK(3),
        Self::TopKShare(3),
        Self::Histogram,
        Self::Entropy,
        Self::Any,
        Self::All,
        Self::TimeSinceFirst,
        Self::TimeSinceLast,
        Self::MeanGap,
        Self::Rate,
        Self::DecayedCount,
        Self::DecayedSum,
        Self::DecayedMean,
        Self::DecayedVariance,
        Self::DecayedStddev,
        Self::AnomalyCount(AnomalyBaseline::EXAMPLE),
        Self::AnomalyRate(AnomalyBaseline::EXAMPLE),
    ];

    /// The key in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Count => "count",
            Self::Sum => "sum",
            Self::Mean => "mean",
            Self::Min => "min",
            Self::Max => "max",
            Self::First => "first",
            Self::Last => "last",
            Self::FirstN(_) => "first_n",
            Self::LastN(_) => "last_n",
            Self::LastNDistinct(_) => "last_n_distinct",
            Self::MinBy | Self::MinByN(_) => "min_by",
            Self::MaxBy | Self::MaxByN(_) => "max_by",
            Self::Variance(VarianceKind::Population) => "variance",
            Self::Variance(VarianceKind::Sample) => "variance_sample",
            Self::Stddev(VarianceKind::Population) => "stddev",
            Self::Stddev(VarianceKind::Sample) => "stddev_sample",
            Self::Percentile(_) => "percentile",
            Self::Median => "median",
            Self::DistinctCount => "distinct_count",
            Self::Mode => "mode",
            Self::ModeShare => "mode_share",
            Self::TopK(_) => "top_k",
            Self::TopKShare(_) => "top_k_share",
            Self::Histogram => "histogram",
            Self::Entropy => "entropy",
            Self::Any => "any",
            Self::All => "all",
            Self::TimeSinceFirst => "time_since_first",
            Self::TimeSinceLast => "time_since_last",
            Self::MeanGap => "inter_arrival_mean",
            Self::Rate => "rate",
            Self::DecayedCount => "decayed_count",
            Self::DecayedSum => "decayed_sum",
            Self::DecayedMean => "decayed_mean",
            Self::DecayedVariance => "decayed_variance",
            Self::DecayedStddev => "decayed_stddev",
            Self::AnomalyCount(_) => "anomaly_count",
            Self::AnomalyRate(_) => "anomaly_rate",
        }
    }

    /// Whether the operator takes a half-life instead of a window.
    #[must_use]
    pub fn is_decayed(self) -> bool {
        matches!(self, Self::DecayedCount | Self::DecayedSum | Self::DecayedMean)
            || matches!(self, Self::DecayedVariance | Self::DecayedStddev)
    }

    #[must_use]
    pub fn baseline(self) -> Option<AnomalyBaseline> {
        match self {
            Self::AnomalyCount(baseline) | Self::AnomalyRate(baseline) => Some(baseline),
            _ => None,
        }
    }

    /// Replaces the baseline window, if the operator has one.
    #[must_use]
    pub fn with_baseline(self, window: Window) -> Self {
        match self {
            Self::AnomalyCount(baseline) => Self::AnomalyCount(AnomalyBaseline { window, ..baseline }),
            Self::AnomalyRate(baseline) => Self::AnomalyRate(AnomalyBaseline { window, ..baseline }),
            other => other,
        }
    }

    #[must_use]
    pub fn argument(self) -> OperatorArgument {
        match self {
            Self::Count | Self::TimeSinceFirst | Self::TimeSinceLast | Self::MeanGap | Self::Rate => {
                OperatorArgument::Rows
            }
            Self::DecayedCount => OperatorArgument::Rows,
            Self::Sum | Self::Mean | Self::Min | Self::Max | Self::Variance(_) | Self::Stddev(_) => {
                OperatorArgument::Number
            }
            Self::Percentile(_) | Self::Median | Self::DecayedSum | Self::DecayedMean => OperatorArgument::Number,
            Self::DecayedVariance | Self::DecayedStddev => OperatorArgument::Number,
            Self::AnomalyCount(_) | Self::AnomalyRate(_) => OperatorArgument::Number,
            Self::Any | Self::All => OperatorArgument::Bool,
            Self::First | Self::Last | Self::FirstN(_) | Self::LastN(_) | Self::LastNDistinct(_) => {
                OperatorArgument::Any
            }
            Self::DistinctCount | Self::Mode | Self::ModeShare | Self::TopK(_) | Self::TopKShare(_) => {
                OperatorArgument::Any
            }
            Self::Histogram | Self::Entropy | Self::MinBy | Self::MaxBy => OperatorArgument::Any,
            Self::MinByN(_) | Self::MaxByN(_) => OperatorArgument::Any,
        }
    }

    /// Whether the operator can aggregate `decimal(38, s)` values.
    #[must_use]
    pub fn takes_wide_decimals(self) -> bool {
        matches!(self, Self::Sum | Self::Mean | Self::Min | Self::Max)
    }

    /// Whether the operator ranks rows by a `by` expression.
    #[must_use]
    pub fn is_ranked(self) -> bool {
        matches!(self, Self::MinBy | Self::MaxBy | Self::MinByN(_) | Self::MaxByN(_))
    }

    /// Whether the argument may be a list of fields.
    #[must_use]
    pub fn takes_records(self) -> bool {
        self.is_ranked() || matches!(self, Self::FirstN(_) | Self::LastN(_) | Self::LastNDistinct(_))
    }

    /// The maximum length of the result, if the result is a list.
    #[must_use]
    pub fn list_length(self) -> Option<u16> {
        // The length does not depend on the input type, so any type will do.
        if let ResultType::List(list) = self.result_type(MeasureType::Bools) { Some(list.max) } else { None }
    }

    /// The result type for inputs of type `items`.
    #[must_use]
    pub fn result_type(self, items: MeasureType) -> ResultType {
        let of = ValueType::from(items);
        // Unlike native lists, these lists are written as JSON text by default.
        let list = |item, max| ListType { item, max, is_native: false };
        match self {
            Self::Count | Self::DistinctCount | Self::AnomalyCount(_) => ResultType::Scalar(ValueType::Int),
            Self::TimeSinceFirst | Self::TimeSinceLast => ResultType::Scalar(SECONDS.into()),
            Self::Sum | Self::Min | Self::Max | Self::First | Self::Last | Self::Mode => ResultType::Scalar(of),
            Self::Percentile(_) | Self::Median | Self::Any | Self::All => ResultType::Scalar(of),
            Self::MinBy | Self::MaxBy => ResultType::Scalar(of),
            Self::FirstN(n) | Self::LastN(n) | Self::LastNDistinct(n) | Self::TopK(n) => ResultType::List(list(of, n)),
            Self::MinByN(n) | Self::MaxByN(n) => ResultType::List(ListType::native(of, n)),
            Self::TopKShare(k) => ResultType::List(list(ValueType::Float, k)),
            Self::Histogram => ResultType::Counts(list(of, ExactLimits::DEFAULT.categories)),
            Self::Mean | Self::Variance(_) | Self::Stddev(_) | Self::MeanGap | Self::Rate => {
                ResultType::Scalar(ValueType::Float)
            }
            Self::ModeShare | Self::Entropy => ResultType::Scalar(ValueType::Float),
            Self::DecayedCount | Self::DecayedSum | Self::DecayedMean => ResultType::Scalar(ValueType::Float),
            Self::DecayedVariance | Self::DecayedStddev | Self::AnomalyRate(_) => ResultType::Scalar(ValueType::Float),
        }
    }

    /// The accumulators needed for this input type and window, in addition to the row count.
    #[must_use]
    pub fn accumulators_for_window(self, items: MeasureType, window: Window) -> AccumulatorSet {
        let accumulators = match (window.last_n(), self.baseline()) {
            (None, _) => self.accumulators(items),
            // The last n rows are stored and aggregated at read time.
            (Some(n), None) => AccumulatorSet::last_rows(n),
            (Some(n), Some(baseline)) => AccumulatorSet::last_rows(n).and(baseline.accumulators()),
        };
        accumulators.decaying(self.decay(window))
    }

    /// The decay of the window, or else of the baseline.
    #[must_use]
    pub fn decay(self, window: Window) -> Option<ExponentialDecay> {
        window.decay().or(self.baseline().and_then(|baseline| baseline.window.decay()))
    }

    /// The accumulators needed for this input type, in addition to the row count. The window supplies the decay.
    #[must_use]
    pub fn accumulators(self, items: MeasureType) -> AccumulatorSet {
        // `FIRST_ROW` and `LAST_ROW` hold one 64-bit word. A text does not fit, so it needs a list of one row.
        let is_word = items != MeasureType::Texts;
        match self {
            // One accumulator has the sum, minimum and maximum of wide decimals, which is all that they support.
            _ if matches!(items, MeasureType::WideDecimals(_)) => AccumulatorSet::WIDE_TOTALS,
            Self::Count | Self::Rate => AccumulatorSet::NOTHING,
            Self::Sum | Self::Mean => AccumulatorSet::SUM,
            // Booleans are stored as 0 and 1, so `all` is their minimum and `any` their maximum.
            Self::Min | Self::All => AccumulatorSet::MIN,
            Self::Max | Self::Any => AccumulatorSet::MAX,
            Self::First if is_word => AccumulatorSet::FIRST_ROW,
            Self::Last if is_word => AccumulatorSet::LAST_ROW,
            Self::First => AccumulatorSet::first_rows(1),
            Self::Last => AccumulatorSet::last_rows(1),
            Self::FirstN(n) => AccumulatorSet::first_rows(n),
            Self::LastN(n) => AccumulatorSet::last_rows(n),
            Self::LastNDistinct(n) => AccumulatorSet::last_distinct(n),
            Self::MinBy => AccumulatorSet::LEAST_ROW,
            Self::MaxBy => AccumulatorSet::GREATEST_ROW,
            Self::MinByN(n) => AccumulatorSet::least_rows(n),
            Self::MaxByN(n) => AccumulatorSet::greatest_rows(n),
            Self::Variance(_) | Self::Stddev(_) => AccumulatorSet::SUM.and(AccumulatorSet::SQUARES),
            Self::Percentile(_) | Self::Median => AccumulatorSet::QUANTILES,
            Self::DistinctCount => AccumulatorSet::DISTINCT,
            Self::Mode | Self::ModeShare | Self::TopK(_) | Self::TopKShare(_) => AccumulatorSet::CATEGORIES,
            Self::Histogram | Self::Entropy => AccumulatorSet::CATEGORIES,
            // `FIRST` and `LAST` hold only the time of a row.
            Self::TimeSinceFirst => AccumulatorSet::FIRST,
            Self::TimeSinceLast => AccumulatorSet::LAST,
            Self::MeanGap => AccumulatorSet::TIMES,
            Self::DecayedCount => AccumulatorSet::WEIGHTS,
            Self::DecayedSum | Self::DecayedMean => AccumulatorSet::WEIGHTS.and(AccumulatorSet::WEIGHTED),
            Self::DecayedVariance | Self::DecayedStddev => AccumulatorSet::WEIGHTED_MOMENTS,
            Self::AnomalyCount(baseline) | Self::AnomalyRate(baseline) => {
                AccumulatorSet::QUANTILES.and(baseline.accumulators())
            }
        }
    }
}
