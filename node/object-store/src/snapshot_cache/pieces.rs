//! The format of the snapshot cache. Each *part* (one object of a snapshot) is cut into checksummed *pieces*, which are
//! stored in a redb file with two tables:
//!
//! ```text
//! parts    number -> bytes u64, path, checksum       numbers ascend: the smallest is the oldest
//! pieces   (number, piece) -> bytes, checksum
//! ```
//! redb checks its pages only on open, so every row has a checksum. It covers the part's path and the piece's position,
//! which detects misplaced pieces.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition, TableError};
use thiserror::Error;

const PARTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("parts");
const PIECES: TableDefinition<'_, (u64, u32), &[u8]> = TableDefinition::new("pieces");
/// With its checksum and redb's overhead, a piece fills one 256 KiB allocation.
const PIECE_BYTES: u64 = (256 << 10) - 128;
const CHECKSUM_BYTES: usize = size_of::<u32>();
/// The piece number used in the checksum of a row of `parts`. Such a row contains the path itself, so the path argument
/// of its checksum is empty.
const NO_PIECE: u32 = u32::MAX;

#[derive(Debug, Error)]
pub(super) enum CacheFileError {
    /// An error from redb or the disk.
    #[error(transparent)]
    Redb(#[from] redb::Error),
    /// The content is invalid.
    #[error("{0}")]
    Content(&'static str),
}

/// The number and size of a cached part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CacheEntry {
    pub(super) number: u64,
    pub(super) bytes: u64,
}

impl CacheEntry {
    fn pieces(self) -> u32 {
        self.bytes.div_ceil(PIECE_BYTES) as u32
    }
}

/// Every part that a file holds.
pub(super) fn list(database: &Database) -> Result<Vec<(ObjectKey, CacheEntry)>, CacheFileError> {
    let reading = database.begin_read().map_err(redb::Error::from)?;
    let parts = match reading.open_table(PARTS) {
        Ok(parts) => parts,
        Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        Err(error) => return Err(redb::Error::from(error).into()),
    };

    let mut all = Vec::new();
    for row in parts.iter().map_err(redb::Error::from)? {
        let (key, value) = row.map_err(redb::Error::from)?;
        let number = key.value();
        let content = unseal(value.value(), "", number, NO_PIECE)?;
        all.push(decode_part_row(number, content).ok_or(CacheFileError::Content("a part has an invalid name"))?);
    }
    Ok(all)
}

/// Decodes the size and the path in a row of `parts`.
fn decode_part_row(number: u64, content: &[u8]) -> Option<(ObjectKey, CacheEntry)> {
    let (size, path) = content.split_first_chunk()?;
    let key = ObjectKey::parse(std::str::from_utf8(path).ok()?)?;
    Some((key, CacheEntry { number, bytes: u64::from_le_bytes(*size) }))
}

/// Reads `range` of a cached part. The range must lie within the part.
pub(super) fn read(
    database: &Database,
    key: &ObjectKey,
    entry: CacheEntry,
    range: Range<u64>,
) -> Result<Vec<u8>, CacheFileError> {
    let path = key.path();
    let mut all = Vec::with_capacity((range.end - range.start) as usize);
    if range.is_empty() {
        return Ok(all);
    }

    let reading = database.begin_read().map_err(redb::Error::from)?;
    let pieces = reading.open_table(PIECES).map_err(redb::Error::from)?;
    let first_piece = range.start / PIECE_BYTES;
    let last_piece = (range.end - 1) / PIECE_BYTES;
    for piece in first_piece..=last_piece {
        let place = (entry.number, piece as u32);
        let found =
            pieces.get(place).map_err(redb::Error::from)?.ok_or(CacheFileError::Content("a piece is missing"))?;
        let bytes = unseal(found.value(), &path, entry.number, piece as u32)?;

        let piece_start = piece * PIECE_BYTES;
        let offset_in_piece = |offset: u64| offset.saturating_sub(piece_start).min(PIECE_BYTES) as usize;
        let wanted = bytes.get(offset_in_piece(range.start)..offset_in_piece(range.end));
        all.extend_from_slice(wanted.ok_or(CacheFileError::Content("a piece is too short"))?);
    }
    Ok(all)
}

/// Removes and adds parts in one durable transaction.
pub(super) fn write(
    database: &Database,
    gone: &[CacheEntry],
    new: &[(CacheEntry, &ObjectKey, &Arc<[u8]>)],
) -> Result<(), redb::Error> {
    let writing = database.begin_write()?;
    {
        let mut parts = writing.open_table(PARTS)?;
        let mut pieces = writing.open_table(PIECES)?;
        for entry in gone {
            parts.remove(entry.number)?;
            for piece in 0..entry.pieces() {
                pieces.remove((entry.number, piece))?;
            }
        }

        for (entry, key, body) in new {
            let path = key.path();
            for (piece, bytes) in (0..).zip(body.chunks(PIECE_BYTES as usize)) {
                pieces.insert((entry.number, piece), &*seal(bytes.to_vec(), &path, entry.number, piece))?;
            }
            let row = [&entry.bytes.to_le_bytes(), path.as_bytes()].concat();
            parts.insert(entry.number, &*seal(row, "", entry.number, NO_PIECE))?;
        }
    }
    Ok(writing.commit()?)
}

fn checksum(bytes: &[u8], path: &str, number: u64, piece: u32) -> [u8; CHECKSUM_BYTES] {
    let place = [&number.to_le_bytes()[..], &piece.to_le_bytes(), path.as_bytes()].concat();
    crc32c::crc32c_append(crc32c::crc32c(&place), bytes).to_le_bytes()
}

/// Appends the checksum to `bytes`.
fn seal(mut bytes: Vec<u8>, path: &str, number: u64, piece: u32) -> Vec<u8> {
    let checksum = checksum(&bytes, path, number, piece);
    bytes.extend_from_slice(&checksum);
    bytes
}

/// Verifies and strips the trailing checksum.
fn unseal<'a>(sealed: &'a [u8], path: &str, number: u64, piece: u32) -> Result<&'a [u8], CacheFileError> {
    match sealed.split_last_chunk::<CHECKSUM_BYTES>() {
        Some((bytes, stored)) if checksum(bytes, path, number, piece) == *stored => Ok(bytes),
        _ => Err(CacheFileError::Content("a checksum is wrong")),
    }
}
