//! Selects the files and the intervals of the log that a scan reads: the newest that fit into its limit.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::history::HistoryFileMetadata;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::import::ImportFile;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use futures_util::StreamExt as _;

use super::{ScanBounds, ScanReport};
use crate::backfill::BackfillContext;
use crate::import::StoredImport;
use crate::past::{HistoryListing, ListedHistoryFile, PartitionHistory, PastError, open_import};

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

    fn records(&self) -> u64 {
        self.cursors.end.next.saturating_sub(self.cursors.start.next)
    }
}

pub(super) fn limit_reason(bounds: &ScanBounds) -> String {
    format!("the scan has reached its limit of {} records; raise it with --scan", bounds.records_max)
}

/// In order of offset within each partition.
pub(super) async fn select(
    context: &BackfillContext,
    bounds: &ScanBounds,
    report: &mut ScanReport,
) -> Result<Vec<ScanStretch>, PastError> {
    let source = &bounds.source().name;
    let listing = HistoryListing::read(&*context.objects, None).await?;
    let imported = of_import(context, bounds).await.or_else(|error| report.add_gap(error).map(|()| Vec::new()));
    let mut partitions = vec![imported?];
    for (partition, end) in &bounds.ends {
        let no_files = PartitionHistory::empty(source, partition.number());
        let history = listing.of_partition(source, *partition).unwrap_or(&no_files);
        partitions.push(of_partition(context, bounds, *partition, *end, history).await?);
    }
    // Each gets an equal share of what the smaller ones have left.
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
    Ok(partitions.into_iter().flatten().collect())
}

async fn of_import(context: &BackfillContext, bounds: &ScanBounds) -> Result<Vec<ScanStretch>, PastError> {
    let source = bounds.source();
    let from = bounds.from - source.id_retention();
    if source.past.import.as_ref().is_none_or(|import| import.newest() < from) {
        return Ok(Vec::new());
    }
    let Some(stored) = open_import(&*context.objects, source).await?.map(Arc::new) else { return Ok(Vec::new()) };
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

/// The log takes the place of whatever the event history lacks.
async fn of_partition(
    context: &BackfillContext,
    bounds: &ScanBounds,
    partition: PartitionId,
    end: LogCursor,
    history: &PartitionHistory,
) -> Result<Vec<ScanStretch>, PastError> {
    let mut older = history.footers_before(&*context.objects, end.next);
    let mut stretches = Vec::new();
    // Everything from here on is covered, or not needed.
    let mut later = LogCursor { max: if end.max == Timestamp::MIN { Timestamp::MAX } else { end.max }, ..end };
    let mut records = 0;
    while later.max >= bounds.skip_before() || stretches.is_empty() {
        let (file, HistoryFileMetadata { from, to, is_missing, .. }) = match older.next().await {
            Some((file, Ok(footer))) if records <= bounds.records_max => (file, footer),
            Some((_, Err(PastError::Damaged(_)))) => continue,
            Some((_, Err(error))) => return Err(error),
            _ => {
                stretches.push(ScanStretch::log(
                    partition,
                    LogCursor::start(context.ingest.progress.start_offset(partition))..later,
                ));
                break;
            }
        };
        let is_needed = |max, applied| max < bounds.stop_after() && applied <= bounds.known_at;
        let cursors =
            LogCursor { next: from.next, max: from.max }..LogCursor { next: to.next.min(end.next), max: to.max };
        if to.next < later.next && is_needed(to.max, to.applied) {
            stretches.push(ScanStretch::log(partition, cursors.end..later));
        }
        later = cursors.start;
        if is_needed(from.max, from.applied) {
            records += cursors.end.next - from.next;
            stretches.push(match is_missing {
                true => ScanStretch::log(partition, cursors),
                false => ScanStretch { partition, cursors, content: StretchContent::History(file.clone()) },
            });
        }
    }
    stretches.retain(|stretch| stretch.records() > 0);
    stretches.reverse();
    Ok(stretches)
}
