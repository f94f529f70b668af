//! The part of a decoder's state that depends on the kind of its source.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::{Plan, SourceKind};

use super::lookups::LookupSlots;
use super::row_key::RowKeyState;
use crate::decode::record_reader::source_of;

#[derive(Debug)]
pub(super) enum KindState {
    Events,
    Table,
    /// A source with `row_key` (change data capture), in which each record replaces the earlier one with its key.
    ChangingRows(Box<RowKeyState>),
    /// A source that adds looked-up values to the events of another source.
    Derived(Box<LookupSlots>),
}

impl KindState {
    pub(super) fn new(plan: &Plan, partition: PartitionId) -> Self {
        match &source_of(plan, partition).kind {
            SourceKind::Events => Self::Events,
            SourceKind::Table(_) => Self::Table,
            SourceKind::ChangingRows(_, row_key) => {
                Self::ChangingRows(Box::new(RowKeyState::new(plan, partition, row_key)))
            }
            SourceKind::Derived(derived) => Self::Derived(Box::new(LookupSlots::new(plan, partition, derived))),
        }
    }

    /// Whether a loader copies the source to a *table log* in the object store, from which the nodes read it.
    #[inline]
    pub(super) fn has_table_log(&self) -> bool {
        match self {
            Self::Table | Self::ChangingRows(_) => true,
            Self::Events | Self::Derived(_) => false,
        }
    }

    #[inline]
    pub(super) fn row_key(&self) -> Option<&RowKeyState> {
        match self {
            Self::ChangingRows(row_key) => Some(row_key),
            Self::Events | Self::Table | Self::Derived(_) => None,
        }
    }

    #[inline]
    pub(super) fn lookups(&self) -> Option<&LookupSlots> {
        match self {
            Self::Derived(lookups) => Some(lookups),
            Self::Events | Self::Table | Self::ChangingRows(_) => None,
        }
    }

    #[inline]
    pub(super) fn lookups_mut(&mut self) -> Option<&mut LookupSlots> {
        match self {
            Self::Derived(lookups) => Some(lookups),
            Self::Events | Self::Table | Self::ChangingRows(_) => None,
        }
    }
}
