//! Lists the input of a training set as groups of files, and reads a group.
//!
//! A group is a unit of work: a path given by the user, or consecutive files of an import or of one history partition.
//! Groups are serializable, so different processes can read the groups of one partition.
//!
//! An import consists of stored files of past events, sorted by time. A token is the next offset of each partition that
//! a query may see. A derived source extends the records of its parent, or root source, with looked-up values.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, bail};
use featuregrid_actors::training::{EventOrder, PartitionStart, QueryScope};
use featuregrid_archive::catalog::{LISTINGS_MAX, SourceHistory};
use featuregrid_archive::reader::{ListedImportFile, ReadAhead, open_import_from};
use featuregrid_archive::{HistoryReader, PastError};
use featuregrid_files::event_files::{BlockRows, EventFeed, EventFile};
use featuregrid_files::input;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::NO_HISTORY_ADVICE;
use super::history::HistoryGroup;
use super::needed_files::{NeededFiles, NeededRecords};
use super::{EventInput, replaced_tables, source_of, table_files};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FileGroup {
    /// The index of the `--events` input that the files belong to.
    pub(crate) input: usize,
    files: GroupFiles,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum GroupFiles {
    /// The file, or all files of the folder, that the input names.
    Path,
    Import {
        source: SourceId,
        /// The time from which the import is opened.
        from: Timestamp,
        /// Indexes into the files that are opened.
        files: Range<usize>,
        /// Whether an earlier group reads the preceding file.
        continues: bool,
        /// The time of the newest event in the opened files that are too old for any group.
        newest_skipped: Option<Timestamp>,
    },
    History(Box<HistoryGroup>),
    /// A partition of a source that no query reads. Tokens may still name it.
    Unread(PartitionId),
}

/// Lists the files that can affect the queries, in processing order. A group of history or import files ends after
/// about `group_size` records.
pub(crate) fn list(
    plan: &Plan,
    inputs: &[EventInput],
    scope: &QueryScope,
    group_size: u64,
) -> anyhow::Result<Vec<FileGroup>> {
    // The history of a table that is given as files is not read.
    let replaced = replaced_tables(plan, inputs);
    let mut groups = Vec::new();
    for (input, events) in inputs.iter().enumerate() {
        let mut add = |files| groups.push(FileGroup { input, files });
        let EventInput::History(reader) = events else {
            add(GroupFiles::Path);
            continue;
        };

        for id in plan.sources.ids() {
            if let Some(from) = earliest_needed(plan, scope, id)
                && !replaced.contains(&id)
            {
                list_source(plan, reader, scope, id, from, group_size, &mut add)?;
            }
        }
    }
    Ok(groups)
}

/// For each partition, the time of the newest stored event that is too old to be in any of the listed `groups`.
pub(crate) fn newest_unread(
    plan: &Plan,
    inputs: &[EventInput],
    scope: &QueryScope,
    groups: &[FileGroup],
) -> anyhow::Result<BTreeMap<PartitionId, Timestamp>> {
    let mut newest = BTreeMap::new();
    let mut note = |partition: PartitionId, time: Timestamp| {
        let known = newest.entry(partition).or_insert(time);
        *known = time.max(*known);
    };

    for group in groups {
        let EventInput::History(reader) = &inputs[group.input] else { continue };
        match &group.files {
            GroupFiles::History(files) => {
                files.newest_unread(reader)?.into_iter().for_each(|time| note(files.partition, time));
            }
            GroupFiles::Import { source, newest_skipped: Some(time), .. } => note(PartitionId::import(*source), *time),
            GroupFiles::Import { .. } | GroupFiles::Path | GroupFiles::Unread(_) => {}
        }
    }

    // An interval of an import is not even opened if all its events are too old.
    for (id, source) in plan.sources.with_ids() {
        let Some((import, from)) = source.past.import.as_ref().zip(earliest_needed(plan, scope, id)) else { continue };
        let unread = import.intervals().filter(|interval| interval.rows() > 0 && interval.newest < from);
        unread.for_each(|interval| note(PartitionId::import(id), interval.newest));
    }
    Ok(newest)
}

/// Passes the groups of one source to `add`: first those of its import, and then those of its history. `from` is the
/// result of `earliest_needed`.
fn list_source(
    plan: &Plan,
    reader: &HistoryReader,
    scope: &QueryScope,
    id: SourceId,
    from: Timestamp,
    group_size: u64,
    mut add: impl FnMut(GroupFiles),
) -> anyhow::Result<()> {
    let source = &plan.sources[id];
    let (store, runtime) = reader.store();
    let needs_events = from < Timestamp::MAX;
    let history = reader.catalog(plan, &source.name)?;
    if needs_events && history.partitions().len() == 0 {
        bail!("{} has no event history of `{}`; {NO_HISTORY_ADVICE}", reader.place(), source.name);
    }

    // Earlier events still matter for deduplication, as long as their ids are retained.
    let ids_from = from - source.id_retention();
    if let Some(import) = runtime.block_on(open_import_from(&**store, source, ids_from))? {
        let all = &import.index.files;
        // Skip the files whose events all precede `ids_from`.
        let (skipped_files, _) = import.index.split_at(ids_from);
        let first = skipped_files.len();
        let newest_skipped = skipped_files.last().map(|file| file.newest);
        for files in runs(first..all.len(), group_size, |at| all[at].first_row) {
            add(GroupFiles::Import {
                source: id,
                from: ids_from,
                continues: files.start > first,
                newest_skipped,
                files,
            });
        }
    }

    if needs_events {
        let needed = |partition| NeededRecords { from, from_offset: None, end: scope.visible_end(plan, partition) };
        for files in runtime.block_on(history_groups(plan, id, &history, needed, group_size))? {
            add(files);
        }
    } else {
        for partition in partition_ids(id, &history)? {
            add(GroupFiles::Unread(partition));
        }
    }
    Ok(())
}

/// The earliest event time that the queries need from the source `id`.
///
/// - `Timestamp::MIN`: all events are needed.
/// - `Timestamp::MAX`: no event is needed, but tokens may still name the source's partitions.
/// - `None`: the source is not used at all.
fn earliest_needed(plan: &Plan, scope: &QueryScope, id: SourceId) -> Option<Timestamp> {
    // A derived source whose lookups were not recorded is fed with the records of its parent.
    let feeding_source = |view: &ViewPlan| {
        if plan.source_of(view).repeats_parent() { plan.sources.root_source(view.source) } else { view.source }
    };
    let views = plan.views.iter().filter(|view| feeding_source(view) == id);
    // The source of a spine needs no view.
    let is_wanted = scope.earliest_needed(id) != Some(Timestamp::MAX) && !plan.sources[id].repeats_parent();
    let sources = views.map(|view| view.source).chain(is_wanted.then_some(id));
    let earliest = sources.map(|source| scope.earliest_needed(source).unwrap_or(Timestamp::MIN)).min();
    if earliest.is_some() {
        return earliest;
    }

    let is_parent = plan.derivations().derived_sources().iter().any(|derived| plan.sources.root_source(*derived) == id);
    is_parent.then_some(Timestamp::MAX)
}

fn partition_ids(source: SourceId, history: &SourceHistory) -> anyhow::Result<Vec<PartitionId>> {
    let id = |number| PartitionId::of(source, number).with_context(|| format!("there is no partition {number}"));
    history.partitions().map(|partition| id(partition.extent.number)).collect()
}

/// The needed history files of all partitions of a source, in groups of about `group_size` records.
async fn history_groups(
    plan: &Plan,
    id: SourceId,
    history: &SourceHistory,
    needed: impl Fn(PartitionId) -> NeededRecords,
    group_size: u64,
) -> anyhow::Result<Vec<GroupFiles>> {
    let source = &plan.sources[id];
    let partitions: Vec<_> = partition_ids(id, history)?.into_iter().zip(history.partitions()).collect();

    let mut groups = Vec::new();
    for batch in partitions.chunks(LISTINGS_MAX) {
        let searches = batch
            .iter()
            .map(|(partition, partition_history)| NeededFiles::find(partition_history, source, needed(*partition)));
        for (&(partition, partition_history), found) in batch.iter().zip(try_join_all(searches).await?) {
            // A partition without needed files gets an empty group, because tokens may still name it.
            let no_files = found.files.is_empty().then_some(0..0);
            for files in runs(0..found.files.len(), group_size, |at| found.files[at].name.from).chain(no_files) {
                let group =
                    HistoryGroup::new(partition, &partition_history.extent, &found, files, needed(partition).from);
                groups.push(GroupFiles::History(Box::new(group)));
            }
        }
    }
    Ok(groups)
}

/// Lists the stored files for a *fill*, which computes the lookups of a derived source's past events. These are the
/// files with events in `times`, and those with records that no earlier fill has covered. `settled` has the offset at
/// which the latter begin, by partition number.
pub(crate) fn list_unfilled(
    plan: &Plan,
    reader: &HistoryReader,
    id: SourceId,
    times: Option<&Range<Timestamp>>,
    settled: &BTreeMap<u32, Offset>,
) -> anyhow::Result<Vec<FileGroup>> {
    let source = &plan.sources[id];
    let (store, runtime) = reader.store();

    let mut groups = Vec::new();
    if let Some(times) = times
        && let Some(import) = runtime.block_on(open_import_from(&**store, source, times.start))?
    {
        let file_count = import.index.files.len();
        let first_file_reaching = |time| import.index.split_at(time).0.len();
        // Files are sorted by the newest event of each record, so the file that reaches `times.end` is normally the
        // last one needed. If one record yields rows with different times, any later file may still have a row within
        // `times`.
        let end =
            if source.rows_have_own_times() { file_count } else { file_count.min(first_file_reaching(times.end) + 1) };
        groups.push(GroupFiles::Import {
            source: id,
            from: times.start,
            files: first_file_reaching(times.start)..end,
            continues: false,
            newest_skipped: None,
        });
    }

    let from = times.map_or(Timestamp::MAX, |times| times.start);
    let needed = |partition: PartitionId| NeededRecords {
        from,
        from_offset: Some(settled.get(&partition.number()).copied().unwrap_or(0)),
        end: None,
    };
    let history = reader.catalog(plan, &source.name)?;
    groups.extend(runtime.block_on(history_groups(plan, id, &history, needed, u64::MAX))?);
    Ok(groups.into_iter().map(|files| FileGroup { input: 0, files }).collect())
}

/// Splits files into runs of about `records` records. `offset` returns the first offset of a file.
///
/// For example, files at the offsets 0, 60, 120 and 180 form the runs `0..2` and `2..4` if `records` is 100.
fn runs(mut files: Range<usize>, records: u64, offset: impl Fn(usize) -> Offset) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        let first = files.next()?;
        let end = files.clone().find(|at| offset(*at) - offset(first) >= records).unwrap_or(files.end);
        files.start = end;
        Some(first..end)
    })
}

impl FileGroup {
    pub(crate) fn of_path(input: usize) -> Self {
        Self { input, files: GroupFiles::Path }
    }

    /// Whether the group may contain records of `source`, which is not a table. A record in a user's file can name any
    /// source.
    pub(crate) fn may_have(&self, plan: &Plan, inputs: &[EventInput], source: SourceId) -> bool {
        match &self.files {
            GroupFiles::Path => match inputs[self.input].source(plan) {
                Some(default_source) => !plan.sources.has_table_log(default_source),
                None => true,
            },
            GroupFiles::Import { source: imported, .. } => *imported == source,
            GroupFiles::History(group) => group.partition.source() == source,
            GroupFiles::Unread(_) => false,
        }
    }

    /// Reads the group from its input `events`. A group that continues a partition starts from the maximum event time
    /// that was stored with the files.
    pub(super) fn read(&self, events: &EventInput, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
        let plan = feed.plan;
        match (events, &self.files) {
            (EventInput::File(argument), _) => {
                let (id, path) = source_of(plan, argument)?;
                if plan.sources.has_table_log(id) {
                    feed.register_partition(PartitionId::of_table(id))?;
                    // Of two rows with the same key, the later one in file order wins.
                    feed.order = Some(EventOrder::Arrival);
                }
                if plan.sources[id].files().is_some() {
                    return table_files::read(id, path, feed);
                }
                input::list_files(path)?.into_iter().try_for_each(|file| EventFile::new(plan, id, file).read(feed))
            }
            (EventInput::History(reader), GroupFiles::Import { source, from, files, continues, .. }) => {
                let (store, runtime) = reader.store();
                let import = runtime.block_on(open_import_from(&**store, &plan.sources[*source], *from))?;
                let import = import.context("the import is gone")?;
                let all = &import.index.files;
                if *continues {
                    // An import is read like a partition whose offsets are row numbers. Resume where the preceding file
                    // has ended.
                    let cursor = LogCursor { next: all[files.start].first_row, max: all[files.start - 1].newest };
                    feed.start_partition(PartitionId::import(*source), PartitionStart { cursor, first_offset: None })?;
                }

                let is_unordered = false;
                let order = feed.begin_file(is_unordered)?;
                let listed = all[files.clone()].iter().map(|file| ListedImportFile { import: &import, file });
                for (ListedImportFile { file, .. }, found) in ReadAhead::new(store, runtime, listed) {
                    let content = import.check(&**store, file, found?).map_err(PastError::of)?;
                    let block = import.block(plan, *source, file, &content).map_err(PastError::of)?;
                    feed.records(BlockRows::Import(block), order)?;
                }
                Ok(())
            }
            (EventInput::History(reader), GroupFiles::History(group)) => group.read(reader, feed),
            (EventInput::History(_), GroupFiles::Unread(partition)) => feed.register_partition(*partition),
            (EventInput::History(_), GroupFiles::Path) => unreachable!("the groups of a history name their files"),
        }
    }
}
