//! Lays out the columns of a decision log, as [`DecisionLog`] describes them.

use std::collections::BTreeSet;

use super::SlotResolver;
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::expression::ValueType;
use crate::plan::sink::{DecisionLog, PushValues, SinkPlan};
use crate::plan::{JoinKey, QualifiedName, ResultType, ServiceResult, ViewPlan};

const TEXT: ResultType = ResultType::Scalar(ValueType::Text);
const INT: ResultType = ResultType::Scalar(ValueType::Int);
const TIMESTAMP: ResultType = ResultType::Scalar(ValueType::Timestamp);

impl SlotResolver<'_> {
    pub(in super::super) fn add_decision_columns(
        &mut self,
        service: &LocatedText,
        push_values: PushValues,
        features: &[(TextLocation, ServiceResult)],
        errors: &mut ErrorCollector,
    ) -> Option<()> {
        for (name, of) in DecisionLog::CALL_COLUMNS.into_iter().zip([TEXT, INT, TEXT, TEXT]) {
            self.push(name, of);
        }

        let first_input = self.sink.slots.len();
        let results = Vec::from_iter(features.iter().map(|(_, result)| *result));
        let mut views = Vec::new();
        for result in &results {
            self.add_key_columns(result.view, &results, first_input);
            views.push(self.add_view(service.at, result.view, errors)?);
        }
        self.add_request_columns(service, first_input, errors)?;
        let inputs = first_input..self.sink.slots.len();

        for (name, of) in DecisionLog::SPINE_COLUMNS.into_iter().zip([TIMESTAMP, INT, TEXT]) {
            self.push(name, of);
        }
        self.add_served_columns(&results, &views);
        let flags = self.push(&[DecisionLog::SERVED, "flags"].concat(), TEXT);
        self.sink.columns = self.push(SinkPlan::EVENT_TIMESTAMP, TIMESTAMP) + 1;
        self.sink.decision = Some(DecisionLog { service: service.value.clone(), push_values, inputs, flags });

        // A training set would take the last two for cutoffs of the row.
        let mut names = BTreeSet::from([SinkPlan::CREATED_TIMESTAMP, "token", "known_at"]);
        if let Some(repeated) = self.sink.slots.iter().find(|slot| !names.insert(&slot.name)) {
            let advice = "rename the join key, request value or feature";
            let message = format!("{} is also a column that a decision log adds; {advice}", quoted(&repeated.name));
            return reject(errors, service.at, message);
        }
        Some(())
    }

    /// Adds the join keys of the view `read`. A key is a whole number if all views of the service declare it so.
    fn add_key_columns(&mut self, read: usize, results: &[ServiceResult], first_input: usize) {
        let plan = self.plan;
        let is_integer = |view: &ViewPlan, key: &JoinKey| match key {
            JoinKey::Field(slot) => plan.source_of(view).fields[*slot].kind.map(ResultType::from) == Some(INT),
            JoinKey::Computed(expression) => expression.of == ValueType::Int,
        };
        for name in plan.reads().readable(read).join_keys() {
            if self.sink.slots[first_input..].iter().any(|slot| slot.name == name) {
                continue;
            }
            let mut views = results.iter().flat_map(|result| plan.reads().stored_views(result.view));
            let is_always_integer =
                views.all(|view| view.keys.iter().all(|(other, key)| other != name || is_integer(view, key)));
            self.push(name, if is_always_integer { INT } else { TEXT });
        }
    }

    /// A request value that is named like a join key shares its column, as in any spine.
    fn add_request_columns(
        &mut self,
        service: &LocatedText,
        first_input: usize,
        errors: &mut ErrorCollector,
    ) -> Option<()> {
        let plan = self.plan;
        let keys_end = self.sink.slots.len();
        for view in 0..self.sink.views.len() {
            for declared in plan.reads().readable(self.sink.views[view].view).request() {
                let of = ResultType::from(declared.kind);
                let known = (first_input..self.sink.slots.len()).find(|at| self.sink.slots[*at].name == declared.name);
                let slot = known.unwrap_or_else(|| self.push(&declared.name, of));
                if slot >= keys_end && self.sink.slots[slot].of != of {
                    let name = quoted(&declared.name);
                    let why = "has different types in the service's views, but is a single column in its log";
                    return reject(errors, service.at, format!("the request value {name} {why}; give it one type"));
                }
                self.sink.views[view].request.push(Some(slot));
            }
        }
        Some(())
    }

    /// `views` has the index in the sink of each result's view.
    fn add_served_columns(&mut self, results: &[ServiceResult], views: &[usize]) {
        let reads = self.plan.reads();
        let name_of = |result: &ServiceResult| QualifiedName {
            view: reads.readable(result.view).name(),
            feature: reads.result_name(*result),
        };
        let names =
            QualifiedName::column_names(&Vec::from_iter(results.iter().map(name_of)), /* are_full */ false);
        for ((result, view), name) in results.iter().zip(views).zip(names) {
            let slot = self.feature_slot(*view, result.result, /* is_previous */ false);
            self.sink.slots[slot].name = format!("{}{name}", DecisionLog::SERVED);
            self.push(&format!("{}{name}__status", DecisionLog::SERVED), TEXT);
        }
    }
}
