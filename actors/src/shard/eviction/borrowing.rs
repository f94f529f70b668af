//! Lets a read *borrow* the pages of its own views from an evicted entity that has many other views.
//!
//! Reloading such an entity, and later evicting it again, would cost far more than the read. Borrowed pages are copies
//! that are dropped right after the read. The entity stays evicted, and its record stays valid.

use featuregrid_protocol::key::KeyHash;

use super::{EntityEvictor, EvictedRecord};
use crate::shard::InstallError;
use crate::shard::install::insert_page;
use crate::shard::mark::PageMark;
use crate::shard::range::{RangeState, find};

/// A read borrows pages only if the entity has at least this many times as many views as it needs.
const VIEW_RATIO_MIN: usize = 8;

/// The number of views that reads have borrowed since the last reload that they paid for.
///
/// An entity that is read often should return to memory. So a read reloads its entity whenever the credit covers all
/// its views. That at most doubles the views that reads load, and favors the entities with the most reads.
#[derive(Debug, Default)]
pub(super) struct ReloadCredit(usize);

impl ReloadCredit {
    fn allows_reload(&mut self, read_views: usize, all_views: usize) -> bool {
        if all_views < VIEW_RATIO_MIN * read_views {
            return true;
        }
        self.0 += read_views;
        let is_covered = self.0 >= all_views;
        if is_covered {
            self.0 -= all_views;
        }
        is_covered
    }
}

/// The numbers of the records that a read needs. Both lists are ascending.
#[derive(Debug, Default)]
pub(in crate::shard) struct RecordsForRead {
    pub(in crate::shard) reloaded: Vec<u64>,
    pub(in crate::shard) borrowed: Vec<u64>,
}

#[derive(Debug)]
pub(in crate::shard) struct BorrowedPage {
    /// The index of the range in its shard.
    range: usize,
    ladder: usize,
    key: Vec<u8>,
}

impl EntityEvictor<'_> {
    /// Decides which of the evicted entities among `hashes` a read of this many views reloads.
    pub(in crate::shard) fn records_for_read(
        &mut self,
        hashes: impl Iterator<Item = KeyHash>,
        read_views: usize,
    ) -> RecordsForRead {
        let mut records = RecordsForRead::default();
        for evicted in self.ranges.evicted_among(hashes) {
            if self.eviction.credit.allows_reload(read_views, usize::from(evicted.keys)) {
                records.reloaded.push(evicted.number);
            } else {
                records.borrowed.push(evicted.number);
            }
        }
        records
    }

    /// Puts the pages of a record into memory, and adds them to `borrowed`. The shard may only be read until
    /// [`Self::drop_borrowed`].
    ///
    /// # Errors
    /// As [`Self::reload`].
    pub(in crate::shard) fn borrow(
        &mut self,
        record: EvictedRecord,
        borrowed: &mut Vec<BorrowedPage>,
    ) -> Result<(), InstallError> {
        let Some(range) = record.pages.first().and_then(|page| self.ranges.find(KeyHash::of(&page.key))) else {
            return Ok(());
        };
        let state = &mut self.ranges[range];
        // A running scan skips pages with this mark.
        let mark = PageMark::restored(state.generation);
        for page in state.evicted.live_pages(&state.layout.plan, record) {
            let ladder = insert_page(state, self.slab, &page, mark)?;
            borrowed.push(BorrowedPage { range, ladder, key: page.key });
        }
        Ok(())
    }

    pub(in crate::shard) fn drop_borrowed(&mut self, borrowed: Vec<BorrowedPage>) {
        for BorrowedPage { range, ladder, key } in borrowed {
            let RangeState { layout, tables, .. } = &mut self.ranges[range];
            let table = &mut tables[ladder];
            let bucket = find(table, &layout.shapes[ladder], self.slab, KeyHash::of(&key), &key);
            if let Some(Ok(entry)) = bucket.map(|bucket| table.get_bucket_entry(bucket)) {
                self.slab.free(entry.remove().0.slot);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reloads_among_thousand(read_views: usize, all_views: usize) -> usize {
        let mut credit = ReloadCredit::default();
        (0..1000).filter(|_| credit.allows_reload(read_views, all_views)).count()
    }

    #[test]
    fn reads_reload_in_proportion_to_the_share_of_views_that_they_need() {
        assert_eq!(reloads_among_thousand(1, 200), 5);
        assert_eq!(reloads_among_thousand(5, 50), 100);
    }

    #[test]
    fn read_of_a_large_share_always_reloads() {
        assert_eq!(reloads_among_thousand(1, 1), 1000);
        assert_eq!(reloads_among_thousand(3, 20), 1000);
    }
}
