//! Deletes the history files that are older than `history.keep`, one day at a time and oldest first.
//!
//! The files of a partition form a *chain*: the footer of each determines the name of the next. The *bookmark* points
//! to a recent end of the chain, and the recorded *start* names the oldest file that must exist.
//!
//! An *import* of past events can stand in for deleted files. But an event that was first rejected, and *replayed* from
//! the dead letters after the import, may be missing from the import. Deleting the file then loses the event. So the
//! bounds of all such events are stored with the start, and affected values can be flagged.

use std::collections::BTreeMap;

use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::{HistoryFileName, HistoryFileStart, HistoryStarts, UtcDay};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::ReplayedEvents;
use featuregrid_protocol::time::Timestamp;
use futures_util::future::join_all;

use super::{JanitorSweep, SweepError};
use crate::catalog::{REQUESTS_MAX, SourceHistory, days_of, list_day, starts};
use crate::{ListedHistoryFile, PastError};

pub(super) async fn sweep(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    super::purged::sweep_history(sweep).await?;
    let Some(retention) = sweep.settings.history else { return Ok(()) };
    let plan = &sweep.activations.latest().plan;
    for (id, source) in plan.sources.stored() {
        // Tables are never trimmed, because the only record of a current row may be of any age.
        if !plan.sources.has_table_log(id) {
            trim(sweep, id, source.stored_name(), UtcDay::of(sweep.now - retention)).await?;
        }
    }
    Ok(())
}

/// Deletes the history files of a source that are dated before `first_day`.
async fn trim(sweep: &JanitorSweep<'_>, id: SourceId, source: &str, first_day: UtcDay) -> Result<(), SweepError> {
    let store = &**sweep.store;
    let plan = &sweep.activations.latest().plan;
    let mut expired_days = days_of(store, source).await?;
    expired_days.retain(|day| *day < first_day);
    if expired_days.is_empty() {
        return Ok(());
    }

    let history = SourceHistory::open(sweep.store, source, Some(plan)).await?;
    let new_starts = new_starts(&history, first_day).await?;
    let imported_until = plan.imports().imported_until(id);
    for expired_day in expired_days {
        let mut files = list_day(store, source, expired_day).await?;
        files.retain(|file| new_starts.get(&file.name.partition).is_some_and(|start| file.name.start() < *start));

        // Record the new starts first, or readers would report the deleted files as lost. Lower format levels have no
        // such record.
        if sweep.level >= FormatLevel::HISTORY_STARTS && !files.is_empty() {
            let replays = replayed_events(store, &files, &new_starts, imported_until).await?;
            let raise = |starts: &mut HistoryStarts| {
                for file in &files {
                    raise_start(starts, &history, file, new_starts[&file.name.partition]);
                }
                for (file, replayed) in &replays {
                    starts.add_replayed(file, *replayed);
                }
            };
            sweep.require_current()?;
            starts::update(store, raise).await?;
        }

        let keys: Vec<_> = files.iter().map(ListedHistoryFile::key).collect();
        sweep.delete(&keys).await?;
    }
    Ok(())
}

/// Records in `starts` that the partition of the `expired` file now begins at `new_start`.
fn raise_start(
    starts: &mut HistoryStarts,
    history: &SourceHistory,
    expired: &ListedHistoryFile,
    new_start: HistoryFileStart,
) {
    let HistoryFileStart { from, day } = new_start;
    starts.raise_to(&HistoryFileName { from, day, ..expired.name.clone() });

    // Carry over the bounds of the replayed events in files that were deleted earlier. Normally `starts` has these
    // bounds already. If that record was lost, only `history` has them, because it has assumed the widest ones.
    if let Some(earlier) = history.partition(expired.name.partition).extent.trimmed_replays() {
        starts.add_replayed(&expired.name, earlier);
    }
}

/// The oldest file that stays in each partition. Files from the bookmark on stay however old they are, because the next
/// writer needs them to find the end of the chain.
async fn new_starts(
    history: &SourceHistory,
    first_day: UtcDay,
) -> Result<BTreeMap<u32, HistoryFileStart>, StoreTimeoutError> {
    let mut starts = BTreeMap::new();
    for partition in history.partitions() {
        let Some(bookmark) = partition.extent.bookmark() else { continue };
        let (_, mut retained) = partition.split_at(first_day).await?;
        let oldest = retained.next().await?.map_or(bookmark.start(), |file| file.name.start());
        starts.insert(partition.extent.number, oldest.min(bookmark.start()));
    }
    Ok(starts)
}

/// The events in these files that were replayed after an import, and that the import therefore cannot replace.
async fn replayed_events(
    store: &dyn ObjectStore,
    files: &[ListedHistoryFile],
    new_starts: &BTreeMap<u32, HistoryFileStart>,
    imported_until: Timestamp,
) -> Result<Vec<(HistoryFileName, ReplayedEvents)>, PastError> {
    // `Timestamp::MIN` means that the source has no import.
    if imported_until == Timestamp::MIN {
        return Ok(Vec::new());
    }

    let mut replays = Vec::new();
    for batch in files.chunks(REQUESTS_MAX) {
        let footers = join_all(batch.iter().map(|file| file.footer(store))).await;
        for (file, footer) in batch.iter().zip(footers) {
            let replayed = match footer {
                Ok(footer) => footer.replayed,
                Err(PastError::Damaged(_)) => {
                    // The true bounds are unreadable, so assume the widest possible ones.
                    starts::possible_replays(new_starts[&file.name.partition].from, imported_until)
                }
                Err(error) => return Err(error),
            };
            replays.extend(replayed.map(|replayed| (file.name.clone(), replayed)));
        }
    }
    Ok(replays)
}
