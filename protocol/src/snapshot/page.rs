//! Stored format of a page, the state of one entity in one ladder of a view, within a snapshot part.
//! A ladder is a group of a view's aggregates that share their time slices, and a part is one file of a snapshot.
//!
//! ```text
//! view | ladder | key length, key | page length, page
//! ```
//!
//! The key hash is not stored, because it follows from the key.

use crate::ids::ViewId;
use crate::key::KeyHash;
use crate::varint::{ByteReader, CorruptState, put};

/// A page with its view, ladder and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPage {
    pub view: ViewId,
    /// Index into the view's ladders.
    pub ladder: u16,
    /// Canonical key bytes.
    pub key: Vec<u8>,
    /// Canonical page bytes.
    pub bytes: Vec<u8>,
}

impl SnapshotPage {
    /// The sort key within a range. It keeps an entity's pages of all views adjacent.
    #[must_use]
    pub fn order(&self) -> (KeyHash, ViewId, &[u8], u16) {
        (KeyHash::of(&self.key), self.view, &self.key, self.ladder)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put(out, self.view.0.into());
        put(out, self.ladder.into());
        for bytes in [&self.key, &self.bytes] {
            put(out, bytes.len() as u128);
            out.extend_from_slice(bytes);
        }
    }

    pub(super) fn take(input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        EncodedPage::take(input).map(Self::from)
    }
}

/// A page whose key and state are still in their input.
struct EncodedPage<'a> {
    view: ViewId,
    ladder: u16,
    key: &'a [u8],
    bytes: &'a [u8],
}

impl<'a> EncodedPage<'a> {
    #[inline]
    fn take(input: &mut ByteReader<'a>) -> Result<Self, CorruptState> {
        let view = ViewId(input.small()?);
        let ladder = input.small()?;
        let mut take_bytes = || {
            let length = input.count()?;
            input.take(length)
        };
        Ok(Self { view, ladder, key: take_bytes()?, bytes: take_bytes()? })
    }
}

impl From<EncodedPage<'_>> for SnapshotPage {
    #[inline]
    fn from(EncodedPage { view, ladder, key, bytes }: EncodedPage<'_>) -> Self {
        Self { view, ladder, key: key.to_vec(), bytes: bytes.to_vec() }
    }
}

/// Encodes pages outside of a part, followed by a checksum.
#[must_use]
pub fn seal_pages(pages: &[SnapshotPage]) -> Vec<u8> {
    // The view, the ladder, two lengths and the checksum are a few bytes each.
    let mut out = Vec::with_capacity(pages.iter().map(|page| page.key.len() + page.bytes.len() + 24).sum());
    for page in pages {
        page.put(&mut out);
    }

    let checksum = crc32c::crc32c(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Verifies the output of [`seal_pages`], and returns the pages of the wanted views.
pub fn unseal_pages(bytes: &[u8], is_wanted: impl Fn(ViewId) -> bool) -> Result<Vec<SnapshotPage>, CorruptState> {
    let mut input = match bytes.split_last_chunk() {
        Some((content, checksum)) if crc32c::crc32c(content) == u32::from_le_bytes(*checksum) => ByteReader(content),
        _ => return Err(CorruptState("a checksum does not match")),
    };

    let mut pages = Vec::new();
    while !input.0.is_empty() {
        let page = EncodedPage::take(&mut input)?;
        if is_wanted(page.view) {
            pages.push(page.into());
        }
    }
    Ok(pages)
}
