//! Verifies the checksums and order of all snapshot parts (a base and its deltas) that the ranges' manifests reference.
//! Read-only; parts are read in pieces to bound memory.
//!
//! A part consists of a file header, blocks of sorted *pages* (entity states), an index and a footer. The index lists
//! the blocks, and comes with the *head*, which gives the part's range and log positions.
//!
//! Nodes may run meanwhile. If a part is missing because the manifest was replaced, the range is checked again.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::limits::{VERIFY_BYTES, VERIFY_RANGES_MAX};
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::position::all_offsets;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::{
    FOOTER_BYTES, HEADER_BYTES, PartError, PartFooter, PartIndex, RangeHead, SnapshotPage, check_order, check_start,
};

use super::{InventoryError, each_range, manifest};

/// A corrupt or missing part, or a corrupt manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotDamage {
    pub range: RangeId,
    /// The part's name and the affected bytes; `None` for the manifest.
    pub part: Option<(String, Range<u64>)>,
    pub reason: String,
}

impl fmt::Display for SnapshotDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { range, part, reason } = self;
        match part {
            Some((name, bytes)) => {
                write!(f, "part {name} of range {range}, bytes {}..{}: {reason}", bytes.start, bytes.end)
            }
            None => write!(f, "manifest of range {range}: {reason}"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotVerification {
    /// Ranges with a manifest.
    pub ranges: u64,
    /// Parts that the manifests name.
    pub parts: u64,
    /// Total size of the parts.
    pub bytes: u64,
    /// Number of damaged locations.
    pub damaged: u64,
}

/// Verifies all snapshots and calls `on_damage` for each damage found.
///
/// # Errors
/// The store does not respond or contains no snapshots.
pub async fn verify(
    store: &Arc<dyn ObjectStore>,
    on_damage: &mut dyn FnMut(&SnapshotDamage),
) -> Result<SnapshotVerification, InventoryError> {
    let mut all = SnapshotVerification::default();
    let verifier = async |store: Arc<dyn ObjectStore>, range| verify_range(&*store, range).await;
    let add = |(parts, damages): (Vec<SnapshotPart>, Vec<SnapshotDamage>)| {
        for damage in &damages {
            on_damage(damage);
        }
        all.ranges += 1;
        all.parts += parts.len() as u64;
        all.bytes += parts.iter().map(|part| part.bytes).sum::<u64>();
        all.damaged += damages.len() as u64;
    };

    each_range(store, VERIFY_RANGES_MAX, verifier, add).await?;
    Ok(all)
}

/// Returns the parts of a range, and any damage to them or its manifest.
async fn verify_range(
    store: &dyn ObjectStore,
    range: RangeId,
) -> Result<(Vec<SnapshotPart>, Vec<SnapshotDamage>), InventoryError> {
    let mut previous_attempt = None;
    loop {
        let found = match manifest(store, range).await {
            Ok(found) => found,
            Err(InventoryError::Damaged(_, _, error)) => {
                return Ok((Vec::new(), vec![SnapshotDamage { range, part: None, reason: error.to_string() }]));
            }
            Err(error) => return Err(error),
        };
        // Each write of a manifest has a new nonce. If the manifest is unchanged, the damage is real.
        if let Some((nonce, damages)) = previous_attempt.take()
            && nonce == found.nonce
        {
            return Ok((found.parts, damages));
        }

        let damages = verify_parts(store, &found).await?;
        if damages.is_empty() {
            return Ok((found.parts, damages));
        }
        previous_attempt = Some((found.nonce, damages));
    }
}

async fn verify_parts(store: &dyn ObjectStore, manifest: &Manifest) -> Result<Vec<SnapshotDamage>, StoreTimeoutError> {
    let mut damages = Vec::new();
    let mut previous_head = None::<RangeHead>;
    for part in &manifest.parts {
        let mut verifier = PartVerifier { store, manifest, part, damages: &mut damages };
        let Some(head) = verifier.verify().await? else { return Ok(damages) };

        let continues_previous = match &previous_head {
            Some(previous) => head.follows(Some((&all_offsets(&previous.positions), previous.index))),
            None => head.follows(None),
        };
        // After a split, a part may be stored under an ancestor of the manifest's range.
        let has_stored_range = head.range == manifest.location_of(part).0;
        let has_listed_offsets = all_offsets(&head.positions) == part.v;
        if !(continues_previous && has_stored_range && has_listed_offsets) {
            verifier.report_damage(
                0..part.bytes,
                "it does not continue the previous part, or its offsets differ from the manifest",
            );
            return Ok(damages);
        }
        previous_head = Some(head);
    }
    Ok(damages)
}

struct PartVerifier<'l> {
    store: &'l dyn ObjectStore,
    manifest: &'l Manifest,
    part: &'l SnapshotPart,
    damages: &'l mut Vec<SnapshotDamage>,
}

impl PartVerifier<'_> {
    fn report_damage(&mut self, bytes: Range<u64>, reason: impl fmt::Display) {
        let part = Some((self.part.name.clone(), bytes));
        self.damages.push(SnapshotDamage { range: self.manifest.range, part, reason: reason.to_string() });
    }

    async fn fetch(&mut self, bytes: Range<u64>) -> Result<Option<Arc<[u8]>>, StoreTimeoutError> {
        let key = ObjectKey::of_part(self.manifest, self.part);
        let found = get(self.store, &key, Some(bytes)).await?;
        if found.is_none() {
            self.report_damage(0..self.part.bytes, "it is missing");
        }
        Ok(found.map(|object| object.bytes))
    }

    /// Verifies the whole part. Returns its head if that is readable.
    async fn verify(&mut self) -> Result<Option<RangeHead>, StoreTimeoutError> {
        let end = self.part.bytes;
        let tail = end.saturating_sub(FOOTER_BYTES)..end;
        // Request one extra byte to detect an object that is too long.
        let Some(footer_bytes) = self.fetch(tail.start..end + 1).await? else { return Ok(None) };
        let footer = match PartFooter::read(&footer_bytes, end) {
            Ok(footer) => footer,
            Err(error) => {
                self.report_damage(tail, error);
                return Ok(None);
            }
        };

        let Some(bytes) = self.fetch(footer.index()).await? else { return Ok(None) };
        let index = match PartIndex::read(&footer, &bytes) {
            Ok(index) => index,
            Err(error) => {
                // Report the damaged section if the error names one, and otherwise the whole index.
                let section = match &error {
                    PartError::Checksum(place) | PartError::Body(place, _) => footer.find(*place),
                    _ => None,
                };
                self.report_damage(section.unwrap_or(footer.index()), error);
                return Ok(None);
            }
        };
        drop(bytes);

        Ok(self.verify_blocks(&index).await?.then_some(index.head))
    }

    /// Verifies the blocks in batches. Returns `false` if the part is missing.
    async fn verify_blocks(&mut self, index: &PartIndex) -> Result<bool, StoreTimeoutError> {
        // The byte offset and the block number at which the next batch begins.
        let mut from = 0;
        let mut first_block = 0;
        let mut last_page = None::<SnapshotPage>;
        loop {
            let rest = &index.blocks[first_block..];
            let fits = rest.iter().take_while(|block| block.stored.end - from <= VERIFY_BYTES).count();
            // Take at least one block, however large. Of a part without blocks, only the header is fetched.
            let batch = &rest[..fits.max(1).min(rest.len())];
            let to = batch.last().map_or(HEADER_BYTES, |block| block.stored.end);
            let Some(bytes) = self.fetch(from..to).await? else { return Ok(false) };

            if from == 0
                && let Err(error) = check_start(&bytes)
            {
                self.report_damage(0..HEADER_BYTES, error);
            }
            for (number, block) in (first_block..).zip(batch) {
                let within = (block.stored.start - from) as usize..(block.stored.end - from) as usize;
                let read = index.read_block(number, bytes.get(within).unwrap_or_default());
                let read = read.and_then(|pages| check_order(number, last_page.as_ref(), &pages).map(|()| pages));
                match read {
                    Ok(mut pages) => last_page = pages.pop(),
                    Err(error) => self.report_damage(block.stored.clone(), error),
                }
            }

            first_block += batch.len();
            from = to;
            if first_block == index.blocks.len() {
                return Ok(true);
            }
        }
    }
}

#[cfg(test)]
mod tests;
