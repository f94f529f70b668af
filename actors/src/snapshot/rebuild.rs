//! Rebuilds a range from its manifest and parts, outside its shard. The blocks of all parts are merged by key hash, so
//! each entity is complete when it is passed on, and only one block of each part is decoded at a time.
//!
//! The *manifest* lists the *parts* of a snapshot: a full one, and then increments. A part has a *head* with positions,
//! row counts and event ids, and *blocks* of *pages*, which are the state of the entities in order of key hash.

use std::ops::Range;
use std::sync::Arc;
use std::vec;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::{PartError, PartIndex, RangeHead, SnapshotPage, check_order, read_index};
use thiserror::Error;

use crate::shard::{InstallError, RangeAssembler, RangeSnapshot, RestoreSlice, Shard};

/// Why a range could not be rebuilt. It was not added to the shard, and nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RebuildError {
    /// A part is damaged.
    #[error("part {name}: {error}; run `featuregrid snapshot verify`, and see docs/operate/recovery.md")]
    Part { name: String, error: PartError },
    /// The parts do not fit together, or not with the control log.
    #[error(transparent)]
    Install(#[from] InstallError),
}

/// Reads the pages of a range from one part, in order. A part that was inherited in a split also has pages of other
/// ranges, which are skipped.
#[derive(Debug)]
struct PartCursor {
    name: String,
    bytes: Arc<[u8]>,
    index: PartIndex,
    range: RangeId,
    /// The indexes of the blocks that are still to be read.
    blocks: Range<usize>,
    pages: vec::IntoIter<(KeyHash, SnapshotPage)>,
    /// The last page of the block before.
    last: Option<SnapshotPage>,
}

impl PartCursor {
    fn new(name: &str, bytes: &Arc<[u8]>, range: RangeId) -> Result<Self, RebuildError> {
        let name = name.to_owned();
        let index = read_index(bytes).map_err(|error| RebuildError::Part { name: name.clone(), error })?;
        // From the block with the range's first hash to the block with its last.
        let blocks = index.find(KeyHash(range.prefix)).unwrap_or(0)
            ..index.find(KeyHash(range.last())).map_or(0, |last| last + 1);
        Ok(Self { name, bytes: Arc::clone(bytes), index, range, blocks, pages: vec::IntoIter::default(), last: None })
    }

    /// The part's head. `written_for` is the range for which the part was written: this range or, after a split, an
    /// ancestor. An ancestor's head is restricted to this range, and only the first child inherits its row counts.
    fn take_head(&mut self, written_for: RangeId) -> RangeHead {
        let ids = std::mem::take(&mut self.index.head.ids);
        let mut head = RangeHead { ids, ..self.index.head.clone() };
        if head.range == written_for && written_for != self.range {
            head.range = self.range;
            for list in &mut head.ids {
                list.known.retain(|known| self.range.contains(known.key));
            }
            let is_first_child = written_for.prefix == self.range.prefix;
            if !is_first_child {
                head.rows.clear();
            }
        }
        head
    }

    /// The hash of the next page.
    fn peek(&mut self) -> Result<Option<KeyHash>, RebuildError> {
        while self.pages.as_slice().is_empty()
            && let Some(number) = self.blocks.next()
        {
            self.read_block(number).map_err(|error| RebuildError::Part { name: self.name.clone(), error })?;
        }
        Ok(self.pages.as_slice().first().map(|(hash, _)| *hash))
    }

    fn read_block(&mut self, number: usize) -> Result<(), PartError> {
        let Range { start, end } = self.index.blocks[number].stored;
        let pages = self.index.read_block(number, self.bytes.get(start as usize..end as usize).unwrap_or_default())?;
        check_order(number, self.last.as_ref(), &pages)?;
        self.last = pages.last().cloned();
        let hashed = pages.into_iter().map(|page| (KeyHash::of(&page.key), page));
        self.pages = hashed.filter(|(hash, _)| self.range.contains(*hash)).collect::<Vec<_>>().into_iter();
        Ok(())
    }
}

/// Yields a range in *slices*, batches of entities for [`Shard::load`]. After an error, the shard must remove the
/// range.
#[derive(Debug)]
pub struct RangeLoader {
    range: RangeId,
    parts: Vec<PartCursor>,
    /// `None` after the last slice.
    assembler: Option<RangeAssembler>,
}

impl RangeLoader {
    /// The range will be at `positions`, under the plan of `scratch`: an empty shard that serves only as a workspace,
    /// and is not the shard that receives the slices. `parts` must be in the manifest's order.
    ///
    /// # Errors
    /// A head is damaged, or the parts do not fit together or to the plans.
    pub fn new(
        mut scratch: Shard,
        manifest: &Manifest,
        parts: &[Arc<[u8]>],
        plan_at: impl Fn(ControlIndex) -> Option<Arc<Plan>>,
        positions: &PartitionPositions,
    ) -> Result<Self, RebuildError> {
        let range = manifest.range;
        let mut cursors = Vec::new();
        let mut heads = Vec::new();
        for (number, (part, bytes)) in manifest.parts.iter().zip(parts).enumerate() {
            let mut cursor = PartCursor::new(&part.name, bytes, range)?;
            let head = cursor.take_head(manifest.location_of(part).0);
            if head.range != range {
                return Err(InstallError::Order { range, number }.into());
            }
            heads.push(RangeSnapshot { head, pages: Vec::new() });
            cursors.push(cursor);
        }
        if heads.is_empty() {
            return Ok(Self::without_parts(scratch, range, positions.clone()));
        }

        // Install only the heads. The pages follow in slices.
        scratch.install(&heads, &plan_at)?;
        // The pages must later pass through the same plans as the heads. So `plans` lists the plan of each part, and
        // then each plan to which the range is switched below.
        let mut plans: Vec<Arc<Plan>> = heads.iter().filter_map(|part| plan_at(part.head.index)).collect();
        // The manifest of an idle range may be ahead of its parts. So advance first to the manifest's plan and
        // positions, and then to the requested ones.
        let requested_plan = Arc::clone(scratch.plan());
        if let Some(manifest_plan) = plan_at(manifest.index) {
            scratch.switch_range(range, Arc::clone(&manifest_plan));
            plans.push(manifest_plan);
        }
        scratch.advance_to(range, &manifest.positions);

        scratch.switch_range(range, Arc::clone(&requested_plan));
        plans.push(requested_plan);
        scratch.advance_to(range, positions);
        Ok(Self { range, parts: cursors, assembler: RangeAssembler::new(scratch, plans) })
    }

    /// A loader for a range that has no snapshot parts.
    #[must_use]
    pub fn without_parts(mut scratch: Shard, range: RangeId, positions: PartitionPositions) -> Self {
        scratch.add_range(range, positions);
        Self { range, parts: Vec::new(), assembler: RangeAssembler::new(scratch, Vec::new()) }
    }

    /// Records the offsets that the snapshot has reached. If a backfill has ended that is not complete at these
    /// offsets, the snapshot is outdated, and the shard refuses the range.
    #[must_use]
    pub fn having_reached(mut self, offsets: OffsetVector) -> Self {
        if let Some(assembler) = &mut self.assembler {
            assembler.reached = Some(offsets);
        }
        self
    }

    #[must_use]
    pub fn range(&self) -> RangeId {
        self.range
    }

    /// Loads all slices into `shard` in one step.
    ///
    /// # Errors
    /// A page is damaged, or the snapshot is outdated. The range is absent then.
    pub fn load_into(mut self, shard: &mut Shard) -> Result<(), RebuildError> {
        let loaded: Result<(), RebuildError> = self.try_for_each(|slice| Ok(shard.load(slice?)?));
        if loaded.is_err() {
            shard.remove_range(self.range);
        }
        loaded
    }

    /// Adds entities to `assembler` until it is full. Returns whether entities remain.
    fn fill(&mut self, assembler: &mut RangeAssembler) -> Result<bool, RebuildError> {
        let mut versions = Vec::new();
        loop {
            // The next entity is the one with the least hash in any part.
            let mut least: Option<KeyHash> = None;
            for part in &mut self.parts {
                let Some(next) = part.peek()? else { continue };
                least = Some(least.map_or(next, |so_far| so_far.min(next)));
            }
            let Some(hash) = least else { return Ok(false) };
            if assembler.is_full() {
                return Ok(true);
            }

            for (number, part) in self.parts.iter_mut().enumerate() {
                while part.peek()? == Some(hash) {
                    versions.extend(part.pages.next().map(|(_, page)| (number, page)));
                }
            }
            assembler.add_entity(hash, versions.drain(..))?;
        }
    }
}

impl Iterator for RangeLoader {
    type Item = Result<RestoreSlice, RebuildError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut assembler = self.assembler.take()?;
        let has_more = match self.fill(&mut assembler) {
            Ok(has_more) => has_more,
            Err(error) => return Some(Err(error)),
        };
        let slice = assembler.take_slice(!has_more);
        self.assembler = has_more.then_some(assembler);
        Some(Ok(slice))
    }
}

/// Installs the range of `manifest` in `shard` under the plan of the shard, replacing any existing state.
///
/// # Errors
/// The errors of [`RangeLoader::new`] and [`RangeLoader::load_into`].
pub fn rebuild(
    shard: &mut Shard,
    manifest: &Manifest,
    parts: &[Arc<[u8]>],
    plan_at: impl Fn(ControlIndex) -> Option<Arc<Plan>>,
) -> Result<(), RebuildError> {
    RangeLoader::new(Shard::new(Arc::clone(shard.plan())), manifest, parts, plan_at, &manifest.positions)?
        .load_into(shard)
}
