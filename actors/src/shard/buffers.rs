//! The buffers that a shard reuses between calls, so that neither updates nor reads allocate.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time.
//! *Folding* a page merges its old rows into tiles, at the times given by the ladder's *bounds*. A *frame* has the rows
//! of an interval of offsets.

use featuregrid_protocol::ids::ControlIndex;
use smallvec::SmallVec;

use super::copies::CopyDetector;
use super::derivation::DerivationState;
use super::layout::ViewBoundsCache;
use super::lookup_replay::LookupReplay;
use super::translate::{RowTranslation, TranslatedValues};
use crate::window::{LadderBounds, WindowResults};

/// The working state for applying rows and folding pages.
#[derive(Debug, Default)]
pub(super) struct WriteBuffers {
    /// The number of retractions that found no row to subtract. Each indicates a bug.
    pub(super) unmatched_retractions: u64,
    /// Working space for folding a page.
    pub(super) leaving: Vec<u64>,
    /// The bounds of all ladders, for the current frame or snapshot.
    pub(super) bounds: Vec<LadderBounds>,
    /// Per range: whether the frame advances it.
    pub(super) moving: Vec<bool>,
    /// Converts rows that were decoded under another plan than their range's. For each view of the rows' plan: the
    /// view's index in the range's plan and a translation per ladder, or `None` if the view was removed.
    pub(super) translations: Vec<Option<(usize, Vec<Option<RowTranslation>>)>>,
    /// The plans for which `translations` was computed: the rows' plan, then the range's plan.
    pub(super) translated: Option<(ControlIndex, ControlIndex)>,
    /// The values of the row that was translated last.
    pub(super) values: TranslatedValues,
    /// Rows since the last hot-key sample.
    pub(super) rows_since_sample: u32,
    pub(super) copies: CopyDetector,
}

/// The data that the steps of a read pass to each other.
#[derive(Debug, Default)]
pub(super) struct ReadBuffers {
    /// Working space for folding a page.
    pub(super) leaving: Vec<u64>,
    /// One result per window group of the view being read. Only the groups marked in `wanted` are valid.
    pub(super) window_results: Vec<WindowResults>,
    /// Per window group (windows that are evaluated in one pass): whether the read needs it.
    pub(super) wanted: Vec<bool>,
    /// The index bucket of each ladder's page, for the entity being read.
    pub(super) buckets: SmallVec<Option<usize>, 4>,
    pub(super) derivation: DerivationState,
    /// Whether the entity that was read last has a row in a window.
    pub(super) has_rows: bool,
    /// Whether the current read differs from the last one only in its request values.
    pub(super) is_repeat: bool,
    pub(super) view_bounds: ViewBoundsCache,
    pub(super) replay: Option<Box<LookupReplay>>,
}
