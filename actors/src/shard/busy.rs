//! Detects the hot keys of a range by their share of recent rows.
//!
//! Uses Space-Saving (Metwally, Agrawal, El Abbadi: Efficient Computation of Frequent and Top-k Elements in Data
//! Streams, 2005) on a sample of the rows. Counts decay, so that formerly hot keys disappear.

use serde::{Deserialize, Serialize};

/// One row in this many is sampled.
pub(super) const ONE_IN: u32 = 32;
/// Any key with more than an eighth of the samples is guaranteed to be tracked.
const FOLLOWED: usize = 8;
/// All counts are halved at this many samples, about 100,000 rows.
const FADES_AFTER: u32 = 4096;
/// With fewer samples, shares are not significant.
const TOLD_FROM: u32 = 64;

/// A key and its share of the recent rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusyKey {
    /// Canonical key bytes.
    pub key: Vec<u8>,
    /// A lower bound on the key's share of its range's sampled rows.
    pub per_mille: u32,
}

#[derive(Clone, Debug)]
struct Followed {
    key: Box<[u8]>,
    count: u32,
    /// The part of `count` inherited from keys that held this counter before.
    others: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BusyKeys {
    followed: Vec<Followed>,
    rows: u32,
}

impl BusyKeys {
    pub(super) fn saw(&mut self, key: &[u8]) {
        self.rows += 1;
        if let Some(known) = self.followed.iter_mut().find(|it| *it.key == *key) {
            known.count += 1;
        } else if self.followed.len() < FOLLOWED {
            self.followed.push(Followed { key: key.into(), count: 1, others: 0 });
        } else if let Some(least) = self.followed.iter_mut().min_by_key(|it| it.count) {
            *least = Followed { key: key.into(), count: least.count + 1, others: least.count };
        }
        if self.rows >= FADES_AFTER {
            self.rows /= 2;
            self.followed.iter_mut().for_each(|it| (it.count, it.others) = (it.count / 2, it.others / 2));
        }
    }

    /// The hot keys, hottest first. Empty if no key dominates.
    pub(super) fn told(&self) -> Vec<BusyKey> {
        let sure = |it: &Followed| (it.count - it.others) * 1000 / self.rows.max(TOLD_FROM);
        let stands_out = |per_mille: u32| per_mille >= 1000 / FOLLOWED as u32;
        let told = self.followed.iter().map(|it| BusyKey { key: it.key.to_vec(), per_mille: sure(it) });
        let mut told: Vec<BusyKey> = told.filter(|it| self.rows >= TOLD_FROM && stands_out(it.per_mille)).collect();
        told.sort_by(|a, b| b.per_mille.cmp(&a.per_mille).then_with(|| a.key.cmp(&b.key)));
        told
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn saw(keys: impl IntoIterator<Item = u16>) -> Vec<BusyKey> {
        let mut busy = BusyKeys::default();
        keys.into_iter().for_each(|key| busy.saw(&key.to_be_bytes()));
        busy.told()
    }

    #[test]
    fn hot_key_is_reported_until_it_cools_down() {
        let even = (0..20_000).map(|turn| 1 + turn % 999);
        let half = even.clone().map(|key| if key % 2 == 0 { 0 } else { key });
        let told = saw(half.clone());
        assert_eq!(told.iter().map(|it| it.key.clone()).collect::<Vec<_>>(), [0_u16.to_be_bytes().to_vec()]);
        assert!((400..=510).contains(&told[0].per_mille), "{told:?}");
        assert_eq!(saw(half.chain(even)), []);
        assert_eq!(saw([7; 10]), [], "too few samples");
    }

    proptest! {
        #[test]
        fn no_share_is_exaggerated(keys in prop::collection::vec(0_u16..40, 64..2000)) {
            for busy in saw(keys.iter().copied()) {
                let count = keys.iter().filter(|key| key.to_be_bytes()[..] == busy.key[..]).count();
                prop_assert!(busy.per_mille as usize <= count * 1000 / keys.len());
            }
        }
    }
}
