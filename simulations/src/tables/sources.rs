//! The producers of a topic, and a folder of dated exports. Every value is higher than all before it.

use std::collections::BTreeMap;

use featuregrid_actors::listing::SourceFile;
use featuregrid_protocol::time::{Span, Timestamp};
use serde_json::json;

use crate::loaders::{RunContext, SimTopic};
use crate::random::RandomStream;

pub(super) const USERS: u64 = 16;
/// The interval between the timestamps of two exports.
const PERIOD: Span = Span::seconds(100);

/// The rows that the producers mean, by user.
#[derive(Debug, Default)]
pub(super) struct SimProfiles(pub(super) BTreeMap<String, i64>);

impl SimProfiles {
    /// Users with high numbers change rarely.
    pub(super) fn produce(&mut self, topic: &mut SimTopic, value: i64, run: &mut RunContext) {
        let number = run.random.below(USERS).min(run.random.below(USERS));
        let user = format!("u{number}");
        let payload = match run.random.below(10) {
            0 | 1 => self.0.remove(&user).and(None),
            // Compaction would take it for the last record, and the good one before it might never be seen.
            2 if !topic.is_compacted => Some(json!({ "v": "bad" })),
            _ => {
                self.0.insert(user.clone(), value);
                Some(json!({ "v": value }))
            }
        };
        topic.append(number, user, payload.map(|json| json.to_string()), run);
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
