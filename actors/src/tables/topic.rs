//! Loads a table from a topic, in one of two ways:
//!
//! - Normally the loader *follows* the topic, by copying the records after its saved position.
//! - If records or tombstones may have been missed, the loader *compares* the whole topic with the table.
//!
//! Each change of a row is a *version* with a time. An *undated* table has no time column, so the loader assigns these
//! times itself.
//!
//! When `apply` changes a table, the table is first loaded under the new definitions, which are not served yet. Such a
//! load is *staged*, and *awaited* by the backfill of the `apply`. If the table has a new source, the load *starts
//! over*.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::RecordFingerprint;
use featuregrid_protocol::table_log::{LoadReport, SourcePosition};
use featuregrid_protocol::time::{Span, TimeRange, Timestamp};

use super::offset_gaps::{ABSENCE_ALLOWED, GapLoss, LoaderAbsence};
use super::ports::{LoadError, LoaderPorts, TopicFingerprints, TopicOffsets, TopicState};
use super::time_order::PartitionMerge;
use super::topic_decoder::TopicDecoder;
use super::version_clock::{self, RecentVersions, USUAL_TRANSIT, VersionClock};
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader, table_of, topic_changes};
use crate::decode::{RawRecord, RecordHeaders};

/// The pause after a refused comparison.
const RETRY_AFTER: Span = Span::seconds(60);

/// The parts of [`SourcePosition::Topic`] from which a load continues.
#[derive(Clone)]
pub(super) struct TopicCursor {
    /// The next offset to read in each partition.
    pub(super) next: TopicOffsets,
    /// Fingerprints of the last records read, which reveal if the topic has replaced them.
    pub(super) last: TopicFingerprints,
    /// When the loader was last at the end of the topic.
    pub(super) at_end: Timestamp,
}

impl TopicCursor {
    /// Whether a partition ends with an offset that has no record, as the marker of a transaction does.
    fn ends_with_marker(&self) -> bool {
        let is_before_end = |(partition, last): (&u32, &RecordFingerprint)| {
            self.next.get(partition).is_some_and(|next| last.offset + 1 < *next)
        };
        self.last.iter().any(is_before_end)
    }
}

/// How following a topic has ended.
enum FollowOutcome {
    AtEnd,
    /// The loader has stopped before a gap that may have held tombstones. Lookups wait for the position after that gap,
    /// so they do not see the rows that a comparison then deletes.
    BeforeGap,
}

impl TableLoader {
    /// Follows the topic if that is safe, and otherwise compares it with the table.
    pub(super) fn load_topic(&mut self, ports: &impl LoaderPorts, mode: LoadMode) -> Result<(), LoadError> {
        let now = ports.now();
        let topic = ports.topic()?;
        if self.has_topic_ledger() {
            self.check_earlier_loads(ports, &topic)?;
            let cursor = &mut self.head.cursor;
            let position = if cursor.position == SourcePosition::Unknown { &self.followed } else { &cursor.position };
            topic_changes::note_topic(&mut cursor.ledger.topic, position, &topic);
        }

        if !mode.demands_comparison()
            && !topic_changes::is_recount_due(&self.head.cursor.ledger.topic, now)
            && let Some(from) = self.continuation(&self.head.cursor.position, &topic, now)
        {
            let result = self.follow(ports, &topic, &from, now);
            let may_have_missed_records = match &result {
                // Following may have taken so long that tombstones expired before they were read.
                Ok(FollowOutcome::AtEnd) => self.may_lack_tombstones(&topic, &from, ports.now()),
                Ok(FollowOutcome::BeforeGap) => return self.compare_and_resume(ports, mode, &topic, now),
                Err(error) => matches!(error, LoadError::RecordsLost),
            };
            if !may_have_missed_records {
                return result.map(drop);
            }
            // The topic may have replaced records that were read.
            self.head.cursor.ledger.topic.may_lack_read_rows |= result.is_err();
            self.head.cursor.position = SourcePosition::Unknown;
        }
        self.compare_and_resume(ports, mode, &topic, now)
    }

    /// Compares the topic with the table, and then follows the topic from the old position if that is still usable.
    ///
    /// For example, the loader has followed up to offset 100, and the topic ends at 120. The comparison skips the keys
    /// that have records from 100 on, and following then loads these records one by one.
    fn compare_and_resume(
        &mut self,
        ports: &impl LoaderPorts,
        mode: LoadMode,
        topic: &TopicState,
        now: Timestamp,
    ) -> Result<(), LoadError> {
        // If this comparison fails, the next load must compare too. The call moves the position to `self.followed`,
        // where following resumes afterwards if that is still possible.
        self.require_comparison();
        let resume_from = if self.continues_rows() { self.continuation(&self.followed, topic, now) } else { None };
        if resume_from.is_none() {
            self.followed = SourcePosition::Unknown;
        }

        // After a refused comparison, periodic loads in the same period return that refusal instead of comparing again.
        let period = now.floor(RETRY_AFTER).0 as u64;
        self.unless_refused(period, mode, |this| this.compare_topic(ports, mode, resume_from.as_ref()))?;
        self.followed = SourcePosition::Unknown;
        let Some(resume_from) = resume_from else { return Ok(()) };
        self.compared_absence = Some(resume_from.at_end);

        // The comparison has restored the old position, and `Requested` follows the topic from there.
        self.load_topic(ports, LoadMode::Requested)
    }

    /// Whether the next load builds on the rows of an earlier one.
    pub(super) fn continues_rows(&self) -> bool {
        self.head.cursor.first_load.is_some() && !self.starts_over()
    }

    /// The cursor from which to follow the topic, or `None` if `position` is unusable and a comparison is needed.
    fn continuation(&self, position: &SourcePosition, topic: &TopicState, now: Timestamp) -> Option<TopicCursor> {
        let SourcePosition::Topic { id, next, last, at_end } = position.clone() else { return None };
        let is_within = topic.reaches(&next);
        let from = TopicCursor { next, last, at_end };
        (id == topic.id && is_within && !self.may_lack_tombstones(topic, &from, now)).then_some(from)
    }

    /// Whether compaction may have removed a tombstone that was written since the loader was at the end (trace T2 in
    /// `docs/internals/protocols.md`).
    fn may_lack_tombstones(&self, topic: &TopicState, from: &TopicCursor, now: Timestamp) -> bool {
        let Some(retention) = topic.tombstone_retention else { return false };
        let least = if self.is_running { ABSENCE_ALLOWED } else { Span(0) };
        // Half of the retention leaves a safety margin.
        let safe_absence = least.max(Span(retention.0 / 2));
        from.next != topic.ends && now - from.at_end > safe_absence && !enabled(Mutation::T2NeverCompares)
    }

    /// An upper bound on the times of the versions that an undated table has.
    pub(super) fn newest_version(&self) -> Timestamp {
        self.head.cursor.ledger.versions.newest.unwrap_or(self.head.load_time)
    }

    /// The clock that assigns times to the versions of an undated table, for the records after `from`.
    fn version_clock(&mut self, from: &TopicCursor, now: Timestamp) -> VersionClock {
        let versions = match self.recent_versions.take() {
            // Otherwise a comparison or an erasure has added versions since.
            Some((log_end, versions)) if log_end == self.head.end => versions,
            _ => RecentVersions::up_to(self.newest_version()),
        };
        let transit = if self.has_topic_ledger() { USUAL_TRANSIT } else { Span(0) };
        VersionClock::new(versions, from.at_end, transit, now)
    }

    /// Loads the records between `from` and the end of the topic.
    fn follow(
        &mut self,
        ports: &impl LoaderPorts,
        TopicState { id, ends, tombstone_retention, .. }: &TopicState,
        from: &TopicCursor,
        now: Timestamp,
    ) -> Result<FollowOutcome, LoadError> {
        let mut clock = self.version_clock(from, ports.now());
        let TopicCursor { next: saved_offsets, mut last, at_end } = from.clone();
        let plan = Arc::clone(&self.plan);
        let source = self.source;
        // The decoder is created lazily, because most loads find no record.
        let mut decoder = None;
        let is_undated = table_of(self.source_plan()).dated.is_none();
        let has_topic_ledger = self.has_topic_ledger();
        let absence = self.absence(from, tombstone_retention.is_some(), now);
        let has_compared = self.compared_absence == Some(at_end);
        let must_compare = has_topic_ledger && !has_compared && !enabled(Mutation::T2NeverCompares);
        let mut is_before_gap = false;
        // An error ends the reading of the topic.
        let mut note_loss = |writer: &mut SegmentWriter<'_, _>, loss: GapLoss| {
            is_before_gap = loss == GapLoss::Tombstones && must_compare;
            if is_before_gap {
                return Err(LoadError::Interrupted);
            }
            if loss > GapLoss::Nothing {
                writer.note_missed_changes()?;
                if has_topic_ledger {
                    let period = TimeRange { oldest: at_end, newest: now };
                    topic_changes::note_gap(&mut writer.cursor.ledger.topic, &plan.sources[source], period);
                }
            }
            Ok(())
        };

        let mut writer = SegmentWriter::new(ports, self);
        // A new partition is read from its beginning.
        let next: TopicOffsets =
            ends.keys().map(|partition| (*partition, saved_offsets.get(partition).copied().unwrap_or(0))).collect();
        writer.cursor.position = SourcePosition::Topic { id: *id, next: next.clone(), last: last.clone(), at_end };

        // `read_topic` checks the topic against the fingerprints of the previous load, while `last` is being updated.
        let saved_fingerprints = last.clone();
        let mut expected_offsets = next.clone();
        let mut copy_record = |partition: u32, record: &RawRecord<'_>| {
            let expected = expected_offsets.insert(partition, record.offset + 1).unwrap_or(0);
            note_loss(&mut writer, absence.loss_before_record(record.offset.saturating_sub(expected)))?;

            let decoder = decoder.get_or_insert_with(|| TopicDecoder::new(&plan, source, *id, now));
            let rows = decoder.decode(ports, partition, record)?;
            if decoder.has_implied_deletes {
                writer.cursor.ledger.topic.key_changes.note(ends);
            }
            for mut row in rows {
                if is_undated {
                    let since = clock.time(partition, &row.key, record.log_timestamp);
                    row.record.add_header(RecordHeaders::FIRST_TIMESTAMP, since.to_string());
                    writer.cursor.ledger.versions.newest = Some(clock.newest());
                    if has_topic_ledger && version_clock::is_redated(record.log_timestamp, since) {
                        writer.cursor.ledger.topic.last_redated = Some(now);
                    }
                }
                writer.push_followed(row)?;
            }

            // Update the position after every record, because the writer may store it with a segment at any push.
            let fingerprint =
                record.fingerprint(plan.sources[source].level).map(|fingerprint| (partition, fingerprint));
            last.extend(fingerprint);
            if let SourcePosition::Topic { next: stored_next, last: stored_last, .. } = &mut writer.cursor.position {
                stored_next.insert(partition, record.offset + 1);
                stored_last.extend(fingerprint);
            }
            Ok(())
        };

        let read = read_in_time_order(ports, &next, &saved_fingerprints, ends, &mut copy_record).and_then(|()| {
            let missing = ends.iter().map(|(partition, end)| end.saturating_sub(expected_offsets[partition]));
            note_loss(&mut writer, absence.loss_at_end(missing.max().unwrap_or(0)))
        });
        if is_before_gap {
            return Ok(FollowOutcome::BeforeGap);
        }
        read?;

        writer.cursor.position = SourcePosition::Topic { id: *id, next: ends.clone(), last, at_end: now };
        if has_topic_ledger {
            writer.cursor.ledger.topic.is_compacted = tombstone_retention.is_some();
            writer.cursor.ledger.topic.has_transactions |= from.ends_with_marker();
        }
        let mut report = LoadReport { time: now, ..writer.count_followed()? };
        report.loaded = report.changed + report.deleted;
        if report.loaded + report.rejected > 0 {
            let ledger = &writer.cursor.ledger;
            if ledger.stage.is_some()
                && let Some(staged) = &ledger.report
            {
                carry_over_rejections(staged, &mut report);
            }
            writer.cursor.ledger.report = Some(report);
            writer.cursor.ledger.warnings = warnings(&report);
        }

        // Nodes measure the loader's lag by the stored position, so it must also pass offsets without a row, such as
        // transaction markers.
        let has_moved = saved_offsets != *ends;
        if has_moved && has_topic_ledger {
            writer.finish()?;
        } else {
            writer.finish_unless_empty()?;
        }
        self.recent_versions = Some((self.head.end, clock.into_versions()));
        Ok(FollowOutcome::AtEnd)
    }

    fn absence(&self, from: &TopicCursor, is_compacted: bool, now: Timestamp) -> LoaderAbsence {
        let ledger = &self.head.cursor.ledger.topic;
        LoaderAbsence {
            duration: now - from.at_end,
            was_running: self.is_running,
            is_compacted,
            may_have_transactions: ledger.has_transactions || from.last.is_empty() || from.ends_with_marker(),
        }
    }
}

/// Reads from `next` to `ends`. The changes of a row must be applied in time order, even if they are in different
/// partitions.
fn read_in_time_order(
    ports: &impl LoaderPorts,
    next: &TopicOffsets,
    last: &TopicFingerprints,
    ends: &TopicOffsets,
    take: &mut impl FnMut(u32, &RawRecord<'_>) -> Result<(), LoadError>,
) -> Result<(), LoadError> {
    if ends.iter().filter(|(partition, end)| next[partition] < **end).count() <= 1 {
        return ports.read_topic(next, last, ends, take);
    }
    let mut merge = PartitionMerge::new(ports.sort()?);
    ports.read_topic(next, last, ends, &mut |partition, record| merge.push(partition, record))?;
    merge.finish(take)
}

/// Adds the counts of a staged load to `report`, if that load has rejected rows. Such rows become dead letters only
/// after the backfill has switched to the new definitions, so their count must survive until then.
fn carry_over_rejections(staged: &LoadReport, report: &mut LoadReport) {
    if staged.rejected > 0 {
        report.loaded += staged.loaded;
        report.rejected += staged.rejected;
    }
}

pub(super) fn warnings(report: &LoadReport) -> Vec<String> {
    match *report {
        LoadReport { loaded: 0, rejected: 0, .. } => vec!["the topic has no rows".to_owned()],
        LoadReport { rejected: 0, .. } => Vec::new(),
        LoadReport { loaded, rejected, .. } => vec![format!(
            "the last load has rejected {rejected} of {} rows; `featuregrid dlq ls` shows why",
            loaded + rejected
        )],
    }
}
