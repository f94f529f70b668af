//! Warns about the request values that a selected result needs and that no column of the spine supplies. Such a value
//! is null in every row, so a model would be trained on the result's default.

use std::collections::BTreeMap;

use featuregrid_protocol::plan::{Plan, RequestValue, ServiceResult};
use featuregrid_protocol::request::needed_values;

use super::Spine;

impl Spine {
    /// One warning for each missing request value.
    pub(super) fn missing_value_warnings(&self, plan: &Plan) -> Vec<String> {
        let is_supplied =
            |value: &RequestValue| self.column(&value.name).or_else(|| self.column(value.records.as_ref()?)).is_some();

        let mut needed_by: BTreeMap<(&str, Option<&str>), Vec<ServiceResult>> = BTreeMap::new();
        for result in self.results(plan) {
            for value in needed_values(plan, result).into_iter().filter(|value| !is_supplied(value)) {
                let results = needed_by.entry((&value.name, value.records.as_deref())).or_default();
                if results.last() != Some(&result) {
                    results.push(result);
                }
            }
        }

        let warnings = needed_by.into_iter().map(|((name, records), results)| {
            let first = plan.reads().feature_reference(results[0]);
            let others = if results.len() > 1 { format!(" and {} more", results.len() - 1) } else { String::new() };
            let alternative = records.map(|records| format!(" or `{records}`")).unwrap_or_default();
            format!(
                "the spine has no column for the request value `{name}`, so it is null in every row of `{first}`{others}; add a column `{name}`{alternative}, with nulls if reads do not send the value"
            )
        });
        warnings.collect()
    }
}
