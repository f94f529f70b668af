//! Stored format of the event ids that a range remembers for deduplication.

use crate::ids::{PartitionId, ViewId};
use crate::key::KeyHash;
use crate::row::RowPlace;
use crate::time::Timestamp;
use crate::varint::{ByteReader, CorruptState, put, put_signed};

/// The id of an event that was applied. Packed, because the alignment of a `u128` would cost eight bytes of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(8))]
pub struct KnownId {
    pub key: KeyHash,
    /// The time from which the id's retention is measured.
    pub ts: Timestamp,
    /// The offset of the event's record and the event's number in it, which `word` packs into one ordered integer.
    pub place: RowPlace,
    /// Hash of the event id.
    pub hash: u128,
}

/// The event ids of one view that came from one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdList {
    pub partition: PartitionId,
    /// The view may have been removed from the plan.
    pub view: ViewId,
    /// In order of place; never empty.
    pub known: Vec<KnownId>,
}

/// Encodes lists sorted by (partition, view). Hashes have a fixed width, and all other numbers are varints.
///
/// ```text
/// number of lists
/// each list:  partition, view, number of ids
/// each id:    place minus the previous place, key hash (u64), time (signed), id hash (u128)
/// ```
pub(super) fn put_lists(out: &mut Vec<u8>, lists: &[IdList]) {
    put(out, lists.len() as u128);
    for list in lists {
        put(out, list.partition.0.into());
        put(out, list.view.0.into());
        put(out, list.known.len() as u128);

        let mut previous_place = 0;
        for known in &list.known {
            let place = known.place.word();
            put(out, place.wrapping_sub(previous_place).into());
            previous_place = place;
            out.extend_from_slice(&known.key.0.to_le_bytes());
            put_signed(out, known.ts.0.into());
            out.extend_from_slice(&known.hash.to_le_bytes());
        }
    }
}

/// The inverse of `put_lists`. `small` and `count` read an unsigned varint, and `word` reads a signed one.
pub(super) fn take_lists(input: &mut ByteReader<'_>) -> Result<Vec<IdList>, CorruptState> {
    let mut lists: Vec<IdList> = Vec::new();
    for _ in 0..input.count()? {
        let partition = PartitionId(input.small()?);
        let view = ViewId(input.small()?);
        if lists.last().is_some_and(|last| (last.partition, last.view) >= (partition, view)) {
            return Err(CorruptState("lists of event ids are not sorted"));
        }

        let mut previous_place: Option<u64> = None;
        let mut known = Vec::new();
        for _ in 0..input.count()? {
            let distance: u64 = input.small()?;
            let packed_place = match previous_place {
                None => distance,
                Some(previous) if distance > 0 && distance <= u64::MAX - previous => previous + distance,
                Some(_) => return Err(CorruptState("event ids are not sorted")),
            };
            previous_place = Some(packed_place);

            let place = RowPlace::from_word(packed_place);
            let key = KeyHash(u64::from_le_bytes(input.array()?));
            known.push(KnownId { key, ts: Timestamp(input.word()?), place, hash: u128::from_le_bytes(input.array()?) });
        }

        if known.is_empty() {
            return Err(CorruptState("a list of event ids is empty"));
        }
        lists.push(IdList { partition, view, known });
    }
    Ok(lists)
}
