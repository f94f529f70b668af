//! Stored formats of the control log: entries, decisions, and start offsets of partitions discovered later. Each object
//! is written once.
//!
//! The control log is the numbered sequence of changes to a cluster. An entry proposes a change, and its decision
//! either aborts the change or activates it at certain offsets. Stored variants never change, so a higher format level
//! adds new variants instead of new fields.
//!
//! The format level is the version of what the nodes of a cluster may write. A backfill computes features from past
//! events, and an import is a backfill that adds past events from files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::backfill::{BackfillEnd, BackfillRequest, FillRequest, SourceBackfill};
use crate::erasure::ErasureRequest;
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, Incarnation, Nonce, Offset, PartitionId, SourceId};
use crate::import::ImportChange;
use crate::plan::LostRows;
use crate::position::{ActivationPoint, OffsetVector};
use crate::source_change::SourceChange;
use crate::time::Timestamp;

/// A numbered, immutable entry. State depends only on these entries and the events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlEntry {
    pub index: ControlIndex,
    pub change: ControlChange,
    /// The node process that prepared the entry.
    pub coordinator: Incarnation,
    /// Distinguishes two attempts to write the same index.
    pub nonce: Nonce,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlChange {
    /// Entry 0 of a cluster that began at format level 1: the first number of ranges and the first definitions.
    Genesis {
        /// Number of ranges, a power of two.
        ranges: u32,
        /// Earliest offsets at cluster creation. If retention passes them before a snapshot, the partition is halted.
        v0: OffsetVector,
        /// Text of the definitions.
        definitions: String,
    },
    /// Replaces all definitions of the project.
    Definitions {
        /// Text of the definitions.
        definitions: String,
        /// Earliest offsets, at the time of the entry, of the partitions of the sources that it adds.
        start_offsets: OffsetVector,
    },
    /// Entry 0 of a cluster that begins above format level 1; otherwise like [`Self::Genesis`].
    GenesisAt { level: FormatLevel, ranges: u32, v0: OffsetVector, definitions: String },
    /// Like [`Self::GenesisAt`], on topics that have deleted records.
    TruncatedGenesis {
        level: FormatLevel,
        ranges: u32,
        v0: OffsetVector,
        definitions: String,
        /// For each source, an upper bound on the times of its deleted events.
        newest_deleted: BTreeMap<SourceId, Timestamp>,
    },
    /// Starts a backfill, replacing any running one. `definitions` repeats the active text.
    Backfill { definitions: String, start_offsets: OffsetVector, request: Box<BackfillRequest> },
    /// Ends the running backfill. `definitions` are in force from here on.
    EndBackfill { definitions: String, end: BackfillEnd },
    /// Splits all ranges, so that there are `ranges`, a power of two. `definitions` repeats the active text.
    Split { definitions: String, ranges: u32 },
    /// Like [`Self::Backfill`], for an import from format level 4 on.
    Import { definitions: String, request: Box<BackfillRequest>, import: Box<ImportChange> },
    /// Replaces the definitions by ones that differ only in metadata. No state depends on that, so the entry is in
    /// force as soon as it exists: it has no decision, pauses nothing, and the plan keeps its index.
    Amendment { definitions: String },
    /// Like [`Self::Backfill`] or [`Self::Import`], with options for computing the past lookups of derived sources.
    Fill {
        definitions: String,
        start_offsets: OffsetVector,
        request: Box<BackfillRequest>,
        fill: Box<FillRequest>,
        import: Option<Box<ImportChange>>,
    },
    /// Erases keys. `definitions` repeats the active text.
    Erase { definitions: String, request: Box<ErasureRequest> },
    /// Reports lost records of a table or a source with `row_key`, or confirms a new snapshot. `definitions` repeats
    /// the active text.
    LostRows { definitions: String, source: SourceId, lost: LostRows },
    /// Like [`Self::Erase`], while the sources in `unread` could not be read to their ends.
    EraseUnread { definitions: String, request: Box<ErasureRequest>, unread: BTreeSet<SourceId> },
    /// Stops, resumes or purges sources. `definitions` repeats the active text.
    Sources { definitions: String, change: SourceChange },
    /// Like [`Self::Fill`], for a backfill that replaces the sources with these names.
    Replace {
        definitions: String,
        start_offsets: OffsetVector,
        request: Box<BackfillRequest>,
        fill: Box<FillRequest>,
        sources: BTreeSet<String>,
    },
}

impl ControlChange {
    /// Whether an aborted attempt must not be repeated, because the entry describes loaders or snapshots that may have
    /// advanced since.
    #[must_use]
    pub fn is_single_attempt(&self) -> bool {
        self.erasure().is_some() || self.is_resume()
    }

    #[must_use]
    pub fn is_resume(&self) -> bool {
        matches!(self, Self::Sources { change: SourceChange::Resume(_), .. })
    }

    /// Whether the entry builds on the stored manifests, which therefore must not change during its hold.
    #[must_use]
    pub fn freezes_manifests(&self) -> bool {
        matches!(self, Self::Split { .. }) || self.is_resume()
    }

    /// Entry 0 of a cluster at `level`.
    #[must_use]
    pub fn genesis(level: FormatLevel, ranges: u32, v0: OffsetVector, definitions: String) -> Self {
        match level {
            FormatLevel::ONE => Self::Genesis { ranges, v0, definitions },
            _ => Self::GenesisAt { level, ranges, v0, definitions },
        }
    }

    /// The start of a backfill, in the form that `level` can store. Below level 4, an import must replace all others.
    #[must_use]
    pub fn backfill(
        level: FormatLevel,
        definitions: String,
        start_offsets: OffsetVector,
        mut request: BackfillRequest,
    ) -> Self {
        // The request is serialized without `import`, `fill` and `replace`, so these move to other fields.
        if !request.replace.is_empty() {
            let fill = Box::new(std::mem::take(&mut request.fill));
            let sources = std::mem::take(&mut request.replace);
            return Self::Replace { definitions, start_offsets, request: Box::new(request), fill, sources };
        }

        let import = request.import.take();
        if !request.fill.is_empty() {
            let fill = Box::new(std::mem::take(&mut request.fill));
            return Self::Fill {
                definitions,
                start_offsets,
                request: Box::new(request),
                fill,
                import: import.map(Box::new),
            };
        }

        if let Some(import) = import {
            if level >= FormatLevel::IMPORT_INTERVALS {
                return Self::Import { definitions, request: Box::new(request), import: Box::new(import) };
            }
            // Level 3 stores the import with its source.
            let source = request.sources.entry(import.source).or_insert(SourceBackfill::at(Timestamp::MIN));
            source.import = Some(import.at_level_three());
        }
        Self::Backfill { definitions, start_offsets, request: Box::new(request) }
    }

    /// The request of the backfill that this change starts, if any. Reverses `backfill`: the import and the fill
    /// options move back into the request.
    #[must_use]
    pub fn backfill_request(&self) -> Option<BackfillRequest> {
        match self {
            Self::Backfill { request, .. } => {
                // Level 3 stores an import with its source.
                let mut sources = request.sources.iter();
                let import = sources.find_map(|(id, source)| Some(ImportChange::replacing_all(*id, source.import?)));
                Some(BackfillRequest { import, ..BackfillRequest::clone(request) })
            }
            Self::Import { request, import, .. } => {
                Some(BackfillRequest { import: Some(ImportChange::clone(import)), ..BackfillRequest::clone(request) })
            }
            Self::Fill { request, fill, import, .. } => {
                let import = import.as_deref().cloned();
                Some(BackfillRequest { import, fill: FillRequest::clone(fill), ..BackfillRequest::clone(request) })
            }
            Self::Replace { request, fill, sources, .. } => {
                let fill = FillRequest::clone(fill);
                Some(BackfillRequest { fill, replace: sources.clone(), ..BackfillRequest::clone(request) })
            }
            _ => None,
        }
    }

    #[must_use]
    pub fn starts_backfill(&self) -> bool {
        matches!(self, Self::Backfill { .. } | Self::Import { .. } | Self::Fill { .. } | Self::Replace { .. })
    }

    #[must_use]
    pub fn is_amendment(&self) -> bool {
        matches!(self, Self::Amendment { .. })
    }

    #[must_use]
    pub fn erasure(&self) -> Option<&ErasureRequest> {
        if let Self::Erase { request, .. } | Self::EraseUnread { request, .. } = self { Some(request) } else { None }
    }

    /// An erasure, in the oldest form that can store it.
    #[must_use]
    pub fn erase(definitions: String, request: ErasureRequest, unread: BTreeSet<SourceId>) -> Self {
        let request = Box::new(request);
        if unread.is_empty() {
            Self::Erase { definitions, request }
        } else {
            Self::EraseUnread { definitions, request, unread }
        }
    }

    /// The lowest format level that can store the change. A cluster begins at the level of its genesis entry.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        match self {
            Self::Genesis { .. } | Self::Definitions { .. } => FormatLevel::ONE,
            Self::GenesisAt { level, .. } | Self::TruncatedGenesis { level, .. } => *level,
            Self::Backfill { .. } | Self::EndBackfill { .. } | Self::Split { .. } => FormatLevel::THREE,
            Self::Import { .. } | Self::Fill { .. } | Self::Erase { .. } | Self::Amendment { .. } => FormatLevel::FOUR,
            Self::LostRows { .. } => FormatLevel::LOST_ROWS,
            Self::EraseUnread { .. } => FormatLevel::UNREAD_ERASURES,
            Self::Sources { .. } | Self::Replace { .. } => FormatLevel::SOURCE_CHANGES,
        }
    }

    /// The text of the definitions that are served from this entry on.
    #[must_use]
    pub fn definitions(&self) -> &str {
        let (Self::Genesis { definitions, .. }
        | Self::GenesisAt { definitions, .. }
        | Self::TruncatedGenesis { definitions, .. }
        | Self::Definitions { definitions, .. }
        | Self::Backfill { definitions, .. }
        | Self::EndBackfill { definitions, .. }
        | Self::Split { definitions, .. }
        | Self::Import { definitions, .. }
        | Self::Fill { definitions, .. }
        | Self::Erase { definitions, .. }
        | Self::EraseUnread { definitions, .. }
        | Self::LostRows { definitions, .. }
        | Self::Sources { definitions, .. }
        | Self::Replace { definitions, .. }
        | Self::Amendment { definitions }) = self;
        definitions
    }

    pub fn definitions_mut(&mut self) -> &mut String {
        let (Self::Genesis { definitions, .. }
        | Self::GenesisAt { definitions, .. }
        | Self::TruncatedGenesis { definitions, .. }
        | Self::Definitions { definitions, .. }
        | Self::Backfill { definitions, .. }
        | Self::EndBackfill { definitions, .. }
        | Self::Split { definitions, .. }
        | Self::Import { definitions, .. }
        | Self::Fill { definitions, .. }
        | Self::Erase { definitions, .. }
        | Self::EraseUnread { definitions, .. }
        | Self::LostRows { definitions, .. }
        | Self::Sources { definitions, .. }
        | Self::Replace { definitions, .. }
        | Self::Amendment { definitions }) = self;
        definitions
    }

    /// The text of the definitions that are served after the backfill that this change starts, if any.
    pub fn target_definitions_mut(&mut self) -> Option<&mut Arc<str>> {
        match self {
            Self::Backfill { request, .. }
            | Self::Import { request, .. }
            | Self::Fill { request, .. }
            | Self::Replace { request, .. } => Some(&mut request.definitions),
            _ => None,
        }
    }

    /// Start offsets of the partitions that this entry introduces.
    #[must_use]
    pub fn start_offsets(&self) -> &OffsetVector {
        static NONE: OffsetVector = OffsetVector(BTreeMap::new());
        match self {
            Self::Genesis { v0, .. } | Self::GenesisAt { v0, .. } | Self::TruncatedGenesis { v0, .. } => v0,
            Self::Definitions { start_offsets, .. }
            | Self::Backfill { start_offsets, .. }
            | Self::Fill { start_offsets, .. }
            | Self::Replace { start_offsets, .. } => start_offsets,
            Self::EndBackfill { .. }
            | Self::Split { .. }
            | Self::Import { .. }
            | Self::Erase { .. }
            | Self::EraseUnread { .. }
            | Self::LostRows { .. }
            | Self::Sources { .. }
            | Self::Amendment { .. } => &NONE,
        }
    }
}

/// The outcome of an entry. Only one decision per index is ever written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlDecision {
    /// The entry applies from these offsets on, at format level 1.
    Active(OffsetVector),
    /// The entry is a no-op.
    Aborted,
    /// The entry applies from this point on, and the cluster is at `level`, which is above 1.
    ActiveAt { level: FormatLevel, at: ActivationPoint },
}

impl ControlDecision {
    /// An activation in the form that `level` can store.
    #[must_use]
    pub fn active(level: FormatLevel, at: ActivationPoint) -> Self {
        match level {
            FormatLevel::ONE => Self::Active(at.offsets),
            _ => Self::ActiveAt { level, at },
        }
    }

    /// The level from this decision on and the activation point; `None` if the entry was aborted.
    #[must_use]
    pub fn activation(&self) -> Option<(FormatLevel, ActivationPoint)> {
        match self {
            Self::Active(offsets) => Some((FormatLevel::ONE, offsets.clone().into())),
            Self::ActiveAt { level, at } => Some((*level, at.clone())),
            Self::Aborted => None,
        }
    }
}

/// The start offset of a partition that was discovered after its source was added, and so is in no entry.
///
/// An entry must pause all readers, so that they agree on its offsets. This object needs no such pause, and is stored
/// outside the numbered entries: no record of the partition is read before the object exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStart {
    pub partition: PartitionId,
    /// The partition's earliest offset at discovery.
    pub begin: Offset,
}
