//! Records how far the event history, the archive of accepted events, is complete. The history files alone cannot show
//! this, because no file is written for an idle partition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::Offset;
use crate::time::Timestamp;

/// The coverage of all sources, stored once per cluster from format level 2 on. This is a lower bound, because files
/// may have been written since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCoverage {
    /// Keyed by the stored name, because readers compile their own definitions, which may number the sources differently.
    pub sources: BTreeMap<String, SourceCoverage>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCoverage {
    /// All records that were in the log at this time, by a node's clock, are covered.
    pub complete_until: Option<Timestamp>,
    /// The first offset that is not covered, by partition number.
    pub ends: BTreeMap<u32, Offset>,
}

impl HistoryCoverage {
    /// Until when the history of a table, or of a source with `row_key`, has all records of its topic. The source's own
    /// entry refers to its table log, into which the loader may not have copied them yet. Unknown below format level 5.
    #[must_use]
    pub fn copied_until(&self, source: &str) -> Option<Timestamp> {
        self.sources.get(&Self::topic_key(source))?.complete_until
    }

    pub fn set_copied_until(&mut self, source: &str, time: Timestamp) {
        self.sources.entry(Self::topic_key(source)).or_default().complete_until = Some(time);
    }

    /// The time of a topic is stored as a further entry, which earlier releases ignore, because no source has its name.
    fn topic_key(source: &str) -> String {
        format!("{source}/topic")
    }

    /// Moves the entries of a source from one name to another, which loses its own.
    pub fn rename(&mut self, from: &str, to: &str) {
        for (from, to) in [(from.to_owned(), to.to_owned()), (Self::topic_key(from), Self::topic_key(to))] {
            match self.sources.remove(&from) {
                Some(moved) => self.sources.insert(to, moved),
                None => self.sources.remove(&to),
            };
        }
    }

    /// Adds what another writer has covered.
    pub fn merge(&mut self, other: &Self) {
        for (name, other_source) in &other.sources {
            let source = self.sources.entry(name.clone()).or_default();
            source.complete_until = source.complete_until.max(other_source.complete_until);
            for (partition, end) in &other_source.ends {
                source.raise(*partition, *end);
            }
        }
    }
}

impl SourceCoverage {
    #[must_use]
    pub fn end(&self, partition: u32) -> Offset {
        self.ends.get(&partition).copied().unwrap_or_default()
    }

    pub fn raise(&mut self, partition: u32, end: Offset) {
        self.ends.insert(partition, end.max(self.end(partition)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn stored_layout_is_fixed() {
        let source = SourceCoverage { complete_until: Some(Timestamp(5)), ends: [(2, 7)].into() };
        let bytes = codec::encode(&HistoryCoverage { sources: [("a".to_owned(), source)].into() }).unwrap();
        assert_eq!(bytes[4..8], [19, 0, 1, 0]);
        assert_eq!(bytes[16..], [1, 1, b'a', 1, 10, 1, 2, 7]);
    }
}
