//! The result of a search for keys.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::ids::SourceId;
use serde::{Deserialize, Serialize};

/// The counts of a search, by storage location. None of the texts contains a searched key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureFindings {
    /// The records and entities that belong to a key.
    pub found: BTreeMap<String, u64>,
    /// The records and entities of other keys that contain the text of a searched key.
    pub mentions: BTreeMap<String, u64>,
    /// The objects that could not be read, and so may contain further matches.
    pub problems: Vec<String>,
    /// The sources with stored changes whose join key is unknown, because Debezium has left it out. Only the search of
    /// the object store finds these, so they are never sent to another node.
    #[serde(skip)]
    pub keyless_sources: BTreeSet<SourceId>,
}

impl ErasureFindings {
    /// Adds to the matches at `place`. A count of 0 creates no entry.
    pub fn add_found(&mut self, place: impl ToString, count: u64) {
        add(&mut self.found, place, count);
    }

    /// Adds to the mentions at `place`. A count of 0 creates no entry.
    pub fn add_mentions(&mut self, place: impl ToString, count: u64) {
        add(&mut self.mentions, place, count);
    }

    pub fn merge(&mut self, other: Self) {
        for (place, count) in other.found {
            self.add_found(place, count);
        }
        for (place, count) in other.mentions {
            self.add_mentions(place, count);
        }
        self.problems.extend(other.problems);
        self.keyless_sources.extend(other.keyless_sources);
    }
}

fn add(counts: &mut BTreeMap<String, u64>, place: impl ToString, count: u64) {
    if count > 0 {
        *counts.entry(place.to_string()).or_default() += count;
    }
}
