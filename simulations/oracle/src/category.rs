//! Frequencies of the values in a window.
//!
//! Each distinct value is a category, identified by its hash. Only the [`limits::CATEGORIES_MAX`] categories with the
//! smallest hashes are counted individually; the remaining rows count as `other`. Categories are ordered by descending
//! frequency, then by ascending hash. `exact_up_to` replaces the limit.

use std::collections::BTreeMap;

use featuregrid_protocol::limits;
use num_bigint::{BigInt, BigUint};

use crate::item::ReferenceItem;
use crate::statistics::nearest;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct ReferenceCategories {
    /// Categories and their row counts, in ascending order of hash.
    counted: Vec<(ReferenceItem, u64)>,
    /// Rows of categories that are not counted individually.
    pub(crate) other: u64,
    rows: u64,
}

impl ReferenceCategories {
    pub(crate) fn of(items: &[ReferenceItem], exact_up_to: Option<u32>) -> Self {
        let limit = exact_up_to.map_or(limits::CATEGORIES_MAX, |limit| limit as usize);
        let mut by_hash: BTreeMap<u64, (ReferenceItem, u64)> = BTreeMap::new();
        for item in items {
            let (shown, count) = by_hash.entry(item.hash()).or_insert_with(|| (item.clone(), 0));
            // Texts with the same hash are one category, represented by the smaller text.
            *shown = item.clone().min(shown.clone());
            *count += 1;
        }
        let rest = by_hash.values().skip(limit).map(|(_, count)| count);
        let other = rest.sum();
        let rows = items.len() as u64;
        Self { counted: by_hash.into_values().take(limit).collect(), other, rows }
    }

    /// The individually counted categories, most frequent first.
    pub(crate) fn sorted(&self) -> Vec<(ReferenceItem, u64)> {
        let mut sorted = self.counted.clone();
        // The sort is stable, so ties stay in hash order.
        sorted.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        sorted
    }

    /// The exact ratio of `count` to all rows, rounded once.
    pub(crate) fn share(&self, count: u64) -> f64 {
        nearest(&BigInt::from(count), &BigUint::from(self.rows))
    }

    /// The sum of -p ln p over the shares p of the categories, in ascending order of hash; `None` without rows.
    pub(crate) fn entropy(&self) -> Option<f64> {
        let shares = self.counted.iter().map(|(_, count)| self.share(*count));
        let entropy = shares.fold(0.0, |sum, p| sum - p * libm::log(p));
        // A single category must not yield negative zero.
        (self.rows > 0).then_some(if entropy <= 0.0 { 0.0 } else { entropy })
    }
}
