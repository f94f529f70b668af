//! Verifies the checksums and order of all parts that manifests reference. Read-only; parts are read in pieces to bound
//! memory.
//!
//! Nodes may run meanwhile. If a part is missing because the manifest was replaced, the range is checked again.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_protocol::limits::{VERIFY_BYTES, VERIFY_RANGES_MAX};
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::position::offsets;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::{
    FOOTER_BYTES, HEADER_BYTES, PartError, PartFooter, PartIndex, RangeHead, SnapshotPage, check_order, check_start,
};

use super::{InventoryError, each_range, manifest};
use crate::object_store::object::ObjectStore;
use crate::object_store::read::{SilentError, get};

/// A corrupt or missing part, or a corrupt manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub range: RangeId,
    /// The part's name and the affected bytes; `None` for the manifest.
    pub part: Option<(String, Range<u64>)>,
    pub why: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { range, part, why } = self;
        match part {
            Some((name, bytes)) => {
                write!(f, "part {name} of range {range}, bytes {}..{}: {why}", bytes.start, bytes.end)
            }
            None => write!(f, "manifest of range {range}: {why}"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Ranges with a manifest.
    pub ranges: u64,
    /// Parts that the manifests name.
    pub parts: u64,
    /// Total size of the parts.
    pub bytes: u64,
    /// Number of damaged locations.
    pub damaged: u64,
}

/// Verifies all snapshots and calls `tell` for each damage found.
///
/// # Errors
/// The store does not respond or contains no snapshots.
pub async fn verify(store: &Arc<dyn ObjectStore>, tell: &mut dyn FnMut(&Damage)) -> Result<Verified, InventoryError> {
    let mut all = Verified::default();
    let look = async |store: Arc<dyn ObjectStore>, range, _| verify_range(&*store, range).await;
    let add = |(parts, damages): (Vec<SnapshotPart>, Vec<Damage>)| {
        damages.iter().for_each(&mut *tell);
        all.ranges += 1;
        all.parts += parts.len() as u64;
        all.bytes += parts.iter().map(|part| part.bytes).sum::<u64>();
        all.damaged += damages.len() as u64;
    };
    each_range(store, VERIFY_RANGES_MAX, look, add).await?;
    Ok(all)
}

/// Returns the parts of a range, and any damage to them or its manifest.
async fn verify_range(
    store: &dyn ObjectStore,
    range: RangeId,
) -> Result<(Vec<SnapshotPart>, Vec<Damage>), InventoryError> {
    let mut judged = None;
    loop {
        let found = match manifest(store, range).await {
            Ok(found) => found,
            Err(InventoryError::Damaged(_, _, error)) => {
                return Ok((Vec::new(), vec![Damage { range, part: None, why: error.to_string() }]));
            }
            Err(error) => return Err(error),
        };
        match judged.take() {
            // The manifest is unchanged, so the damage is real.
            Some((nonce, damages)) if nonce == found.nonce => return Ok((found.parts, damages)),
            _ => {}
        }
        let damages = verify_parts(store, &found).await?;
        if damages.is_empty() {
            return Ok((found.parts, damages));
        }
        judged = Some((found.nonce, damages));
    }
}

async fn verify_parts(store: &dyn ObjectStore, manifest: &Manifest) -> Result<Vec<Damage>, SilentError> {
    let mut damages = Vec::new();
    let mut before = None::<RangeHead>;
    for part in &manifest.parts {
        let mut look = Look { store, range: manifest.range, part, damages: &mut damages };
        let Some(head) = look.whole().await? else { return Ok(damages) };
        let stood = before.as_ref().map(|head| (offsets(&head.positions), head.index));
        let follows = head.follows(stood.as_ref().map(|(v, index)| (v, *index)));
        if head.range != manifest.range || !follows || offsets(&head.positions) != part.v {
            look.damaged(
                0..part.bytes,
                "it does not continue the previous part, or its offsets differ from the manifest",
            );
            return Ok(damages);
        }
        before = Some(head);
    }
    Ok(damages)
}

struct Look<'l> {
    store: &'l dyn ObjectStore,
    range: RangeId,
    part: &'l SnapshotPart,
    damages: &'l mut Vec<Damage>,
}

impl Look<'_> {
    fn damaged(&mut self, bytes: Range<u64>, why: impl fmt::Display) {
        let part = Some((self.part.name.clone(), bytes));
        self.damages.push(Damage { range: self.range, part, why: why.to_string() });
    }

    async fn bytes(&mut self, bytes: Range<u64>) -> Result<Option<Arc<[u8]>>, SilentError> {
        let key = ObjectKey::Part(self.range, self.part.name.clone());
        let found = get(self.store, &key, Some(bytes)).await?;
        if found.is_none() {
            self.damaged(0..self.part.bytes, "it is missing");
        }
        Ok(found.map(|object| object.bytes))
    }

    /// Verifies the whole part. Returns its head if that is readable.
    async fn whole(&mut self) -> Result<Option<RangeHead>, SilentError> {
        let end = self.part.bytes;
        let tail = end.saturating_sub(FOOTER_BYTES)..end;
        // Request one extra byte to detect an object that is too long.
        let Some(footer) = self.bytes(tail.start..end + 1).await? else { return Ok(None) };
        let footer = match PartFooter::read(&footer, end) {
            Ok(footer) => footer,
            Err(error) => {
                self.damaged(tail, error);
                return Ok(None);
            }
        };
        let Some(bytes) = self.bytes(footer.index()).await? else { return Ok(None) };
        let index = match PartIndex::read(&footer, &bytes) {
            Ok(index) => index,
            Err(error) => {
                let place = if let PartError::Checksum(place) | PartError::Body(place, _) = &error {
                    Some(*place)
                } else {
                    None
                };
                self.damaged(place.and_then(|place| footer.find(place)).unwrap_or(footer.index()), error);
                return Ok(None);
            }
        };
        drop(bytes);
        Ok(self.blocks(&index).await?.then_some(index.head))
    }

    /// Verifies the blocks in batches. Returns `false` if the part is missing.
    async fn blocks(&mut self, index: &PartIndex) -> Result<bool, SilentError> {
        let mut at = 0;
        let mut number = 0;
        let mut last = None::<SnapshotPage>;
        loop {
            let rest = &index.blocks[number..];
            let fits = rest.iter().take_while(|block| block.stored.end - at <= VERIFY_BYTES).count();
            let some = &rest[..fits.max(1).min(rest.len())];
            let to = some.last().map_or(HEADER_BYTES, |block| block.stored.end);
            let Some(bytes) = self.bytes(at..to).await? else { return Ok(false) };
            if at == 0
                && let Err(error) = check_start(&bytes)
            {
                self.damaged(0..HEADER_BYTES, error);
            }
            for (number, block) in (number..).zip(some) {
                let within = (block.stored.start - at) as usize..(block.stored.end - at) as usize;
                let read = index.read_block(number, bytes.get(within).unwrap_or_default());
                let read = read.and_then(|pages| check_order(number, last.as_ref(), &pages).map(|()| pages));
                match read {
                    Ok(mut pages) => last = pages.pop(),
                    Err(error) => self.damaged(block.stored.clone(), error),
                }
            }
            number += some.len();
            at = to;
            if number == index.blocks.len() {
                return Ok(true);
            }
        }
    }
}

#[cfg(test)]
mod tests;
