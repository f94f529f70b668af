//! Replays the control log from an object store into plans, and checks the log against the ranges' manifests (PROTOCOLS
//! B9).
//!
//! The control log is the numbered list of changes to the cluster. Each *entry* is followed by a *decision* that
//! activates or aborts it, except for entry 0 (*genesis*) and *amendments*, which change only metadata. A *manifest*
//! describes the latest snapshot of a key range. A *split* replaces each range, the parent, by several children.
//!
//! A lost object is detected through a *witness*, an object that must have been written after it. In the middle of the
//! log, that is a later entry. At the end, the only witnesses are objects such as manifests that refer to the lost
//! entry.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use featuregrid_protocol::control::{ControlChange, ControlDecision, ControlEntry};
use featuregrid_protocol::definition::ControlLogCompiler;
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{ActivationPoint, all_offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::participant::RangeLayout;
use super::{ActivationHistory, ControlPosition};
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
    /// The range has no manifest, but can be rebuilt at startup, from the event log or from its parent's snapshot. This
    /// is normal in a new cluster, until a node claims the range.
    #[error("{0} is missing, so starting requires all records since the cluster began; {RESTORE}")]
    Unclaimed(ObjectKey),
    #[error(
        "{0} is missing, and the log alone cannot rebuild a range after an import, a backfill or a split; {REPLACE}"
    )]
    Missing(ObjectKey),
    #[error("{manifest} lacks the rows of the import or backfill that began at control entry {backfill}; {REPLACE}")]
    Outdated { manifest: ObjectKey, backfill: u64 },
    #[error("{lease} is missing or damaged, and it held the newest offsets of {manifest}; {RESTORE}")]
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
    /// The decoded manifests, advanced to the positions that their owners' leases record.
    pub readable: BTreeMap<RangeId, Manifest>,
    /// The manifests and leases that do not decode.
    pub undecodable: BTreeMap<ObjectKey, CodecError>,
    /// The owners whose leases are missing or do not decode.
    pub without_lease: BTreeSet<Incarnation>,
}

/// A control entry that was activated.
#[derive(Debug)]
pub struct ActiveEntry {
    /// The definitions text of the entry is empty; it has moved to `text`.
    pub entry: ControlEntry,
    /// Shared by all entries with the same definitions.
    pub text: Arc<str>,
    pub decision: ControlDecision,
}

impl ActiveEntry {
    /// Compiles an entry that was activated after `previous`.
    ///
    /// # Errors
    /// Fails if the entry's definitions do not compile.
    pub fn compile(
        compiler: &mut ControlLogCompiler,
        previous: Option<&Plan>,
        mut entry: ControlEntry,
        level: FormatLevel,
        at: &ActivationPoint,
    ) -> Result<(Self, Arc<Plan>), DefinitionErrors> {
        if let Some(target) = entry.change.target_definitions_mut() {
            *target = compiler.intern(target);
        }
        let plan = Arc::new(compiler.next_plan(previous, &entry, level, at)?);
        let text = compiler.intern(&std::mem::take(entry.change.definitions_mut()));
        Ok((Self { entry, text, decision: ControlDecision::active(level, at.clone()) }, plan))
    }

    /// The entry as it is stored.
    #[must_use]
    pub fn with_text(&self) -> ControlEntry {
        let mut entry = self.entry.clone();
        *entry.change.definitions_mut() = self.text.to_string();
        entry
    }
}

#[derive(Clone, Debug)]
pub struct StoredControlLog {
    /// The nonce of the first entry, which identifies the cluster.
    pub cluster: Nonce,
    pub history: ActivationHistory,
    /// The number of ranges.
    pub ranges: u32,
    pub entries: BTreeMap<ControlIndex, Arc<ActiveEntry>>,
    /// The texts of the active entries and of the amendments.
    pub texts: BTreeMap<ControlIndex, Arc<str>>,
    /// Compiles the entries that follow.
    pub compiler: ControlLogCompiler,
    /// The level and the offsets in the decision of the latest active entry.
    level: FormatLevel,
    active_at: ActivationPoint,
    split: Option<LastSplit>,
    /// The first entry without a decision.
    undecided: ControlIndex,
    /// The key of the first absent object: the entry `undecided`, or its decision if the entry exists.
    next_object: ObjectKey,
}

#[derive(Clone, Copy, Debug)]
struct LastSplit {
    index: ControlIndex,
    /// Before the split, there were `1 << parent_bits` ranges.
    parent_bits: u8,
}

/// Builds a [`StoredControlLog`] from batches of objects, so that only one batch needs to be in memory.
#[derive(Debug, Default)]
pub struct ControlLogReplay {
    log: Option<StoredControlLog>,
}

impl ControlLogReplay {
    /// Activates the next entries in their order. An entry and its decision must be in the same batch.
    ///
    /// # Errors
    /// An object is damaged, or the log has a gap.
    pub fn add(&mut self, objects: &ControlObjects) -> Result<(), ControlLogDamage> {
        let key = ObjectKey::Control(GENESIS);
        if let Some(genesis) = decode(objects, &key)? {
            self.log = Some(StoredControlLog::begin(genesis)?);
        }
        if let Some(log) = &mut self.log {
            return log.follow(objects);
        }

        // No genesis was found. Any other object proves that it is lost.
        match objects.keys().next() {
            Some(witness) => Err(ControlLogDamage::Missing { key, witness: witness.clone() }),
            None => Ok(()),
        }
    }

    /// Returns `None` if the store has neither entries nor manifests.
    ///
    /// `manifests` must have been read before the log, so that a running cluster cannot be ahead in them.
    ///
    /// # Errors
    /// A manifest is ahead of the log.
    pub fn finish(self, manifests: &StoredManifests) -> Result<Option<StoredControlLog>, ControlLogDamage> {
        for manifest in manifests.readable.values() {
            let Some(log) = &self.log else {
                let witness = ObjectKey::Manifest(manifest.range);
                return Err(ControlLogDamage::Missing { key: ObjectKey::Control(GENESIS), witness });
            };
            log.check_manifest(manifest)?;
        }
        Ok(self.log)
    }
}

impl StoredControlLog {
    /// The state from which a node follows the control entries that come after this log.
    #[must_use]
    pub fn position(&self) -> ControlPosition {
        // The offsets at which the cluster began to read.
        let v0 = self.entries[&GENESIS].entry.change.start_offsets().clone();
        ControlPosition {
            next: self.undecided,
            active: (self.history.latest().index, self.active_at.clone()),
            revision: self.served().revision(),
            level: self.level,
            layout: RangeLayout { ranges: self.ranges, parent_bits: self.split.map(|split| split.parent_bits), v0 },
        }
    }

    /// The plan in force.
    #[must_use]
    pub fn served(&self) -> &Arc<Plan> {
        &self.history.latest().plan
    }

    /// The plan of entry `index`, under which `witness` was written. The witness must have existed when the log was
    /// read.
    ///
    /// # Errors
    /// The log has lost that entry or its decision.
    pub fn plan_of(&self, index: ControlIndex, witness: &ObjectKey) -> Result<&Arc<Plan>, ControlLogDamage> {
        // Every activated entry has a plan. So an entry without one was either aborted, or lies beyond the end of the
        // log.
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

    /// The ranges without a usable snapshot. In a running cluster there may be false positives, because the manifests
    /// were read before the log.
    #[must_use]
    pub fn lost_snapshots(&self, manifests: &StoredManifests) -> Vec<SnapshotLoss> {
        RangeId::split_evenly(self.ranges).into_iter().filter_map(|range| self.loss(range, manifests)).collect()
    }

    /// Applies the entries of `objects` in order, up to the first absent entry or decision.
    fn follow(&mut self, objects: &ControlObjects) -> Result<(), ControlLogDamage> {
        while let Some(entry) = decode::<ControlEntry>(objects, &ObjectKey::Control(self.undecided))? {
            if entry.change.is_amendment() {
                self.history.amend(self.undecided, entry.change.definitions());
                self.texts.insert(self.undecided, self.compiler.intern(entry.change.definitions()));
                self.pass_entry();
                continue;
            }

            self.next_object = ObjectKey::Decision(self.undecided);
            let Some(decision) = decode(objects, &self.next_object)? else { break };
            self.decide(entry, &decision)?;
        }

        // Any object after the absent one proves that the log has a gap.
        let is_later = |key: &&ObjectKey| match key {
            ObjectKey::Control(index) => *index > self.undecided,
            ObjectKey::Decision(index) => *index >= self.undecided,
            _ => false,
        };
        match objects.keys().find(is_later) {
            Some(witness) => Err(self.ends_before(witness)),
            None => Ok(()),
        }
    }

    fn begin(genesis: ControlEntry) -> Result<Self, ControlLogDamage> {
        let (ControlChange::Genesis { ranges, v0, .. }
        | ControlChange::GenesisAt { ranges, v0, .. }
        | ControlChange::TruncatedGenesis { ranges, v0, .. }) = &genesis.change
        else {
            return Err(invalid(GENESIS, &"it does not begin a cluster"));
        };

        let ranges = *ranges;
        let level = genesis.change.level();
        let active_at = ActivationPoint::start(v0.clone());
        let mut compiler = ControlLogCompiler::default();
        let compiled = ActiveEntry::compile(&mut compiler, None, genesis, level, &active_at);
        let (active, plan) = compiled.map_err(|errors| invalid(GENESIS, &errors))?;

        let undecided = ControlIndex(1);
        Ok(Self {
            cluster: active.entry.nonce,
            history: ActivationHistory::new(plan),
            ranges,
            texts: [(GENESIS, Arc::clone(&active.text))].into(),
            entries: [(GENESIS, Arc::new(active))].into(),
            compiler,
            level,
            active_at,
            split: None,
            undecided,
            next_object: ObjectKey::Control(undecided),
        })
    }

    fn decide(&mut self, entry: ControlEntry, decision: &ControlDecision) -> Result<(), ControlLogDamage> {
        let index = self.undecided;
        if let Some((level, at)) = decision.activation() {
            let previous = Some(&*self.history.latest().plan);
            let compiled = ActiveEntry::compile(&mut self.compiler, previous, entry, level, &at);
            let (active, plan) = compiled.map_err(|errors| invalid(index, &errors))?;
            self.history.activate(index, at.offsets.clone(), plan);

            if let ControlChange::Split { ranges, .. } = active.entry.change {
                self.split = Some(LastSplit { index, parent_bits: RangeId::bits_of(self.ranges as usize) });
                self.ranges = ranges;
            }
            self.level = level;
            self.active_at = at;
            self.texts.insert(index, Arc::clone(&active.text));
            self.entries.insert(index, Arc::new(active));
        }
        self.pass_entry();
        Ok(())
    }

    fn pass_entry(&mut self) {
        self.undecided = ControlIndex(self.undecided.0 + 1);
        self.next_object = ObjectKey::Control(self.undecided);
    }

    /// The error for a log that lacks `next_object`, although `witness` was written later.
    fn ends_before(&self, witness: &ObjectKey) -> ControlLogDamage {
        ControlLogDamage::Missing { key: self.next_object.clone(), witness: witness.clone() }
    }

    /// Fails if the manifest depends on an entry that the log lacks: the entry that it names, a later backfill or a
    /// later split. The last two can show in a manifest that still names an older entry.
    fn check_manifest(&self, manifest: &Manifest) -> Result<(), ControlLogDamage> {
        let key = ObjectKey::Manifest(manifest.range);
        self.plan_of(manifest.index, &key)?;

        // Backfilled rows arrive through partitions of their own. With no backfill running, an offset past those of all
        // ended backfills must come from a backfill whose entry is lost.
        let backfills = &self.served().backfills;
        let has_later_backfill = backfills.running.is_none()
            && manifest
                .positions
                .iter()
                .any(|(partition, at)| partition.is_backfill() && at.next > backfills.ended.get(*partition));
        let has_later_split = manifest.range.bits > RangeId::bits_of(self.ranges as usize);
        if has_later_backfill || has_later_split { Err(self.ends_before(&key)) } else { Ok(()) }
    }

    /// The range whose manifest `range` is restored from: itself, or else its parent.
    fn origin(&self, range: RangeId, manifests: &StoredManifests) -> Option<RangeId> {
        let parent = self.split.map(|split| range.with_bits(split.parent_bits));
        std::iter::once(range).chain(parent).find(|candidate| {
            manifests.readable.contains_key(candidate)
                || manifests.undecodable.contains_key(&ObjectKey::Manifest(*candidate))
        })
    }

    /// Why `range` has no usable snapshot. Returns `None` if it has one, or if its manifest is undecodable.
    fn loss(&self, range: RangeId, manifests: &StoredManifests) -> Option<SnapshotLoss> {
        let key = ObjectKey::Manifest(range);
        // `backfills.required` has the offsets that a snapshot must have reached to contain all backfilled rows.
        let backfills = &self.served().backfills;
        let Some(origin) = self.origin(range, manifests) else {
            let can_rebuild_from_log = self.split.is_none() && backfills.required.0.is_empty();
            return Some(if can_rebuild_from_log { SnapshotLoss::Unclaimed(key) } else { SnapshotLoss::Missing(key) });
        };

        let manifest = manifests.readable.get(&origin)?;
        let uses_parent = origin != range;
        let has_backfilled_rows = all_offsets(&manifest.positions).covers(&backfills.required);
        if uses_parent {
            return self.loss_of_child(key, has_backfilled_rows);
        }
        if has_backfilled_rows {
            return None;
        }

        // The range's own snapshot lacks backfilled rows. Either the lease with the newer offsets is lost, or the
        // manifest is too old.
        if let Some(owner) = manifest.owner
            && manifests.without_lease.contains(&owner)
        {
            return Some(SnapshotLoss::Lease { lease: ObjectKey::Lease(owner), manifest: key });
        }
        let last_backfill = backfills.switched.last()?;
        Some(SnapshotLoss::Outdated { manifest: key, backfill: last_backfill.0 })
    }

    /// The loss of a range that has only its parent's manifest. `key` names the absent manifest of the range itself.
    fn loss_of_child(&self, key: ObjectKey, parent_has_backfilled_rows: bool) -> Option<SnapshotLoss> {
        if !parent_has_backfilled_rows {
            return Some(SnapshotLoss::Missing(key));
        }

        // Directly after a split, a child has no manifest yet, and nothing is lost. But no entry follows a split until
        // all children have manifests (PROTOCOLS H4), so a later entry proves a loss. The child can then still be
        // rebuilt from its parent, like a range that was never claimed.
        let has_entry_after_split = self.split.is_some_and(|split| split.index < self.history.latest().index);
        has_entry_after_split.then_some(SnapshotLoss::Unclaimed(key))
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
