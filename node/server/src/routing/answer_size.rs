//! The memory of answers, as far as the definitions determine it.

use featuregrid_actors::shard::ResultSelection;
use featuregrid_admission::ReplySize;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::limits::{LIST_ITEMS_MAX, TABLE_TEXT_BYTES_MAX, TEXT_BYTES_MAX};
use featuregrid_protocol::plan::{Plan, ResultType};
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
            size.variable_max += variable_bytes_max(plan, *view, *result);
        }
    }
    size
}

/// An upper bound of [`Value::variable_bytes`]; 0 for numbers and booleans.
pub(crate) fn variable_bytes_max(plan: &Plan, view: usize, result: usize) -> usize {
    let is_aggregate = plan.views.get(view).is_some_and(|view| result < view.features.len());
    let content = match plan.readable(view).result_type(result) {
        ResultType::Scalar(ValueType::Text) if is_aggregate => TEXT_BYTES_MAX,
        ResultType::Scalar(ValueType::Text) => TABLE_TEXT_BYTES_MAX,
        ResultType::Scalar(ValueType::Timestamp) | ResultType::Vector(_) => 0,
        ResultType::Scalar(_) => return 0,
        ResultType::List(_) | ResultType::Counts(_) => {
            usize::from(LIST_ITEMS_MAX) * (size_of::<(Value, u64)>() + TEXT_BYTES_MAX)
        }
    };
    size_of::<Value>() + content
}
