//! Tables, which hold the current row of each key (PROTOCOLS T).
//!
//! A table is a source with one partition, its table log, and a view of the same name. That view has one ladder without
//! windows, and its only measure stands for everything that the stored rows depend on.

use super::{FieldSlot, Plan, ResultType, SourcePlan, ViewPlan};
use crate::expression::{Expression, ValueType};
use crate::ids::{PartitionId, SourceId, ViewId};
use crate::limits::{TABLE_ROW_BYTES_MAX, TABLE_TEXT_BYTES_MAX};
use crate::time::Span;

/// What makes a source a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TablePlan {
    /// `None` if the rows come from the topic of the source.
    pub files: Option<TableFiles>,
    /// Set if the rows have a `timestamp`, which is the event timestamp of the source.
    pub dated: Option<DatedRows>,
    /// How far before the newest load a read may look.
    pub keep: Span,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableFiles {
    pub connection: String,
    /// A file or a folder below the URL of the connection.
    pub path: String,
    /// The interval between two listings.
    pub check: Span,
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
    /// Its results, in order of definition.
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
}

impl TableValue {
    #[must_use]
    pub fn result_type(&self) -> ResultType {
        match self {
            Self::Scalar(expression) => ResultType::Scalar(expression.of),
            Self::Vector(_, dimension) => ResultType::Vector(*dimension),
        }
    }
}

impl TableRow {
    /// An upper bound of the size of its values.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        let bytes = |field: &TableField| match field.value.result_type() {
            ResultType::Scalar(ValueType::Text) => TABLE_TEXT_BYTES_MAX,
            of => of.vector_bytes().max(size_of::<i128>()),
        };
        self.fields.iter().map(bytes).sum::<usize>().min(TABLE_ROW_BYTES_MAX)
    }
}

impl SourcePlan {
    /// The name of its log in metrics and dead letters: the topic, or `table:NAME`.
    #[must_use]
    pub fn log_name(&self) -> String {
        if self.table.is_some() { format!("table:{}", self.name) } else { self.topic.clone() }
    }

    /// Where the rows of a table come from, for messages: its topic, or `CONNECTION/PATH`.
    #[must_use]
    pub fn origin(&self) -> String {
        match self.table.as_ref().and_then(|table| table.files.as_ref()) {
            Some(files) => format!("{}/{}", files.connection, files.path),
            None => format!("topic {}", self.topic),
        }
    }
}

impl Plan {
    #[must_use]
    pub fn is_table(&self, source: SourceId) -> bool {
        self.source(source).is_some_and(|source| source.table.is_some())
    }

    /// The sources that are not tables, whose topics the log readers consume.
    pub fn event_sources(&self) -> impl Iterator<Item = &SourcePlan> + Clone {
        self.sources.iter().filter(|source| source.table.is_none())
    }

    /// The views of the tables that the definitions declare.
    pub fn tables(&self) -> impl Iterator<Item = &ViewPlan> {
        self.views.iter().filter(|view| view.table.is_some())
    }

    /// The tables that are loaded: those in force, and those that a running backfill adds. Each comes with its
    /// definitions, and with the id of the view that has its rows.
    pub fn loaded_tables(&self) -> impl Iterator<Item = (&Self, &ViewPlan, ViewId)> {
        let added = self.backfill().into_iter().flat_map(|backfill| {
            let new = backfill.views.iter().filter(|view| view.table.is_some() && self.view(&view.name).is_none());
            new.filter_map(|prepared| Some((&backfill.target, backfill.target.view(&prepared.name)?, prepared.id)))
        });
        self.tables().map(move |view| (self, view, view.id)).chain(added)
    }

    /// The views with state that a read needs: the view of the read index, or those of its joins.
    pub fn stored_views(&self, read: usize) -> impl Iterator<Item = &ViewPlan> + Clone {
        let joins = self.joined_view(read).into_iter().flat_map(|joined| &joined.joins);
        self.views.get(read).into_iter().chain(joins.map(|join| &self.views[join.view]))
    }
}

impl PartitionId {
    /// The only partition of a table log.
    #[must_use]
    pub const fn of_table(source: SourceId) -> Self {
        Self(source.0 as u32 * Self::NUMBERS)
    }
}
