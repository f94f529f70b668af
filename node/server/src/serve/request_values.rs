//! Collects the request values of a call, which are the inputs of formulas that do not come from stored state.

use std::collections::BTreeSet;

use featuregrid_protocol::plan::{Plan, RequestValue};
use featuregrid_protocol::request::{self, RawRequestColumn, RawRequestValue, TypedRequestColumns};
use featuregrid_protocol::wire::v1;
use tonic::Status;

pub(super) struct CallRequestValues<'p> {
    plan: &'p Plan,
    /// Read indexes.
    views: Vec<usize>,
    /// The values for each of `views`.
    pub(super) columns: Vec<TypedRequestColumns>,
    /// The names that are null because nothing supplies them. Known after [`Self::fill`].
    pub(super) unsupplied: BTreeSet<&'p str>,
}

impl<'p> CallRequestValues<'p> {
    /// Converts the columns that the client has sent.
    pub(super) fn sent(
        plan: &'p Plan,
        views: Vec<usize>,
        entities: usize,
        columns: &[v1::RequestColumn],
    ) -> Result<Self, Status> {
        let convert = || {
            if columns.is_empty() {
                return Ok(vec![TypedRequestColumns::default(); views.len()]);
            }
            request::check_count(columns.len(), entities)?;
            let mut columns = columns.iter().map(|column| column.to_raw(entities)).collect::<Result<Vec<_>, _>>()?;
            for column in &mut columns {
                spell_like_key(plan, &views, column);
            }
            request::values(plan, &views, entities, &columns)
        };
        let columns = convert().map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Self { plan, views, columns, unsupplied: BTreeSet::new() })
    }

    /// Fills the values that were not sent. `implied` gets the read index of the view that declares one.
    pub(super) fn fill<'r>(
        mut self,
        implied: impl Fn(usize, &RequestValue) -> Option<Vec<RawRequestValue<'r>>>,
    ) -> Self {
        for (view, columns) in self.views.iter().zip(&mut self.columns) {
            let readable = self.plan.reads().readable(*view);
            self.unsupplied.extend(request::fill(readable, columns, |declared| implied(*view, declared)));
        }
        self
    }

    /// Fills the values that were not sent from the join keys of their names.
    pub(super) fn fill_from_keys(self, keys: &[v1::KeyColumn]) -> Self {
        let plan = self.plan;
        self.fill(|view, declared| {
            let column = keys.iter().find(|column| column.name == declared.name)?;
            let spell = |key| request::of_key(plan, plan.reads().readable(view), &declared.name, key);
            let mut values: Vec<_> = column.values.iter().map(|key| spell(RawRequestValue::Text(key.into()))).collect();
            for row in &column.nulls {
                *values.get_mut(*row as usize)? = RawRequestValue::Null;
            }
            Some(values)
        })
    }
}

/// The Python client sends a join key as a request value too, which must give the same value as the key alone.
fn spell_like_key(plan: &Plan, views: &[usize], column: &mut RawRequestColumn<'_>) {
    let mut readable = views.iter().map(|view| plan.reads().readable(*view));
    let Some(view) = readable.find(|view| view.request().iter().any(|value| value.name == column.name)) else { return };
    for value in column.values.iter_mut().filter(|value| matches!(value, RawRequestValue::Text(_))) {
        *value = request::of_key(plan, view, column.name, std::mem::replace(value, RawRequestValue::Null));
    }
}
