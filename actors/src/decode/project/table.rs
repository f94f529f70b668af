//! Turns the fields of a table's record into a *version*: a row's packed values, or its deletion, valid from some time
//! on.
//!
//! A *slot* is the index of a field in a record's list of extracted values. New decoding rules apply only from a given
//! *format level* (a cluster-wide version), so that all nodes agree during an upgrade.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::{TABLE_ROW_BYTES_MAX, TABLE_TEXT_BYTES_MAX};
use featuregrid_protocol::number::{self, NumericDomain};
use featuregrid_protocol::plan::{ErrorPolicy, FieldKind, FieldSlot, ListType, TableRow, TableValue};
use featuregrid_protocol::row::{RESTORED_ROW, RowBatch, RowHead, pack_unknown_value, pack_value, row_words};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;

use super::{CompiledKeyPart, Condition, ProjectionInput, ProjectionOutcome, ViewProjector, WrongType, holds, list};
use crate::decode::fault::{FaultKind, FieldFaults};
use crate::decode::field::DecodedField;
use crate::decode::placeholder::UNAVAILABLE;
use crate::decode::typed::{RecordCells, RequiredCells};
use crate::expression::{CompiledExpression, ExpressionCell, ExpressionInputs};

#[derive(Clone, Copy, Debug)]
pub(in crate::decode) enum RowChange<'a> {
    /// Inserts or replaces a row. Holds the checksum of the record.
    Put(u64),
    /// Reinstates the previous row, because a newer version was removed from its file. `since` is when the previous row
    /// first became valid.
    Restore { checksum: u64, since: Timestamp },
    /// Deletes a row. Holds the canonical key, or `None` if the key is computed from the record's fields.
    Delete(Option<&'a [u8]>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct CompiledRow {
    delete_if: Option<Condition>,
    /// The table's fields, each with the slots that it reads.
    values: Vec<(CompiledField, Vec<FieldSlot>)>,
}

#[derive(Clone, Debug)]
enum CompiledField {
    Scalar(RequiredCells, CompiledExpression, ValueType),
    /// The slot and the dimension.
    Vector(FieldSlot, u16),
    List(FieldSlot, ListType),
}

impl CompiledRow {
    pub(super) fn new(row: &TableRow, inputs: &mut ExpressionInputs) -> Self {
        let delete_if = row.delete_if.as_ref().map(|condition| Condition::new(condition, inputs));
        let values = row.fields.iter().map(|field| match &field.value {
            TableValue::Scalar(value) => (
                CompiledField::Scalar(
                    RequiredCells::of(value, inputs),
                    CompiledExpression::new(value, inputs),
                    value.of,
                ),
                value.inputs().into_iter().map(|(slot, _)| slot).collect(),
            ),
            TableValue::List(slot, list) => (CompiledField::List(*slot, *list), vec![*slot]),
            TableValue::Vector(slot, dimension) => (CompiledField::Vector(*slot, *dimension), vec![*slot]),
        });
        Self { delete_if, values: values.collect() }
    }
}

impl ViewProjector {
    /// Appends the row of a record, unless it is rejected.
    pub(in crate::decode) fn project_version(
        &mut self,
        event: &ProjectionInput<'_>,
        change: RowChange<'_>,
        rows: &mut RowBatch,
        faults: &mut FieldFaults,
    ) -> ProjectionOutcome {
        if self.pack_version(&mut RecordCells::new(&self.inputs, faults), event, change).is_err() {
            return ProjectionOutcome::Rejected;
        }
        let hash = KeyHash::of(&self.key);
        let ProjectionInput { ts, place, .. } = *event;
        // A table has no aggregated inputs, so the masks `present` and `bad` are constant. `push` sets the lengths.
        let head = RowHead { hash, ts, place, present: 1, bad: 0, view: self.index, key_len: 0, number_len: 0 };
        rows.push(head, &self.key, &self.row);
        ProjectionOutcome::Row
    }

    /// The canonical key of a record, without projecting its row.
    pub(in crate::decode) fn table_key(&mut self, event: &ProjectionInput<'_>) -> Option<Vec<u8>> {
        self.encode_key(&mut RecordCells::new(&self.inputs, &mut FieldFaults::default()), event).ok()?;
        Some(self.key.clone())
    }

    /// Whether a record meets the table's `delete_if`.
    pub(in crate::decode) fn table_deletes(&self, event: &ProjectionInput<'_>) -> bool {
        let Some(delete_if) = &self.table.delete_if else { return false };
        let faults = &mut FieldFaults::default();
        holds(delete_if, &self.inputs, &mut RecordCells::new(&self.inputs, faults), event).unwrap_or(false)
    }

    /// The packed values of the last accepted record of an undated table, or `None` if that was a deletion.
    pub(in crate::decode) fn last_results(&self) -> Option<Vec<u8>> {
        let (_checksum, words) = self.row.split_first()?;
        Some(words.iter().flat_map(|word| word.to_le_bytes()).collect())
    }

    /// Writes the key to `self.key` and the packed values to `self.row`, which stays empty for a deletion. The error
    /// `WrongType` stands for any reason to reject the record; `cells.faults` has the actual reason.
    fn pack_version<'r>(
        &mut self,
        cells: &mut RecordCells<'r>,
        event: &ProjectionInput<'r>,
        change: RowChange<'_>,
    ) -> Result<(), WrongType> {
        self.row.clear();
        match change {
            RowChange::Delete(Some(key)) => key.clone_into(&mut self.key),
            _ => {
                let encoded = self.encode_key(cells, event).and_then(|()| self.check_key_types(cells, event));
                if encoded.is_err() {
                    self.key.clear();
                    return encoded;
                }
            }
        }

        let checksum = match change {
            RowChange::Put(checksum) | RowChange::Restore { checksum, .. } => checksum,
            RowChange::Delete(_) => return Ok(()),
        };
        if let Some(delete_if) = &self.table.delete_if
            && holds(delete_if, &self.inputs, cells, event)?
        {
            return Ok(());
        }

        let packed = self.pack_values(cells, event)?;
        if let RowChange::Restore { since, .. } = change {
            // A restored row is prefixed with a marker word and its original time.
            self.row.extend([RESTORED_ROW as i64, since.0]);
        }
        self.row.extend(row_words(checksum, &packed));
        Ok(())
    }

    /// Computes and packs the values of all fields, and records their faults in `cells`.
    #[inline]
    fn pack_values<'r>(&self, cells: &mut RecordCells<'r>, event: &ProjectionInput<'r>) -> Result<Vec<u8>, WrongType> {
        let mut packed = Vec::new();
        for (field, slots) in &self.table.values {
            if let Some(slot) = slots.iter().find(|slot| event.fields[**slot].is_uncarried()) {
                cells.faults.add(*slot, FaultKind::Unavailable, event.fields);
                pack_unknown_value(&mut packed);
                continue;
            }

            let is_unavailable =
                |slot: &&FieldSlot| matches!(&event.fields[**slot], DecodedField::Text(text) if text == UNAVAILABLE);
            let value = if let Some(slot) = slots.iter().find(is_unavailable) {
                cells.faults.add(*slot, FaultKind::Unavailable, event.fields);
                Value::Null
            } else {
                match field.value(cells, &self.inputs, event) {
                    Ok(value) => value,
                    Err(fault) => {
                        // A fault belongs to one slot, so a computed field reports it at its first input.
                        if let Some(slot) = slots.first() {
                            cells.faults.add(*slot, fault, event.fields);
                        }
                        Value::Null
                    }
                }
            };

            pack_value(&value, &mut packed);
            if packed.len() > TABLE_ROW_BYTES_MAX {
                if let Some(slot) = slots.first() {
                    cells.faults.add(*slot, FaultKind::LargeRow, event.fields);
                }
                return Err(WrongType::REJECTS);
            }
        }

        // Faulty values were stored as null. Reject the whole row if one of their fields requires that.
        let mut faults = cells.faults.list.iter().filter(|fault| fault.kind != FaultKind::Rounded);
        if faults.any(|fault| event.error_policy(fault.slot) == ErrorPolicy::Reject) {
            return Err(WrongType::REJECTS);
        }
        Ok(packed)
    }

    /// Rejects a key that is declared as a number but is not one, because no read would find its row.
    fn check_key_types(&self, cells: &mut RecordCells<'_>, event: &ProjectionInput<'_>) -> Result<(), WrongType> {
        if event.source.level < FormatLevel::TYPED_TABLE_KEYS {
            return Ok(());
        }

        for part in &self.keys {
            let CompiledKeyPart::Field(slot) = *part else { continue };
            let field = &event.source.fields[slot];
            let may_have_fraction = field.kind != Some(FieldKind::Number(NumericDomain::Int));
            let fits =
                |key: &str| number::shortest(key).is_some_and(|digits| may_have_fraction || !digits.contains('.'));
            let is_numeric = field.scale().is_some();
            if is_numeric && !event.fields[slot].key(field).is_some_and(|key| fits(&key)) {
                cells.faults.add(slot, FaultKind::KeyType, event.fields);
                return Err(WrongType::REJECTS);
            }
        }
        Ok(())
    }
}

impl CompiledField {
    /// Computes the field's value. An input of the wrong type is recorded as a fault in `cells`, and yields null.
    fn value<'r>(
        &self,
        cells: &mut RecordCells<'r>,
        inputs: &ExpressionInputs,
        event: &ProjectionInput<'r>,
    ) -> Result<Value, FaultKind> {
        match self {
            Self::Vector(slot, _) | Self::List(slot, _)
                if event.fields[*slot].is_null(&event.source.fields[*slot].rules) =>
            {
                Ok(Value::Null)
            }
            Self::Vector(slot, dimension) => match vector(&event.fields[*slot], event.source.files().is_some()) {
                Some(numbers) if numbers.len() == usize::from(*dimension) => Ok(Value::Vector(numbers)),
                numbers => Err(FaultKind::Vector(numbers.map(|numbers| numbers.len() as u32))),
            },
            Self::List(slot, of) => list::read(*slot, *of, event, &mut cells.faults.rounding),
            Self::Scalar(needs, program, of) => {
                if cells.load(needs, inputs, event).is_err() {
                    return Ok(Value::Null);
                }
                program.run(&cells.row(event), |cell| match cell {
                    ExpressionCell::Bad => Err(FaultKind::OutOfRange(*of)),
                    ExpressionCell::Text(text) if text.len() > TABLE_TEXT_BYTES_MAX => Err(FaultKind::LongText),
                    cell => Ok(cell.to_value(*of)),
                })
            }
        }
    }
}

/// Parses a vector from a JSON list, or from little-endian bytes, which only the file loader writes. Text is parsed
/// directly as `f32`, so each number is rounded only once.
fn vector(field: &DecodedField<'_>, is_of_file: bool) -> Option<Box<[f32]>> {
    match field {
        DecodedField::Bytes(bytes) if is_of_file => {
            Some(bytes.as_chunks().0.iter().copied().map(f32::from_le_bytes).collect())
        }
        DecodedField::Composite(json) | DecodedField::Text(json) => {
            let items = json.trim().strip_prefix('[')?.strip_suffix(']')?;
            let number = |item: &str| item.trim().parse::<f32>().ok().filter(|number| number.is_finite());
            items.trim().split_terminator(',').map(number).collect()
        }
        _ => None,
    }
}
