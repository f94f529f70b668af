//! Takes join keys and request values from the fields of a pushed event, for the views that the push reads.

use std::collections::BTreeMap;

use featuregrid_protocol::expression::Expression;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{RequestValue, SourcePlan};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::value::Value;

use super::{CompiledKeyPart, ProjectionInput, encode_key};
use crate::decode::ParsedRecord;
use crate::decode::fault::FieldFaults;
use crate::decode::typed::{RecordCells, RequiredCells};
use crate::expression::{CompiledExpression, ExpressionCell, ExpressionInputs};

/// The field of an event that has the name of a request value.
#[derive(Clone, Debug, PartialEq)]
pub enum PushedField {
    Valid(Value),
    /// The field has the wrong type, or cannot be computed.
    Invalid,
}

/// Reads the values of one event, or of one row of an exploded record.
pub struct PushedValues<'a> {
    source: &'a SourcePlan,
    event: &'a ParsedRecord<'a>,
}

impl<'a> PushedValues<'a> {
    #[must_use]
    pub fn new(source: &'a SourcePlan, event: &'a ParsedRecord<'a>) -> Self {
        Self { source, event }
    }

    /// The names of the join keys that the events of `source` have a field for.
    pub fn key_names(source: &SourcePlan) -> impl Iterator<Item = &str> {
        source.past.keys.declared.iter().filter(|key| key.lookup.is_none()).map(|key| key.join_key.as_str())
    }

    /// The join keys by name, as the source's views spell them. A null or invalid key is left out.
    #[must_use]
    pub fn keys(&self) -> BTreeMap<String, String> {
        let own_keys = self.source.past.keys.declared.iter().filter(|key| key.lookup.is_none());
        let values = own_keys.filter_map(|named| {
            let mut inputs = ExpressionInputs::default();
            let part = CompiledKeyPart::new(&named.value, &mut inputs);
            let mut faults = FieldFaults::default();
            let mut encoded = Vec::new();
            encode_key(&[part], &inputs, &mut RecordCells::new(&inputs, &mut faults), &self.input(), &mut encoded)
                .ok()?;
            Some((named.join_key.clone(), key::parts(&encoded).pop()?))
        });
        values.collect()
    }

    /// `None` if the source has no field of this name. A field without a `type` is read as the request value's.
    #[must_use]
    pub fn field(&self, wanted: &RequestValue) -> Option<PushedField> {
        let expression = match self.source.fields.iter().position(|field| field.name == wanted.name) {
            Some(slot) => Expression::input(slot, self.source.fields[slot].kind.unwrap_or(wanted.kind).into()),
            None => self.source.push.computed_fields.iter().find(|(name, _)| *name == wanted.name)?.1.clone(),
        };

        let mut inputs = ExpressionInputs::default();
        let needs = RequiredCells::of(&expression, &mut inputs);
        let program = CompiledExpression::new(&expression, &mut inputs);
        let mut faults = FieldFaults::default();
        let mut cells = RecordCells::new(&inputs, &mut faults);
        let input = self.input();
        // A field of the wrong type becomes a bad cell, which `coalesce` may still replace, as it does for a sink.
        let _ = cells.load(&needs, &inputs, &input);
        Some(program.run(&cells.row(&input), |cell| match cell {
            ExpressionCell::Bad => PushedField::Invalid,
            cell => PushedField::Valid(cell.to_value(expression.of)),
        }))
    }

    fn input(&self) -> ProjectionInput<'a> {
        let ts = self.event.event_time.unwrap_or_default();
        // The place and the id do not affect the values.
        ProjectionInput::new(self.source, self.event.fields, ts, RowPlace::of(0))
    }
}
