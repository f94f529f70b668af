//! A topic with compaction or with retention.

use std::collections::BTreeMap;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::tables::{TopicOffsets, TopicState};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::table_log::SourcePosition;
use featuregrid_protocol::time::{Span, Timestamp};

use super::RunContext;

const PARTITIONS: u32 = 2;
const TOMBSTONE_RETENTION: Span = Span::seconds(200);

#[derive(Clone, Debug)]
pub(crate) struct TopicRecord {
    key: String,
    payload: Option<String>,
    /// By the clock of its producer.
    pub(crate) timestamp: Timestamp,
    appended: Timestamp,
}

impl TopicRecord {
    pub(crate) fn raw(&self, offset: Offset) -> RawRecord<'_> {
        let key = Some(self.key.as_bytes());
        let payload = self.payload.as_deref().map(str::as_bytes);
        RawRecord { offset, log_timestamp: self.timestamp, key, payload, ..RawRecord::default() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct SimTopic {
    /// Otherwise it has retention.
    pub(crate) is_compacted: bool,
    pub(super) records: BTreeMap<(u32, Offset), TopicRecord>,
    pub(super) earliest: TopicOffsets,
    ends: TopicOffsets,
}

impl SimTopic {
    pub(crate) fn new(is_compacted: bool) -> Self {
        let start: TopicOffsets = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        Self { is_compacted, earliest: start.clone(), ends: start, ..Self::default() }
    }

    pub(super) fn state(&self) -> TopicState {
        TopicState {
            ends: self.ends.clone(),
            tombstone_retention: self.is_compacted.then_some(TOMBSTONE_RETENTION),
            has_retention: !self.is_compacted,
            ..TopicState::default()
        }
    }

    /// `key_number` selects the partition.
    pub(crate) fn append(
        &mut self,
        key_number: u64,
        key: String,
        payload: Option<String>,
        run: &mut RunContext,
    ) -> &TopicRecord {
        let partition = key_number as u32 % PARTITIONS;
        let timestamp = run.now - Span::seconds(run.random.between(0, 100));
        let end = self.ends.entry(partition).or_default();
        let place = (partition, *end);
        *end += 1 + run.random.below(2);
        self.records.entry(place).or_insert(TopicRecord { key, payload, timestamp, appended: run.now })
    }

    /// Sometimes removes records. `loaded` is the position of the table log.
    pub(crate) fn clean(&mut self, loaded: SourcePosition, run: &mut RunContext) {
        let read = match loaded {
            SourcePosition::Topic { next, .. } => next,
            SourcePosition::Unknown | SourcePosition::Files(_) | SourcePosition::Parent(_) => TopicOffsets::new(),
        };
        if self.is_compacted && run.random.chance(200) && self.compact(run.now, &read) {
            run.mark("lost_tombstones");
        }
        // No loader could know a record that retention deletes unread.
        if !self.is_compacted && run.random.chance(10) {
            self.delete_before(&read);
        }
    }

    /// Returns whether a tombstone was dropped that a reader at `read` has not seen.
    fn compact(&mut self, now: Timestamp, read: &TopicOffsets) -> bool {
        let last: BTreeMap<String, (u32, Offset)> = self.records.iter().map(|(at, it)| (it.key.clone(), *at)).collect();
        self.records.retain(|at, record| last[&record.key] == *at);
        let is_expired = |_: &_, it: &mut TopicRecord| it.payload.is_none() && now - it.appended > TOMBSTONE_RETENTION;
        let dropped: Vec<_> = self.records.extract_if(.., is_expired).collect();
        dropped.iter().any(|((partition, offset), _)| read.get(partition).is_some_and(|next| next <= offset))
    }

    fn delete_before(&mut self, offsets: &TopicOffsets) {
        self.earliest.extend(offsets);
        self.records.retain(|(partition, offset), _| *offset >= self.earliest[partition]);
    }
}
