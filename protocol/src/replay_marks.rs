//! Records which dead letters were replayed, so that no node appends one a second time.
//!
//! The offsets of a partition are divided into *blocks*, each with one object in the store. A replay first *claims* its
//! offsets there, then appends the records, and then *settles* the claim with the offsets that were appended. If it is
//! interrupted, the next replay settles the claim by searching the log.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{Nonce, Offset};
use crate::time::Timestamp;

/// Even if every other offset is marked, an object stays below 3 MiB.
const BLOCK_OFFSETS: Offset = 1 << 17;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayMarks {
    /// The runs of replayed offsets: the end of each by its first offset.
    replayed: BTreeMap<Offset, Offset>,
    pub claims: Vec<ReplayClaim>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayClaim {
    pub id: Nonce,
    pub offsets: BTreeSet<Offset>,
    /// The end of the partition before the append.
    pub log_end: Offset,
    /// After this time, no record of the claim can reach the log any more.
    pub expires: Timestamp,
}

impl ReplayMarks {
    /// The number of the block that has an offset.
    #[must_use]
    pub fn block_of(offset: Offset) -> u64 {
        offset / BLOCK_OFFSETS
    }

    #[must_use]
    pub fn is_replayed(&self, offset: Offset) -> bool {
        self.replayed.range(..=offset).next_back().is_some_and(|(_, end)| offset < *end)
    }

    #[must_use]
    pub fn claim_of(&self, offset: Offset) -> Option<&ReplayClaim> {
        self.claims.iter().find(|claim| claim.offsets.contains(&offset))
    }

    /// Marks an offset as replayed.
    pub fn mark(&mut self, offset: Offset) {
        if self.is_replayed(offset) {
            return;
        }
        let end = self.replayed.remove(&(offset + 1)).unwrap_or(offset + 1);
        match self.replayed.range_mut(..offset).next_back() {
            Some((_, previous_end)) if *previous_end == offset => *previous_end = end,
            _ => _ = self.replayed.insert(offset, end),
        }
    }

    /// Adds `claim` with those of its offsets that are neither replayed nor claimed. Repeating this changes nothing.
    pub fn claim(&mut self, mut claim: ReplayClaim) {
        claim.offsets.retain(|offset| !self.is_replayed(*offset) && self.claim_of(*offset).is_none());
        if !claim.offsets.is_empty() && self.claims.iter().all(|other| other.id != claim.id) {
            self.claims.push(claim);
        }
    }

    /// Ends a claim. Its offsets that were not `appended` can be claimed again.
    pub fn settle(&mut self, id: Nonce, appended: &BTreeSet<Offset>) {
        self.claims.retain(|claim| claim.id != id);
        for offset in appended {
            self.mark(*offset);
        }
    }

    /// Takes an offset out of its claim, so that it can be claimed again.
    pub fn release(&mut self, offset: Offset) {
        self.claims.retain_mut(|claim| {
            claim.offsets.remove(&offset);
            !claim.offsets.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn claim(id: u64, offsets: &[Offset]) -> ReplayClaim {
        ReplayClaim { id: Nonce(id), offsets: offsets.iter().copied().collect(), log_end: 0, expires: Timestamp::MAX }
    }

    #[test]
    fn offset_has_one_claim_and_is_free_again_unless_it_was_appended() {
        let mut marks = ReplayMarks::default();
        for (id, offsets) in [(1, [1, 2]), (1, [1, 2]), (2, [2, 3])] {
            marks.claim(claim(id, &offsets));
        }
        assert_eq!(marks.claims, [claim(1, &[1, 2]), claim(2, &[3])]);
        marks.settle(Nonce(1), &[1].into());
        marks.release(3);
        marks.claim(claim(3, &[1, 2, 3]));
        assert_eq!(marks.claims, [claim(3, &[2, 3])]);
    }

    proptest! {
        #[test]
        fn runs_equal_a_set(offsets in prop::collection::vec(0..40_u64, 0..60)) {
            let mut marks = ReplayMarks::default();
            for offset in &offsets {
                marks.mark(*offset);
            }
            prop_assert!((0..41).all(|offset| marks.is_replayed(offset) == offsets.contains(&offset)));
            prop_assert!(marks.replayed.values().all(|end| !marks.replayed.contains_key(end)));
        }
    }
}
