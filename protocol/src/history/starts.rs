//! Records where the event history, the archive of accepted events, begins. The files alone cannot show this, because
//! retention (`history.keep`) deletes the oldest ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{HistoryFileName, UtcDay};
use crate::ids::Offset;
use crate::import::ReplayedEvents;

/// The sort key of a file within its partition. An empty file has the same offset as the next one, but an earlier day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryFileStart {
    pub from: Offset,
    pub day: UtcDay,
}

/// The oldest file that each partition must have, by source name and partition number.
///
/// Stored once per cluster, and only from format level 4 on, because earlier releases delete files without updating it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryStarts {
    pub sources: BTreeMap<String, BTreeMap<u32, HistoryFileStart>>,
    /// The time range and last offset of the replayed events in deleted files, with the same keys as `sources`.
    ///
    /// A replayed event reached the log after its period had already been imported from files. The import therefore
    /// cannot replace such an event when its history file is deleted.
    pub replayed: BTreeMap<String, BTreeMap<u32, ReplayedEvents>>,
}

impl HistoryStarts {
    #[must_use]
    pub fn get(&self, source: &str, partition: u32) -> Option<HistoryFileStart> {
        self.sources.get(source)?.get(&partition).copied()
    }

    #[must_use]
    pub fn replayed(&self, source: &str, partition: u32) -> Option<ReplayedEvents> {
        self.replayed.get(source)?.get(&partition).copied()
    }

    /// Records the replayed events of a file that is about to be deleted.
    pub fn add_replayed(&mut self, file: &HistoryFileName, replayed: ReplayedEvents) {
        let all = replayed.with(self.replayed(&file.source, file.partition));
        self.replayed.entry(file.source.clone()).or_default().insert(file.partition, all);
    }

    /// Sets the start of the file's partition to `file`, unless a start is already recorded. Returns the start.
    pub fn begin_with(&mut self, file: &HistoryFileName) -> &mut HistoryFileStart {
        self.sources.entry(file.source.clone()).or_default().entry(file.partition).or_insert(file.start())
    }

    /// Advances the start of the partition to `file`, so that earlier files may be deleted.
    pub fn raise_to(&mut self, file: &HistoryFileName) {
        let start = self.begin_with(file);
        *start = file.start().max(*start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    fn file(day: u32, from: Offset) -> HistoryFileName {
        HistoryFileName { source: "a".to_owned(), day: UtcDay(day), partition: 2, from, last_original: None }
    }

    #[test]
    fn start_moves_only_when_it_is_raised() {
        let mut starts = HistoryStarts::default();
        starts.begin_with(&file(3, 10));
        starts.begin_with(&file(4, 20));
        starts.raise_to(&file(2, 5));
        assert_eq!(starts.get("a", 2), Some(file(3, 10).start()));
        starts.raise_to(&file(4, 10));
        assert_eq!([starts.get("a", 2), starts.get("a", 3)], [Some(file(4, 10).start()), None]);
    }

    #[test]
    fn stored_layout_is_fixed() {
        let mut starts = HistoryStarts::default();
        starts.begin_with(&file(3, 7));
        let bytes = codec::encode(&starts).unwrap();
        assert_eq!(bytes[4..8], [28, 0, 1, 0]);
        assert_eq!(bytes[16..], [1, 1, b'a', 1, 2, 7, 3, 0]);
    }
}
