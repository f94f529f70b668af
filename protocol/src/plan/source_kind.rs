//! The four kinds of sources, and the properties that follow from the kind.
//!
//! Nodes read only plain events directly from a topic. For the other kinds, a task called the loader writes a log to
//! the object store, as a series of files (segments). A table is undated if its rows have no timestamp of their own.
//!
//! Every `match` on [`SourceKind`] lists all variants, so that the compiler names each decision for a new kind.

use super::{DerivedPlan, RowKeyPlan, SourcePlan, TablePlan};
use crate::time::Span;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SourceKind {
    /// Immutable events, which the nodes read from a topic.
    #[default]
    Events,
    /// The current row of each key. A loader copies the rows from a topic or from files to a table log.
    Table(TablePlan),
    /// Change data capture: a record replaces the row with its `row_key`, and views aggregate the current rows. The
    /// rows are loaded like those of an undated table.
    ChangingRows(TablePlan, RowKeyPlan),
    /// The events of a parent source, enriched with looked-up values.
    Derived(DerivedPlan),
}

impl SourcePlan {
    /// The settings of the loader that writes the source's table log, if it has one.
    #[must_use]
    pub fn table(&self) -> Option<&TablePlan> {
        match &self.kind {
            SourceKind::Table(table) | SourceKind::ChangingRows(table, _) => Some(table),
            SourceKind::Events | SourceKind::Derived(_) => None,
        }
    }

    #[must_use]
    pub fn row_key(&self) -> Option<&RowKeyPlan> {
        match &self.kind {
            SourceKind::ChangingRows(_, row_key) => Some(row_key),
            SourceKind::Events | SourceKind::Table(_) | SourceKind::Derived(_) => None,
        }
    }

    #[must_use]
    pub fn derived(&self) -> Option<&DerivedPlan> {
        match &self.kind {
            SourceKind::Derived(derived) => Some(derived),
            SourceKind::Events | SourceKind::Table(_) | SourceKind::ChangingRows(..) => None,
        }
    }

    /// True for a table, and also for changing rows.
    #[must_use]
    pub fn has_table_log(&self) -> bool {
        self.table().is_some()
    }

    #[must_use]
    pub fn has_row_key(&self) -> bool {
        self.row_key().is_some()
    }

    #[must_use]
    pub fn is_derived(&self) -> bool {
        self.derived().is_some()
    }

    /// Whether the definitions declare the source under `tables`.
    #[must_use]
    pub fn is_table(&self) -> bool {
        match self.kind {
            SourceKind::Table(_) => true,
            SourceKind::Events | SourceKind::ChangingRows(..) | SourceKind::Derived(_) => false,
        }
    }

    /// The word for the source in messages.
    #[must_use]
    pub fn noun(&self) -> &'static str {
        if self.is_table() { "table" } else { "source" }
    }

    /// Whether a loader writes the source's log to the object store, as segments.
    #[must_use]
    pub fn has_segments(&self) -> bool {
        match self.kind {
            SourceKind::Events => false,
            SourceKind::Table(_) | SourceKind::ChangingRows(..) | SourceKind::Derived(_) => true,
        }
    }

    /// Whether the source has a topic of its own, to which records can be pushed.
    #[must_use]
    pub fn has_topic(&self) -> bool {
        match &self.kind {
            SourceKind::Events | SourceKind::ChangingRows(..) => true,
            SourceKind::Table(table) => table.files.is_none(),
            SourceKind::Derived(_) => false,
        }
    }

    /// Whether the records have an event timestamp, unlike those of an undated table.
    #[must_use]
    pub fn has_own_times(&self) -> bool {
        match &self.kind {
            SourceKind::Table(table) => table.dated.is_some(),
            SourceKind::Events | SourceKind::ChangingRows(..) | SourceKind::Derived(_) => true,
        }
    }

    /// How long after its timestamp a row of a dated table expires, or `None` if the source's rows never do.
    #[must_use]
    pub fn row_lifetime(&self) -> Option<Span> {
        let dated = self.table()?.dated?;
        Some(Span(dated.delay.0.saturating_add(dated.ttl?.0)))
    }

    /// Whether a loader adds something to each record that decoding needs: the replaced row, or looked-up values.
    #[must_use]
    pub fn has_enriched_records(&self) -> bool {
        match self.kind {
            SourceKind::ChangingRows(..) | SourceKind::Derived(_) => true,
            SourceKind::Events | SourceKind::Table(_) => false,
        }
    }

    /// The name of the source's log in metrics and dead letters.
    #[must_use]
    pub fn log_name(&self) -> String {
        match self.kind {
            SourceKind::Events => self.bound_topic().to_owned(),
            SourceKind::Table(_) | SourceKind::ChangingRows(..) => format!("table:{}", self.name),
            SourceKind::Derived(_) => format!("derived:{}", self.name),
        }
    }
}
