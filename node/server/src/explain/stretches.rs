//! Selects the files and the intervals of the log that a scan reads: the newest that fit into its limit.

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
    /// The limit has cut off the records before `first`.
    Log {
        first: Offset,
    },
}

/// Consecutive records of one partition.
pub(super) struct ScanStretch {
    pub(super) partition: PartitionId,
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

/// In order of offset within each partition.
pub(super) async fn select(
    services: &NodeServices,
    bounds: &ScanBounds,
    report: &mut ScanReport,
) -> Result<Vec<ScanStretch>, PastError> {
    let history = services.history_of(&bounds.plan, &bounds.source().name).await?;
    let imported = of_import(services, bounds).await.or_else(|error| report.add_gap(error).map(|()| Vec::new()));
    let mut partitions = vec![imported?];
    for (partition, end) in &bounds.ends {
        partitions
            .push(of_partition(services, bounds, *partition, *end, &history.partition(partition.number())).await?);
    }
    Ok(within_limit(partitions, bounds, report))
}

/// Keeps the newest records of each partition. Each gets an equal share of what the smaller ones have left.
fn within_limit(
    mut partitions: Vec<Vec<ScanStretch>>,
    bounds: &ScanBounds,
    report: &mut ScanReport,
) -> Vec<ScanStretch> {
    partitions.sort_by_key(|stretches| stretches.iter().map(ScanStretch::records).sum::<u64>());
    let mut left = bounds.records_max;
    for (shares, stretches) in (1..=partitions.len() as u64).rev().zip(&mut partitions) {
        let mut share = left / shares;
        let mut skipped = stretches.len();
        for stretch in stretches.iter_mut().rev() {
            let records = stretch.records();
            match &mut stretch.content {
                _ if records <= share => {}
                StretchContent::Log { first } if share > 0 => *first = stretch.cursors.end.next - share,
                _ => break,
            }
            left -= records.min(share);
            share -= records.min(share);
            skipped -= 1;
        }
        if stretches.drain(..skipped).any(|it| it.partition.is_import() || it.cursors.end.max >= bounds.skip_before()) {
            report.gap = Some(limit_reason(bounds));
        }
    }
    partitions.into_iter().flatten().collect()
}

async fn of_import(services: &NodeServices, bounds: &ScanBounds) -> Result<Vec<ScanStretch>, PastError> {
    let source = bounds.source();
    let from = bounds.from - source.id_retention();
    if source.past.import.as_ref().is_none_or(|import| import.newest() < from) {
        return Ok(Vec::new());
    }
    let Some(stored) = open_import_from(&*services.objects, source, from).await?.map(Arc::new) else {
        return Ok(Vec::new());
    };
    let mut start = LogCursor::start(0);
    let files = stored.index.files.iter().map(|file| {
        let end = LogCursor { next: file.first_row + file.rows, max: file.newest };
        let content = StretchContent::Import(Arc::clone(&stored), *file);
        ScanStretch {
            partition: PartitionId::import(bounds.source),
            cursors: std::mem::replace(&mut start, end)..end,
            content,
        }
    });
    Ok(files.filter(|it| it.cursors.end.max >= from && it.cursors.start.max < bounds.to).collect())
}

async fn of_partition(
    services: &NodeServices,
    bounds: &ScanBounds,
    partition: PartitionId,
    end: LogCursor,
    history: &PartitionHistory,
) -> Result<Vec<ScanStretch>, PastError> {
    let start = services.progress.start_offset(bounds.plan.root_partition(partition));
    let mut older = history.footers_before(end.next);
    let mut walk = BackwardWalk::new(bounds, partition, end);
    while walk.needs_more() {
        match older.next().await? {
            Some((file, Ok(footer))) if walk.records <= bounds.records_max => walk.add_file(&file, &footer),
            Some((_, Err(PastError::Damaged(_)))) => {}
            Some((_, Err(error))) => return Err(error),
            _ => return Ok(walk.finish_with_log(start)),
        }
    }
    Ok(walk.finish())
}

/// Goes back through the event history of a partition. The log takes the place of whatever that lacks.
struct BackwardWalk<'b> {
    bounds: &'b ScanBounds,
    partition: PartitionId,
    end: Offset,
    /// Everything from here on is covered, or not needed.
    later: LogCursor,
    /// In the files that are needed.
    records: u64,
    /// Newest first.
    stretches: Vec<ScanStretch>,
}

impl<'b> BackwardWalk<'b> {
    fn new(bounds: &'b ScanBounds, partition: PartitionId, end: LogCursor) -> Self {
        let later = LogCursor { max: if end.max == Timestamp::MIN { Timestamp::MAX } else { end.max }, ..end };
        Self { bounds, partition, end: end.next, later, records: 0, stretches: Vec::new() }
    }

    fn needs_more(&self) -> bool {
        self.later.max >= self.bounds.skip_before() || self.stretches.is_empty()
    }

    fn add_file(&mut self, file: &ListedHistoryFile, footer: &HistoryFileMetadata) {
        let Self { bounds, partition, .. } = *self;
        let HistoryFileMetadata { from, to, is_missing, .. } = *footer;
        let is_needed = |max, applied| max < bounds.stop_after() && applied <= bounds.known_at;
        let cursors =
            LogCursor { next: from.next, max: from.max }..LogCursor { next: to.next.min(self.end), max: to.max };
        if to.next < self.later.next && is_needed(to.max, to.applied) {
            self.stretches.push(ScanStretch::log(partition, cursors.end..self.later));
        }
        self.later = cursors.start;
        if is_needed(from.max, from.applied) {
            self.records += cursors.end.next - from.next;
            self.stretches.push(match is_missing {
                true => ScanStretch::log(partition, cursors),
                false => ScanStretch { partition, cursors, content: StretchContent::History(file.clone()) },
            });
        }
    }

    /// Takes all that is older from the log, whose first offset for this cluster is `start`.
    fn finish_with_log(mut self, start: Offset) -> Vec<ScanStretch> {
        self.stretches.push(ScanStretch::log(self.partition, LogCursor::start(start)..self.later));
        self.finish()
    }

    /// In order of offset.
    fn finish(self) -> Vec<ScanStretch> {
        self.stretches.into_iter().rev().filter(|stretch| stretch.records() > 0).collect()
    }
}

#[cfg(test)]
mod tests;
