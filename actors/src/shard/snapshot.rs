//! The snapshot of a range: its full state at given offsets, or the changes since earlier ones (a *delta*). A stored
//! snapshot is a *part*, and a *scan* takes one in several steps.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time.
//! *Folding* a page merges its old rows into tiles and drops what has expired. A folded page is *canonical*: equal on
//! all replicas at the same offsets.
//!
//! The *slab* is the shard's memory for pages, and a *slot* is the place of one page in it. `slab.lend` borrows that
//! memory, and updates the slot if the page moves.

use std::io;
use std::sync::Arc;

use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::{PartError, PartWriter, RangeHead, SnapshotPage, read_part};

use super::Shard;
use super::digest::PageBytes;
use super::layout::PlanLayout;
use super::range::PageEntry;
use super::slab::{PageSlab, SlabSlot};
use crate::entity::{EntityPage, encode, key_in};
use crate::window::LadderBounds;

/// The initial buffer size. The encoded page of an entity with few events fits, which saves four reallocations.
const USUAL_PAGE_BYTES: usize = 64;

/// A range at (control index, positions). Canonical, so equal on all replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeSnapshot {
    /// Everything but the pages.
    pub head: RangeHead,
    /// The pages, in [`SnapshotPage::order`]. A delta's pages replace those of earlier parts.
    pub pages: Vec<SnapshotPage>,
}

impl RangeSnapshot {
    /// Encodes the snapshot as a part.
    ///
    /// # Errors
    /// When memory for compression runs out.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let mut writer = PartWriter::default();
        for page in &self.pages {
            writer.push(page)?;
        }
        writer.finish(&self.head)
    }

    /// Decodes a part. Its pages are validated when they are installed.
    pub fn decode(bytes: &[u8]) -> Result<Self, PartError> {
        read_part(bytes).map(|(head, pages)| Self { head, pages })
    }
}

/// Folds a page to the time limits in `bounds` and encodes it; `None` if it is then empty. `leaving` is working space.
pub(super) fn canonical(
    layout: &PlanLayout,
    ladder: usize,
    bounds: &LadderBounds,
    slot: &mut SlabSlot,
    slab: &mut PageSlab,
    leaving: &mut Vec<u64>,
) -> Option<SnapshotPage> {
    let mut memory = slab.lend(slot);
    let mut page = EntityPage::open(&layout.shapes[ladder], &mut memory);
    page.fold(bounds, leaving);
    if page.is_empty() {
        return None;
    }

    let mut bytes = Vec::with_capacity(USUAL_PAGE_BYTES);
    encode(&page, &mut bytes);
    // `ladder` counts across all views, while a snapshot numbers the ladders within each view.
    let (view, number) = layout.places[ladder];
    Some(SnapshotPage { view, ladder: number, key: page.key(), bytes })
}

impl Shard {
    /// Takes a full snapshot of a range in one step; `None` if the range is absent.
    pub fn snapshot(&mut self, range: RangeId) -> Option<RangeSnapshot> {
        let at = self.ranges.find_range(range)?;
        debug_assert!(self.ranges[at].evicted.is_empty(), "everything is in memory");

        // A range has room for only one scan. So complete any running scan, set its result aside, and put it back after
        // this one.
        self.ranges[at].complete_scan(&mut self.slab);
        let running = self.ranges[at].scan.take();
        self.scanner().begin_scan(range, /* since */ None)?;
        self.ranges[at].complete_scan(&mut self.slab);
        let scanned = self.scanner().take_scan(range);
        self.ranges[at].scan = running;
        scanned.map(super::ScannedRange::into_snapshot)
    }

    /// Folds the pages of one view of the range at `at` and visits them in order of (key hash, key, ladder).
    pub(super) fn visit_at(&mut self, at: usize, view: usize, visitor: &mut dyn FnMut(&PageBytes<'_>)) {
        debug_assert!(self.ranges[at].evicted.is_empty(), "everything is in memory");
        // Folding changes pages, so a running scan must capture them first.
        self.ranges[at].complete_scan(&mut self.slab);
        let layout = Arc::clone(&self.ranges[at].layout);
        let ladders = layout.views[view].ladders.clone();
        // The range's *frontier* tells how far it has applied the log. The newest event times at that point decide each
        // ladder's time limits.
        let newest_event_times = self.frontiers.clocks(self.ranges[at].frontier);
        layout.bounds(newest_event_times, &mut self.scratch.bounds);

        // `sweep` folds all pages of a ladder, and removes the empty ones.
        let mut entries = Vec::new();
        for ladder in ladders {
            let bounds = &self.scratch.bounds[ladder];
            let leaving = &mut self.scratch.leaving;
            self.ranges[at].sweep(ladder, bounds, &mut self.slab, leaving);
            entries.extend(self.ranges[at].tables[ladder].iter().map(|entry| (*entry, ladder)));
        }

        // Compare keys only on a hash collision, which is rare.
        entries.sort_unstable_by(|(a, a_ladder), (b, b_ladder)| {
            let key = |entry: &PageEntry, ladder: usize| key_in(&layout.shapes[ladder], self.slab.words(entry.slot));
            a.hash.cmp(&b.hash).then_with(|| key(a, *a_ladder).cmp(&key(b, *b_ladder))).then(a_ladder.cmp(b_ladder))
        });

        let mut bytes = Vec::new();
        for (mut entry, ladder) in entries {
            let shape = &layout.shapes[ladder];
            let mut memory = self.slab.lend(&mut entry.slot);
            let page = EntityPage::open(shape, &mut memory);
            bytes.clear();
            encode(&page, &mut bytes);
            let key = page.key();
            let (id, number): (ViewId, u16) = layout.places[ladder];
            visitor(&PageBytes { view: id, hash: KeyHash(entry.hash), key: &key, ladder: number, bytes: &bytes });
        }
    }
}
