//! Tables, which hold the current row of each key (docs/internals/protocols.md, section T).
//!
//! A loader copies the rows from a topic or from files into the table log in the object store. In the plan, a table is
//! a source whose only partition is that log, plus a view of the same name. For each key, the view stores several
//! versions of the row, each with the time from which it applies.
//!
//! The view aggregates nothing. Nevertheless it has one `Measure`, whose id hashes all settings that the stored rows
//! depend on.

use std::collections::BTreeSet;

use super::{FieldPlan, FieldSlot, ListType, Plan, RecordPart, ResultType, RowShare, SourcePlan, ViewPlan};
use crate::expression::{Expression, ValueType};
use crate::ids::{PartitionId, SourceId};
use crate::limits::{
    ENTITY_BYTES_MAX, ROW_VERSIONS_AHEAD_MAX, ROW_VERSIONS_MAX, TABLE_ROW_BYTES_MAX, TABLE_TEXT_BYTES_MAX,
};
use crate::time::Span;

/// An upper bound on the bytes that are stored with each row version, in addition to the values.
const VERSION_HEAD_BYTES: usize = 64;

/// The settings that only the source of a table has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TablePlan {
    /// `None` if the rows come from the topic of the source.
    pub files: Option<TableFiles>,
    /// Set if the rows have a `timestamp`, which is the event timestamp of the source.
    pub dated: Option<DatedRows>,
    /// How far before the newest load a read may look.
    pub keep: Span,
    /// The largest share of the table's rows that one load may delete because the source no longer has them.
    pub max_missing: RowShare,
    /// The share of the rows of the source that a load may reject.
    pub max_rejected: RowShare,
    /// Whether the loader stores the old row of each change, such as Debezium's `before`.
    pub keeps_before: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableFiles {
    pub connection: String,
    /// A file or a folder below the URL of the connection.
    pub path: String,
    /// The interval between two listings.
    pub check: Span,
    /// Decides between rows with the same key and timestamp.
    pub created_timestamp: Option<FieldPlan>,
    pub decimal_mark: Option<DecimalMark>,
    pub date_order: Option<DateOrder>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    pub const ALL: [Self; 2] = [Self::Point, Self::Comma];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Point => "point",
            Self::Comma => "comma",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    MonthFirst,
    DayFirst,
}

impl DateOrder {
    pub const ALL: [Self; 2] = [Self::MonthFirst, Self::DayFirst];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::MonthFirst => "month-first",
            Self::DayFirst => "day-first",
        }
    }
}

/// A row is in force from its timestamp plus `delay`, for `ttl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatedRows {
    pub delay: Span,
    pub ttl: Option<Span>,
}

/// What the view of a table stores of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableRow {
    /// The results of the table, in order of definition.
    pub fields: Vec<TableField>,
    pub delete_if: Option<Expression>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableField {
    pub name: String,
    pub value: TableValue,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableValue {
    Scalar(Expression),
    /// A field with this many numbers.
    Vector(FieldSlot, u16),
    List(FieldSlot, ListType),
}

impl TableValue {
    #[must_use]
    pub fn result_type(&self) -> ResultType {
        match self {
            Self::Scalar(expression) => ResultType::Scalar(expression.of),
            Self::Vector(_, dimension) => ResultType::Vector(*dimension),
            Self::List(_, list) => ResultType::List(*list),
        }
    }
}

impl TableRow {
    /// An upper bound on the size of a row's values.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        let item_bytes = |of| if of == ValueType::Text { TABLE_TEXT_BYTES_MAX } else { size_of::<i128>() };
        let field_bytes = |field: &TableField| match field.value.result_type() {
            ResultType::List(list) => usize::from(list.max) * item_bytes(list.item),
            vector @ ResultType::Vector(_) => vector.vector_bytes().max(item_bytes(vector.item())),
            scalar => item_bytes(scalar.item()),
        };
        self.fields.iter().map(field_bytes).sum::<usize>().min(TABLE_ROW_BYTES_MAX)
    }

    /// How many versions of one key may have a future timestamp. Large rows allow fewer, so that an entity stays within
    /// its size limit.
    #[must_use]
    pub fn versions_ahead_max(&self) -> usize {
        let fitting = ENTITY_BYTES_MAX as usize / (self.bytes_max() + VERSION_HEAD_BYTES);
        // `ROW_VERSIONS_MAX` of the versions that fit are reserved for the past.
        (fitting - ROW_VERSIONS_MAX).min(ROW_VERSIONS_AHEAD_MAX)
    }
}

impl SourcePlan {
    /// The file settings; `None` unless the source is a table that is loaded from files.
    #[must_use]
    pub fn files(&self) -> Option<&TableFiles> {
        self.table()?.files.as_ref()
    }

    /// The fields that a table reads from its files, each with the name of its column.
    pub fn column_fields(&self) -> impl Iterator<Item = (&str, &FieldPlan)> {
        let fields = self.slots().chain(self.files().and_then(|files| files.created_timestamp.as_ref()));
        let in_payload = fields.filter(|field| field.from == RecordPart::Payload);
        in_payload.filter_map(|field| Some((field.path.first()?.name()?, field)))
    }

    /// Whether this is a table of files in which a field declares a zone.
    #[must_use]
    pub fn has_files_with_zones(&self) -> bool {
        self.files().is_some() && self.column_fields().any(|(_, field)| field.rules.zone.is_some())
    }

    /// The columns that a table of files declares, sorted.
    #[must_use]
    pub fn columns(&self) -> Vec<&str> {
        BTreeSet::from_iter(self.column_fields().map(|(column, _)| column)).into_iter().collect()
    }

    /// A text that captures all settings, apart from the view, that determine which records a loader produces.
    #[must_use]
    pub fn loading_rules(&self) -> String {
        let Some(files) = self.files() else { return self.origin() };
        let created = files.created_timestamp.as_ref().map(|field| field.place_settings() + &field.rules.settings());
        let mark = files.decimal_mark.map_or("", DecimalMark::name);
        let order = files.date_order.map_or("", DateOrder::name);
        [&self.origin(), &self.columns().join(" "), &created.unwrap_or_default(), mark, order].join("\n")
    }

    /// Whether the records of a topic replace rows: those of a table, or of a source with `row_key`.
    #[must_use]
    pub fn has_row_topic(&self) -> bool {
        self.has_table_log() && self.files().is_none()
    }

    /// Where the rows of a table come from, for messages: its topic, or `CONNECTION/PATH`.
    #[must_use]
    pub fn origin(&self) -> String {
        match self.files() {
            Some(files) => format!("{}/{}", files.connection, files.path),
            None => format!("topic {}", self.topic),
        }
    }
}

impl Plan {
    /// The views of the declared tables, and the hidden views that hold the current rows of sources with `row_key`.
    pub fn tables(&self) -> impl Iterator<Item = &ViewPlan> {
        self.served_views().filter(|view| view.table.is_some())
    }

    /// The view among [`Self::tables`] that stores the rows of `source`.
    #[must_use]
    pub fn table_of(&self, source: SourceId) -> Option<&ViewPlan> {
        self.tables().find(|table| table.source == source)
    }

    /// The tables that are loaded: those in force, and those that a running backfill adds. Each comes with its
    /// definitions.
    pub fn loaded_tables(&self) -> impl Iterator<Item = (&Self, &ViewPlan)> {
        let added = self.backfill().into_iter().flat_map(|backfill| {
            // A backfill works on hidden (prepared) copies of views. Return the real view from its target plan.
            let new_tables =
                backfill.views.iter().filter(|view| view.table.is_some() && self.view(&view.name).is_none());
            new_tables.filter_map(|prepared| Some((&backfill.target, backfill.target.view(&prepared.name)?)))
        });
        self.tables().map(move |view| (self, view)).chain(added)
    }
}

impl PartitionId {
    /// The only partition of a table log.
    #[must_use]
    pub const fn of_table(source: SourceId) -> Self {
        // Each source has `NUMBERS` consecutive partition ids, and this is the first.
        Self(source.0 as u32 * Self::NUMBERS)
    }
}
