//! Compares what a sink without conditions has delivered with the events of the reference implementation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_oracle::ReferenceEvent;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::sinks::{DeadLetterContent, SinkDeadLetter, SinkRecord};

/// The first event that is neither in a record nor in a dead letter.
#[must_use]
pub fn first_missing<'e>(
    sink: &SinkPlan,
    events: &'e [ReferenceEvent],
    records: &[Arc<SinkRecord>],
    dead: &[SinkDeadLetter],
) -> Option<&'e ReferenceEvent> {
    let mut by_key: BTreeMap<&[u8], Vec<&SinkRecord>> = BTreeMap::new();
    records.iter().for_each(|record| by_key.entry(&record.key).or_default().push(record));
    events.iter().filter(|event| event.offset >= sink.start.offsets.get(event.partition)).find(|event| {
        let place = Some(Position { partition: event.partition, offset: event.offset });
        let includes =
            |record: &&SinkRecord| record.at > event.ts && record.offsets.get(event.partition) > event.offset;
        let mut own = by_key.get(&event.key[..]).into_iter().flatten().copied();
        let end = sink.interval.map(|interval| event.ts.floor(interval.every) + interval.every);
        let is_delivered = match end {
            _ if sink.is_cache() => own.max_by_key(|record| (record.epoch, record.sequence)).iter().any(includes),
            Some(end) => own.any(|record| record.at == end && includes(&record)),
            None => own.any(|record| record.event == place && includes(&record)),
        };
        let is_dead = |dead: &SinkDeadLetter| match &dead.content {
            DeadLetterContent::Record(record) => record.event == place,
            DeadLetterContent::Events(partition, offsets) => {
                *partition == event.partition && offsets.contains(&event.offset)
            }
            DeadLetterContent::Intervals(times) => end.is_some_and(|end| times.start < end && end <= times.end),
        };
        !is_delivered && !dead.iter().any(is_dead)
    })
}

/// A repetition in a transactional sink, or a new record that follows a later one of its key, partition and epoch.
#[must_use]
pub fn first_disorder(sink: &SinkPlan, records: &[Arc<SinkRecord>]) -> Option<String> {
    let mut seen = BTreeSet::new();
    let mut last = BTreeMap::new();
    records.iter().find_map(|record| {
        if !seen.insert((&record.id, record.event)) {
            return sink.is_transactional().then(|| format!("{} has arrived twice", record.id));
        }
        // A record whose model failed is a dead letter, and may still get its prediction after a restart.
        let event = record.event.filter(|_| sink.model.is_none())?;
        let before = last.insert((&record.key, event.partition, record.epoch), event.offset)?;
        (before > event.offset).then(|| format!("{} has arrived after offset {before}", record.id))
    })
}
