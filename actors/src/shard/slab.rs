//! A slab allocator for pages. A *page* is a unit of one entity's state: an array of 64-bit words, and optionally heap
//! data. A slot holds the words and refers to the heap data.
//!
//! There are eight size classes per doubling, so a slot wastes at most an eighth. Slots of one class share chunks, so a
//! page needs no allocation of its own. An empty chunk goes back to the global allocator.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::entity::{PageHeap, PageMemory, StandalonePage};

/// The smallest slot, in words.
const SMALLEST: usize = 16;
/// Size classes per doubling.
const STEPS: usize = 8;
/// The size of a chunk in words; a larger slot has a chunk of its own. Chunks grow with the slab, so that a rarely used
/// class costs little in a small slab, and a large slab has few chunks.
const CHUNK_WORDS: RangeInclusive<usize> = 512..=8192;
/// The size of a new chunk is about the words in use divided by this number.
const CHUNK_SHARE: usize = 128;
/// Below this many words a growing page gets an eighth extra, because small pages grow row by row.
const OVERALLOCATE_BELOW: usize = 2048;

/// The location of a page in the slab.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlabSlot {
    class: u16,
    /// The index of the slot's first word in the chunk.
    start: u16,
    chunk: u32,
    /// Index of the page's heap data, or [`NO_HEAP`].
    heap: u32,
}

/// Never a valid index, so `heaps.get` returns `None` for it.
const NO_HEAP: u32 = u32::MAX;

/// Which slots of a chunk are in use.
#[derive(Debug, Default)]
struct ChunkUsage {
    /// The starts of the free slots.
    free: Vec<u16>,
    used: usize,
}

#[derive(Debug, Default)]
pub(crate) struct PageSlab {
    chunks: Vec<Box<[u64]>>,
    /// Parallel to `chunks`. The two are separate so that `chunks`, which every access reads, stays small.
    usage: Vec<ChunkUsage>,
    /// By class: the chunks with a free slot. The lowest is filled first, so that others drain when the state shrinks.
    open: Vec<BTreeSet<u32>>,
    /// Unused indexes in `chunks`.
    free_chunks: Vec<u32>,
    heaps: Vec<PageHeap>,
    /// Unused indexes in `heaps`.
    free_heaps: Vec<u32>,
    heap_bytes: usize,
    used_words: usize,
    reserved_words: usize,
}

/// The smallest size class that fits `words`. The classes have 16, 18, ..., 30, 32, 36, ..., 60, 64, 72, ... words.
///
/// For example, 35 words lie in doubling 1, which starts at the base 32 and has steps of 4. One step covers the 3 words
/// above the base, so the class is 1 * 8 + 1 = 9, with 36 words.
fn class_of(words: usize) -> usize {
    let words = words.max(SMALLEST);
    let doubling = words.ilog2() - SMALLEST.ilog2();
    let base = SMALLEST << doubling;
    doubling as usize * STEPS + (words - base).div_ceil(base / STEPS)
}

#[inline]
fn words_of(class: usize) -> usize {
    let base = SMALLEST << (class / STEPS);
    base + base / STEPS * (class % STEPS)
}

impl PageSlab {
    /// Allocates a slot of at least `words` words. It may contain stale data.
    pub(crate) fn allocate(&mut self, words: usize) -> SlabSlot {
        let class = class_of(words);
        if class >= self.open.len() {
            self.open.resize_with(class + 1, BTreeSet::new);
        }

        self.used_words += words_of(class);
        let number = self.open[class].first().copied().unwrap_or_else(|| self.open_chunk(class));
        let chunk = &mut self.usage[number as usize];
        let Some(start) = chunk.free.pop() else { unreachable!("an open chunk has a free slot") };
        chunk.used += 1;
        if chunk.free.is_empty() {
            self.open[class].pop_first();
        }
        SlabSlot { class: class as u16, start, chunk: number, heap: NO_HEAP }
    }

    /// Allocates a chunk of free slots for a class, and returns its number.
    fn open_chunk(&mut self, class: usize) -> u32 {
        let words = words_of(class);
        let chunk_words = (self.used_words / CHUNK_SHARE).clamp(*CHUNK_WORDS.start(), *CHUNK_WORDS.end());
        let count = (chunk_words / words).max(1);
        let number = self.free_chunks.pop().unwrap_or_else(|| {
            self.chunks.push(Box::default());
            self.usage.push(ChunkUsage::default());
            self.chunks.len() as u32 - 1
        });

        self.chunks[number as usize] = vec![0; words * count].into_boxed_slice();
        self.reserved_words += words * count;
        let free = (0..count).rev().map(|index| (index * words) as u16).collect();
        self.usage[number as usize] = ChunkUsage { free, used: 0 };
        self.open[class].insert(number);
        number
    }

    pub(crate) fn free(&mut self, slot: SlabSlot) {
        self.used_words -= words_of(slot.class.into());
        if let Some(heap) = self.heaps.get_mut(slot.heap as usize) {
            self.heap_bytes -= std::mem::take(heap).bytes();
            self.free_heaps.push(slot.heap);
        }

        let open = &mut self.open[usize::from(slot.class)];
        let chunk = &mut self.usage[slot.chunk as usize];
        if chunk.free.is_empty() {
            open.insert(slot.chunk);
        }
        chunk.free.push(slot.start);
        chunk.used -= 1;

        // The last open chunk stays, so that a page that comes and goes allocates nothing.
        if chunk.used == 0 && open.len() > 1 {
            *chunk = ChunkUsage::default();
            open.remove(&slot.chunk);
            self.reserved_words -= self.take(slot).len();
            self.free_chunks.push(slot.chunk);
        }
    }

    /// Whether free slots take more than a sixteenth of the memory, beside the last chunk of each class.
    pub(crate) fn is_fragmented(&self) -> bool {
        let last_chunks = self.open.iter().filter(|open| !open.is_empty()).count() * CHUNK_WORDS.end();
        self.reserved_words - self.used_words > self.used_words / 16 + last_chunks
    }

    /// Moves a page to a lower chunk, if one has room. Calling this for all pages empties and releases the higher
    /// chunks.
    pub(crate) fn compact(&mut self, slot: &mut SlabSlot) {
        let class = usize::from(slot.class);
        if self.open[class].first().is_none_or(|lowest| *lowest >= slot.chunk) {
            return;
        }

        let new = self.allocate(words_of(class));
        // Take the new chunk out of the slab, so that it can be written while the old slot is borrowed.
        let mut chunk = self.take(new);
        let (from, to) = span(new);
        chunk[from..to].copy_from_slice(self.words(*slot));
        self.put(new, chunk);
        // The heap data passes to the new slot, so it must not be freed.
        self.free(SlabSlot { heap: NO_HEAP, ..*slot });
        *slot = SlabSlot { heap: slot.heap, ..new };
    }

    fn allocate_heap(&mut self) -> u32 {
        self.free_heaps.pop().unwrap_or_else(|| {
            self.heaps.push(PageHeap::default());
            self.heaps.len() as u32 - 1
        })
    }

    #[inline]
    pub(crate) fn words(&self, slot: SlabSlot) -> &[u64] {
        let (from, to) = span(slot);
        &self.chunks[slot.chunk as usize][from..to]
    }

    pub(crate) fn copy(&self, slot: SlabSlot) -> StandalonePage {
        let heap = self.heaps.get(slot.heap as usize).cloned().unwrap_or_default();
        StandalonePage { words: self.words(slot).to_vec(), heap }
    }

    /// For changes that neither resize the page nor touch its heap data.
    #[inline]
    pub(crate) fn words_mut(&mut self, slot: SlabSlot) -> &mut [u64] {
        let (from, to) = span(slot);
        &mut self.chunks[slot.chunk as usize][from..to]
    }

    /// Moves a page into a new slot. The slot may be larger than the page, whose last `tail` words (its raw rows) must
    /// lie at the very end. So the spare words go in the middle: `front | spare | tail`.
    pub(crate) fn store(&mut self, StandalonePage { words, heap }: StandalonePage, tail: usize) -> SlabSlot {
        let mut slot = self.allocate(words.len());
        let mut guard = self.lend(&mut slot);
        let all = guard.words_mut();
        let front = words.len() - tail;
        let end = all.len();
        all[..front].copy_from_slice(&words[..front]);
        all[end - tail..].copy_from_slice(&words[front..]);
        if heap.bytes() > 0 {
            *guard.heap_mut() = heap;
        }
        drop(guard);
        slot
    }

    /// Borrows a slot mutably. `slot` is updated if the page moves.
    #[inline]
    pub(crate) fn lend<'a>(&'a mut self, slot: &'a mut SlabSlot) -> SlotGuard<'a> {
        let chunk = self.take(*slot);
        let (from, to) = span(*slot);
        let heap_bytes = self.heaps.get(slot.heap as usize).map_or(0, PageHeap::bytes);
        SlotGuard { slab: self, slot, chunk, from, to, heap_bytes }
    }

    pub(crate) fn drop_caches(&mut self) {
        self.heap_bytes -= self.heaps.iter_mut().map(PageHeap::drop_cache).sum::<usize>();
    }

    /// Bytes of the slots in use, including heap data.
    pub(crate) fn used_bytes(&self) -> usize {
        let heaps_in_use = self.heaps.len() - self.free_heaps.len();
        self.used_words * size_of::<u64>() + self.heap_bytes + heaps_in_use * size_of::<PageHeap>()
    }

    /// Bytes of all slots, including heap data.
    pub(crate) fn reserved_bytes(&self) -> usize {
        let heap_bytes = self.heap_bytes + self.heaps.capacity() * size_of::<PageHeap>();
        self.reserved_words * size_of::<u64>() + heap_bytes
    }

    /// Moves the slot's whole chunk out of the slab. `put` moves it back.
    fn take(&mut self, slot: SlabSlot) -> Box<[u64]> {
        std::mem::take(&mut self.chunks[slot.chunk as usize])
    }

    fn put(&mut self, slot: SlabSlot, chunk: Box<[u64]>) {
        self.chunks[slot.chunk as usize] = chunk;
    }
}

/// The start and the end of a slot in its chunk, in words.
#[inline]
fn span(slot: SlabSlot) -> (usize, usize) {
    let from = usize::from(slot.start);
    (from, from + words_of(slot.class.into()))
}

/// A borrowed slot. The slot's chunk is moved out of the slab until drop, so that each access needs only one
/// indirection.
#[derive(Debug)]
pub(crate) struct SlotGuard<'a> {
    slab: &'a mut PageSlab,
    slot: &'a mut SlabSlot,
    chunk: Box<[u64]>,
    from: usize,
    to: usize,
    /// The size of the heap data when the slot was borrowed.
    heap_bytes: usize,
}

impl PageMemory for SlotGuard<'_> {
    #[inline]
    fn words(&self) -> &[u64] {
        &self.chunk[self.from..self.to]
    }

    #[inline]
    fn words_mut(&mut self) -> &mut [u64] {
        &mut self.chunk[self.from..self.to]
    }

    fn resize(&mut self, words: usize) {
        let old = *self.slot;
        let growing = words > self.to - self.from;
        let capacity = if growing && words < OVERALLOCATE_BELOW { words + words / STEPS } else { words };
        if class_of(capacity) == usize::from(old.class) {
            return;
        }

        // The new slot has another class, so it never lies in the chunk that this guard holds. The guard takes the new
        // chunk and returns the old one.
        let new = self.slab.allocate(capacity);
        let (from, to) = span(new);
        let copied = (to - from).min(self.to - self.from);
        let mut chunk = self.slab.take(new);
        chunk[from..from + copied].copy_from_slice(&self.chunk[self.from..self.from + copied]);
        let old_chunk = std::mem::replace(&mut self.chunk, chunk);
        self.slab.put(old, old_chunk);

        // The heap data does not move.
        self.slab.free(SlabSlot { heap: NO_HEAP, ..old });
        *self.slot = SlabSlot { heap: old.heap, ..new };
        self.from = from;
        self.to = to;
    }

    fn heap(&self) -> &PageHeap {
        self.slab.heaps.get(self.slot.heap as usize).unwrap_or(PageHeap::EMPTY)
    }

    fn heap_mut(&mut self) -> &mut PageHeap {
        if self.slot.heap == NO_HEAP {
            self.slot.heap = self.slab.allocate_heap();
        }
        &mut self.slab.heaps[self.slot.heap as usize]
    }
}

impl Drop for SlotGuard<'_> {
    fn drop(&mut self) {
        let chunk = std::mem::take(&mut self.chunk);
        self.slab.put(*self.slot, chunk);
        if self.slot.heap != NO_HEAP {
            self.slab.heap_bytes += self.heap().bytes();
            self.slab.heap_bytes -= self.heap_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn compaction_releases_the_chunks_that_few_pages_have_kept() {
        let mut slab = PageSlab::default();
        let mut slots: Vec<_> =
            (0..40_000).map(|number| (number, slab.allocate(20 + number as usize % 3 * 20))).collect();
        slots.iter().for_each(|(number, slot)| slab.words_mut(*slot).fill(*number));
        slots.extract_if(.., |(number, _)| *number % 5 > 0).for_each(|(_, slot)| slab.free(slot));
        assert!(slab.is_fragmented());
        // As in a hash table, their order is not that of the chunks.
        slots.sort_by_key(|(number, _)| number * 7919 % 40_009);
        (0..2).for_each(|_| slots.iter_mut().for_each(|(_, slot)| slab.compact(slot)));
        assert!(!slab.is_fragmented());
        assert!(slots.iter().all(|(number, slot)| slab.words(*slot).iter().all(|word| word == number)));
    }

    #[test]
    fn a_slot_wastes_at_most_an_eighth() {
        for words in 1..100_000 {
            let got = words_of(class_of(words));
            assert!(got >= words && (words <= SMALLEST || got - words <= words / STEPS), "{words} in {got}");
            assert_eq!(class_of(got), class_of(words));
        }
    }

    proptest! {
        #[test]
        fn pages_stay_apart_and_empty_chunks_are_released(
            steps in prop::collection::vec((any::<prop::sample::Index>(), 0..3_u8, 1..700_usize), 1..400),
        ) {
            let mut slab = PageSlab::default();
            let mut pages: Vec<(SlabSlot, u64)> = Vec::new();
            for ((page, action, words), mark) in steps.into_iter().zip(1..) {
                let mut slot = match action {
                    0 | 1 if !pages.is_empty() => pages.swap_remove(page.index(pages.len())).0,
                    _ => slab.allocate(words),
                };
                if action == 0 {
                    slab.free(slot);
                } else {
                    slab.lend(&mut slot).resize(words);
                    slab.words_mut(slot).fill(mark);
                    pages.push((slot, mark));
                }
            }
            for (slot, mark) in pages {
                prop_assert!(slab.words(slot).iter().all(|word| *word == mark));
                slab.free(slot);
            }
            prop_assert!(slab.used_bytes() == 0 && slab.open.iter().all(|open| open.len() <= 1));
            let kept = slab.open.iter().flatten().map(|chunk| size_of_val(&*slab.chunks[*chunk as usize]));
            prop_assert_eq!(slab.reserved_bytes(), kept.sum::<usize>());
        }
    }

    #[test]
    fn a_page_that_moves_keeps_its_words_and_frees_its_slot() {
        let mut slab = PageSlab::default();
        let other = slab.allocate(20);
        let mut slot = slab.allocate(20);
        {
            let mut guard = slab.lend(&mut slot);
            guard.words_mut()[..20].fill(7);
            guard.resize(10_000);
            assert!(guard.words().len() >= 10_000 && guard.words()[..20] == [7; 20]);
            guard.resize(20);
            assert!(guard.words()[..20] == [7; 20]);
        }
        assert!(slab.words(slot)[..20] == [7; 20]);
        let words = slab.words(slot).len() + slab.words(other).len();
        assert_eq!(slab.used_bytes(), words * 8);
        slab.free(slot);
        slab.free(other);
        assert_eq!(slab.used_bytes(), 0);
        let reserved = slab.reserved_bytes();
        slab.allocate(20);
        assert_eq!(slab.reserved_bytes(), reserved);
    }
}
