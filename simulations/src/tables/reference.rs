//! What a table must answer, from all records of its table log. It shares no code with the product.

use std::collections::BTreeMap;

use featuregrid_actors::decode::RecordHeaders;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::key;
use featuregrid_protocol::table_log::{TableRecord, TableSegment};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::loaders::header;

/// As in the definitions.
pub(super) const KEEP: Span = Span::seconds(60);
pub(super) const DELAY: Span = Span::seconds(10);
pub(super) const TTL: Span = Span::seconds(300);

#[derive(Clone, Copy, Debug)]
pub(super) struct ReferenceVersion {
    pub(super) time: Timestamp,
    offset: Offset,
    /// `None` for a deletion.
    pub(super) value: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct ReferenceTable {
    pub(super) segments: Vec<TableSegment>,
    /// By user, in the order of the log.
    versions: BTreeMap<String, Vec<ReferenceVersion>>,
}

impl ReferenceTable {
    /// The error describes a row of an undated table that is older than one before it.
    pub(super) fn append(&mut self, segment: &TableSegment) -> Result<(), String> {
        // A first load copies old versions too, and repeats them after an interruption. No read can see that.
        let is_readable = self.segments.last().is_some_and(|last| last.head.cursor.first_load.is_some());
        self.segments.push(segment.clone());
        for (offset, record) in (segment.head.first..).zip(&segment.records) {
            let Some((user, dated, value)) = parse(record) else { continue };
            let time = dated.or_else(|| Timestamp::parse(&text(header(record, RecordHeaders::FIRST_TIMESTAMP)?)).ok());
            let versions = self.versions.entry(user).or_default();
            if is_readable
                && let Some(newer) = versions.iter().find(|it| dated.is_none() && value.is_some() && it.value > value)
            {
                return Err(format!("offset {offset} has {value:?}, after {:?} at {}", newer.value, newer.offset));
            }
            versions.push(ReferenceVersion { time: time.unwrap_or(segment.head.load_time), offset, value });
        }
        Ok(())
    }

    pub(super) fn erase(&mut self, user: &str) {
        self.versions.remove(user);
    }

    /// The versions of a user before `end`.
    pub(super) fn versions(&self, user: &str, end: Offset) -> impl Iterator<Item = &ReferenceVersion> {
        self.versions.get(user).into_iter().flatten().filter(move |version| version.offset < end)
    }

    pub(super) fn in_force(&self, user: &str, end: Offset, time: Timestamp) -> Option<&ReferenceVersion> {
        self.versions(user, end).filter(|it| it.time <= time).max_by_key(|it| (it.time, it.offset))
    }
}

pub(super) fn has_user(record: &TableRecord, user: &str) -> bool {
    record.key.as_deref() == Some(user.as_bytes()) || parse(record).is_some_and(|(own, ..)| own == user)
}

/// The user, the time from which a dated row counts, and the value. `None` for a dead letter.
fn parse(record: &TableRecord) -> Option<(String, Option<Timestamp>, Option<i64>)> {
    let Some(payload) = &record.payload else {
        let missing = header(record, RecordHeaders::ROW_KEY).map(|key| key::parts(key).concat());
        return Some((missing.or(record.key.as_deref().map(text))?, None, None));
    };
    let row: serde_json::Value = serde_json::from_slice(payload).ok()?;
    let user = row["user"].as_str().map(str::to_owned).or(record.key.as_deref().map(text))?;
    let dated = row["ts"].as_str().and_then(|ts| Timestamp::parse(ts).ok()).map(|ts| ts + DELAY);
    Some((user, dated, Some(row["v"].as_i64()?)))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
