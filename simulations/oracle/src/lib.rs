//! The reference implementation: a slow, obviously correct fold over the whole log. It does not depend on `actors`.
//!
//! It shares only the *meaning* of definitions with the product (a [`Plan`] lists fields, filters and windows). It
//! keeps every record, parses JSON, numbers and timestamps itself, checks lateness record by record, has no tiles, and
//! answers reads by scanning all rows of the key. Mutations of the product therefore cannot affect it.
//!
//! Reading order: [`log`], [`judge`] (with [`json`], [`explode`],
//! [`timestamp`], [`number`], [`field`], [`item`]), [`fold`], [`cut`]
//! (with [`window`], [`session`], [`derived`], [`expression`]), [`feature`] (with [`statistics`], [`decay`],
//! [`percentile`], [`anomaly`], [`distinct`], [`list`], [`category`], [`wide`]).
//!
//! | result | method |
//! |---|---|
//! | the state at a control index and token | [`ReferenceModel::state_at`] |
//! | the expected result of a read | [`ReferenceState::read`] |
//! | the keys that have rows | [`ReferenceState::keys`] |
//! | the record counters | [`ReferenceState::accounting`] |

mod log;
mod json;
mod explode;
mod timestamp;
mod number;
mod field;
mod item;
mod judge;
mod fold;
mod statistics;
mod percentile;
mod decay;
mod anomaly;
mod distinct;
mod lenient;
mod list;
mod category;
mod wide;
mod feature;
mod calendar;
mod session;
mod window;
mod coverage;
mod derived;
pub mod expression;
mod cut;
#[cfg(test)]
mod examples;

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use thiserror::Error;

pub use cut::{ReferenceAnswer, ReferenceAsOf, ReferenceEvent, ReferenceState};
pub use log::ReferenceRecord;

use fold::ReferenceFold;

/// A record or query was rejected; the state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReferenceError {
    /// Records of a partition must arrive in the order of the log.
    #[error("offset {offset} of {partition} follows offset {last}; push each record of a partition once, in order")]
    OutOfOrder {
        partition: PartitionId,
        offset: Offset,
        /// The record before it.
        last: Offset,
    },
    /// Genesis or the requested entry was never activated.
    #[error("control index {0} is not active; call activate with its offsets and plan first")]
    UnknownIndex(ControlIndex),
    /// Computing values by the default rules instead would report false differences.
    #[error(
        "the reference implementation does not cover `from`, `zone`, `pattern` and `encoding`; field `{0}` has one of them"
    )]
    UnsupportedField(String),
    /// The values would lack the imported events.
    #[error("the reference implementation does not cover imports; source `{0}` has one")]
    UnsupportedImport(String),
    /// The plan has no such view.
    #[error("control index {index} has no feature view `{view}`")]
    UnknownView { index: ControlIndex, view: String },
}

/// Stores all records and activations, and computes the expected state from them.
#[derive(Debug, Default)]
pub struct ReferenceModel {
    partitions: BTreeMap<PartitionId, Vec<ReferenceRecord>>,
    control: BTreeMap<ControlIndex, Activation>,
    /// Per requested control index: the log folded as if no later entry existed.
    folds: BTreeMap<ControlIndex, ReferenceFold>,
}

/// An ACTIVE entry of the control log.
#[derive(Clone, Debug)]
struct Activation {
    at: OffsetVector,
    plan: Arc<Plan>,
    erased: Vec<ErasureKey>,
}

impl ReferenceModel {
    /// An empty log without definitions.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a record to the log; offsets may have holes.
    ///
    /// # Errors
    /// [`ReferenceError::OutOfOrder`] when the partition already holds this offset or a later one.
    pub fn push(&mut self, partition: PartitionId, record: ReferenceRecord) -> Result<(), ReferenceError> {
        let records = self.partitions.entry(partition).or_default();
        if let Some(last) = records.last().map(|last| last.offset).filter(|last| *last >= record.offset) {
            return Err(ReferenceError::OutOfOrder { partition, offset: record.offset, last });
        }
        records.push(record);
        Ok(())
    }

    /// Makes entry `index` ACTIVE from `at` on. The first entry (genesis) also sets the start of the log.
    pub fn activate(&mut self, index: ControlIndex, at: OffsetVector, plan: impl Into<Arc<Plan>>) {
        self.activate_erasing(index, at, plan.into(), Vec::new());
    }

    /// Like [`Self::activate`], for an entry that erases keys. The digests in the plan are not used.
    pub fn activate_erasing(&mut self, index: ControlIndex, at: OffsetVector, plan: Arc<Plan>, keys: Vec<ErasureKey>) {
        self.control.insert(index, Activation { at, plan, erased: keys });
        self.folds.retain(|folded, _| *folded < index);
    }

    /// The plans activated so far, by index.
    pub fn plans(&self) -> impl Iterator<Item = (ControlIndex, &Arc<Plan>)> {
        self.control.iter().map(|(index, activation)| (*index, &activation.plan))
    }

    /// The expected state F(control log cut at `index`, `v`).
    ///
    /// # Errors
    /// [`ReferenceError::UnknownIndex`] when the entry is not active, or [`ReferenceError::UnsupportedField`].
    pub fn state_at(&mut self, index: ControlIndex, v: &OffsetVector) -> Result<ReferenceState<'_>, ReferenceError> {
        let plan = &self.control.get(&index).ok_or(ReferenceError::UnknownIndex(index))?.plan;
        let control = &self.control;
        if !self.folds.contains_key(&index) {
            if let Some(source) = plan.sources.iter().find(|source| source.past.import.is_some()) {
                return Err(ReferenceError::UnsupportedImport(source.name.clone()));
            }
            let sources = control.range(..=index).flat_map(|(_, activation)| activation.plan.sources.event_sources());
            if let Some(field) = sources.flat_map(|source| source.slots()).find(|it| !field::is_supported(it)) {
                return Err(ReferenceError::UnsupportedField(field.name.clone()));
            }
        }
        let fold = self.folds.entry(index).or_insert_with(|| {
            ReferenceFold::new(
                control.range(..=index).map(|(index, activation)| (*index, activation.clone())).collect(),
            )
        });
        for (partition, records) in &self.partitions {
            fold.advance(*partition, records, v.get(*partition));
        }
        Ok(ReferenceState::new(plan, fold, v.clone()))
    }
}
