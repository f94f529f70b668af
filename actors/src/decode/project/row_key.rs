//! For a source with `row_key` (change data capture), computes which row a record changes and whether the record
//! deletes it. Keys and conditions are evaluated by the same rules as in views.

use featuregrid_protocol::plan::RowKeyPlan;

use super::{CompiledKeyPart, Condition, ProjectionInput, WrongType, encode_key, holds};
use crate::decode::fault::FieldFaults;
use crate::decode::typed::RecordCells;
use crate::expression::ExpressionInputs;

#[derive(Debug)]
pub(in crate::decode) struct RowKeyProjector {
    inputs: ExpressionInputs,
    parts: Vec<CompiledKeyPart>,
    delete_if: Option<Condition>,
}

impl RowKeyProjector {
    pub(in crate::decode) fn new(plan: &RowKeyPlan) -> Self {
        let mut inputs = ExpressionInputs::default();
        let parts = plan.parts.iter().map(|(_, part)| CompiledKeyPart::new(part, &mut inputs)).collect();
        let delete_if = plan.delete_if.as_ref().map(|condition| Condition::new(condition, &mut inputs));
        Self { inputs, parts, delete_if }
    }

    pub(in crate::decode) fn key(
        &self,
        event: &ProjectionInput<'_>,
        faults: &mut FieldFaults,
    ) -> Result<Vec<u8>, WrongType> {
        let mut key = Vec::new();
        encode_key(&self.parts, &self.inputs, &mut RecordCells::new(&self.inputs, faults), event, &mut key)?;
        Ok(key)
    }

    pub(in crate::decode) fn deletes(
        &self,
        event: &ProjectionInput<'_>,
        faults: &mut FieldFaults,
    ) -> Result<bool, WrongType> {
        let cells = &mut RecordCells::new(&self.inputs, faults);
        self.delete_if.as_ref().map_or(Ok(false), |condition| holds(condition, &self.inputs, cells, event))
    }
}
