//! A list that grows at its end, and whose earlier versions stay in use.

use std::fmt;
use std::ops::Index;

use super::SharedVec;

const CHUNK_ITEMS: usize = 64;

/// A clone that is extended shares all full chunks with the original. With a `Vec`, keeping every version would take
/// quadratic memory.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedList<T> {
    chunks: SharedVec<SharedVec<T>>,
    /// The items after the last full chunk.
    tail: SharedVec<T>,
}

impl<T> SharedList<T> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.chunks.len() * CHUNK_ITEMS + self.tail.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[must_use]
    pub fn get(&self, at: usize) -> Option<&T> {
        (at < self.len()).then(|| &self[at])
    }

    #[must_use]
    pub fn first(&self) -> Option<&T> {
        self.get(0)
    }

    #[must_use]
    pub fn last(&self) -> Option<&T> {
        self.tail.last().or_else(|| self.chunks.last()?.last())
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator + Clone {
        self.iter_from(0)
    }

    pub fn iter_from(&self, first: usize) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator + Clone {
        (first..self.len()).map(|at| &self[at])
    }

    /// A binary search, like [`slice::partition_point`].
    pub fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let chunks_before = self.chunks.partition_point(|chunk| is_before(&chunk[CHUNK_ITEMS - 1]));
        let boundary_chunk = self.chunks.get(chunks_before).unwrap_or(&self.tail);
        chunks_before * CHUNK_ITEMS + boundary_chunk.partition_point(is_before)
    }

    /// Finds an item in a list that is sorted by `key_of`.
    pub fn find_sorted<K: Ord>(&self, key: &K, key_of: impl Fn(&T) -> K) -> Option<&T> {
        self.get(self.partition_point(|item| key_of(item) < *key)).filter(|item| key_of(item) == *key)
    }
}

impl<T: Clone> SharedList<T> {
    pub fn push(&mut self, item: T) {
        self.tail.push(item);
        if self.tail.len() == CHUNK_ITEMS {
            self.chunks.push(std::mem::take(&mut self.tail));
        }
    }

    pub fn truncate(&mut self, len: usize) {
        if len >= self.len() {
            return;
        }
        // If the new end lies in a full chunk, that chunk becomes the tail.
        if let Some(chunk) = self.chunks.get(len / CHUNK_ITEMS) {
            self.tail = chunk.clone();
            self.chunks.truncate(len / CHUNK_ITEMS);
        }
        self.tail.truncate(len % CHUNK_ITEMS);
    }
}

impl<T> Default for SharedList<T> {
    fn default() -> Self {
        Self { chunks: SharedVec::default(), tail: SharedVec::default() }
    }
}

impl<T: fmt::Debug> fmt::Debug for SharedList<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<T> Index<usize> for SharedList<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        match self.chunks.get(at / CHUNK_ITEMS) {
            Some(chunk) => &chunk[at % CHUNK_ITEMS],
            None => &self.tail[at - self.chunks.len() * CHUNK_ITEMS],
        }
    }
}

impl<T: Clone> Extend<T> for SharedList<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.push(item);
        }
    }
}

impl<T: Clone> FromIterator<T> for SharedList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut list = Self::default();
        list.extend(items);
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_clone_behaves_like_a_vector_and_leaves_the_original() {
        let original = SharedList::from_iter(0..200);
        for len in 0..=200 {
            let mut list = original.clone();
            list.truncate(len);
            assert_eq!(list, SharedList::from_iter(0..len));
            assert_eq!((list.last().copied(), list.get(len)), (len.checked_sub(1), None));
            assert_eq!(original.partition_point(|item| *item < len), len);
            assert_eq!(list.find_sorted(&64, |item| *item).is_some(), len > 64);
        }
        assert!(original.iter().copied().eq(0..200));
    }

    #[test]
    fn extended_clone_shares_the_full_chunks() {
        let original = SharedList::from_iter(0..100);
        let mut longer = original.clone();
        longer.extend(100..200);
        assert!(longer.chunks[0].is_shared_with(&original.chunks[0]));
    }
}
