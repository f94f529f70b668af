//! Evaluates every operator over the inputs of one column.
//!
//! A row is *in the measure* if the measure's filter holds and its value is not null. The value is a number of a
//! domain, a boolean or a text, or it is bad: not a finite number of the domain, or a text of more than
//! [`limits::TEXT_BYTES_MAX`](featuregrid_protocol::limits::TEXT_BYTES_MAX) bytes. Bad rows are skipped, and a window
//! that contains one is flagged as *inexact input*. The other `n` rows of the window are sorted in the total order
//! (event time, source, partition, offset).
//!
//! | operator | result | without rows |
//! |---|---|---|
//! | `count`, `rate` | n; n per second over the length of the window | 0 |
//! | `sum` | sum of the numbers | 0 |
//! | `decayed_count`, `decayed_sum` | weighted by [`decay`] | 0 |
//! | `decayed_mean`, `decayed_variance`, `decayed_stddev` | weighted by decay | null |
//! | `mean`, `variance`, `stddev` | exact ratios, rounded once ([`statistics`](crate::statistics)); root of the variance | null |
//! | `min`, `max` | smallest, largest number | null |
//! | `first`, `last` | value of the earliest, latest row | null |
//! | `first_n`, `last_n`, `last_n_distinct` | values of several rows ([`list`]) | empty list |
//! | `min_by`, `max_by` | value of the row with the smallest, largest rank; with `n`, of several | null; empty list |
//! | `any`, `all` | whether one is true; whether none is false | null |
//! | `percentile`, `median` | [`percentile`]; the 50th percentile | null |
//! | `distinct_count` | [`distinct`]; booleans and texts are first mapped to numbers | 0 |
//! | `mode` | the first of the sorted [categories](crate::category) | null |
//! | `mode_share` | its share of n | null |
//! | `top_k`, `top_k_share` | the first k categories; their shares of n | empty list |
//! | `histogram` | all categories with their counts | no counts |
//! | `entropy` | entropy of the categories | null |
//! | `anomaly_count` | [anomalies](crate::anomaly) against the baseline; numbers are bucketed as for percentiles | 0 |
//! | `anomaly_rate` | their share of n | null |
//! | `time_since_first`, `time_since_last` | seconds from the earliest, latest row to the end of the window | null |
//! | `inter_arrival_mean` | mean seconds between consecutive rows | null |
//!
//! A null has the status NULL_VALUE, everything else PRESENT; lists and counts are never null. If some categories are
//! not counted individually, the status is OVERFLOW: a histogram reports their rows as `other`, and the other category
//! operators are null. A default replaces only NULL_VALUE.

use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{ConstantValue, MeasureType, Operator, SequenceField, VarianceKind, Window};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, Value, ValueCounts, ValueStatus};
use num_bigint::{BigInt, BigUint};

use crate::category::ReferenceCategories;
use crate::item::{ReferenceItem, number};
use crate::judge::ReferenceInput;
use crate::list::OrderedInput;
use crate::statistics::{mean, nearest, variance};
use crate::{anomaly, decay, distinct, list, percentile, wide};

/// Converts a default to the operator's result type: a float for ratios, otherwise unchanged.
pub(crate) fn default(operator: Operator, constant: &ConstantValue) -> Value {
    use Operator::{
        AnomalyRate, DecayedCount, DecayedMean, DecayedStddev, DecayedSum, DecayedVariance, Entropy, Mean, MeanGap,
        ModeShare, Rate, Stddev, Variance,
    };

    match (operator, constant) {
        (_, ConstantValue::Bool(truth)) => Value::Bool(*truth),
        (_, ConstantValue::Timestamp(at)) => Value::Timestamp(*at),
        (_, ConstantValue::Text(text)) => Value::Text(text.as_str().into()),
        (
            Mean | Variance(_) | Stddev(_) | MeanGap | Rate | ModeShare | Entropy | DecayedCount | DecayedSum
            | DecayedMean | DecayedVariance | DecayedStddev | AnomalyRate(_),
            ConstantValue::Number { unscaled, domain },
        ) => mean(i128::from(*unscaled), 1, domain.scale()).map_or(Value::Null, Value::Float),
        (_, ConstantValue::Number { unscaled, domain }) => number(i128::from(*unscaled), MeasureType::Numbers(*domain)),
    }
}

/// The parameters for evaluating one feature.
pub(crate) struct FeatureQuery {
    pub(crate) operator: Operator,
    /// The measure's value type.
    pub(crate) items: MeasureType,
    /// What the feature takes from each record of a sequence.
    pub(crate) field: Option<SequenceField>,
    pub(crate) exact_up_to: Option<u32>,
    pub(crate) window: Window,
    /// End of the window.
    pub(crate) end: Timestamp,
    /// End and inputs of the baseline window; no inputs if the operator has no baseline.
    pub(crate) baseline: (Timestamp, Vec<OrderedInput>),
    pub(crate) partial_coverage: bool,
    /// Whether the start of the window was rounded down.
    pub(crate) rounded: bool,
}

/// Evaluates the feature over the inputs in its window.
pub(crate) fn answer(query: &FeatureQuery, mut inputs: Vec<OrderedInput>) -> FeatureReading {
    let is_bad = |(.., input): &OrderedInput| matches!(input, ReferenceInput::Bad | ReferenceInput::Uncertain);
    let inexact_input = inputs.iter().chain(&query.baseline.1).any(is_bad);
    // An uncertain row is not counted, but the entity was active at its time.
    if matches!(query.operator, Operator::Count | Operator::Rate) || query.window.last_n().is_some() {
        inputs.retain(|(.., input)| *input != ReferenceInput::Uncertain);
    }
    count(&mut inputs, query.window);
    let (value, status) = apply_operator(query, &inputs);
    let partial_coverage = query.partial_coverage;
    let rounded = query.rounded;
    FeatureReading { value, status, inexact_input, partial_coverage, rounded }
}

/// Drops bad rows, sorts the rest in the total order, and applies the limit of a last-n window.
fn count(inputs: &mut Vec<OrderedInput>, window: Window) {
    inputs.retain(|(.., input)| *input != ReferenceInput::Bad);
    // Sort keys are unique.
    inputs.sort_by_key(|(ts, at, _)| (*ts, *at));
    if let Some(n) = window.last_n() {
        *inputs = inputs.split_off(inputs.len().saturating_sub(n.into()));
    }
}

/// `rows` must be in the total order and contain no bad rows.
fn apply_operator(query: &FeatureQuery, rows: &[OrderedInput]) -> (Value, ValueStatus) {
    if let MeasureType::WideDecimals(scale) = query.items {
        let number =
            |(.., input): &OrderedInput| if let ReferenceInput::Wide(number) = input { Some(*number) } else { None };
        return wide::apply(query.operator, &rows.iter().filter_map(number).collect::<Vec<_>>(), scale);
    }
    if query.operator.takes_records() {
        return with_status(of_selected(query, rows));
    }
    let item = |(.., input): &'_ OrderedInput| match input {
        ReferenceInput::Value(item) | ReferenceInput::Ranked(_, item) => Some(item.clone()),
        ReferenceInput::Counted | ReferenceInput::Wide(_) | ReferenceInput::Bad | ReferenceInput::Uncertain => None,
    };
    let items: Vec<ReferenceItem> = rows.iter().filter_map(item).collect();
    match query.operator {
        Operator::Mode
        | Operator::ModeShare
        | Operator::TopK(_)
        | Operator::TopKShare(_)
        | Operator::Histogram
        | Operator::Entropy => of_categories(query, &ReferenceCategories::of(&items, query.exact_up_to)),
        _ => with_status(of_rows(query, rows, &items)),
    }
}

fn with_status(value: Option<Value>) -> (Value, ValueStatus) {
    match value {
        Some(value) => (value, ValueStatus::Present),
        None => (Value::Null, ValueStatus::NullValue),
    }
}

fn of_selected(query: &FeatureQuery, rows: &[OrderedInput]) -> Option<Value> {
    let mut values = list::candidates(query.operator, rows).into_iter().map(|(ts, item)| match &query.field {
        Some(field) => item.field(field, ts),
        None => item.value(query.items),
    });
    match query.operator.list_length() {
        Some(n) => Some(Value::List(values.take(n.into()).collect())),
        None => values.next().filter(|value| *value != Value::Null),
    }
}

fn of_categories(query: &FeatureQuery, categories: &ReferenceCategories) -> (Value, ValueStatus) {
    let sorted = categories.sorted();
    let shown = |item: &ReferenceItem| item.value(query.items);
    let share = |count: u64| Value::Float(categories.share(count));
    let value = match query.operator {
        Operator::Mode => sorted.first().map(|(item, _)| shown(item)),
        Operator::ModeShare => sorted.first().map(|(_, count)| share(*count)),
        Operator::TopK(k) => Some(Value::List(sorted.iter().take(k.into()).map(|(item, _)| shown(item)).collect())),
        Operator::TopKShare(k) => {
            Some(Value::List(sorted.iter().take(k.into()).map(|(_, count)| share(*count)).collect()))
        }
        Operator::Histogram => {
            let values = sorted.iter().map(|(item, count)| (shown(item), *count)).collect();
            Some(Value::Counts(Box::new(ValueCounts { values, other: categories.other })))
        }
        Operator::Entropy => categories.entropy().map(Value::Float),
        other => unreachable!("{other:?} counts no categories"),
    };
    match (categories.other, query.operator) {
        (0, _) => with_status(value),
        (_, Operator::Histogram) => (value.unwrap_or(Value::Null), ValueStatus::Overflow),
        _ => (Value::Null, ValueStatus::Overflow),
    }
}

/// `None` where there is no value.
fn of_rows(query: &FeatureQuery, rows: &[OrderedInput], items: &[ReferenceItem]) -> Option<Value> {
    let numbers: Vec<i64> = items.iter().map(ReferenceItem::number).collect();
    let sum: i128 = numbers.iter().map(|number| i128::from(*number)).sum();
    let times: Vec<i128> = rows.iter().map(|(ts, ..)| i128::from(ts.0)).collect();

    let shown = |item: &ReferenceItem| item.value(query.items);
    let exact = |unscaled: i128| number(unscaled, query.items);
    let scale = if let MeasureType::Numbers(domain) = query.items { domain.scale() } else { 0 };
    let less = |spread| if spread == VarianceKind::Sample { 1 } else { 0 };
    match query.operator {
        Operator::Count => Some(Value::Int(rows.len() as i128)),
        Operator::Sum => Some(exact(sum)),
        Operator::Mean => mean(sum, numbers.len() as u64, scale).map(Value::Float),
        Operator::Min => numbers.iter().min().map(|number| exact((*number).into())),
        Operator::Max => numbers.iter().max().map(|number| exact((*number).into())),
        Operator::First => items.first().map(shown),
        Operator::Last => items.last().map(shown),
        Operator::Variance(spread) => variance(&numbers, less(spread), scale).map(Value::Float),
        Operator::Stddev(spread) => {
            variance(&numbers, less(spread), scale).map(|variance| Value::Float(variance.sqrt()))
        }
        Operator::Percentile(percent) => percentile::of(&numbers, percent).map(|number| exact(number.into())),
        Operator::Median => percentile::of(&numbers, Operator::HALF).map(|number| exact(number.into())),
        Operator::DistinctCount => Some(Value::Int(distinct::count(numbers, query.exact_up_to))),
        Operator::Any => (!items.is_empty()).then(|| Value::Bool(items.contains(&ReferenceItem::Bool(true)))),
        Operator::All => (!items.is_empty()).then(|| Value::Bool(!items.contains(&ReferenceItem::Bool(false)))),
        Operator::TimeSinceFirst | Operator::TimeSinceLast => {
            let since = if query.operator == Operator::TimeSinceFirst { times.first()? } else { times.last()? };
            let micros = i128::from(query.end.0) - since;
            Some(number(micros, MeasureType::Numbers(NumericDomain::Decimal(6))))
        }
        Operator::MeanGap => {
            let gaps: Vec<i128> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
            mean(gaps.iter().sum(), gaps.len() as u64, 6).map(Value::Float)
        }
        Operator::Rate => match query.window {
            Window::Rolling { span, .. }
            | Window::Exact { span, .. }
            | Window::Tumbling { span }
            | Window::Complete { span, .. } => {
                let count = BigInt::from(rows.len() * 1_000_000);
                let span = BigUint::from(span.0.unsigned_abs());
                Some(Value::Float(nearest(&count, &span)))
            }
            Window::Lifetime
            | Window::LastN { .. }
            | Window::Calendar { .. }
            | Window::Session { .. }
            | Window::Decay(_) => None,
        },
        Operator::DecayedCount => {
            let rows: Vec<decay::TimedNumber> = rows.iter().map(|(ts, ..)| (*ts, 1)).collect();
            Some(Value::Float(decay::sum(query.window.decay()?, query.end, &rows, 0)))
        }
        Operator::DecayedSum | Operator::DecayedMean | Operator::DecayedVariance | Operator::DecayedStddev => {
            let rows: Vec<decay::TimedNumber> = rows.iter().map(|(ts, ..)| *ts).zip(numbers).collect();
            let decay = query.window.decay()?;
            let t = query.end;
            match query.operator {
                Operator::DecayedSum => Some(Value::Float(decay::sum(decay, t, &rows, scale))),
                Operator::DecayedVariance => decay::variance(decay, t, &rows, scale).map(Value::Float),
                Operator::DecayedStddev => {
                    decay::variance(decay, t, &rows, scale).map(|variance| Value::Float(variance.sqrt()))
                }
                _ => decay::mean(decay, t, &rows, scale).map(Value::Float),
            }
        }
        Operator::AnomalyCount(baseline) => {
            Some(Value::Int(
                anomaly::count(&percentile::bucketed(&numbers), &weighted_baseline(query), baseline.sigmas)? as i128,
            ))
        }
        Operator::AnomalyRate(baseline) => {
            let count = anomaly::count(&percentile::bucketed(&numbers), &weighted_baseline(query), baseline.sigmas)?;
            mean(count as i128, numbers.len() as u64, 0).map(Value::Float)
        }
        other => unreachable!("{other:?} counts categories or selects rows"),
    }
}

/// Weights and numbers of the baseline.
fn weighted_baseline(query: &FeatureQuery) -> Vec<(BigUint, i64)> {
    let (end, mut inputs) = query.baseline.clone();
    query.operator.baseline().iter().for_each(|baseline| count(&mut inputs, baseline.window));
    let decay = query.operator.decay(query.window);
    let weight = |ts| decay.map_or(BigUint::from(1u8), |decay| decay::decayed_weight(decay, end, ts));
    let numbers = inputs.into_iter().filter_map(|(ts, _, input)| match input {
        ReferenceInput::Value(item) => Some((weight(ts), item.number())),
        ReferenceInput::Counted
        | ReferenceInput::Wide(_)
        | ReferenceInput::Ranked(..)
        | ReferenceInput::Bad
        | ReferenceInput::Uncertain => None,
    });
    numbers.collect()
}
