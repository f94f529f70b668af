//! Selects the files and the intervals of the log that a scan reads: the newest that fit into its limit.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use featuregrid_object_store::read::StoreTimeoutError;
use featuregrid_protocol::history::HistoryFileMetadata;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::import::ImportFile;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use futures_util::{StreamExt as _, stream};

use super::{ScanBounds, ScanReport};
use crate::backfill::BackfillContext;
use crate::history::stored::{ListedHistoryFile, list_history};
use crate::import::StoredImport;

/// Footers that are requested at a time.
const FOOTERS_MAX: usize = 16;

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
) -> anyhow::Result<Vec<ScanStretch>> {
    let files = list_history(&*context.objects, &bounds.plan).await?;
    let mut partitions = vec![of_import(context, bounds).await?];
    for (partition, end) in &bounds.ends {
        let files = files.get(partition).map_or(&[][..], |files| files);
        partitions.push(of_partition(context, bounds, (*partition, *end), files).await?);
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

async fn of_import(context: &BackfillContext, bounds: &ScanBounds) -> anyhow::Result<Vec<ScanStretch>> {
    let source = bounds.source();
    let from = bounds.from - source.id_retention();
    let Some(import) = source.past.import.filter(|import| from <= import.newest) else { return Ok(Vec::new()) };
    let stored = Arc::new(StoredImport::open(&*context.objects, &source.name, import.id).await?);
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
    (partition, end): (PartitionId, LogCursor),
    files: &[ListedHistoryFile],
) -> anyhow::Result<Vec<ScanStretch>> {
    let store = &*context.objects;
    let files = files.iter().rev().filter(|file| file.name.from < end.next);
    let requests: Vec<_> = files.map(|file| async move { (file, file.footer(store).await) }).collect();
    let mut older = pin!(stream::iter(requests).buffered(FOOTERS_MAX));
    let mut stretches = Vec::new();
    // Everything from here on is covered, or not needed.
    let mut later = LogCursor { max: if end.max == Timestamp::MIN { Timestamp::MAX } else { end.max }, ..end };
    let mut records = 0;
    while later.max >= bounds.skip_before() || stretches.is_empty() {
        let (file, HistoryFileMetadata { from, to, is_missing, .. }) = match older.next().await {
            Some((file, Ok(footer))) if records <= bounds.records_max => (file, footer),
            Some((_, Err(error))) if error.is::<StoreTimeoutError>() => return Err(error),
            Some((_, Err(_))) => continue,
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
