//! Selects the import files, history files and log intervals that are read to explain a feature value. If they exceed
//! the scan's record limit, the newest records are preferred.
//!
//! The value needs the events from `bounds.from` to `bounds.to`. A partition's maximum event time only grows with
//! the offset, so it tells where to start and stop. Reading starts where it reaches `skip_before`, which is early
//! enough to see the originals of duplicates. Reading stops where it reaches `stop_after`, after which a needed event
//! would have been rejected as late.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_archive::catalog::PartitionHistory;
use featuregrid_archive::reader::open_import_from;
use featuregrid_archive::{ListedHistoryFile, PastError};
use featuregrid_files::import::StoredImport;
use featuregrid_protocol::history::HistoryFileMetadata;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::import::ImportFile;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

use super::{ScanBounds, ScanReport};
use crate::services::NodeServices;

pub(super) enum StretchContent {
    Import(Arc<StoredImport>, ImportFile),
    History(ListedHistoryFile),
    /// An interval of the log. Reading begins at `first`, which the record limit may move past the start of the
    /// stretch.
    Log {
        first: Offset,
    },
}

/// Consecutive records of one partition.
pub(super) struct ScanStretch {
    pub(super) partition: PartitionId,
    /// The two ends of the stretch. Each is an offset (`next`) with the maximum event time before it (`max`).
    pub(super) cursors: Range<LogCursor>,
    pub(super) content: StretchContent,
}

impl ScanStretch {
    fn log(partition: PartitionId, cursors: Range<LogCursor>) -> Self {
        Self { partition, content: StretchContent::Log { first: cursors.start.next }, cursors }
    }

    pub(super) fn history_file(&self) -> Option<ListedHistoryFile> {
        if let StretchContent::History(file) = &self.content { Some(file.clone()) } else { None }
    }

    fn records(&self) -> u64 {
        self.cursors.end.next.saturating_sub(self.cursors.start.next)
    }
}

pub(super) fn limit_reason(bounds: &ScanBounds) -> String {
    format!("the scan has reached its limit of {} records; raise it with --scan", bounds.records_max)
}

/// Returns the stretches to read, in offset order within each partition.
pub(super) async fn select(
    services: &NodeServices,
    bounds: &ScanBounds,
    report: &mut ScanReport,
) -> Result<Vec<ScanStretch>, PastError> {
    let history = services.history_of(&bounds.plan, &bounds.source().name).await?;
    let imported = match of_import(services, bounds).await {
        Ok(stretches) => stretches,
        Err(error) => {
            report.add_gap(error)?;
            Vec::new()
        }
    };

    let mut partitions = vec![imported];
    for (partition, end) in &bounds.ends {
        partitions
            .push(of_partition(services, bounds, *partition, *end, &history.partition(partition.number())).await?);
    }
    Ok(within_limit(partitions, bounds, report))
}

/// Trims each partition to its newest records. From the smallest partition to the largest, each gets an equal
/// share of the remaining record budget. For example, with a budget of 90, log partitions of 10, 100 and 200 records
/// get 10, 40 and 40.
fn within_limit(
    mut partitions: Vec<Vec<ScanStretch>>,
    bounds: &ScanBounds,
    report: &mut ScanReport,
) -> Vec<ScanStretch> {
    partitions.sort_by_key(|stretches| stretches.iter().map(ScanStretch::records).sum::<u64>());
    let mut budget = bounds.records_max;
    let partition_count = partitions.len();
    for (done, stretches) in partitions.iter_mut().enumerate() {
        let share = budget / (partition_count - done) as u64;
        let ShareSelection { first_selected, records } = select_newest(stretches, share);
        budget -= records;

        // Report a gap if a skipped stretch may affect the value. Import files were selected only if they do.
        let may_affect_value =
            |stretch: &ScanStretch| stretch.partition.is_import() || stretch.cursors.end.max >= bounds.skip_before();
        if stretches[..first_selected].iter().any(may_affect_value) {
            report.gap = Some(limit_reason(bounds));
        }
        stretches.drain(..first_selected);
    }
    partitions.into_iter().flatten().collect()
}

/// The stretches of one partition that fit into its share of the record limit.
struct ShareSelection {
    /// The index of the oldest selected stretch. All later stretches are selected too.
    first_selected: usize,
    records: u64,
}

/// Selects up to `share` records, from the newest stretch backwards. A file must fit whole, whereas a log stretch is
/// shortened to fit.
fn select_newest(stretches: &mut [ScanStretch], share: u64) -> ShareSelection {
    let mut room = share;
    let mut first_selected = stretches.len();
    for stretch in stretches.iter_mut().rev() {
        let records = stretch.records();
        if records <= room {
            room -= records;
        } else if room > 0
            && let StretchContent::Log { first } = &mut stretch.content
        {
            *first = stretch.cursors.end.next - room;
            room = 0;
        } else {
            break;
        }
        first_selected -= 1;
    }
    ShareSelection { first_selected, records: share - room }
}

async fn of_import(services: &NodeServices, bounds: &ScanBounds) -> Result<Vec<ScanStretch>, PastError> {
    let source = bounds.source();
    // Earlier events matter too while their ids can make a later event a duplicate.
    let from = bounds.from - source.id_retention();
    if source.past.import.as_ref().is_none_or(|import| import.newest() < from) {
        return Ok(Vec::new());
    }
    let Some(stored) = open_import_from(&*services.objects, source, from).await?.map(Arc::new) else {
        return Ok(Vec::new());
    };

    let mut stretches = Vec::new();
    let mut start = LogCursor::start(0);
    for file in &stored.index.files {
        let end = LogCursor { next: file.first_row + file.rows, max: file.newest };
        if end.max >= from && start.max < bounds.to {
            let content = StretchContent::Import(Arc::clone(&stored), *file);
            stretches.push(ScanStretch { partition: PartitionId::import(bounds.source), cursors: start..end, content });
        }
        start = end;
    }
    Ok(stretches)
}

async fn of_partition(
    services: &NodeServices,
    bounds: &ScanBounds,
    partition: PartitionId,
    end: LogCursor,
    history: &PartitionHistory,
) -> Result<Vec<ScanStretch>, PastError> {
    let start = services.progress.start_offset(bounds.plan.sources.root_partition(partition));
    let mut older = history.footers_before(end.next);
    let mut walk = BackwardWalk::new(bounds, partition, end);
    while walk.needs_more() {
        match older.next().await? {
            Some((file, Ok(footer))) if walk.records <= bounds.records_max => walk.add_file(&file, &footer),
            // The offsets of a damaged file are read from the log, like any other gap.
            Some((_, Err(PastError::Damaged(_)))) => {}
            Some((_, Err(error))) => return Err(error),
            // The record limit is reached, or there are no older files.
            Some((_, Ok(_))) | None => return Ok(walk.finish_with_log(start)),
        }
    }
    Ok(walk.finish())
}

/// Collects stretches while going through a partition's history files from newest to oldest. Offsets that the history
/// lacks are read from the log.
struct BackwardWalk<'b> {
    bounds: &'b ScanBounds,
    partition: PartitionId,
    end: Offset,
    /// The position that the walk has reached. All later records are selected already, or are not needed.
    later: LogCursor,
    /// The number of records in the files selected so far.
    records: u64,
    /// The selected stretches, newest first.
    stretches: Vec<ScanStretch>,
}

impl<'b> BackwardWalk<'b> {
    fn new(bounds: &'b ScanBounds, partition: PartitionId, end: LogCursor) -> Self {
        // `Timestamp::MIN` means that the maximum event time is unknown, which must not end the walk early.
        let later = LogCursor { max: if end.max == Timestamp::MIN { Timestamp::MAX } else { end.max }, ..end };
        Self { bounds, partition, end: end.next, later, records: 0, stretches: Vec::new() }
    }

    /// Whether needed events may lie before the position reached, or nothing has been selected yet.
    fn needs_more(&self) -> bool {
        self.later.max >= self.bounds.skip_before() || self.stretches.is_empty()
    }

    fn add_file(&mut self, file: &ListedHistoryFile, footer: &HistoryFileMetadata) {
        let Self { bounds, partition, .. } = *self;
        let HistoryFileMetadata { from, to, is_missing, .. } = *footer;
        // Records after a file boundary are needed unless the events before it are already too new: by their event time
        // (`max`), or by the time at which they became visible (`applied`).
        let needs_records_after = |max, applied| max < bounds.stop_after() && applied <= bounds.known_at;
        let cursors =
            LogCursor { next: from.next, max: from.max }..LogCursor { next: to.next.min(self.end), max: to.max };

        // The log covers any gap between this file and the later stretches.
        if to.next < self.later.next && needs_records_after(to.max, to.applied) {
            self.stretches.push(ScanStretch::log(partition, cursors.end..self.later));
        }

        self.later = cursors.start;
        if needs_records_after(from.max, from.applied) {
            self.records += cursors.end.next - from.next;
            // A file with `is_missing` is a placeholder without records.
            self.stretches.push(match is_missing {
                true => ScanStretch::log(partition, cursors),
                false => ScanStretch { partition, cursors, content: StretchContent::History(file.clone()) },
            });
        }
    }

    /// Finishes with a log stretch for all older records. `start` is the log's first offset for this cluster.
    fn finish_with_log(mut self, start: Offset) -> Vec<ScanStretch> {
        self.stretches.push(ScanStretch::log(self.partition, LogCursor::start(start)..self.later));
        self.finish()
    }

    /// Returns the non-empty stretches in offset order.
    fn finish(self) -> Vec<ScanStretch> {
        self.stretches.into_iter().rev().filter(|stretch| stretch.records() > 0).collect()
    }
}

#[cfg(test)]
mod tests;
