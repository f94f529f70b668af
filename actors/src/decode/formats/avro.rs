//! Validates and navigates Avro's binary encoding, without building values.
//!
//! Types refer to each other by their index in `schema.types`, which is what `of: usize` holds. `signed` reads a zigzag
//! varint, and `index` reads one that must not be negative.

use featuregrid_protocol::limits::{RECORD_BYTES_MAX, RECORD_DEPTH_MAX};
use featuregrid_protocol::plan::PathStep;
use featuregrid_protocol::schema::avro::{AvroSchema, AvroType};
use featuregrid_protocol::schema::uuid_text;
use featuregrid_protocol::varint::put_signed;

use super::binary::{decimal, index, signed, single_precision};
use super::selection::{EncodedValue, PathTree};
use crate::decode::DecodedField;

/// A value in an Avro payload. The type is never a union, because the union's branch has already been read.
pub(super) struct AvroValue<'s, 'a> {
    avro_type: &'s AvroType,
    /// The index of `avro_type` in the schema.
    type_index: usize,
    /// Points at the first byte of the value.
    cursor: Cursor<'s, 'a>,
}

impl<'s, 'a> AvroValue<'s, 'a> {
    /// Returns the root value, or `None` unless the payload is exactly one value of the schema.
    pub(super) fn validate(schema: &'s AvroSchema, payload: &'a [u8]) -> Option<Self> {
        let mut cursor = Cursor { schema, input: payload, steps_left: RECORD_BYTES_MAX };
        let start = cursor;
        cursor.skip(schema.root, 0)?;
        if cursor.input.is_empty() { start.value(schema.root) } else { None }
    }

    fn read(&self) -> Option<DecodedField<'a>> {
        let mut cursor = self.cursor;
        let input = &mut cursor.input;
        Some(match self.avro_type {
            AvroType::Null => DecodedField::Null,
            AvroType::Boolean => DecodedField::Bool(*input.first()? == 1),
            AvroType::Integer(None) => DecodedField::Int(signed(input)?),
            AvroType::Integer(Some(unit)) => DecodedField::Time { count: signed(input)?, unit: *unit },
            AvroType::Float => single_precision(f32::from_le_bytes(*input.first_chunk()?)),
            AvroType::Double => DecodedField::Float(f64::from_le_bytes(*input.first_chunk()?)),
            AvroType::Text => DecodedField::of_bytes(cursor.bytes(None)?),
            AvroType::Bytes { size, scale: None } => DecodedField::Bytes(cursor.bytes(*size)?),
            AvroType::Bytes { size, scale: Some(scale) } => decimal(cursor.bytes(*size)?, i64::from(*scale)),
            AvroType::VariableDecimal => {
                let scale = signed(input)?;
                decimal(cursor.bytes(None)?, scale)
            }
            AvroType::BigDecimal => {
                // A byte string that wraps the unscaled value (length-prefixed) and then the scale.
                let whole = cursor.bytes(None)?;
                let mut inner = Cursor { input: whole, ..cursor };
                if let Some(unscaled) = inner.bytes(None)
                    && let Some(scale) = signed(&mut inner.input)
                    && inner.input.is_empty()
                {
                    decimal(unscaled, scale)
                } else {
                    DecodedField::invalid(whole)
                }
            }
            AvroType::Uuid => DecodedField::Text(uuid_text(*input.first_chunk()?).into()),
            AvroType::Enum(symbols) => DecodedField::Text(symbols.get(index(input)?)?.clone().into()),
            AvroType::Array(_) | AvroType::Map(_) | AvroType::Record(_) | AvroType::Union(_) => DecodedField::COMPOSITE,
        })
    }
}

impl<'a> EncodedValue<'a> for AvroValue<'_, 'a> {
    fn field(&self) -> DecodedField<'a> {
        self.read().unwrap_or_default()
    }

    fn name(&self) -> DecodedField<'a> {
        match self.avro_type {
            AvroType::Null => DecodedField::Null,
            _ => DecodedField::Text(self.cursor.schema.type_name(self.type_index).to_owned().into()),
        }
    }

    fn is_list(&self) -> bool {
        matches!(self.avro_type, AvroType::Array(_))
    }

    fn items(&self, visit: &mut dyn FnMut(&Self)) {
        let AvroType::Array(of) = *self.avro_type else { return };
        let mut cursor = self.cursor;
        cursor.blocks(|cursor| {
            visit(&cursor.value(of)?);
            cursor.skip(of, 0)
        });
    }

    /// Visits the members for which `node`, a tree of the wanted paths, has a child.
    fn members(&self, node: &PathTree, visit: &mut dyn FnMut(&PathTree, &Self)) {
        let mut cursor = self.cursor;
        match self.avro_type {
            AvroType::Record(fields) => {
                // The cursor points at `fields[cursor_at]`, and advances only when a later field is wanted.
                let mut cursor_at = 0;
                for (at, field) in fields.iter().enumerate() {
                    // `names` covers the field's name and its aliases.
                    for child in field.names.clone().filter_map(|name| node.child_of_field(name)) {
                        for earlier in &fields[cursor_at..at] {
                            if cursor.skip(earlier.of, 0).is_none() {
                                return;
                            }
                        }
                        cursor_at = at;
                        let Some(value) = cursor.value(field.of) else { return };
                        visit(child, &value);
                    }
                }
            }
            AvroType::Map(of) => {
                cursor.blocks(|cursor| {
                    if let Some(child) = node.child_named(cursor.bytes(None)?) {
                        visit(child, &cursor.value(*of)?);
                    }
                    cursor.skip(*of, 0)
                });
            }
            _ => {}
        }
    }
}

/// Sets the field at `path` to null. Returns `None` if the payload has no value there, or the schema allows no null.
pub(super) fn blank_member(schema: &AvroSchema, payload: &[u8], path: &[PathStep]) -> Option<Vec<u8>> {
    let mut cursor = Cursor { schema, input: payload, steps_left: RECORD_BYTES_MAX };
    let mut of = schema.root;
    for step in path {
        let name = step.name()?;
        let AvroType::Record(fields) = &schema.types[cursor.branch(of)?] else { return None };
        let at = fields.iter().position(|field| field.names.clone().any(|alias| schema.field_names[alias] == name))?;
        for earlier in &fields[..at] {
            cursor.skip(earlier.of, 0)?;
        }
        of = fields[at].of;
    }

    let AvroType::Union(branches) = &schema.types[of] else { return None };
    let null = branches.iter().position(|branch| matches!(schema.types[*branch], AvroType::Null))?;
    let mut blanked = payload[..payload.len() - cursor.input.len()].to_vec();
    put_signed(&mut blanked, null as i128);
    cursor.skip(of, 0)?;
    blanked.extend_from_slice(cursor.input);
    (blanked != payload).then_some(blanked)
}

#[derive(Clone, Copy)]
struct Cursor<'s, 'a> {
    schema: &'s AvroSchema,
    input: &'a [u8],
    /// How many more values may be skipped. Nulls and empty records take no bytes, so the size of a payload does not
    /// bound the number of its values.
    steps_left: usize,
}

impl<'s, 'a> Cursor<'s, 'a> {
    /// The value at the cursor. The cursor is copied, so the caller's does not advance.
    #[inline]
    fn value(mut self, of: usize) -> Option<AvroValue<'s, 'a>> {
        let type_index = self.branch(of)?;
        Some(AvroValue { avro_type: &self.schema.types[type_index], type_index, cursor: self })
    }

    /// Resolves a type index: reads the branch if the type is a union, and otherwise returns the index unchanged.
    #[inline]
    fn branch(&mut self, of: usize) -> Option<usize> {
        match &self.schema.types[of] {
            AvroType::Union(branches) => branches.get(index(&mut self.input)?).copied(),
            _ => Some(of),
        }
    }

    /// Reads `size` bytes, or length-prefixed bytes if there is no fixed size.
    #[inline]
    fn bytes(&mut self, size: Option<usize>) -> Option<&'a [u8]> {
        let length = size.or_else(|| index(&mut self.input))?;
        self.input.split_off(..length)
    }

    /// Advances past one value of type `of`. Returns `None` if the value is malformed or exceeds a limit.
    fn skip(&mut self, of: usize, depth: usize) -> Option<()> {
        self.steps_left = self.steps_left.checked_sub(1)?;
        let schema = self.schema;
        match &schema.types[self.branch(of)?] {
            AvroType::Null => Some(()),
            AvroType::Boolean => (*self.input.split_off_first()? <= 1).then_some(()),
            AvroType::Integer(_) => signed(&mut self.input).map(drop),
            AvroType::Float => self.bytes(Some(4)).map(drop),
            AvroType::Double => self.bytes(Some(8)).map(drop),
            AvroType::Uuid => self.bytes(Some(16)).map(drop),
            AvroType::Text | AvroType::BigDecimal => self.bytes(None).map(drop),
            AvroType::Bytes { size, .. } => self.bytes(*size).map(drop),
            AvroType::VariableDecimal => signed(&mut self.input).and_then(|_| self.bytes(None)).map(drop),
            AvroType::Enum(symbols) => symbols.get(index(&mut self.input)?).map(drop),
            // Avro does not allow a union directly inside a union.
            AvroType::Union(_) => None,
            _ if depth == RECORD_DEPTH_MAX => None,
            AvroType::Array(of) => self.blocks(|cursor| cursor.skip(*of, depth + 1)),
            AvroType::Map(of) => self.blocks(|cursor| cursor.bytes(None).and_then(|_| cursor.skip(*of, depth + 1))),
            AvroType::Record(fields) => fields.iter().try_for_each(|field| self.skip(field.of, depth + 1)),
        }
    }

    /// Calls `item` at each item of an array or map. A negative count is followed by the size of its block.
    fn blocks(&mut self, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        loop {
            let count = signed(&mut self.input)?;
            if count == 0 {
                return Some(());
            }
            if count < 0 {
                index(&mut self.input)?;
            }
            if count.unsigned_abs() > self.steps_left as u64 {
                return None;
            }
            for _ in 0..count.unsigned_abs() {
                item(self)?;
            }
        }
    }
}
