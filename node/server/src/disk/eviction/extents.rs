//! Divides a file into *extents* whose sizes are powers of two, like a buddy allocator.
//!
//! A free extent is split in halves to serve a smaller request, and two free halves merge again. So the space of removed
//! records serves records of any size, and an extent of a page or more begins at a page of the file.

use std::collections::BTreeSet;

const BYTES_MIN: u64 = 128;
/// The whole range of offsets. The file is sparse, and only has the extents that were written.
const WHOLE: FileExtent = FileExtent { bytes: 1 << 62, offset: 0 };

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileExtent {
    pub(super) bytes: u64,
    pub(super) offset: u64,
}

impl FileExtent {
    /// The extent that holds data of this length at this offset.
    pub(super) fn holding(offset: u64, length: usize) -> Self {
        Self { bytes: (length as u64).next_power_of_two().max(BYTES_MIN), offset }
    }

    /// The other half of the next larger extent.
    fn buddy(self) -> Self {
        Self { offset: self.offset ^ self.bytes, ..self }
    }
}

/// Ordered by size, and then by offset.
#[derive(Debug)]
pub(super) struct FreeExtents(BTreeSet<FileExtent>);

impl Default for FreeExtents {
    fn default() -> Self {
        Self([WHOLE].into())
    }
}

impl FreeExtents {
    /// Takes space for `length` bytes from the smallest free extent that has enough.
    pub(super) fn allocate(&mut self, length: usize) -> Option<FileExtent> {
        let smallest = FileExtent::holding(0, length);
        let mut extent = *self.0.range(smallest..).next()?;
        self.0.remove(&extent);
        while extent.bytes > smallest.bytes {
            extent.bytes /= 2;
            self.0.insert(extent.buddy());
        }
        Some(extent)
    }

    /// Returns the free extent that `extent` has become a part of.
    pub(super) fn release(&mut self, mut extent: FileExtent) -> FileExtent {
        while self.0.remove(&extent.buddy()) {
            extent = FileExtent { bytes: 2 * extent.bytes, offset: extent.offset & !extent.bytes };
        }
        self.0.insert(extent);
        extent
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn extents_never_overlap_and_merge_again(
            steps in prop::collection::vec((1..20_000_usize, any::<Option<prop::sample::Index>>()), 1..200),
        ) {
            let mut free = FreeExtents::default();
            let mut used: Vec<FileExtent> = Vec::new();
            for (length, released) in steps {
                let new = free.allocate(length).unwrap();
                prop_assert_eq!(new, FileExtent::holding(new.offset, length));
                prop_assert!(new.bytes >= length as u64 && new.offset.is_multiple_of(new.bytes));
                prop_assert!(used.iter().all(|it| it.offset + it.bytes <= new.offset || new.offset + new.bytes <= it.offset));
                used.push(new);
                if let Some(index) = released {
                    free.release(used.swap_remove(index.index(used.len())));
                }
            }
            used.into_iter().for_each(|extent| _ = free.release(extent));
            prop_assert_eq!(free.0, FreeExtents::default().0);
        }
    }
}
