//! Upper bounds of the memory that results of variable size take, such as texts and lists.

use super::{ReadCatalog, ResultType};
use crate::expression::ValueType;
use crate::limits::{TABLE_TEXT_BYTES_MAX, TEXT_BYTES_MAX};
use crate::value::Value;

impl ReadCatalog<'_> {
    /// An upper bound of [`Value::variable_bytes`]; 0 for numbers and booleans.
    #[must_use]
    pub fn variable_bytes_max(self, view: usize, result: usize) -> usize {
        // A view's aggregates (`features`) are numbered before its other results.
        let of_aggregate = self.plan.views.get(view).and_then(|view| {
            let feature = view.features.get(result)?;
            let measure = &view.measures[view.ladders[feature.ladder].columns[feature.column].measure];
            Some(measure.text_limit.map_or(TEXT_BYTES_MAX, usize::from))
        });
        let text_bytes = of_aggregate.unwrap_or(TABLE_TEXT_BYTES_MAX);
        let content = match self.readable(view).result_type(result) {
            ResultType::Scalar(ValueType::Text) => text_bytes,
            // These types need a `Value`, but no variable content. A vector's numbers are counted in the fixed part.
            ResultType::Scalar(ValueType::Timestamp) | ResultType::Vector(_) => 0,
            ResultType::Scalar(_) => return 0,
            ResultType::List(list) | ResultType::Counts(list) => {
                let item_text_bytes = match list.item {
                    ValueType::Text if list.is_native => text_bytes,
                    // The list comes from an aggregate, possibly through a joined view.
                    ValueType::Text => of_aggregate.unwrap_or_else(|| self.longest_aggregated_text(view)),
                    _ => 0,
                };
                usize::from(list.max) * (size_of::<(Value, u64)>() + item_text_bytes)
            }
        };
        size_of::<Value>() + content
    }

    /// The highest limit on texts among the aggregates that a joined view may pass on.
    fn longest_aggregated_text(self, view: usize) -> usize {
        let measures = self.stored_views(view).flat_map(|view| view.measures.iter());
        measures.filter_map(|measure| measure.text_limit).max().map_or(TEXT_BYTES_MAX, usize::from)
    }
}
