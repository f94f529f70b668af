//! Estimates from the definitions how much memory the answers to a read need: a fixed part, and an upper bound for
//! values of variable size, such as texts and lists. A *result* is a feature, identified by its index in its view.

use featuregrid_actors::shard::ResultSelection;
use featuregrid_admission::ReplySize;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::limits::{TABLE_ROW_BYTES_MAX, TABLE_TEXT_BYTES_MAX, TEXT_BYTES_MAX};
use featuregrid_protocol::plan::{Plan, ResultType};
use featuregrid_protocol::value::{PackedReading, Value};

/// The overhead per view and entity: the answer's context and its entries in the router's lists.
const VIEW_BYTES: usize = 128;

/// The size of the answers for one entity.
pub(crate) fn answer_size<'s>(plan: &Plan, selections: impl Iterator<Item = &'s ResultSelection>) -> ReplySize {
    let mut size = ReplySize::default();
    for ResultSelection { view, results } in selections {
        size.fixed += VIEW_BYTES;
        let mut variable_max = 0;
        // Each result is one value, and each item of a list is another.
        let mut value_count = 0;
        for result in results.iter() {
            let result_type = plan.reads().readable(*view).result_type(*result);
            size.fixed += size_of::<PackedReading>() + result_type.vector_bytes();
            variable_max += variable_bytes_max(plan, *view, *result);
            value_count += 1;
            if let ResultType::List(list) = result_type {
                value_count += usize::from(list.max);
            }
        }

        // A table also limits the size of a row as a whole.
        let is_table = plan.views.get(*view).is_some_and(|view_plan| view_plan.table.is_some());
        if is_table {
            variable_max = usize::min(variable_max, TABLE_ROW_BYTES_MAX + value_count * size_of::<Value>());
        }
        size.variable_max += variable_max;
    }
    size
}

/// An upper bound of [`Value::variable_bytes`]; 0 for numbers and booleans.
pub(crate) fn variable_bytes_max(plan: &Plan, view: usize, result: usize) -> usize {
    // A view's aggregates (`features`) are numbered before its other results.
    let of_aggregate = plan.views.get(view).and_then(|view| {
        let feature = view.features.get(result)?;
        let measure = &view.measures[view.ladders[feature.ladder].columns[feature.column].measure];
        Some(measure.text_limit.map_or(TEXT_BYTES_MAX, usize::from))
    });
    let text_bytes = of_aggregate.unwrap_or(TABLE_TEXT_BYTES_MAX);
    let content = match plan.reads().readable(view).result_type(result) {
        ResultType::Scalar(ValueType::Text) => text_bytes,
        // These types need a `Value`, but no variable content. A vector's numbers are counted in the fixed part.
        ResultType::Scalar(ValueType::Timestamp) | ResultType::Vector(_) => 0,
        ResultType::Scalar(_) => return 0,
        ResultType::List(list) | ResultType::Counts(list) => {
            let item_text_bytes = match list.item {
                ValueType::Text if list.is_native => text_bytes,
                // The list comes from an aggregate, possibly through a joined view.
                ValueType::Text => of_aggregate.unwrap_or_else(|| longest_aggregated_text(plan, view)),
                _ => 0,
            };
            usize::from(list.max) * (size_of::<(Value, u64)>() + item_text_bytes)
        }
    };
    size_of::<Value>() + content
}

/// The highest limit on texts among the aggregates that a joined view may pass on.
fn longest_aggregated_text(plan: &Plan, view: usize) -> usize {
    let measures = plan.reads().stored_views(view).flat_map(|view| view.measures.iter());
    measures.filter_map(|measure| measure.text_limit).max().map_or(TEXT_BYTES_MAX, usize::from)
}
