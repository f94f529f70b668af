//! Checks the loads from before the upgrade for missed changes (`docs/internals/protocols.md`, section T, rule R16).
//!
//! A loader without a ledger has not recorded when it missed records of its topic. But the table log shows when it was
//! away or had to compare, and the topic shows whether it has lost records or is newer than the table.

use std::ops::ControlFlow;

use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::table_log::FirstLoad;
use featuregrid_protocol::time::{Span, TimePeriods, TimeRange, Timestamp};

use super::TableLoader;
use super::offset_gaps::{ABSENCE_ALLOWED, BEFORE_COMPACTION};
use super::ports::{LoadError, LoaderPorts, TopicOffsets, TopicState};
use crate::decode::{RawRecord, RecordHeaders};

/// The check delays the next load, so it reads at most this many records of the table log, and as many of the topic.
const CHECKED_RECORDS_MAX: u64 = 20_000_000;

impl TableLoader {
    /// Starts the topic's ledger with what a loader without one may have missed. Does nothing in any later load.
    pub(super) fn check_earlier_loads(
        &mut self,
        ports: &impl LoaderPorts,
        topic: &TopicState,
    ) -> Result<(), LoadError> {
        let cursor = &self.head.cursor;
        let Some(first_load) = cursor.first_load.filter(|_| cursor.ledger.topic.id.is_none()) else { return Ok(()) };

        let earliest = ports.earliest_offsets()?;
        let starts = partition_starts(ports, topic, &earliest)?;
        let newest_lost = self.loss_to_retention(topic, &earliest, &starts, ports.now());

        let loads = self.read_loads(ports, topic, first_load)?;
        let was_compacted = loads.absences.last().is_some() && was_compacted(ports, topic, &earliest)?;
        let unfollowed = loads.unfollowed(was_compacted, topic_start(topic, &starts, ports.now()));

        if newest_lost.is_some() || unfollowed.last().is_some() {
            let ledger = &mut self.head.cursor.ledger.topic;
            ledger.newest_lost = newest_lost;
            ledger.unfollowed = unfollowed;
            // A comparison stores the ledger even if the topic has no new record.
            self.require_comparison();
        }
        Ok(())
    }

    /// All records that retention has deleted count as lost, because nothing tells whether they were read.
    fn loss_to_retention(
        &self,
        topic: &TopicState,
        earliest: &TopicOffsets,
        starts: &[PartitionStart],
        now: Timestamp,
    ) -> Option<Timestamp> {
        let has_seen_loss = self.head.cursor.retained_rows.is_some();
        if !topic.has_retention && !has_seen_loss {
            return None;
        }

        let trimmed = starts.iter().filter(|start| earliest[&start.partition] > 0);
        let newest_start = trimmed.map(|start| start.record.map_or(now, |first| first.log_timestamp.min(now))).max();
        // The topic may have been created again since, and then it does not tell the time of the loss.
        let start = newest_start.or(has_seen_loss.then_some(self.head.load_time))?;
        Some(self.newest_lost(start))
    }

    fn read_loads(
        &self,
        ports: &impl LoaderPorts,
        topic: &TopicState,
        first_load: FirstLoad,
    ) -> Result<EarlierLoads, LoadError> {
        let first_checked = first_load.end.max(self.head.end.saturating_sub(CHECKED_RECORDS_MAX));
        let mut loads = EarlierLoads::after(first_load, topic.tombstone_retention);
        let mut is_after_unchecked = first_checked > first_load.end;
        let lost = ports.read_log(first_checked..self.head.end, &mut |place, record| {
            loads.add(place, RecordHeaders::new(&record.headers).first_timestamp());
            if std::mem::take(&mut is_after_unchecked) {
                loads.doubt_all();
            }
            Ok(())
        })?;

        loads.begin_load(self.head.end, self.head.load_time);
        if lost.is_some() || is_after_unchecked {
            loads.doubt_all();
        }
        Ok(loads)
    }
}

/// What the records of a table log show about its loads after the first.
#[derive(Debug)]
struct EarlierLoads {
    first_load: FirstLoad,
    /// After an absence of this length, the loader may have compared instead of following.
    long_absence: Span,
    /// The time of the current load, and the start of the period that it covers.
    current: TimeRange,
    /// The offset at which the next load begins if the current one has no further record.
    end: Offset,
    /// When the table got its first record.
    oldest_load: Option<Timestamp>,
    /// Changes may have been missed at any time until this one.
    doubtful_until: Option<Timestamp>,
    /// The periods in which the loader was away for long enough that compaction could remove records.
    absences: TimePeriods,
}

impl EarlierLoads {
    fn after(first_load: FirstLoad, tombstone_retention: Option<Span>) -> Self {
        // The last offset of a load has no record.
        let has_records = first_load.end > 1;
        Self {
            first_load,
            long_absence: tombstone_retention.map_or(ABSENCE_ALLOWED, |time| Span(time.0 / 2).min(ABSENCE_ALLOWED)),
            current: TimeRange::at(first_load.time),
            end: first_load.end,
            oldest_load: has_records.then_some(first_load.time),
            doubtful_until: None,
            absences: TimePeriods::default(),
        }
    }

    /// Adds the next record. `version` is the time from which it is valid, if the loader knew that.
    fn add(&mut self, place: RecordPlace, version: Option<Timestamp>) {
        self.begin_load(place.offset, place.log_timestamp);
        self.end = place.offset + 2;
        self.oldest_load.get_or_insert(place.log_timestamp);
        match version {
            // A comparison has found a difference, which can be of any age.
            None => self.doubt_all(),
            Some(version) if place.log_timestamp - version > BEFORE_COMPACTION => self.note_absence(),
            Some(_) => {}
        }
    }

    /// Does nothing if `time` is that of the current load.
    fn begin_load(&mut self, offset: Offset, time: Timestamp) {
        if time <= self.current.newest {
            return;
        }
        self.current = TimeRange { oldest: self.current.newest, newest: time };
        // A comparison without differences leaves only an unused offset. A row may have changed and changed back.
        let may_have_compared = offset > self.end;
        if may_have_compared && time - self.current.oldest > self.long_absence {
            self.note_absence();
        }
    }

    fn note_absence(&mut self) {
        if !self.absences.contains(self.current.newest) {
            self.absences.add(self.current);
        }
    }

    /// Doubts the whole time up to the current load.
    fn doubt_all(&mut self) {
        self.doubtful_until = Some(self.current.newest);
    }

    /// The periods in which changes may have been missed. A topic that starts after the table's oldest load has
    /// replaced another one, and so tells nothing about the time before its start.
    fn unfollowed(&self, was_compacted: bool, topic_start: Option<Timestamp>) -> TimePeriods {
        let replaced_at = topic_start.filter(|start| self.oldest_load.is_some_and(|oldest| oldest < *start));
        let mut periods = TimePeriods::default();
        if let Some(newest) = self.doubtful_until.max(replaced_at) {
            periods.add(TimeRange { oldest: self.first_load.time, newest });
        }
        if was_compacted {
            self.absences.iter().for_each(|absence| periods.add(absence));
        }
        periods
    }
}

#[derive(Clone, Copy, Debug)]
struct PartitionStart {
    partition: u32,
    /// The first record, if the partition has one.
    record: Option<RecordPlace>,
}

fn partition_starts(
    ports: &impl LoaderPorts,
    topic: &TopicState,
    earliest: &TopicOffsets,
) -> Result<Vec<PartitionStart>, LoadError> {
    let mut starts = Vec::new();
    for (&partition, &offset) in earliest.iter().filter(|(partition, _)| topic.ends.contains_key(partition)) {
        let record = search_topic(ports, topic, &[(partition, offset)].into(), |_, record| {
            ControlFlow::Break(RecordPlace { offset: record.offset, log_timestamp: record.log_timestamp, admit: false })
        })?;
        starts.push(PartitionStart { partition, record });
    }
    Ok(starts)
}

/// When the topic got its first record, or `now` if it never had any. `None` if that record is gone or has no time.
fn topic_start(topic: &TopicState, starts: &[PartitionStart], now: Timestamp) -> Option<Timestamp> {
    let mut oldest = now;
    for start in starts.iter().filter(|start| topic.ends[&start.partition] > 0) {
        let first = start.record.filter(|first| first.offset == 0 && first.log_timestamp != Timestamp::MAX)?;
        oldest = oldest.min(first.log_timestamp);
    }
    Some(oldest)
}

/// Whether compaction may have removed any record. A transaction marker looks like a removed record.
fn was_compacted(ports: &impl LoaderPorts, topic: &TopicState, earliest: &TopicOffsets) -> Result<bool, LoadError> {
    if topic.tombstone_retention.is_some() && earliest.values().any(|offset| *offset > 0) {
        return Ok(true);
    }

    let mut expected = earliest.clone();
    let mut records = 0;
    let found = search_topic(ports, topic, earliest, |partition, record| {
        records += 1;
        if expected.insert(partition, record.offset + 1) != Some(record.offset) {
            ControlFlow::Break(true)
        } else if records == CHECKED_RECORDS_MAX {
            ControlFlow::Break(topic.tombstone_retention.is_some())
        } else {
            ControlFlow::Continue(())
        }
    })?;
    Ok(found.unwrap_or(false))
}

/// Reads the partitions in `from` until `visit` returns a result.
fn search_topic<T>(
    ports: &impl LoaderPorts,
    topic: &TopicState,
    from: &TopicOffsets,
    mut visit: impl FnMut(u32, &RawRecord<'_>) -> ControlFlow<T>,
) -> Result<Option<T>, LoadError> {
    let mut found = None;
    let read = ports.read_topic(from, &[].into(), &topic.ends, &mut |partition, record| {
        found = visit(partition, record).break_value();
        // An error ends the reading of the topic.
        if found.is_some() { Err(LoadError::Interrupted) } else { Ok(()) }
    });
    if found.is_some() { Ok(found) } else { read.map(|()| None) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: i64) -> Timestamp {
        Timestamp(0) + Span::seconds(number)
    }

    /// A first load of nine records at second 100, followed by these records: offset, load time and version time.
    fn loads(records: &[(Offset, i64, Option<i64>)]) -> EarlierLoads {
        let mut loads = EarlierLoads::after(FirstLoad { end: 10, time: second(100) }, Some(Span::seconds(86_400)));
        for &(offset, load, version) in records {
            loads.add(RecordPlace { offset, log_timestamp: second(load), admit: false }, version.map(second));
        }
        loads
    }

    fn unfollowed(loads: &EarlierLoads, was_compacted: bool, topic_start: Option<i64>) -> Vec<[i64; 2]> {
        let periods = loads.unfollowed(was_compacted, topic_start.map(second));
        periods.iter().map(|period| [period.oldest, period.newest].map(|time| time.0 / 1_000_000)).collect()
    }

    #[test]
    fn loader_that_kept_up_has_missed_nothing() {
        let prompt = loads(&[(10, 200, Some(199)), (11, 200, Some(195)), (13, 9000, Some(9000))]);
        assert!(unfollowed(&prompt, true, Some(50)).is_empty());
    }

    #[test]
    fn difference_of_a_comparison_may_be_as_old_as_the_table() {
        let compared = loads(&[(10, 200, Some(200)), (12, 300, None), (14, 400, Some(400))]);
        assert_eq!(unfollowed(&compared, false, None), [[100, 300]]);
    }

    #[test]
    fn absence_counts_only_in_a_topic_that_was_compacted() {
        let away = loads(&[(10, 200, Some(200)), (12, 300, Some(250)), (14, 301, Some(290)), (16, 400, Some(400))]);
        assert_eq!(unfollowed(&away, true, None), [[200, 301]]);
        assert!(unfollowed(&away, false, None).is_empty());
    }

    #[test]
    fn long_absence_may_end_with_a_comparison_without_differences() {
        let ending_at = |time| {
            let mut loads = loads(&[(10, 200, Some(200))]);
            loads.begin_load(13, second(time));
            unfollowed(&loads, true, None)
        };
        assert_eq!([260, 261].map(ending_at), [vec![], vec![[200, 261]]]);
    }

    #[test]
    fn newer_topic_tells_nothing_about_the_time_before_it() {
        assert_eq!(unfollowed(&loads(&[]), false, Some(150)), [[100, 150]]);

        let mut empty_at_first = EarlierLoads::after(FirstLoad { end: 1, time: second(100) }, None);
        empty_at_first.add(RecordPlace { offset: 1, log_timestamp: second(151), admit: false }, Some(second(150)));
        assert!(unfollowed(&empty_at_first, false, Some(150)).is_empty());
    }
}
