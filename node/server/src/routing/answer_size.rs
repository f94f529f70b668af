//! The memory of answers, as far as the definitions determine it.

use featuregrid_actors::shard::ResultSelection;
use featuregrid_admission::ReplySize;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::limits::{LIST_ITEMS_MAX, TABLE_ROW_BYTES_MAX, TABLE_TEXT_BYTES_MAX, TEXT_BYTES_MAX};
use featuregrid_protocol::plan::{Operator, Plan, ResultType};
use featuregrid_protocol::value::{PackedReading, Value};

/// The context of one view of an entity, and its entries in the lists of the router.
const VIEW_BYTES: usize = 128;

/// That of one entity.
pub(crate) fn answer_size<'s>(plan: &Plan, selections: impl Iterator<Item = &'s ResultSelection>) -> ReplySize {
    let mut size = ReplySize::default();
    for ResultSelection { view, results } in selections {
        size.fixed += VIEW_BYTES;
        for result in results.iter() {
            size.fixed += size_of::<PackedReading>() + plan.readable(*view).result_type(*result).vector_bytes();
        }
        let each: usize = results.iter().map(|result| variable_bytes_max(plan, *view, *result)).sum();
        let is_table = plan.views.get(*view).is_some_and(|view| view.table.is_some());
        size.variable_max +=
            if is_table { each.min(TABLE_ROW_BYTES_MAX + results.len() * size_of::<Value>()) } else { each };
    }
    size
}

/// An upper bound of [`Value::variable_bytes`]; 0 for numbers and booleans.
pub(crate) fn variable_bytes_max(plan: &Plan, view: usize, result: usize) -> usize {
    let operator = plan.views.get(view).and_then(|view| view.features.get(result)).map(|feature| feature.operator);
    let items = match operator {
        Some(Operator::FirstN(n) | Operator::LastN(n) | Operator::LastNDistinct(n) | Operator::TopK(n)) => n,
        _ => LIST_ITEMS_MAX,
    };
    let content = match plan.readable(view).result_type(result) {
        ResultType::Scalar(ValueType::Text) if operator.is_some() => TEXT_BYTES_MAX,
        ResultType::Scalar(ValueType::Text) => TABLE_TEXT_BYTES_MAX,
        ResultType::Scalar(ValueType::Timestamp) | ResultType::Vector(_) => 0,
        ResultType::Scalar(_) => return 0,
        ResultType::List(item) | ResultType::Counts(item) => {
            usize::from(items) * (size_of::<(Value, u64)>() + if item == ValueType::Text { TEXT_BYTES_MAX } else { 0 })
        }
    };
    size_of::<Value>() + content
}
