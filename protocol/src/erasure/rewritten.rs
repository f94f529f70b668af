//! Checksums for zstd files that are identified by their hash, but that an erasure (the removal of a key's data) must
//! rewrite in place.
//!
//! A rewritten file no longer matches the hash that refers to it. The rewrite therefore appends a trailer, which zstd
//! decoders skip, with the original hash and a checksum of the new content:
//!
//! ```text
//! zstd frames | skippable frame: xxh3 of the original file, xxh3 of all bytes before this number
//! ```

use xxhash_rust::xxh3::xxh3_64;

/// The magic number of a skippable frame, and the length of its content: 16 bytes for the two hashes.
const FRAME_HEAD: [u8; 8] = [0x5e, 0x2a, 0x4d, 0x18, 16, 0, 0, 0];

/// Appends the trailer that identifies `content` as the replacement of the file with the hash `original`.
#[must_use]
pub fn seal(mut content: Vec<u8>, original: u64) -> Vec<u8> {
    content.extend(FRAME_HEAD);
    content.extend(original.to_le_bytes());
    content.extend(xxh3_64(&content).to_le_bytes());
    content
}

/// A rewritten file, split into the arguments of [`seal`].
pub struct RewrittenFile<'f> {
    pub content: &'f [u8],
    pub original: u64,
}

/// Verifies and removes the trailer. Returns `None` if the file was never rewritten, or is damaged.
#[must_use]
pub fn unseal(file: &[u8]) -> Option<RewrittenFile<'_>> {
    let (checked, checksum) = file.split_last_chunk()?;
    let (before, original) = checked.split_last_chunk()?;
    let content = before.strip_suffix(&FRAME_HEAD)?;
    (xxh3_64(checked).to_le_bytes() == *checksum)
        .then_some(RewrittenFile { content, original: u64::from_le_bytes(*original) })
}

/// The hash that identifies the file: for a rewritten file, the hash of the original.
#[must_use]
pub fn checksum(file: &[u8]) -> u64 {
    unseal(file).map_or_else(|| xxh3_64(file), |rewritten| rewritten.original)
}

/// Whether `file` has the `expected` hash, or is an undamaged replacement of the file with that hash.
#[must_use]
pub fn has_checksum(file: &[u8], expected: u64) -> bool {
    checksum(file) == expected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewritten_file_is_zstd_and_shows_any_damage() {
        let file = seal(zstd::bulk::compress(b"rows", 1).unwrap(), 7);
        assert_eq!(zstd::decode_all(&file[..]).unwrap(), b"rows");
        assert!(has_checksum(&file, 7) && !has_checksum(&file, 8));
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert!(!has_checksum(&damaged, 7) && !has_checksum(&file[..at], 7), "byte {at}");
        }
    }
}
