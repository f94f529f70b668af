//! Computes a feature's *reading* (its value, status and flags) from the aggregated rows of a window.
//!
//! The *accumulator* holds fixed-size statistics of the feature's *measure* (a filter and an input value). There, `n`
//! counts the valid rows, and `bad` the rows whose number is out of range. Some operators also need a *collection*:
//! variable-size state, such as a list or a sketch. A *word* is a value encoded in 64 bits.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{
    ConstantValue, ExactLimits, ExponentialDecay, FeaturePlan, MeasureType, Operator, ResultType, SECONDS,
    SequenceField, VarianceKind, ViewPlan,
};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{FeatureReading, PackedReading, Value, ValueStatus};

use super::collected::{self, ValueOverflow};
use super::moments::WeightedMoments;
use super::{BasicStatistics, CollectionKind, MeasureAccumulator, ValueCollection, decay, moments, ratio};

/// How a feature's value is computed. Fixed by the plan.
#[derive(Clone, Debug, PartialEq)]
pub struct AnswerSpec {
    pub operator: Operator,
    /// The type of the measure's values. A measure without an input value uses the integer type.
    pub items: MeasureType,
    /// The length of the window, if the window has one.
    pub span: Option<Span>,
    pub decay: Option<ExponentialDecay>,
    /// Replaces a null result.
    pub default: Option<Value>,
    /// How many distinct values the sketches count exactly.
    pub limits: ExactLimits,
    /// For a sequence feature, the field to extract from each record.
    pub field: Option<SequenceField>,
}

impl AnswerSpec {
    pub(crate) fn of(view: &ViewPlan, feature: &FeaturePlan) -> Self {
        // A feature reads one column of a ladder (a series of time tiles), and each column aggregates one measure.
        let measure = &view.measures[view.ladders[feature.ladder].columns[feature.column].measure];
        let items = measure.items();
        Self {
            limits: measure.exact_limits(),
            field: feature.field.clone(),
            operator: feature.operator,
            items,
            span: feature.window.span(),
            decay: feature.operator.decay(feature.window),
            default: match (feature.operator.result_type(items), &feature.default) {
                (ResultType::Scalar(value_type), Some(constant)) => Some(default(value_type, constant)),
                _ => None,
            },
        }
    }

    /// The collection that the operator is computed from, if it needs one.
    pub(crate) fn collection(&self) -> Option<CollectionKind> {
        // Only anomaly operators have a baseline. Outliers are counted in the distribution of the window's numbers.
        match self.operator.baseline() {
            Some(_) => Some(CollectionKind::Quantiles),
            None => CollectionKind::of(self.operator.accumulators(self.items), self.limits).next(),
        }
    }

    /// The reading of a window without events.
    pub(crate) fn without_events(&self) -> FeatureReading {
        let rows = MeasureAccumulator::default();
        let collected = self.collection().map(CollectionKind::empty);
        if let Some(collected) = &collected
            && self.operator.baseline().is_some()
        {
            return compare_with_baseline(self, &rows, collected, &rows);
        }
        // Without rows, the evaluation time does not affect the result.
        answer(self, &rows, collected.as_ref(), Timestamp(0))
    }
}

/// Computes the feature from `rows` and their collection at the evaluation time. An empty sum is 0; an empty mean, min
/// or max is null.
#[must_use]
pub(crate) fn answer(
    spec: &AnswerSpec,
    rows: &MeasureAccumulator,
    collected: Option<&ValueCollection>,
    evaluation_time: Timestamp,
) -> FeatureReading {
    let inexact_input = rows.bad > 0;
    let Some(collected) = collected else {
        return reading_or_default(spec, value(spec, rows, evaluation_time), inexact_input);
    };
    match collected::value(spec, rows.n, collected) {
        Ok(value) => reading_or_default(spec, value, inexact_input),
        Err(ValueOverflow(partial)) => new_reading(partial, ValueStatus::Overflow, inexact_input),
    }
}

/// A fast path of [`answer`] for count, sum, mean, min, max, any and all. The caller sets the reading's flags. Returns
/// `None` if the result is the feature's default or does not fit into a word.
#[inline(always)]
pub(crate) fn basic_answer(spec: &AnswerSpec, rows: BasicStatistics) -> Option<PackedReading> {
    let pack_number = |unscaled| match spec.items.domain() {
        NumericDomain::Int => PackedReading::int(unscaled),
        NumericDomain::Decimal(scale) => PackedReading::decimal(unscaled, scale),
    };
    let pack_extreme = |extreme: i64| match spec.items {
        MeasureType::Numbers(_) => Some(pack_number(extreme)),
        MeasureType::Bools => Some(PackedReading::bool(extreme != 0)),
        MeasureType::Texts | MeasureType::WideDecimals(_) | MeasureType::Records => None,
    };

    match spec.operator {
        Operator::Count => rows.n.try_into().ok().map(PackedReading::int),
        Operator::Sum => rows.sum.try_into().ok().map(pack_number),
        // Without rows, the remaining operators are null, unless the feature has a default.
        _ if rows.n == 0 => spec.default.is_none().then_some(PackedReading::NULL),
        Operator::Mean => Some(PackedReading::float(mean(rows.sum, rows.n, spec.items.domain()))),
        // Booleans are stored as 0 and 1, so `all` is the minimum and `any` is the maximum.
        Operator::Min | Operator::All => pack_extreme(rows.min),
        _ => pack_extreme(rows.max),
    }
}

fn basic_value(operator: Operator, items: MeasureType, rows: BasicStatistics) -> Value {
    match (operator, rows.n) {
        (Operator::Count, n) => Value::Int(i128::from(n)),
        (Operator::Sum, _) => number(rows.sum, items.domain()),
        (Operator::Mean, n @ 1..) => Value::Float(mean(rows.sum, n, items.domain())),
        (Operator::Min | Operator::All, 1..) => item(rows.min, items),
        (Operator::Max | Operator::Any, 1..) => item(rows.max, items),
        _ => Value::Null,
    }
}

/// Computes an anomaly feature by comparing the collected `rows` with `baseline`.
#[must_use]
pub(crate) fn compare_with_baseline(
    spec: &AnswerSpec,
    rows: &MeasureAccumulator,
    collected: &ValueCollection,
    baseline: &MeasureAccumulator,
) -> FeatureReading {
    let moments = if spec.decay.is_some() { WeightedMoments::decayed(baseline) } else { WeightedMoments::of(baseline) };
    let value = collected::anomalies(spec.operator, rows.n, collected, &moments);
    reading_or_default(spec, value, rows.bad > 0 || baseline.bad > 0)
}

/// Wraps `value` in a reading with the matching status. The feature's default, if any, replaces a null.
#[inline(always)]
fn reading_or_default(spec: &AnswerSpec, value: Value, inexact_input: bool) -> FeatureReading {
    if !matches!(value, Value::Null) {
        return new_reading(value, ValueStatus::Present, inexact_input);
    }
    match &spec.default {
        Some(default) => new_reading(default.clone(), ValueStatus::Defaulted, inexact_input),
        None => new_reading(Value::Null, ValueStatus::NullValue, inexact_input),
    }
}

/// Computes a value from fixed-size state; null if the operator needs a collection.
#[inline]
fn value(
    AnswerSpec { operator, items, span, decay, .. }: &AnswerSpec,
    rows: &MeasureAccumulator,
    evaluation_time: Timestamp,
) -> Value {
    let domain = items.domain();
    match (operator, rows.n) {
        (Operator::Count | Operator::Sum | Operator::Mean, _)
        | (Operator::Min | Operator::All | Operator::Max | Operator::Any, _) => {
            basic_value(*operator, *items, rows.basic())
        }
        (Operator::Rate, n) => span.map_or(Value::Null, |span| Value::Float(rate(n, span))),
        (Operator::DecayedCount, _) => {
            decay.map_or(Value::Null, |decay| Value::Float(decay::count(rows, decay, evaluation_time)))
        }
        (Operator::DecayedSum, _) => {
            decay.map_or(Value::Null, |decay| Value::Float(decay::sum(rows, decay, evaluation_time, domain.scale())))
        }
        // All remaining operators are null without rows.
        (_, 0) => Value::Null,
        (Operator::DecayedMean, _) => Value::Float(decay::mean(rows, domain.scale())),
        (Operator::DecayedVariance, _) => Value::Float(decay::variance(rows, domain.scale())),
        (Operator::DecayedStddev, _) => Value::Float(decay::variance(rows, domain.scale()).sqrt()),
        (Operator::First, _) => rows.first_row.map_or(Value::Null, |row| item(row.number, *items)),
        (Operator::Last, _) => rows.last_row.map_or(Value::Null, |row| item(row.number, *items)),
        (Operator::TimeSinceFirst, _) => number(i128::from(evaluation_time.0) - i128::from(rows.first.0), SECONDS),
        (Operator::TimeSinceLast, _) => number(i128::from(evaluation_time.0) - i128::from(rows.last.0), SECONDS),
        (Operator::Variance(spread), _) => variance(rows, *spread, domain).map_or(Value::Null, Value::Float),
        (Operator::Stddev(spread), _) => {
            variance(rows, *spread, domain).map_or(Value::Null, |variance| Value::Float(variance.sqrt()))
        }
        (Operator::MeanGap, 1) => Value::Null,
        // The gaps between consecutive rows add up to `last - first`, regardless of arrival order.
        (Operator::MeanGap, n) => {
            Value::Float(mean(i128::from(rows.last.0) - i128::from(rows.first.0), n - 1, SECONDS))
        }
        (Operator::FirstN(_) | Operator::LastN(_) | Operator::LastNDistinct(_), _)
        | (Operator::Percentile(_) | Operator::Median | Operator::DistinctCount, _)
        | (Operator::Mode | Operator::ModeShare | Operator::TopK(_) | Operator::TopKShare(_), _)
        | (Operator::Histogram | Operator::Entropy | Operator::MinBy | Operator::MaxBy, _)
        | (Operator::MinByN(_) | Operator::MaxByN(_), _)
        | (Operator::AnomalyCount(_) | Operator::AnomalyRate(_), _) => Value::Null,
    }
}

/// Requires at least one row. The sample variance of a single row is `None`.
fn variance(rows: &MeasureAccumulator, spread: VarianceKind, domain: NumericDomain) -> Option<f64> {
    let divisor = match spread {
        VarianceKind::Population => rows.n,
        VarianceKind::Sample => rows.n - 1,
    };
    (divisor > 0).then(|| moments::variance(rows, divisor, domain.scale()))
}

#[inline]
fn new_reading(value: Value, status: ValueStatus, inexact_input: bool) -> FeatureReading {
    FeatureReading { value, status, inexact_input, partial_coverage: false, rounded: false }
}

fn number(unscaled: i128, domain: NumericDomain) -> Value {
    match domain {
        NumericDomain::Int => Value::Int(unscaled),
        NumericDomain::Decimal(scale) => Value::Decimal { unscaled, scale },
    }
}

/// Decodes a cell word. Null for texts and wide decimals, whose word is only a hash: the value is in a collection.
pub(super) fn item(word: i64, items: MeasureType) -> Value {
    match items {
        MeasureType::Numbers(domain) => number(word.into(), domain),
        MeasureType::Bools => Value::Bool(word != 0),
        MeasureType::Texts | MeasureType::WideDecimals(_) | MeasureType::Records => Value::Null,
    }
}

/// Converts a default from the definitions into a value of result type `of`. A number becomes a float if that type is
/// float; other constants are unchanged.
#[must_use]
pub fn default(of: ValueType, constant: &ConstantValue) -> Value {
    match constant {
        ConstantValue::Number { unscaled, domain } if of == ValueType::Float => {
            Value::Float(ratio::nearest((*unscaled).into(), 10u128.pow(domain.scale().into())))
        }
        ConstantValue::Number { unscaled, domain } => number((*unscaled).into(), *domain),
        ConstantValue::Bool(truth) => Value::Bool(*truth),
        ConstantValue::Text(text) => Value::Text(text.as_str().into()),
        ConstantValue::Timestamp(at) => Value::Timestamp(*at),
    }
}

/// The mean of `n` numbers. The decimal scale is part of the exact ratio, so the result is rounded only once.
fn mean(sum: i128, n: u64, domain: NumericDomain) -> f64 {
    ratio::nearest(sum, u128::from(n) * 10u128.pow(u32::from(domain.scale())))
}

/// Rows per second.
fn rate(n: u64, span: Span) -> f64 {
    ratio::nearest(i128::from(n) * i128::from(Span::seconds(1).0), span.0.unsigned_abs().into())
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::row::Position;

    use super::*;
    use crate::aggregate::PositionedNumber;

    const NOW: Timestamp = Timestamp(10_000_000);

    fn plain(operator: Operator) -> AnswerSpec {
        let span = Some(Span::seconds(4));
        let items = MeasureType::Numbers(NumericDomain::Decimal(1));
        AnswerSpec { operator, items, span, decay: None, default: None, field: None, limits: ExactLimits::DEFAULT }
    }

    fn read(operator: Operator, accumulator: &MeasureAccumulator) -> (Value, ValueStatus) {
        let reading = answer(&plain(operator), accumulator, None, NOW);
        (reading.value, reading.status)
    }

    /// The operators that need only fixed-size state.
    fn fixed_size_operators() -> impl Iterator<Item = Operator> {
        let collects = |operator: &Operator| {
            CollectionKind::of(operator.accumulators(plain(*operator).items), ExactLimits::DEFAULT).next()
        };
        let all = Operator::ALL.into_iter().filter(|operator| !operator.is_decayed());
        all.filter(move |operator| collects(operator).is_none())
    }

    fn rows(n: u64, sum: i128) -> MeasureAccumulator {
        let at = |ts| PositionedNumber { ts: Timestamp(ts), position: Position::default(), number: 1 };
        let first = at(1);
        let last = at(9_000_001);
        let rows = MeasureAccumulator {
            n,
            sum,
            min: 1,
            max: 1,
            first: first.ts,
            last: last.ts,
            ..MeasureAccumulator::default()
        };
        MeasureAccumulator { first_row: Some(first), last_row: Some(last), ..rows }
    }

    #[test]
    fn empty_answers() {
        let empty = MeasureAccumulator::default();
        assert_eq!(read(Operator::Count, &empty), (Value::Int(0), ValueStatus::Present));
        assert_eq!(read(Operator::Sum, &empty), (Value::Decimal { unscaled: 0, scale: 1 }, ValueStatus::Present));
        assert_eq!(read(Operator::Rate, &empty), (Value::Float(0.0), ValueStatus::Present));
        for operator in fixed_size_operators() {
            let wanted = match operator {
                Operator::Count | Operator::Sum | Operator::Rate => ValueStatus::Present,
                _ => ValueStatus::NullValue,
            };
            assert_eq!(read(operator, &empty).1, wanted, "{operator:?}");
        }
    }

    #[test]
    fn two_row_operators_are_null_for_one_row() {
        let needs_two = fixed_size_operators().filter(|operator| read(*operator, &rows(1, 1)).0 == Value::Null);
        let wanted =
            [Operator::Variance(VarianceKind::Sample), Operator::Stddev(VarianceKind::Sample), Operator::MeanGap];
        assert_eq!(needs_two.collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn times_are_seconds() {
        let three = rows(3, 3);
        assert_eq!(read(Operator::TimeSinceFirst, &three).0, Value::Decimal { unscaled: 9_999_999, scale: 6 });
        assert_eq!(read(Operator::TimeSinceLast, &three).0, Value::Decimal { unscaled: 999_999, scale: 6 });
        assert_eq!(read(Operator::MeanGap, &three).0, Value::Float(4.5));
        assert_eq!(read(Operator::Rate, &three).0, Value::Float(0.75));
    }

    #[test]
    fn default_replaces_null() {
        let constant = ConstantValue::Number { unscaled: 3, domain: NumericDomain::Decimal(1) };
        for operator in fixed_size_operators() {
            let ResultType::Scalar(of) = operator.result_type(plain(operator).items) else { continue };
            let with = AnswerSpec { default: Some(default(of, &constant)), ..plain(operator) };
            let empty = answer(&with, &MeasureAccumulator::default(), None, NOW);
            let want = match operator {
                Operator::Count | Operator::Sum | Operator::Rate => {
                    answer(&plain(operator), &MeasureAccumulator::default(), None, NOW)
                }
                _ if of == ValueType::Float => {
                    FeatureReading { value: Value::Float(0.3), status: ValueStatus::Defaulted, ..empty }
                }
                _ => FeatureReading {
                    value: Value::Decimal { unscaled: 3, scale: 1 },
                    status: ValueStatus::Defaulted,
                    ..empty
                },
            };
            assert_eq!(empty, want, "{operator:?}");
            assert_eq!(answer(&with, &rows(2, 2), None, NOW).status, ValueStatus::Present);
        }
    }

    #[test]
    fn ten_tenths_have_the_mean_of_a_tenth() {
        let mut tenths = rows(10, 10);
        assert_eq!(read(Operator::Mean, &tenths).0, Value::Float(0.1));
        assert_eq!(read(Operator::Sum, &tenths).0, Value::Decimal { unscaled: 10, scale: 1 });
        tenths.bad = 1;
        let whole = AnswerSpec { items: MeasureType::Numbers(NumericDomain::Int), ..plain(Operator::Max) };
        let reading = answer(&whole, &tenths, None, NOW);
        assert!(reading.inexact_input);
    }
}
