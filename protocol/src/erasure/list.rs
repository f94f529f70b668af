//! All erasures of a cluster, with an index for finding the erasures of a key by its digest.
//!
//! An erasure removes the data of some keys. Like a change of the definitions, it is a numbered entry of the control
//! log, and each entry has a plan (the compiled definitions).
//!
//! A node holds the plans of all control entries, and each plan has its own list. A separate index for each would take
//! quadratic memory. Instead, the lists share immutable sorted runs of digests, as in a log-structured merge tree: each
//! erasure adds a run, and eight runs that cover the same number of erasures are merged into one.

use std::collections::BTreeSet;
use std::ops::RangeBounds;
use std::sync::Arc;

use super::{Erasure, ErasureKey, ErasureRequest, ErasureSalt, KeyDigest};
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;
use crate::position::OffsetVector;
use crate::shared::SharedList;
use crate::time::Timestamp;

/// The number of runs of one size class that are merged into a single run.
const MERGED_RUNS: usize = 8;

/// The erasures up to one control entry. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErasureList {
    erasures: SharedList<Arc<Erasure>>,
    join_keys: BTreeSet<String>,
    /// Sorted runs of digests, oldest run first.
    runs: Vec<Arc<Vec<ListedDigest>>>,
    /// The cluster's format level. Unlike the level of a source, it stays the same while older records are decoded.
    pub(crate) level: FormatLevel,
    /// The time of the latest erasure whose records may come after its offsets, from an unread or a resumed source.
    pub(crate) unread_until: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ListedDigest {
    digest: KeyDigest,
    /// Index into `ErasureList::erasures`.
    erasure: u32,
}

impl ErasureList {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.erasures.is_empty()
    }

    /// The erasures, oldest first.
    #[must_use]
    pub fn all(&self) -> &SharedList<Arc<Erasure>> {
        &self.erasures
    }

    /// The control index of the latest erasure, or 0 if there is none.
    #[must_use]
    pub fn last_index(&self) -> ControlIndex {
        self.erasures.last().map_or(ControlIndex(0), |erasure| erasure.index)
    }

    /// Like [`Self::last_index`], among the erasures whose records all lie before these offsets.
    #[must_use]
    pub fn last_passed(&self, offsets: &OffsetVector) -> ControlIndex {
        let passed = self.erasures.iter().rfind(|erasure| erasure.is_passed_by(offsets));
        passed.map_or(ControlIndex(0), |erasure| erasure.index)
    }

    /// The names of the join keys that have at least one erased value.
    #[must_use]
    pub fn join_keys(&self) -> &BTreeSet<String> {
        &self.join_keys
    }

    /// The number of erased keys. A key that was erased several times is counted each time.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.runs.iter().map(|run| run.len()).sum()
    }

    /// Builds the request for the next erasure, with `tables` still empty. `salt` is used only for the first erasure.
    #[must_use]
    pub fn request(&self, keys: &[ErasureKey], salt: ErasureSalt, now: Timestamp) -> ErasureRequest {
        let last = self.erasures.last().map(|erasure| &erasure.request);
        let salt = last.map_or(salt, |last| last.salt);
        let digests = BTreeSet::from_iter(keys.iter().map(|key| salt.digest(&key.join_key, key.value.as_bytes())));
        ErasureRequest {
            time: last.map_or(now, |last| last.time.max(now)),
            salt,
            join_keys: keys.iter().map(|key| key.join_key.clone()).collect(),
            digests: digests.into_iter().collect(),
            ..ErasureRequest::default()
        }
    }

    /// Finds the latest erasure of a value whose control index is in the range `among`.
    pub fn find(&self, join_key: &str, value: &[u8], among: &impl RangeBounds<ControlIndex>) -> Option<&Arc<Erasure>> {
        if !self.join_keys.contains(join_key) {
            return None;
        }

        // All erasures have the salt of the first one.
        let first = self.erasures.first()?;
        let digest = first.request.salt.digest(join_key, value);

        // Runs, and equal digests within a run, are oldest first. A reverse scan finds the latest erasure first.
        let listed = self.runs.iter().rev().flat_map(|run| {
            let end = run.partition_point(|entry| entry.digest <= digest);
            run[..end].iter().rev().take_while(|entry| entry.digest == digest)
        });
        listed.map(|entry| &self.erasures[entry.erasure as usize]).find(|erasure| among.contains(&erasure.index))
    }

    /// Records that a source has been resumed after all erasures so far.
    pub(crate) fn note_resumption(&mut self) {
        self.unread_until = self.erasures.last().map(|erasure| erasure.request.time);
    }

    pub(crate) fn push(&mut self, new: Erasure) {
        let erasure = self.erasures.len() as u32;
        let mut run = Vec::from_iter(new.request.digests.iter().map(|&digest| ListedDigest { digest, erasure }));
        self.join_keys.extend(new.request.join_keys.iter().cloned());
        if !new.reach.unread.is_empty() {
            self.unread_until = Some(new.request.time);
        }
        self.erasures.push(Arc::new(new));

        // Every 8th erasure merges the last seven runs, of one erasure each, into the new run. Every 64th then also
        // merges the seven runs of 8 erasures each, and so on.
        let mut count = self.erasures.len();
        while count.is_multiple_of(MERGED_RUNS) {
            let first_merged = self.runs.len() + 1 - MERGED_RUNS;
            for older in self.runs.drain(first_merged..) {
                run.extend(older.iter());
            }
            count /= MERGED_RUNS;
        }
        run.sort();
        self.runs.push(Arc::new(run));
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn finds_the_latest_erasure_of_a_key(erased in vec(vec(0..40_u8, 1..4), 0..80), before in 0..90_u64) {
            let mut list = ErasureList::default();
            for (index, values) in (0..).zip(&erased) {
                let keys = values.iter().map(|value| ErasureKey { join_key: "id".into(), value: value.to_string() });
                let request = list.request(&Vec::from_iter(keys), ErasureSalt([index, 1]), Timestamp(0));
                list.push(Erasure { index: ControlIndex(index), request, at: OffsetVector::default(), sources: 0, reach: Default::default() });
            }
            prop_assert!(list.runs.len() < 2 * MERGED_RUNS);
            for value in 0..40 {
                let find = |name| list.find(name, value.to_string().as_bytes(), &(..ControlIndex(before)));
                let expected = erased.iter().take(before as usize).rposition(|values| values.contains(&value));
                prop_assert_eq!(find("id").map(|erasure| erasure.index.0 as usize), expected);
                prop_assert_eq!(find("other"), None);
            }
        }
    }
}
