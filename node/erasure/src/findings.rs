//! The result of a search for keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Counts by place. No text in it has a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureFindings {
    /// The records and entities that belong to a key.
    pub found: BTreeMap<String, u64>,
    /// Those of others that have the text of a key.
    pub mentions: BTreeMap<String, u64>,
    /// What could not be read, and so may have more.
    pub problems: Vec<String>,
}

impl ErasureFindings {
    /// A count of 0 does not list the place.
    pub fn add_found(&mut self, place: impl ToString, count: u64) {
        add(&mut self.found, place, count);
    }

    /// A count of 0 does not list the place.
    pub fn add_mentions(&mut self, place: impl ToString, count: u64) {
        add(&mut self.mentions, place, count);
    }

    pub fn merge(&mut self, other: Self) {
        other.found.into_iter().for_each(|(place, count)| self.add_found(place, count));
        other.mentions.into_iter().for_each(|(place, count)| self.add_mentions(place, count));
        self.problems.extend(other.problems);
    }
}

fn add(counts: &mut BTreeMap<String, u64>, place: impl ToString, count: u64) {
    if count > 0 {
        *counts.entry(place.to_string()).or_default() += count;
    }
}
