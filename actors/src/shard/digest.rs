//! The state digest: SHA-256 over the canonical pages in order of (view, key hash, key, ladder). It is independent of
//! the number of ranges, their placement and the consumption order. It excludes the offsets, which callers must compare
//! separately.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time. The
//! *canonical* encoding of a page is the same on all replicas.
//!
//! The event ids that are retained for deduplication are included too. The ids of a key hash form a pseudo-page before
//! its other pages, with an empty key and ladder [`IDS`].

use std::collections::BTreeMap;

use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::varint::{put, put_signed};
use sha2::{Digest as _, Sha256};

use super::Shard;
use super::range::RangeState;

/// The reserved ladder number of the event id pseudo-page.
pub const IDS: u16 = u16::MAX;

/// A borrowed canonical page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageBytes<'a> {
    pub view: ViewId,
    pub hash: KeyHash,
    /// Canonical key bytes.
    pub key: &'a [u8],
    /// Index into the view's ladders.
    pub ladder: u16,
    /// Canonical page bytes.
    pub bytes: &'a [u8],
}

/// The digest of some pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    pub sha256: [u8; 32],
    pub pages: u64,
}

/// Computes a digest from pages added in order.
#[derive(Clone, Debug, Default)]
pub struct DigestBuilder {
    hasher: Sha256,
    pages: u64,
}

impl DigestBuilder {
    pub fn add(&mut self, page: &PageBytes<'_>) {
        self.hasher.update(page.view.0.to_le_bytes());
        self.hasher.update(page.hash.0.to_le_bytes());
        self.hasher.update((page.key.len() as u64).to_le_bytes());
        self.hasher.update(page.key);
        self.hasher.update(page.ladder.to_le_bytes());
        self.hasher.update((page.bytes.len() as u64).to_le_bytes());
        self.hasher.update(page.bytes);
        self.pages += 1;
    }

    #[must_use]
    pub fn finish(self) -> Digest {
        Digest { sha256: self.hasher.finalize().into(), pages: self.pages }
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sha256.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl Shard {
    /// The digest of the whole shard. To digest several shards together, call [`Shard::visit`] by view (in id order),
    /// then by range.
    pub fn digest(&mut self) -> Digest {
        let mut views: Vec<ViewId> = self.layout.views.iter().map(|view| view.id).collect();
        views.sort();
        let ranges: Vec<RangeId> = self.ranges().collect();

        let mut builder = DigestBuilder::default();
        for view in views {
            for range in &ranges {
                self.visit(view, *range, &mut |page| builder.add(page));
            }
        }
        builder.finish()
    }

    /// Visits the canonical pages of one view of one range, in order of (key hash, key, ladder).
    pub fn visit(&mut self, view: ViewId, range: RangeId, visitor: &mut dyn FnMut(&PageBytes<'_>)) {
        let Some(range_index) = self.ranges.find_range(range) else { return };
        let state = &self.ranges[range_index];
        let Some(view_index) = state.layout.view(view) else { return };
        // How far the range has applied each partition decides which ids are still retained.
        let positions = self.frontiers.positions(state.frontier);
        let mut ids = state.ids_by_key(state.layout.views[view_index].ids, positions);
        let visit_ids = |hash: KeyHash, bytes: &[u8], visitor: &mut dyn FnMut(&PageBytes<'_>)| {
            visitor(&PageBytes { view, hash, key: &[], ladder: IDS, bytes });
        };

        // Merge the pseudo-pages of event ids into the pages, by key hash.
        self.visit_at(range_index, view_index, &mut |page| {
            while let Some(first) = ids.first_entry().filter(|first| *first.key() <= page.hash) {
                let (hash, bytes) = first.remove_entry();
                visit_ids(hash, &bytes, visitor);
            }
            visitor(page);
        });
        for (hash, bytes) in ids {
            visit_ids(hash, &bytes, visitor);
        }
    }
}

impl RangeState {
    /// Encodes a view's retained ids by key hash: partition, offset, event time (signed) and hash of each, in order of
    /// (partition, offset).
    fn ids_by_key(&self, view: ViewId, positions: &PartitionPositions) -> BTreeMap<KeyHash, Vec<u8>> {
        let mut ids: BTreeMap<KeyHash, Vec<u8>> = BTreeMap::new();
        for (partition, _, known) in self.known_ids(positions).filter(|(_, id_view, _)| *id_view == view) {
            let bytes = ids.entry(known.key).or_default();
            put(bytes, partition.0.into());
            put(bytes, known.place.word().into());
            put_signed(bytes, known.ts.0.into());
            bytes.extend_from_slice(&known.hash.to_le_bytes());
        }
        ids
    }
}
