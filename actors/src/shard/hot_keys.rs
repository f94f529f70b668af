//! Detects the hot keys of a range by their share of recent rows.
//!
//! Uses Space-Saving (Metwally, Agrawal, El Abbadi: Efficient Computation of Frequent and Top-k Elements in Data
//! Streams, 2005) on a sample of the rows. Counts decay, so that formerly hot keys disappear.

use serde::{Deserialize, Serialize};

/// One row in this many is sampled.
pub(super) const SAMPLE_INTERVAL: u32 = 32;
/// Any key with more than an eighth of the samples is guaranteed to be tracked.
const TRACKED_KEYS: usize = 8;
/// All counts are halved at this many samples, about 100,000 rows.
const DECAY_SAMPLES: u32 = 4096;
/// With fewer samples, shares are not significant.
const SAMPLES_MIN: u32 = 64;

/// A key and its share of the recent rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKey {
    /// Canonical key bytes.
    pub key: Vec<u8>,
    /// A lower bound on the key's share of its range's sampled rows.
    pub per_mille: u32,
}

#[derive(Clone, Debug)]
struct KeyCounter {
    key: Box<[u8]>,
    count: u32,
    /// The part of `count` inherited from keys that held this counter before.
    overcount: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct HotKeyTracker {
    counters: Vec<KeyCounter>,
    /// The number of sampled rows, which is halved together with the counts.
    rows: u32,
}

impl HotKeyTracker {
    pub(super) fn sample(&mut self, key: &[u8]) {
        self.rows += 1;
        if let Some(known) = self.counters.iter_mut().find(|counter| *counter.key == *key) {
            known.count += 1;
        } else if self.counters.len() < TRACKED_KEYS {
            self.counters.push(KeyCounter { key: key.into(), count: 1, overcount: 0 });
        } else if let Some(least) = self.counters.iter_mut().min_by_key(|counter| counter.count) {
            *least = KeyCounter { key: key.into(), count: least.count + 1, overcount: least.count };
        }

        if self.rows >= DECAY_SAMPLES {
            self.rows /= 2;
            for counter in &mut self.counters {
                counter.count /= 2;
                counter.overcount /= 2;
            }
        }
    }

    /// The hot keys, hottest first. Empty if no key dominates.
    pub(super) fn hot_keys(&self) -> Vec<HotKey> {
        if self.rows < SAMPLES_MIN {
            return Vec::new();
        }

        let mut hot_keys = Vec::new();
        for counter in &self.counters {
            let per_mille = (counter.count - counter.overcount) * 1000 / self.rows;
            if per_mille >= 1000 / TRACKED_KEYS as u32 {
                hot_keys.push(HotKey { key: counter.key.to_vec(), per_mille });
            }
        }
        hot_keys.sort_by(|a, b| b.per_mille.cmp(&a.per_mille).then_with(|| a.key.cmp(&b.key)));
        hot_keys
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(keys: impl IntoIterator<Item = u16>) -> Vec<HotKey> {
        let mut busy = HotKeyTracker::default();
        keys.into_iter().for_each(|key| busy.sample(&key.to_be_bytes()));
        busy.hot_keys()
    }

    #[test]
    fn hot_key_is_reported_until_it_cools_down() {
        let even = (0..20_000).map(|turn| 1 + turn % 999);
        let half = even.clone().map(|key| if key % 2 == 0 { 0 } else { key });
        let hot_keys = sample(half.clone());
        assert_eq!(hot_keys.iter().map(|it| it.key.clone()).collect::<Vec<_>>(), [0_u16.to_be_bytes().to_vec()]);
        assert!((400..=510).contains(&hot_keys[0].per_mille), "{hot_keys:?}");
        assert_eq!(sample(half.chain(even)), []);
        assert_eq!(sample([7; 10]), [], "too few samples");
    }

    proptest! {
        #[test]
        fn no_share_is_exaggerated(keys in prop::collection::vec(0_u16..40, 64..2000)) {
            for busy in sample(keys.iter().copied()) {
                let count = keys.iter().filter(|key| key.to_be_bytes()[..] == busy.key[..]).count();
                prop_assert!(busy.per_mille as usize <= count * 1000 / keys.len());
            }
        }
    }
}
