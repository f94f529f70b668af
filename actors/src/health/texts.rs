//! Measures the drift of a text feature: how much its served values differ from a *reference* set of values.
//!
//! Both sets are divided into the same *bins*. The population stability *index* then sums up how the shares of the bins
//! differ.
//!
//! Texts are counted by hash in bounded memory, in two ways. A summary of the frequent texts detects shifts among them.
//! A sample of the rare ones detects texts that the reference never had.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::drift::index_of_shares;
use super::histogram::WEIGHT_MAX;

/// Up to this many distinct texts, all counts are exact.
const TEXTS_MAX: usize = 256;
/// A text gets its own bin if it makes up at least one in this many values. More bins would make the index too noisy.
const FREQUENT_ONE_IN: u64 = 40;
/// How much of a difference between two shares is attributed to chance, in standard deviations.
const MARGIN: f64 = 3.0;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TextProfile {
    /// The total weight of all texts. A sampled value's weight is the number of served rows that it represents.
    pub(super) weight: u64,
    /// A Misra-Gries summary of the frequent texts. Each weight is too low by at most 1/257 of the total.
    frequent: BTreeMap<u32, u64>,
    /// The row counts of the texts with the lowest hashes. Two profiles thus sample the same texts.
    sample: BTreeMap<u32, u64>,
}

impl TextProfile {
    pub(super) fn add(&mut self, hash: u32, weight: u64) {
        self.weight += weight;
        *self.frequent.entry(hash).or_default() += weight;
        *self.sample.entry(hash).or_default() += 1;
        self.bound();
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.weight += other.weight;
        for (hash, weight) in &other.frequent {
            *self.frequent.entry(*hash).or_default() += weight;
        }
        for (hash, rows) in &other.sample {
            *self.sample.entry(*hash).or_default() += rows;
        }
        self.bound();
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = u32> {
        self.frequent.keys().chain(self.sample.keys()).copied()
    }

    /// Shrinks both maps to at most `TEXTS_MAX` entries.
    fn bound(&mut self) {
        // The Misra-Gries step: subtract the smallest weight from all texts, and drop those that reach zero.
        while self.frequent.len() > TEXTS_MAX {
            let least = self.frequent.values().copied().min().unwrap_or(0);
            for weight in self.frequent.values_mut() {
                *weight -= least;
            }
            self.frequent.retain(|_, weight| *weight > 0);
        }

        while self.sample.len() > TEXTS_MAX {
            self.sample.pop_last();
        }
    }

    pub(super) fn is_consistent(&self) -> bool {
        let fits = |counts: &BTreeMap<u32, u64>| {
            counts.len() <= TEXTS_MAX
                && counts.values().all(|count| *count < WEIGHT_MAX)
                && counts.values().sum::<u64>() <= self.weight
        };
        self.weight < WEIGHT_MAX && fits(&self.frequent) && fits(&self.sample)
    }

    /// The sample has all texts up to this hash.
    fn sampled_up_to(&self) -> u32 {
        self.sample.keys().nth(TEXTS_MAX - 1).copied().unwrap_or(u32::MAX)
    }

    /// The population stability index of this (served) profile against `reference`. `rows` has the total rows of both,
    /// including those without a value. Each text that is frequent on either side has its own bin.
    pub(super) fn stability_index(&self, reference: &Self, rows: [u64; 2]) -> f64 {
        let both = [self, reference];
        let is_frequent =
            |hash: &u32| both.iter().any(|profile| profile.weight_of(*hash) * FREQUENT_ONE_IN >= profile.weight);
        let mut frequent_hashes: Vec<u32> =
            both.iter().flat_map(|profile| profile.frequent.keys().copied()).filter(is_frequent).collect();
        frequent_hashes.sort_unstable();
        frequent_hashes.dedup();

        // Without a significant share of new texts, their bin is empty on both sides.
        let [unseen, expected] = self.unseen_shares(reference, &frequent_hashes).unwrap_or_default();
        index_of_shares([
            self.bin_shares(&frequent_hashes, unseen, rows[0]),
            reference.bin_shares(&frequent_hashes, expected, rows[1]),
        ])
    }

    /// The share of `rows` in each bin. The bins are each `frequent` text, the rare texts that the reference lacks
    /// (`unseen_share` of all rare ones), the other rare texts, and missing values.
    fn bin_shares(&self, frequent: &[u32], unseen_share: f64, rows: u64) -> Vec<f64> {
        let mut weights: Vec<f64> = frequent.iter().map(|hash| self.weight_of(*hash) as f64).collect();
        let rare = self.weight as f64 - weights.iter().sum::<f64>();
        let missing = (rows - self.weight) as f64;
        weights.extend([rare * unseen_share, rare * (1.0 - unseen_share), missing]);
        weights.into_iter().map(|weight| weight / rows as f64).collect()
    }

    fn weight_of(&self, hash: u32) -> u64 {
        self.frequent.get(&hash).copied().unwrap_or(0)
    }

    /// Detects new texts among the rare ones. Returns the share of served rows whose text the reference lacks, and the
    /// share that chance would explain. Returns `None` unless the first is significantly larger.
    ///
    /// Some new texts are normal, because the reference is only a sample too. If 10 % of its rows have a text that
    /// occurs in no other row, then about 10 % of any further rows will have a new text (the Good-Turing estimate).
    fn unseen_shares(&self, reference: &Self, frequent: &[u32]) -> Option<[f64; 2]> {
        // Only up to this hash are both samples complete, so that a text's absence from one means something.
        let last_hash = self.sampled_up_to().min(reference.sampled_up_to());
        let is_new = |hash: u32| !reference.sample.contains_key(&hash);
        let is_in_one_row = |hash: u32| reference.sample[&hash] == 1;

        // Compare a lower confidence bound of the observed share with an upper bound of the expected one.
        let unseen = self.rare_share_bound(frequent, last_hash, -MARGIN, is_new)?;
        let expected = reference.rare_share_bound(frequent, last_hash, MARGIN, is_in_one_row)?;
        (unseen > expected).then_some([unseen, expected])
    }

    /// Among the sampled rows with a rare text up to `last_hash`, the share whose text satisfies `is_counted`, shifted
    /// by `margin` standard deviations. Returns `None` if no row has such a rare text.
    fn rare_share_bound(
        &self,
        frequent: &[u32],
        last_hash: u32,
        margin: f64,
        is_counted: impl Fn(u32) -> bool,
    ) -> Option<f64> {
        let rare = self.sample.range(..=last_hash).filter(|(hash, _)| !frequent.contains(hash));
        let rows: u64 = rare.clone().map(|(_, count)| count).sum();
        let counted: u64 = rare.clone().filter(|(hash, _)| is_counted(**hash)).map(|(_, count)| count).sum();

        // All rows of a text enter the sample together, so a truncated sample has only one independent draw per text.
        let has_all_texts = last_hash == u32::MAX;
        let draws = if has_all_texts { rows } else { rare.count() as u64 };
        (rows > 0).then(|| wilson_bound(counted as f64 / rows as f64, draws as f64, margin))
    }
}

/// The end of Wilson's interval that lies `z` standard deviations from an observed share.
fn wilson_bound(share: f64, draws: f64, z: f64) -> f64 {
    (share * draws + z * z / 2.0 + z * libm::sqrt(share * (1.0 - share) * draws + z * z / 4.0)) / (draws + z * z)
}
