//! Finds the fields of a source among the columns of a table (here: a CSV or Parquet file), and converts their cells
//! for the decoder. A cell is *untyped* if it is text from CSV or from a folder name.
//!
//! The decoder takes one value for each *slot* of a source: the declared fields, then the event timestamp, then the
//! event id if there is one.

use std::borrow::Cow;

use anyhow::anyhow;
use arrow_array::Array;
use arrow_array::cast::AsArray as _;
use arrow_schema::DataType;
use featuregrid_actors::decode::{DecodedField, follow_json, is_placeholder};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::expression::{Expression, ResultType, ValueType};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::TableValue;
use featuregrid_protocol::plan::{FieldKind, FieldPlan, JoinKey, PathStep, Plan, RecordPart, SourcePlan, TimeUnit};

use crate::input::cell::{TableCell, is_number, looks_like_json};
use crate::input::column::TableColumn;
use crate::input::name_tree::NameTree;
use crate::input::{ColumnKind, ItemKind, members, names};

/// The slots of a source, with the names that their columns have in the event history.
pub(super) fn named_slots(source: &SourcePlan) -> impl Iterator<Item = (&str, &FieldPlan)> {
    let names = source.fields.iter().map(|field| field.name.as_str());
    names.chain(["event_timestamp", "event_id"]).zip(source.slots())
}

/// The column name for a path: its steps, joined with dots.
pub(super) fn dotted(path: &[PathStep]) -> String {
    let steps = path.iter().map(|step| match step {
        PathStep::Name(name) => name.clone(),
        PathStep::Index(index) => index.to_string(),
    });
    steps.collect::<Vec<_>>().join(".")
}

/// The names that the column of a field may have, best first, each with the path that remains inside the cell. For the
/// field `city` at the path `address.town`, these are `address.town`, then `address` (leaving `town`), then `city`.
pub(super) fn candidates<'p>(name: &str, field: &'p FieldPlan) -> Vec<(String, &'p [PathStep])> {
    // A field from outside the payload, such as from the record's key or a header, is found only by its name.
    let steps = if field.from == RecordPart::Payload { field.path.len() } else { 0 };
    let by_path = (1..=steps).rev().map(|at| (dotted(&field.path[..at]), &field.path[at..]));
    by_path.chain([(name.to_owned(), &[][..])]).collect()
}

/// Gives a nested column the spelling of a path that leads into that column, if the column with the field's name would
/// otherwise win as the only exact match. An import stores names without types, so the name has to carry this choice.
pub(super) fn respell_nested(source: &SourcePlan, columns: &mut [String], types: &[DataType]) {
    let all_candidates = named_slots(source).flat_map(|(name, field)| candidates(name, field));
    let declared: Vec<String> = all_candidates.map(|(candidate, _)| candidate).collect();
    for (name, field) in named_slots(source) {
        if !columns.iter().any(|column| column == name) {
            continue;
        }
        for (candidate, rest) in candidates(name, field) {
            if !rest.is_empty()
                && let Some(at) = names::find(columns.iter(), &candidate)
                && !declared.contains(&columns[at])
                && types.get(at).is_some_and(|kind| holds_path(kind, rest))
            {
                columns[at] = candidate;
            }
        }
    }
}

/// Whether a value of type `kind` certainly has `path`. Only structs declare their members.
pub(super) fn holds_path(kind: &DataType, path: &[PathStep]) -> bool {
    type_at(kind, path).is_some()
}

/// The type at `path` inside a value of type `kind`, if structs lead there.
pub(super) fn type_at<'k>(kind: &'k DataType, path: &[PathStep]) -> Option<&'k DataType> {
    let [step, rest @ ..] = path else { return Some(kind) };
    let DataType::Struct(fields) = kind else { return None };
    let name = step.name()?;
    let mut members = fields.iter().filter(|field| names::are_alike(field.name(), name));
    members.find_map(|field| type_at(field.data_type(), rest))
}

/// What the views need of a field, where that affects how a cell is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldUse {
    Key,
    Time,
    Bool,
    Number,
    Other,
}

impl FieldUse {
    /// Infers the use of a slot from all keys and expressions that read it.
    pub(super) fn of(plan: &Plan, id: SourceId, source: &SourcePlan, slot: usize) -> Self {
        let SlotReaders { keys, mut expressions } = SlotReaders::of(plan, id, source, slot);
        let is_key = keys.iter().any(|key| matches!(key, JoinKey::Field(key_slot) if *key_slot == slot));
        for key in keys {
            if let JoinKey::Computed(expression) = key {
                expressions.push(expression);
            }
        }

        let inputs = expressions.iter().flat_map(|expression| expression.inputs());
        let types: Vec<ValueType> =
            inputs.filter(|(input_slot, _)| *input_slot == slot).map(|(_, value_type)| value_type).collect();
        let is_read_as = |value_type| types.contains(&value_type);
        let kind = source.fields.get(slot).and_then(|field| field.kind);
        let is_event_time = slot == source.fields.len();
        let is_event_id = slot > source.fields.len();
        if is_key || is_event_id {
            Self::Key
        } else if is_event_time || kind == Some(FieldKind::Timestamp) || is_read_as(ValueType::Timestamp) {
            Self::Time
        } else if kind == Some(FieldKind::Bool) || is_read_as(ValueType::Bool) {
            Self::Bool
        } else if !types.is_empty() && types.iter().all(|value_type| value_type.is_number()) {
            Self::Number
        } else {
            Self::Other
        }
    }

    /// Converts untyped text, from CSV or a folder name, to a boolean or a numeric time. The decoder parses other
    /// numbers itself.
    pub(super) fn typed<'a>(self, cell: TableCell<'a>, field: &FieldPlan) -> TableCell<'a> {
        let TableCell::Text(text) = cell else { return cell };
        let is_among = |words: [&str; 4]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
        match self {
            Self::Bool if is_among(["true", "t", "yes", "1"]) => TableCell::Bool(true),
            Self::Bool if is_among(["false", "f", "no", "0"]) => TableCell::Bool(false),
            Self::Time if field.rules.pattern.is_none() && is_number(&text) => TableCell::Number(text),
            _ => TableCell::Text(text),
        }
    }
}

/// The keys and expressions that may read a slot: those of lookups, of the source's row key, and of views.
struct SlotReaders<'p> {
    keys: Vec<&'p JoinKey>,
    expressions: Vec<&'p Expression>,
}

impl<'p> SlotReaders<'p> {
    fn of(plan: &'p Plan, id: SourceId, source: &'p SourcePlan, slot: usize) -> Self {
        let mut keys: Vec<&JoinKey> = Vec::new();
        let mut expressions = Vec::new();
        if let Some(row_key) = source.row_key() {
            keys.extend(row_key.parts.iter().map(|(_, key)| key));
            expressions.extend(&row_key.delete_if);
        }

        // Lookups and views do not affect how the event time and the event id are read.
        let is_declared_field = slot < source.fields.len();
        if !is_declared_field {
            return Self { keys, expressions };
        }

        // A source and those derived from it read the same cells.
        let is_related = |other: SourceId| plan.sources.root_source(other) == plan.sources.root_source(id);
        let related_ids = plan.derivations().derived_sources().into_iter().filter(|other| is_related(*other));
        for derived in related_ids.filter_map(|other| plan.sources.derived(other)) {
            keys.extend(derived.lookups.iter().flat_map(|lookup| &lookup.key));
            expressions.extend(derived.lookups.iter().flat_map(|lookup| lookup.request.values()));
        }

        for view in plan.views.iter().filter(|view| is_related(view.source)) {
            expressions.extend(&view.filter);
            keys.extend(view.keys.iter().map(|(_, key)| key));
            for field in view.table.iter().flat_map(|row| &row.fields) {
                if let TableValue::Scalar(value) = &field.value {
                    expressions.push(value);
                }
            }
            for measure in &view.measures {
                expressions.extend(measure.filter.iter().chain(&measure.rank));
                expressions.extend(measure.value.iter().map(|(value, _)| value));
            }
        }
        Self { keys, expressions }
    }
}

/// The place of a field in a table.
pub(super) struct FieldColumn<'p> {
    pub(super) column: usize,
    pub(super) field: &'p FieldPlan,
    /// The path inside the cell.
    pub(super) rest: &'p [PathStep],
    pub(super) usage: FieldUse,
    /// The names that the source reads inside the cell.
    pub(super) nested: NameTree,
    /// See [`SourcePlan::has_row_topic`].
    pub(super) has_row_topic: bool,
}

impl<'p> FieldColumn<'p> {
    /// Finds the column for each slot of the source, and fails if one is missing.
    pub(super) fn all(
        plan: &Plan,
        id: SourceId,
        source: &'p SourcePlan,
        columns: &[String],
    ) -> anyhow::Result<Vec<Self>> {
        let missing = |column: String| {
            let first_step = column.split('.').next().unwrap_or_default();
            let why = match names::find_member(columns.iter().map(String::as_str), first_step) {
                Err(ambiguity) => ambiguity.to_string(),
                Ok(_) => format!(
                    "column `{column}` is missing, but source `{}` declares it; the columns are {}",
                    source.name,
                    names::listed(columns.iter())
                ),
            };
            anyhow!(ClassifiedError::invalid(why))
        };
        Self::each(plan, id, source, columns).into_iter().map(|found| found.map_err(missing)).collect()
    }

    /// For each slot of the source, returns its column, or else the name of the missing column.
    pub(super) fn each(
        plan: &Plan,
        id: SourceId,
        source: &'p SourcePlan,
        columns: &[String],
    ) -> Vec<Result<Self, String>> {
        let slots = named_slots(source).enumerate();
        slots
            .map(|(slot, (name, field))| Self::find(source, columns, name, field, FieldUse::of(plan, id, source, slot)))
            .collect()
    }

    /// The columns of the key fields of earlier definitions. These fields follow the slots, and only erasures need
    /// them.
    pub(super) fn former(plan: &'p Plan, id: SourceId, source: &SourcePlan, columns: &[String]) -> Vec<Option<Self>> {
        let fields = plan.sources[id].past.keys.former_fields.iter();
        fields.map(|field| Self::find(source, columns, &field.name, field, FieldUse::Key).ok()).collect()
    }

    /// Finds the column of the field called `name`. The error is the best name that the missing column could have.
    fn find(
        source: &SourcePlan,
        columns: &[String],
        name: &str,
        field: &'p FieldPlan,
        usage: FieldUse,
    ) -> Result<Self, String> {
        let exact = |name: &str| columns.iter().position(|column| column == name);
        let mut candidates = candidates(name, field);
        // If every slot has a column under its field name, the file is taken to be named by fields, and paths are
        // ignored. Otherwise, with the fields `price: amount` and `amount: quantity`, the path of `price` would select
        // the column of the field `amount`.
        let has_path_candidates = candidates.iter().any(|(candidate, _)| candidate != name);
        if has_path_candidates && named_slots(source).all(|(slot_name, _)| exact(slot_name).is_some()) {
            candidates.retain(|(candidate, _)| candidate == name);
        }

        // An exact match for any candidate wins over a loosely matching name.
        let loose = |candidate: &str| names::find(columns.iter(), candidate);
        let place = candidates
            .iter()
            .find_map(|(candidate, rest)| Some((exact(candidate)?, *rest)))
            .or_else(|| candidates.iter().find_map(|(candidate, rest)| Some((loose(candidate)?, *rest))));
        let Some((column, rest)) = place else {
            let (best_name, _) = candidates.swap_remove(0);
            return Err(best_name);
        };
        let nested = NameTree::below(source, &field.path[..field.path.len() - rest.len()]);
        Ok(Self { column, field, rest, usage, nested, has_row_topic: source.has_row_topic() })
    }

    /// The kind of number or time notation to convert in this column; `None` if its cells must stay as they are
    /// written.
    pub(super) fn notation(&self, is_event_time: bool) -> Option<ColumnKind> {
        let rules = &self.field.rules;
        let has_own_format = !self.rest.is_empty() || rules.encoding.is_some() || rules.pattern.is_some();
        if has_own_format {
            return None;
        }

        match self.usage {
            FieldUse::Number => Some(ColumnKind::Number),
            FieldUse::Time if rules.zone.is_some() => Some(ColumnKind::Time),
            FieldUse::Time => Some(ColumnKind::TimeWithoutZone { is_required: is_event_time }),
            FieldUse::Key | FieldUse::Bool | FieldUse::Other => None,
        }
    }

    /// For a field inside a list, the name of the member that it reads, which is empty for a whole item, and its type.
    pub(super) fn list_member(&self) -> (String, ItemKind) {
        let name = self.rest.iter().rev().find_map(PathStep::name).unwrap_or_default();
        let rules = &self.field.rules;
        let kind = match (self.usage, self.field.kind) {
            _ if rules.pattern.is_some() || rules.encoding.is_some() => ItemKind::Typed(ValueType::Text),
            // The decoder applies the zone of a field.
            (FieldUse::Time, _) if rules.zone.is_some() => ItemKind::Inferred,
            (FieldUse::Time, _) => ItemKind::Typed(ValueType::Timestamp),
            (_, Some(declared)) => ItemKind::Typed(ResultType::from(declared).item()),
            (FieldUse::Bool, None) => ItemKind::Typed(ValueType::Bool),
            (FieldUse::Number, None) => ItemKind::Typed(ValueType::Float),
            (FieldUse::Key | FieldUse::Other, None) => ItemKind::Typed(ValueType::Text),
        };
        (name.to_owned(), kind)
    }

    /// The cell with the type that a payload would have.
    #[inline(always)]
    pub(super) fn typed<'a>(&self, cell: TableCell<'a>, is_untyped: bool) -> TableCell<'a> {
        if is_untyped {
            return self.usage.typed(cell, self.field);
        }
        match self.usage {
            // pandas stores the integers of a column with nulls as floats, but the key 7 must not become `7.0`.
            FieldUse::Key | FieldUse::Time => cell.with_whole_floats(),
            FieldUse::Bool | FieldUse::Number | FieldUse::Other => cell,
        }
    }

    /// Appends the field of a row to `fields`. Fails if a name inside the cell is ambiguous.
    #[inline(always)]
    pub(super) fn read<'a>(
        &self,
        column: &'a TableColumn,
        row: usize,
        is_untyped: bool,
        fields: &mut Vec<DecodedField<'a>>,
    ) -> anyhow::Result<()> {
        if !self.rest.is_empty() {
            fields.push(self.read_nested(column, row, is_untyped)?);
        } else if is_untyped {
            fields.push(self.decode_cell(self.typed(column.cell(row), /* is_untyped */ true)));
        } else {
            // Writing the field in place, inside the inlined closure, saves a copy for each cell.
            let appended = fields.push_mut(DecodedField::Missing);
            column.with_cell(
                row,
                #[inline(always)]
                |cell| *appended = self.decode_cell(self.typed(cell, /* is_untyped */ false)),
            );
        }
        Ok(())
    }

    /// Looks for a missing field under other spellings, also in lists and maps. Fails if a name is ambiguous.
    fn read_alias<'a>(&self, cell: &TableCell<'_>) -> anyhow::Result<DecodedField<'a>> {
        let TableCell::Nested(json) = cell else { return Ok(DecodedField::Missing) };
        let Some(completed) = self.nested.complete(json)? else { return Ok(DecodedField::Missing) };
        Ok(follow_json(&completed, self.rest))
    }

    /// Follows the path through Arrow structs as far as possible, and then inside the cell that it has reached.
    /// Fails if a name is ambiguous.
    fn read_nested<'a>(
        &self,
        column: &'a TableColumn,
        row: usize,
        is_untyped: bool,
    ) -> anyhow::Result<DecodedField<'a>> {
        let mut array: &'a dyn Array = &*column.array;
        let mut rest = self.rest;
        while let [PathStep::Name(name), inner @ ..] = rest
            && let Some(members) = array.as_struct_opt()
        {
            if members.is_null(row) {
                return Ok(DecodedField::Missing);
            }

            let mut member_names = members.fields().iter().map(|field| field.name());
            let Some(member) = names::find(member_names.clone(), name) else {
                // `read_alias` converts the whole cell to JSON, so call it only if several members fit.
                let is_ambiguous = member_names.any(|other| names::are_alike(other, name));
                return if is_ambiguous { self.read_alias(&column.cell(row)) } else { Ok(DecodedField::Missing) };
            };
            array = members.column(member).as_ref();
            rest = inner;
        }

        match self.follow_path(TableCell::of(array, row), rest, is_untyped) {
            DecodedField::Missing => self.read_alias(&column.cell(row)),
            found => Ok(found),
        }
    }

    /// Reads the field from a cell that is no longer part of an Arrow column. Such a cell holds a struct as JSON.
    pub(super) fn read_cell<'a>(&self, cell: TableCell<'a>, is_untyped: bool) -> DecodedField<'a> {
        if self.rest.is_empty() {
            return self.decode_cell(self.typed(cell, is_untyped));
        }
        match self.read_members(cell.clone(), is_untyped) {
            // The import has refused ambiguous names, except for fields that were declared later.
            DecodedField::Missing => {
                self.read_alias(&cell).unwrap_or_else(|error| DecodedField::Invalid(error.to_string().into()))
            }
            found => found,
        }
    }

    /// Follows the path through JSON objects as far as possible, and then inside the last cell.
    fn read_members<'a>(&self, mut cell: TableCell<'a>, is_untyped: bool) -> DecodedField<'a> {
        let mut rest = self.rest;
        while let ([PathStep::Name(name), inner @ ..], TableCell::Nested(Cow::Borrowed(json))) = (rest, &cell)
            && let Ok(members) = members(json)
        {
            match names::find(members.keys(), name).and_then(|at| members.values().nth(at)) {
                Some(member) => cell = TableCell::of_json(member.get()),
                None => return DecodedField::Missing,
            }
            rest = inner;
        }
        self.follow_path(cell, rest, is_untyped)
    }

    /// Follows the remaining path inside a cell.
    fn follow_path<'a>(&self, cell: TableCell<'a>, rest: &[PathStep], is_untyped: bool) -> DecodedField<'a> {
        match self.typed(cell, is_untyped) {
            // Only JSON is searched for the rest of the path. Any other cell is the value itself, as in a column `user`
            // that holds the field at `user.id`.
            TableCell::Nested(json) | TableCell::Text(json) if !rest.is_empty() && looks_like_json(&json) => {
                // The decoder replaces the placeholder of a whole column by the field's previous value.
                let is_unchanged = self.has_row_topic && is_placeholder(&DecodedField::Text(Cow::Borrowed(&json)));
                if is_unchanged { DecodedField::Text(json) } else { follow_json(&json, rest) }
            }
            cell => self.decode_cell(cell),
        }
    }

    /// Converts a cell to the decoder's type for a value.
    #[inline(always)]
    fn decode_cell<'a>(&self, cell: TableCell<'a>) -> DecodedField<'a> {
        match cell {
            TableCell::Null => DecodedField::Null,
            TableCell::Text(text) => DecodedField::Text(text),
            TableCell::Bool(truth) => DecodedField::Bool(truth),
            TableCell::Int(int) => DecodedField::Int(int),
            TableCell::Float(float) if float.is_finite() => DecodedField::Float(float),
            TableCell::Number(digits) => DecodedField::Number(digits),
            TableCell::Nested(json) => DecodedField::Composite(json),
            TableCell::Bytes(bytes) if self.field.rules.encoding.is_some() => DecodedField::Bytes(bytes),
            TableCell::Time(time) | TableCell::Date(time) if self.usage == FieldUse::Time => {
                // Pass the time as text, because a declared unit would override the microseconds of a count.
                if self.field.rules.unit.is_some() || self.field.rules.is_local {
                    let time = self.field.rules.absolute_time(time).unwrap_or(time);
                    return DecodedField::Text(time.to_string().into());
                }
                DecodedField::Time { count: time.0, unit: TimeUnit::Micros }
            }
            other => DecodedField::Text(other.into_text()),
        }
    }
}
