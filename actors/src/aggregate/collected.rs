//! Computes a feature's value from a collection: the variable-size state of a window, such as a list of rows or a
//! sketch.
//!
//! A collected value is a 64-bit *word* (a number, a boolean or a text's hash, which `item` decodes) and an optional
//! text. The text also carries values that do not fit into a word: a *wide decimal* (up to 38 digits), or the packed
//! fields of one event of a sequence feature.

use ethnum::U256;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::number::WIDE_MAX;
use featuregrid_protocol::plan::{MeasureType, Operator, SequenceField, ViewPlan};
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{Value, ValueCounts, record};

use super::answer::{AnswerSpec, item};
use super::collection::{CategoryCount, CategorySketch, CollectedRow, ValueCollection, WideTotals};
use super::moments::WeightedMoments;
use super::{anomaly, ratio};

/// Too many distinct values to count each one, or too many digits in a sum. Holds the partial result, or null.
#[derive(Debug, PartialEq)]
pub(super) struct ValueOverflow(pub(super) Value);

/// Applies the operator to the collection of `n` rows.
pub(super) fn value(
    &AnswerSpec { operator, items, ref field, .. }: &AnswerSpec,
    n: u64,
    collected: &ValueCollection,
) -> Result<Value, ValueOverflow> {
    let decode = |word, text: &Option<Box<str>>| match text {
        Some(text) => Value::Text(text.clone()),
        None => item(word, items),
    };

    match collected {
        ValueCollection::Rows(rows) => {
            let mut values = rows.in_order().map(|CollectedRow { ts, word, text, .. }| match (field, text) {
                // One field of a sequence feature: the text is the packed event.
                (Some(field), Some(record)) => field_value(field, record, *ts),
                // `min_by` or `max_by`: the word is the rank, so the text has the value.
                (None, Some(label)) if operator.is_ranked() => labelled(label, items),
                _ => decode(*word, text),
            });
            Ok(match operator.list_length() {
                None => values.next().unwrap_or(Value::Null),
                // A deliberate bug that only tests enable.
                Some(length) if enabled(Mutation::Q1NullLosesPlace) => {
                    Value::List(values.take(length.into()).filter(|value| *value != Value::Null).collect())
                }
                Some(length) => Value::List(values.take(length.into()).collect()),
            })
        }
        ValueCollection::WideTotals(totals) => wide(operator, items.domain().scale(), n, totals),
        ValueCollection::Distinct(distinct) => Ok(Value::Int(distinct.count().into())),
        ValueCollection::Quantiles(quantiles) => {
            // The other operator that reaches this arm is the median.
            let percent = if let Operator::Percentile(percent) = operator { percent } else { Operator::HALF };
            match quantiles.at_rank(percent.rank(n)) {
                Some(number) if n > 0 => Ok(item(number, items)),
                _ => Ok(Value::Null),
            }
        }
        ValueCollection::Categories(categories) => {
            categorical(operator, n, categories, |category| decode(category.word, &category.text))
        }
    }
}

/// Extracts one field from a packed sequence record. A field that is not stored in the record is the event time.
#[inline]
fn field_value(field: &SequenceField, packed: &str, event_time: Timestamp) -> Value {
    field.place.map_or(Value::Timestamp(event_time), |place| record::field(packed, place, field.of))
}

/// Applies the operator to the totals of `n` wide decimals.
fn wide(operator: Operator, scale: u8, n: u64, totals: &WideTotals) -> Result<Value, ValueOverflow> {
    let magnitude = totals.sum.unsigned_abs();
    Ok(match operator {
        Operator::Sum if magnitude > WIDE_MAX => return Err(ValueOverflow(Value::Null)),
        Operator::Sum => Value::Decimal { unscaled: totals.sum.as_i128(), scale },
        Operator::Min if n > 0 => Value::Decimal { unscaled: totals.min, scale },
        Operator::Max if n > 0 => Value::Decimal { unscaled: totals.max, scale },
        Operator::Mean if n > 0 => {
            let mean = ratio::wide(magnitude, U256::from(u128::from(n) * 10u128.pow(scale.into())));
            Value::Float(if totals.sum.is_negative() { -mean } else { mean })
        }
        _ => Value::Null,
    })
}

/// The value of a measure (an aggregated input of the view) in a row, if it has a valid one.
pub(crate) fn row_value(
    view: &ViewPlan,
    measure: usize,
    field: Option<&SequenceField>,
    row: &Row<'_>,
) -> Option<Value> {
    // Both masks have one bit per measure. `bad` marks the values that are out of range.
    let valid_mask = row.head.present & !row.head.bad;
    // A measure without a `value` expression only counts rows, and stores nothing in them.
    let has_value = |at: &usize| (valid_mask >> at) & 1 == 1 && view.measures[*at].value.is_some();
    let measure_plan = &view.measures[measure];
    if !has_value(&measure) {
        return None;
    }

    // A row stores only valid values, so a value's index is the number of earlier measures that have one.
    let earlier_measures = (0..measure).filter(has_value);
    if !measure_plan.has_text() {
        let word = *row.numbers.get(earlier_measures.count())?;
        return Some(item(word, measure_plan.items()));
    }

    let text_index = earlier_measures.filter(|at| view.measures[*at].has_text()).count();
    let text = row.texts.clone().nth(text_index)?;
    match measure_plan.items() {
        MeasureType::WideDecimals(scale) => Some(Value::Decimal { unscaled: text.parse().ok()?, scale }),
        MeasureType::Records => Some(field_value(field?, text, row.head.ts)),
        items => Some(labelled(text, items)),
    }
}

/// Decodes the label of a ranked row: the value that `min_by` or `max_by` returns, which is stored as text.
fn labelled(label: &str, items: MeasureType) -> Value {
    match items {
        MeasureType::Texts | MeasureType::Records => Value::Text(label.into()),
        MeasureType::Numbers(_) | MeasureType::Bools | MeasureType::WideDecimals(_) => {
            label.parse().map_or(Value::Null, |word| item(word, items))
        }
    }
}

/// The count or rate of anomalies among `n` rows; null if it is undefined for this baseline.
pub(super) fn anomalies(operator: Operator, n: u64, collected: &ValueCollection, baseline: &WeightedMoments) -> Value {
    let (ValueCollection::Quantiles(numbers), Some(baseline_spec)) = (collected, operator.baseline()) else {
        return Value::Null;
    };
    match (operator, anomaly::count(numbers, baseline, baseline_spec.sigmas)) {
        (Operator::AnomalyCount(_), Some(count)) => Value::Int(count.into()),
        (Operator::AnomalyRate(_), Some(count)) if n > 0 => Value::Float(fraction(count, n)),
        _ => Value::Null,
    }
}

/// Applies a frequency operator. `categories.other` counts the rows whose values did not fit into the sketch. If there
/// are any, only a histogram has a partial result.
fn categorical(
    operator: Operator,
    n: u64,
    categories: &CategorySketch,
    decode: impl Fn(&CategoryCount) -> Value,
) -> Result<Value, ValueOverflow> {
    let by_frequency = categories.by_frequency();
    if operator == Operator::Histogram {
        let values = by_frequency.into_iter().map(|category| (decode(category), category.n)).collect();
        let counts = Value::Counts(Box::new(ValueCounts { values, other: categories.other }));
        return if categories.other > 0 { Err(ValueOverflow(counts)) } else { Ok(counts) };
    }

    if categories.other > 0 {
        return Err(ValueOverflow(Value::Null));
    }
    let share = |category: &&CategoryCount| Value::Float(fraction(category.n, n));
    let first = by_frequency.first();
    Ok(match operator {
        Operator::Mode => first.map_or(Value::Null, |category| decode(category)),
        Operator::ModeShare => first.map_or(Value::Null, share),
        Operator::TopK(length) => Value::List(by_frequency.into_iter().take(length.into()).map(decode).collect()),
        Operator::TopKShare(length) => Value::List(by_frequency.iter().take(length.into()).map(share).collect()),
        Operator::Entropy if n > 0 => Value::Float(entropy(categories, n)),
        _ => Value::Null,
    })
}

/// The Shannon entropy, in nats. Requires at least one row. Terms are summed in hash order, so that all nodes get the
/// same float.
fn entropy(categories: &CategorySketch, n: u64) -> f64 {
    let mut sum = 0.0;
    for category in categories.by_hash() {
        let share = fraction(category.n, n);
        sum -= share * libm::log(share);
    }
    // A single category has zero entropy; avoid returning -0.0.
    if sum > 0.0 { sum } else { 0.0 }
}

fn fraction(count: u64, n: u64) -> f64 {
    ratio::nearest(count.into(), n.into())
}
