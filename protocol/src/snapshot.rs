//! Stored format of a range's snapshot: a base part followed by delta parts. `part` writes and reads a part; `head`,
//! `ids` and `page` encode its contents.
//!
//! A range is a share of the keys. A page is the state of one entity in one ladder, a group of a view's aggregates.
//!
//! ```text
//! header   magic FGRP
//! block*   zstd frame of pages, in order of (key hash, view, key, ladder); about 64 KiB before compression
//! head     zstd frame: range, control index, positions, since, rows, event ids
//! index    per block: first key hash, stored and raw length, pages, crc32c of the stored bytes
//! footer   stored and raw length and crc32c of the head | length and crc32c of the index | version | magic   28 bytes
//! ```
//! Footer integers are little-endian; other integers are varints ([`crate::varint`]). A base has every page of its
//! range at `positions`. A delta has a full copy of each page that changed after `since`, and the event ids from there
//! on. Applied to the preceding parts, it yields the state at its own `positions`. Expired pages need no tombstone,
//! because all events in the older copy have also expired by the delta's maximum event time.
//!
//! Parts support ranged reads: the footer locates the head ([`RangeHead`]) and the index, and the index locates the
//! [`PartBlock`] of a key. Input is not trusted: lengths are bounded, checksums are verified before decompression, and
//! output beyond the declared length is rejected.

mod head;
mod ids;
mod page;
mod part;

pub use head::{RangeHead, RowCounts};
pub use ids::{IdList, KnownId};
pub use page::{SnapshotPage, seal_pages, unseal_pages};
pub use part::{
    FOOTER_BYTES, HEADER_BYTES, PartBlock, PartError, PartFooter, PartIndex, PartSection, PartWriter, check_order,
    check_start, read_index, read_part,
};

#[cfg(test)]
mod tests;
