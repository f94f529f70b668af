//! Reads a whole topic, compares it with its table, and decides what happens to the rows that the topic lacks.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::BTreeMap;

use featuregrid_protocol::diagnostics::quotation::QuotingMessage;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::LostRows;
use featuregrid_protocol::table_log::{LoadReport, SourcePosition, TopicLedger};
use featuregrid_protocol::time::{TimeRange, Timestamp};

use super::carry_forward::{TopicPartitions, carry_forward};
use super::compare::{ComparisonRules, CopiedVersions};
use super::ports::{LoadError, LoaderPorts, RecordSort, TopicFingerprints, TopicOffsets, TopicState};
use super::spool::{CarriedValues, RowEffect, SpooledRecord};
use super::topic::{TopicCursor, warnings};
use super::topic_changes::{self, OrphanRule};
use super::topic_decoder::TopicDecoder;
use super::{LoadMode, TableLoader, table_of};

/// The limit on the passes of a comparison. Compaction may replace a record by one beyond the end that a pass started
/// with, so the next pass reads the new records.
const READINGS_MAX: usize = 3;

/// What reading a whole topic has shown, apart from its rows.
struct TopicReading {
    topic: TopicState,
    /// The first offset of each partition.
    earliest: TopicOffsets,
    end: TopicCursor,
    records: u64,
    /// Whether a record takes values from the previous version of its row.
    lacks_values: bool,
    /// The timestamp of the first record of each partition.
    first_times: BTreeMap<u32, Timestamp>,
    decoder: TopicDecoder,
}

impl TopicReading {
    /// Whether neither compaction nor retention has removed a record. A transaction marker counts as a removed one.
    fn has_every_offset(&self) -> bool {
        self.records == self.end.next.values().sum::<u64>()
    }

    fn partitions(&self) -> TopicPartitions {
        match self.topic.ends.len() {
            1 => TopicPartitions::One,
            _ if self.has_every_offset() => TopicPartitions::Whole,
            _ => TopicPartitions::WithGaps,
        }
    }

    fn has_lost_records(&self) -> bool {
        self.topic.has_retention && self.earliest.values().any(|earliest| *earliest > 0)
    }

    /// The timestamp of a partition's first record, or the time of the reading if that is earlier.
    fn start_time(&self, partition: u32) -> Timestamp {
        self.first_times.get(&partition).map_or(self.end.at_end, |time| self.end.at_end.min(*time))
    }
}

impl TableLoader {
    /// Compares the whole topic with the table, except for the keys that have records after `resume_from`. These keys
    /// are loaded by following the topic afterwards, so that each version gets its own time (trace T21 in
    /// `docs/internals/protocols.md`).
    pub(super) fn compare_topic(
        &mut self,
        ports: &impl LoaderPorts,
        mode: LoadMode,
        resume_from: Option<&TopicCursor>,
    ) -> Result<(), LoadError> {
        let mut rows = ports.sort()?;
        let mut reading = self.read_whole_topic(ports, resume_from, &mut rows)?;
        if reading.lacks_values {
            let partitions = reading.partitions();
            rows = carry_forward(ports, &mut reading.decoder.versions, rows, partitions)?;
        }

        let rules = self.comparison_rules(&reading, mode);
        let mut comparison = self.compare(ports, rows, None, rules)?;
        if let Some(why) = self.rejected_rows_problem(&comparison.report) {
            let first_problem = reading.decoder.versions.first_problem.unwrap_or_default().after("; the first: ");
            return Err(LoadError::Refused(
                QuotingMessage::new(&why, &first_problem).context(self.source_plan().origin()),
            ));
        }

        // A source with `row_key` that is added again keeps the rows that only its history has.
        let drops_rows = self.starts_over() && !self.source_plan().has_row_key();
        let deletes_missing_rows = mode == LoadMode::Accept || drops_rows || enabled(Mutation::T17RetentionDeletes);
        // `missing` counts the rows that the table has and the topic lacks. They stay if retention may have removed
        // them from the topic, or if a snapshot may still bring them. Zeroing the count prevents their deletion.
        let retained_rows = (reading.has_lost_records() && !deletes_missing_rows).then_some(comparison.missing);
        let mut awaited_snapshot = None;
        if retained_rows.is_none() && !deletes_missing_rows && !self.starts_over() {
            awaited_snapshot =
                topic_changes::snapshot_after(&self.head.cursor.ledger.topic, comparison.missing, ports.now());
        }
        if retained_rows.is_some() || awaited_snapshot.is_some() {
            comparison.missing = 0;
        }

        let warnings = warnings(&comparison.report);
        let mut topic_ledger =
            TopicLedger { awaited_snapshot, orphans: comparison.orphans, ..self.ledger_after(&reading, rules) };
        if self.has_topic_ledger() {
            topic_ledger.rejected_keys = std::mem::take(&mut comparison.rejected_keys);
        }
        // The differences precede the records that are followed next.
        comparison.since = resume_from.map(|from| from.at_end.min(reading.end.at_end).max(self.newest_version()));
        // Without a position to resume from, nothing tells when the differences arose.
        let has_differences = comparison.report.changed + comparison.report.deleted + comparison.missing > 0;
        let has_missed_changes = resume_from.is_none() && self.continues_rows() && has_differences;
        if (has_missed_changes || self.is_being_added_again()) && self.has_topic_ledger() {
            let now = ports.now().max(self.head.load_time);
            topic_ledger.unfollowed.add(TimeRange { oldest: self.head.load_time, newest: now });
            comparison.since = Some(now);
        }

        let mut writer = self.write_comparison(ports, comparison, mode)?;
        let TopicCursor { next, last, at_end } = resume_from.cloned().unwrap_or(reading.end);
        writer.cursor.position = SourcePosition::Topic { id: reading.topic.id, next, last, at_end };
        writer.cursor.retained_rows = retained_rows;
        writer.cursor.ledger.stale_rows = 0;
        writer.cursor.ledger.warnings = warnings;
        writer.cursor.ledger.topic = topic_ledger;
        writer.finish()
    }

    /// Whether the table was removed, and continues the log that it had before.
    fn is_being_added_again(&self) -> bool {
        let is_being_added = self.is_awaited() && self.staging.is_some_and(|staging| !staging.is_served);
        is_being_added && self.head.cursor.first_load.is_some()
    }

    /// Reads all records into `rows`, a sort by key.
    fn read_whole_topic(
        &self,
        ports: &impl LoaderPorts,
        resume_from: Option<&TopicCursor>,
        rows: &mut impl RecordSort,
    ) -> Result<TopicReading, LoadError> {
        let at_end = ports.now();
        let earliest = ports.earliest_offsets()?;
        let topic = ports.topic()?;
        let ledger = &self.head.cursor.ledger.topic;
        if ledger.id.is_some_and(|noted| noted != topic.id) {
            // The topic was replaced since this load began.
            return Err(LoadError::RecordsLost);
        }

        let mut decoder = TopicDecoder::new(&self.plan, self.source, topic.id, at_end);
        let mut next = earliest.clone();
        let mut last = TopicFingerprints::new();
        let mut records = 0;
        let mut lacks_values = false;
        let mut first_times = BTreeMap::new();
        // Each pass continues where the previous one ended.
        for _ in 0..READINGS_MAX {
            let TopicState { id, ends, .. } = ports.topic()?;
            if id != topic.id || !ends.keys().eq(next.keys()) {
                return Err(LoadError::RecordsLost);
            }
            if ends == next {
                break;
            }
            ports.read_topic(&next, &last.clone(), &ends, &mut |partition, record| {
                records += 1;
                first_times.entry(partition).or_insert(record.log_timestamp);
                last.extend(record.fingerprint(self.source_plan().level).map(|fingerprint| (partition, fingerprint)));

                let precedes =
                    |offsets: &TopicOffsets| offsets.get(&partition).is_some_and(|next| record.offset < *next);
                let will_be_followed = resume_from.is_some_and(|cursor| !precedes(&cursor.next));
                for mut row in decoder.decode(ports, partition, record)? {
                    lacks_values |= row.carried == CarriedValues::Lacking;
                    if will_be_followed && row.effect == RowEffect::Nothing && row.carried == CarriedValues::NotNeeded {
                        // Following this rejected record will not change its row, so the key must still be compared.
                        continue;
                    }
                    // The origin is the partition, or a marker that makes the comparison skip this key.
                    row.origin = if will_be_followed { SpooledRecord::FOLLOWED_NEXT } else { partition };
                    row.time = record.log_timestamp;
                    row.was_read = precedes(&ledger.read);
                    rows.push(row.key_order(), &row.to_bytes())?;
                }
                Ok(())
            })?;
            next = ends;
        }
        Ok(TopicReading {
            topic,
            earliest,
            end: TopicCursor { next, last, at_end },
            records,
            lacks_values,
            first_times,
            decoder,
        })
    }

    fn comparison_rules(&self, reading: &TopicReading, mode: LoadMode) -> ComparisonRules {
        let source = self.source_plan();
        let has_version_times = !source.has_row_key() && table_of(source).dated.is_none();
        let versions = if !(self.has_topic_ledger() && self.dates_back() && has_version_times) {
            CopiedVersions::Last
        } else if self.head.end == 0 || reading.has_every_offset() {
            CopiedVersions::All
        } else {
            CopiedVersions::AllAndPresent
        };

        let orphans = match topic_changes::orphan_rule(&self.head.cursor.ledger.topic, &reading.topic) {
            OrphanRule::Skip if mode == LoadMode::Accept => OrphanRule::LoadAndCount,
            rule => rule,
        };
        ComparisonRules { prunes: self.starts_over(), versions, orphans }
    }

    /// The topic's ledger, with the versions and records that `reading` has shown to be unavailable.
    fn ledger_after(&self, reading: &TopicReading, rules: ComparisonRules) -> TopicLedger {
        let mut ledger = TopicLedger { may_lack_read_rows: false, ..self.head.cursor.ledger.topic.clone() };
        if !self.has_topic_ledger() {
            return ledger;
        }

        if reading.decoder.has_implied_deletes {
            ledger.key_changes.note(&reading.end.next);
        }
        if rules.versions == CopiedVersions::All && reading.has_every_offset() {
            ledger.versions_from = reading.first_times.keys().map(|partition| reading.start_time(*partition)).min();
        }
        if reading.topic.has_retention {
            for partition in topic_changes::partitions_with_unread_losses(&ledger, &reading.earliest) {
                ledger.newest_lost = ledger.newest_lost.max(Some(self.newest_lost(reading.start_time(partition))));
            }
        }
        ledger
    }

    /// The bound [`LostRows::newest`] for a partition whose first remaining record has the timestamp `start`.
    pub(super) fn newest_lost(&self, start: Timestamp) -> Timestamp {
        let source = self.source_plan();
        let newest = if source.has_own_times() { start + source.max_skew } else { start };
        let is_first_load = self.head.cursor.first_load.is_none();
        if is_first_load { LostRows::before_first_load(source, newest).newest } else { newest }
    }

    /// Why a comparison must be refused for its rejected rows, if it must.
    fn rejected_rows_problem(&self, report: &LoadReport) -> Option<String> {
        // Only `apply` is refused. Rejected records stay in the topic, and would block every later comparison.
        if !self.is_awaited() {
            return None;
        }

        let LoadReport { loaded, changed, rejected, .. } = *report;
        let source = self.source_plan();
        if source.row_key().is_some() {
            // A source that was removed from the definitions and is now added again is never refused.
            let is_new = !source.past.was_removed;
            return (is_new && changed == 0 && rejected > 0)
                .then(|| format!("none of its {rejected} rows can be used; correct the definitions"));
        }

        let allowed = table_of(source).max_rejected;
        let changes_served_table = self.staging.is_some_and(|staging| staging.is_served);
        (changes_served_table && !allowed.allows(rejected, loaded + rejected)).then(|| format!(
            "{rejected} of the {} rows are rejected, and `max_rejected` is {allowed}; correct the definitions, or raise that share",
            loaded + rejected
        ))
    }
}
