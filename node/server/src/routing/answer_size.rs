//! Estimates from the definitions how much memory the answers to a read need: a fixed part, and an upper bound for
//! values of variable size, such as texts and lists. A *result* is a feature, identified by its index in its view.

use featuregrid_actors::shard::ResultSelection;
use featuregrid_admission::ReplySize;
use featuregrid_protocol::limits::TABLE_ROW_BYTES_MAX;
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
            variable_max += plan.reads().variable_bytes_max(*view, *result);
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
