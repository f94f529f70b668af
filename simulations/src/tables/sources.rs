//! A topic with compaction or with retention, and a folder of dated exports. Every value is higher than all before it.

use std::collections::BTreeMap;

use featuregrid_actors::listing::SourceFile;
use featuregrid_actors::tables::{TopicOffsets, TopicState};
use featuregrid_protocol::ids::{Offset, TopicId};
use featuregrid_protocol::time::{Span, Timestamp};
use serde_json::json;

use crate::random::RandomStream;

pub(super) const USERS: u64 = 16;
const PARTITIONS: u32 = 2;
const TOMBSTONE_RETENTION: Span = Span::seconds(200);
/// The interval between the timestamps of two exports.
const PERIOD: Span = Span::seconds(100);

#[derive(Clone, Debug)]
pub(super) struct TopicRecord {
    pub(super) user: String,
    pub(super) payload: Option<String>,
    /// By the clock of its producer.
    pub(super) timestamp: Timestamp,
    appended: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct SimTopic {
    /// Otherwise it has retention.
    pub(super) is_compacted: bool,
    pub(super) records: BTreeMap<(u32, Offset), TopicRecord>,
    pub(super) earliest: TopicOffsets,
    ends: TopicOffsets,
    /// What the producers mean.
    pub(super) rows: BTreeMap<String, i64>,
}

impl SimTopic {
    pub(super) fn new(is_compacted: bool) -> Self {
        let start: TopicOffsets = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        Self { is_compacted, earliest: start.clone(), ends: start, ..Self::default() }
    }

    pub(super) fn state(&self) -> TopicState {
        TopicState {
            id: TopicId::default(),
            ends: self.ends.clone(),
            tombstone_retention: self.is_compacted.then_some(TOMBSTONE_RETENTION),
            has_retention: !self.is_compacted,
        }
    }

    /// Users with high numbers change rarely.
    pub(super) fn produce(&mut self, value: i64, now: Timestamp, random: &mut RandomStream) {
        let number = random.below(USERS).min(random.below(USERS));
        let user = format!("u{number}");
        let payload = match random.below(10) {
            0 | 1 => self.rows.remove(&user).and(None),
            // Compaction would take it for the last record, and the good one before it might never be seen.
            2 if !self.is_compacted => Some(json!({ "v": "bad" })),
            _ => {
                self.rows.insert(user.clone(), value);
                Some(json!({ "v": value }))
            }
        };
        let partition = number as u32 % PARTITIONS;
        let end = self.ends.entry(partition).or_default();
        let timestamp = now - Span::seconds(random.between(0, 100));
        let record = TopicRecord { user, payload: payload.map(|json| json.to_string()), timestamp, appended: now };
        self.records.insert((partition, *end), record);
        *end += 1 + random.below(2);
    }

    /// Returns whether a tombstone was dropped that a reader at `read` has not seen.
    pub(super) fn compact(&mut self, now: Timestamp, read: &TopicOffsets) -> bool {
        let last: BTreeMap<String, (u32, Offset)> =
            self.records.iter().map(|(at, it)| (it.user.clone(), *at)).collect();
        self.records.retain(|at, record| last[&record.user] == *at);
        let is_expired = |_: &_, it: &mut TopicRecord| it.payload.is_none() && now - it.appended > TOMBSTONE_RETENTION;
        let dropped: Vec<_> = self.records.extract_if(.., is_expired).collect();
        dropped.iter().any(|((partition, offset), _)| read.get(partition).is_some_and(|next| next <= offset))
    }

    pub(super) fn delete_before(&mut self, offsets: &TopicOffsets) {
        self.earliest.extend(offsets);
        self.records.retain(|(partition, offset), _| *offset >= self.earliest[partition]);
    }
}

/// One file for each timestamp.
#[derive(Debug, Default)]
pub(super) struct SimExports(pub(super) BTreeMap<Timestamp, (SourceFile, i64)>);

impl SimExports {
    /// Writes the file of this period, or one of the last periods again.
    pub(super) fn export(&mut self, value: i64, now: Timestamp, random: &mut RandomStream) {
        let timestamp = now.floor(PERIOD) - Span(PERIOD.0 * random.between(0, 5).min(random.between(0, 5)));
        let file = SourceFile { name: timestamp.to_string(), bytes: 1, modified: now, etag: value.to_string() };
        self.0.insert(timestamp, (file, value));
        self.0 = self.0.split_off(&(now - Span(PERIOD.0 * 8)));
    }

    /// The users of a file. Each is in two of three.
    pub(super) fn users(timestamp: Timestamp) -> impl Iterator<Item = String> {
        let period = (timestamp.0 / PERIOD.0).unsigned_abs();
        (0..USERS).filter(move |number| !(number + period).is_multiple_of(3)).map(|number| format!("u{number}"))
    }
}
