//! Counts the events of each key of a view in the newest records of its source, for the `ListKeys` call.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use featuregrid_actors::decode::RecordDecoder;
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;

use super::tail::TailCollector;
use crate::past::PastRecord;

/// The number of records to read, which is enough to find a key with a hundredth of the events.
const RECORDS: u64 = 2000;
/// The minimum number of offsets to read per partition, because the last ones may be transaction markers.
const DEPTH_MIN: u64 = 10;
/// The maximum number of keys to count; further keys are left out. Only records that `explode` into many events can
/// reach the limit.
const KEYS_MAX: usize = 20_000;

pub(super) struct KeyTally {
    view: usize,
    records: u64,
    keys: BTreeMap<Vec<u8>, KeyEvents>,
}

struct KeyEvents {
    count: u64,
    newest: Timestamp,
}

impl KeyTally {
    pub(super) fn of_view(view: usize) -> Self {
        Self { view, records: 0, keys: BTreeMap::new() }
    }

    pub(super) fn into_reply(self, plan: &Plan, limit: usize) -> v1::ListKeysResponse {
        let keys = self.keys.iter().map(|(key, events)| v1::RecentKey {
            keys: named_parts(&plan.views[self.view], key),
            events: events.count,
            newest_event_micros: events.newest.0,
        });
        let mut keys: Vec<_> = keys.collect();

        keys.sort_by_key(|key| Reverse(key.newest_event_micros));
        let recent = keys.iter().take(limit).cloned().collect();

        keys.sort_by_key(|key| Reverse(key.events));
        keys.truncate(limit);
        v1::ListKeysResponse { recent, busy: keys, records_read: self.records }
    }
}

impl TailCollector for KeyTally {
    fn depth(&self, partitions: u64) -> u64 {
        RECORDS.div_ceil(partitions).max(DEPTH_MIN)
    }

    fn take(
        &mut self,
        record: &PastRecord<'_>,
        decoder: &mut RecordDecoder,
        schemas: &SharedSchemas,
    ) -> anyhow::Result<()> {
        record.decode(decoder, schemas, |_| {})?;
        // `cut` takes the rows that the record has produced, for all views.
        let Some(chunk) = decoder.cut() else { return Ok(()) };
        self.records += 1;

        let is_deletion = record.raw().is_some_and(|raw| raw.payload.is_none());
        for row in chunk.rows.iter().filter(|row| usize::from(row.head.view) == self.view) {
            if is_deletion {
                self.keys.remove(row.key);
            } else if let Some(events) = self.keys.get_mut(row.key) {
                *events = KeyEvents { count: events.count + 1, newest: events.newest.max(row.head.ts) };
            } else if self.keys.len() < KEYS_MAX {
                self.keys.insert(row.key.to_vec(), KeyEvents { count: 1, newest: row.head.ts });
            }
        }
        Ok(())
    }
}

/// The parts of an encoded key, by the names of the view's join keys.
pub(super) fn named_parts(view: &ViewPlan, key: &[u8]) -> HashMap<String, String> {
    view.keys.iter().map(|(name, _)| name.clone()).zip(key::parts(key)).collect()
}
