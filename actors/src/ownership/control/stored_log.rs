//! A control log as it is found in a store: its plans, and whether it fits the manifests beside it (PROTOCOLS B9).
//!
//! A lost object with a successor is a gap. A lost last object shows only in what was written under it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use featuregrid_protocol::control::{ActivationPoint, ControlChange, ControlDecision, ControlEntry};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::all_offsets;
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::ActivationHistory;
use crate::ports::ObjectKey;

const GENESIS: ControlIndex = ControlIndex(0);
const RESTORE: &str =
    "restore it from a copy of the object store, or start from such a copy; see docs/operate/recovery.md";
const REPLACE: &str = "restore it from a copy that is newer than the last import or backfill, start from a copy of the object store, or start a new cluster; see docs/operate/recovery.md";

/// The entries and decisions of a store, by their keys.
pub type ControlObjects = BTreeMap<ObjectKey, Arc<[u8]>>;

/// Why the plans of a store are not known.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ControlLogDamage {
    #[error("{key} is missing, although {witness} was written after it; {RESTORE}")]
    Missing { key: ObjectKey, witness: ObjectKey },
    /// A node has found the entry without its decision, and has aborted it.
    #[error("{key} aborts its entry, although {witness} was written under that entry; {RESTORE}")]
    Aborted { key: ObjectKey, witness: ObjectKey },
    #[error("{key}: {error}; {RESTORE}")]
    Undecodable { key: ObjectKey, error: CodecError },
    #[error(
        "{key} is of format level {level}, which this release cannot read; use the release that ran `featuregrid upgrade`, or a later one; if there is none, the object is damaged"
    )]
    TooNew { key: ObjectKey, level: u16 },
    #[error("{key}: {why}; use the release that the cluster runs")]
    Invalid { key: ObjectKey, why: String },
}

/// Why a range has no snapshot that fits the control log.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SnapshotLoss {
    /// A start rebuilds the range. Until the first claim, this is the state of a new cluster.
    #[error("{0} is missing, so a start needs all records since the cluster began; {RESTORE}")]
    Unclaimed(ObjectKey),
    #[error(
        "{0} is missing, and the log alone cannot rebuild a range after an import, a backfill or a split; {REPLACE}"
    )]
    Missing(ObjectKey),
    #[error("{manifest} lacks the rows of the import or backfill that began at control entry {backfill}; {REPLACE}")]
    Outdated { manifest: ObjectKey, backfill: u64 },
    #[error("{lease} is missing or damaged, and had the newest offsets of {manifest}; {RESTORE}")]
    Lease { lease: ObjectKey, manifest: ObjectKey },
}

impl SnapshotLoss {
    /// Whether no node could ever serve the range.
    #[must_use]
    pub fn prevents_start(&self) -> bool {
        !matches!(self, Self::Unclaimed(_))
    }
}

/// The manifests of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredManifests {
    /// With the positions that the leases of their owners have for them.
    pub readable: BTreeMap<RangeId, Manifest>,
    /// The manifests and leases that do not decode.
    pub undecodable: BTreeMap<ObjectKey, CodecError>,
    /// The owners whose leases are missing or do not decode.
    pub without_lease: BTreeSet<Incarnation>,
}

#[derive(Clone, Debug)]
pub struct StoredControlLog {
    /// The nonce of the first entry, which identifies the cluster.
    pub cluster: Nonce,
    pub history: ActivationHistory,
    /// The number of ranges.
    pub ranges: u32,
    split: Option<LastSplit>,
    /// The first entry without a decision.
    undecided: ControlIndex,
    /// That entry, or its decision if the entry exists.
    next_object: ObjectKey,
}

#[derive(Clone, Copy, Debug)]
struct LastSplit {
    index: ControlIndex,
    parent_bits: u8,
}

impl StoredControlLog {
    /// Activates the entries in their order. Returns `None` if the store has neither entries nor manifests.
    ///
    /// `manifests` must have been read before `objects`, so that a running cluster cannot be ahead in them.
    ///
    /// # Errors
    /// An object is damaged, the log has a gap, or a manifest is ahead of it.
    pub fn replay(objects: &ControlObjects, manifests: &StoredManifests) -> Result<Option<Self>, ControlLogDamage> {
        let key = ObjectKey::Control(GENESIS);
        let Some(genesis) = decode::<ControlEntry>(objects, &key)? else {
            let of_manifest = manifests.readable.keys().next().map(|range| ObjectKey::Manifest(*range));
            let witness = objects.keys().next().cloned().or(of_manifest);
            return witness.map_or(Ok(None), |witness| Err(ControlLogDamage::Missing { key, witness }));
        };
        let mut log = Self::begin(&genesis)?;
        while let Some(entry) = decode::<ControlEntry>(objects, &log.next_object)? {
            if entry.change.is_amendment() {
                log.history.amend(log.undecided, entry.change.definitions());
                log.pass_entry();
                continue;
            }
            log.next_object = ObjectKey::Decision(log.undecided);
            let Some(decision) = decode(objects, &log.next_object)? else { break };
            log.decide(&entry, &decision)?;
        }
        let is_later = |key: &&ObjectKey| match key {
            ObjectKey::Control(index) => *index > log.undecided,
            ObjectKey::Decision(index) => *index >= log.undecided,
            _ => false,
        };
        if let Some(later) = objects.keys().find(is_later) {
            return Err(log.ends_before(later));
        }
        manifests.readable.values().try_for_each(|manifest| log.check_manifest(manifest))?;
        Ok(Some(log))
    }

    /// The plan in force.
    #[must_use]
    pub fn served(&self) -> &Arc<Plan> {
        &self.history.latest().plan
    }

    /// The plan under which `witness` was written. It must have existed when the log was read.
    ///
    /// # Errors
    /// The log has lost that entry or its decision.
    pub fn plan_of(&self, index: ControlIndex, witness: &ObjectKey) -> Result<&Arc<Plan>, ControlLogDamage> {
        self.history.plan(index).ok_or_else(|| match index < self.undecided {
            true => ControlLogDamage::Aborted { key: ObjectKey::Decision(index), witness: witness.clone() },
            false => self.ends_before(witness),
        })
    }

    /// The manifests from which the ranges are restored: their own, or after a split that of the parent.
    pub fn current<'m>(&self, manifests: &'m StoredManifests) -> impl Iterator<Item = &'m Manifest> {
        let origins = RangeId::split_evenly(self.ranges).into_iter().filter_map(|range| self.origin(range, manifests));
        origins.filter_map(|origin| manifests.readable.get(&origin))
    }

    /// In a running cluster, manifests that were read before the log may only seem to be lost.
    #[must_use]
    pub fn lost_snapshots(&self, manifests: &StoredManifests) -> Vec<SnapshotLoss> {
        RangeId::split_evenly(self.ranges).into_iter().filter_map(|range| self.loss(range, manifests)).collect()
    }

    fn begin(genesis: &ControlEntry) -> Result<Self, ControlLogDamage> {
        let (ControlChange::Genesis { ranges, v0, .. }
        | ControlChange::GenesisAt { ranges, v0, .. }
        | ControlChange::TruncatedGenesis { ranges, v0, .. }) = &genesis.change
        else {
            return Err(invalid(GENESIS, &"it does not begin a cluster"));
        };
        let plan = definition::next_plan(None, genesis, genesis.change.level(), &ActivationPoint::start(v0.clone()));
        let undecided = ControlIndex(1);
        Ok(Self {
            cluster: genesis.nonce,
            history: ActivationHistory::new(Arc::new(plan.map_err(|errors| invalid(GENESIS, &errors))?)),
            ranges: *ranges,
            split: None,
            undecided,
            next_object: ObjectKey::Control(undecided),
        })
    }

    fn decide(&mut self, entry: &ControlEntry, decision: &ControlDecision) -> Result<(), ControlLogDamage> {
        let index = self.undecided;
        if let Some((level, at)) = decision.activation() {
            let plan = definition::next_plan(Some(self.served()), entry, level, &at);
            self.history.activate(index, at.offsets, Arc::new(plan.map_err(|errors| invalid(index, &errors))?));
            if let ControlChange::Split { ranges, .. } = entry.change {
                self.split = Some(LastSplit { index, parent_bits: RangeId::bits_of(self.ranges as usize) });
                self.ranges = ranges;
            }
        }
        self.pass_entry();
        Ok(())
    }

    fn pass_entry(&mut self) {
        self.undecided = ControlIndex(self.undecided.0 + 1);
        self.next_object = ObjectKey::Control(self.undecided);
    }

    fn ends_before(&self, witness: &ObjectKey) -> ControlLogDamage {
        ControlLogDamage::Missing { key: self.next_object.clone(), witness: witness.clone() }
    }

    /// The first manifest of a child has the index of its parent, and a lease advances offsets without an index.
    fn check_manifest(&self, manifest: &Manifest) -> Result<(), ControlLogDamage> {
        let key = ObjectKey::Manifest(manifest.range);
        self.plan_of(manifest.index, &key)?;
        let backfills = &self.served().backfills;
        let has_later_backfill = backfills.running.is_none()
            && manifest.positions.iter().any(|(of, at)| of.is_backfill() && at.next > backfills.ended.get(*of));
        let has_later_split = manifest.range.bits > RangeId::bits_of(self.ranges as usize);
        if has_later_backfill || has_later_split { Err(self.ends_before(&key)) } else { Ok(()) }
    }

    fn origin(&self, range: RangeId, manifests: &StoredManifests) -> Option<RangeId> {
        let parent = self.split.map(|split| range.with_bits(split.parent_bits));
        std::iter::once(range).chain(parent).find(|range| {
            manifests.readable.contains_key(range) || manifests.undecodable.contains_key(&ObjectKey::Manifest(*range))
        })
    }

    fn loss(&self, range: RangeId, manifests: &StoredManifests) -> Option<SnapshotLoss> {
        let key = ObjectKey::Manifest(range);
        let backfills = &self.served().backfills;
        let Some(origin) = self.origin(range, manifests) else {
            let is_rebuilt = self.split.is_none() && backfills.required.0.is_empty();
            return Some(if is_rebuilt { SnapshotLoss::Unclaimed(key) } else { SnapshotLoss::Missing(key) });
        };
        let manifest = manifests.readable.get(&origin)?;
        if all_offsets(&manifest.positions).covers(&backfills.required) {
            // No entry follows a split until all children have manifests (PROTOCOLS H4).
            let was_claimed = self.split.is_some_and(|split| split.index < self.history.latest().index);
            return (origin != range && was_claimed).then_some(SnapshotLoss::Unclaimed(key));
        }
        Some(match manifest.owner.filter(|owner| manifests.without_lease.contains(owner)) {
            _ if origin != range => SnapshotLoss::Missing(key),
            Some(owner) => SnapshotLoss::Lease { lease: ObjectKey::Lease(owner), manifest: key },
            None => SnapshotLoss::Outdated { manifest: key, backfill: backfills.switched.last()?.0 },
        })
    }
}

fn decode<T: StoredRecord>(objects: &ControlObjects, key: &ObjectKey) -> Result<Option<T>, ControlLogDamage> {
    let decoded = objects.get(key).map(|bytes| codec::decode(bytes)).transpose();
    decoded.map_err(|error| match error {
        CodecError::Version { found, .. } => ControlLogDamage::TooNew { key: key.clone(), level: found },
        error => ControlLogDamage::Undecodable { key: key.clone(), error },
    })
}

fn invalid(index: ControlIndex, why: &dyn ToString) -> ControlLogDamage {
    ControlLogDamage::Invalid { key: ObjectKey::Control(index), why: why.to_string() }
}

#[cfg(test)]
mod tests;
