//! Lists the input in groups of files, and reads a group. Different processes can read the groups of one partition.

use std::ops::Range;
use std::path::PathBuf;

use anyhow::{Context, bail};
use featuregrid_actors::training::{EventOrder, PartitionStart, QueryScope};
use featuregrid_protocol::history::{HistoryFileName, UtcDay};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{EventInput, replaced_tables, source_of};
use crate::event_files::{BlockRows, EventFeed, EventFile};
use crate::history::{HistoryReader, ListedHistoryFile};
use crate::import::StoredImport;
use crate::input::{self, InputFile};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FileGroup {
    /// The index of its `--events`.
    pub(crate) input: usize,
    files: GroupFiles,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum GroupFiles {
    /// A file, or all of a folder.
    Path,
    Import {
        source: SourceId,
        /// Indexes into its index.
        files: Range<usize>,
        /// Whether the file before these is read too.
        continues: bool,
    },
    History {
        partition: PartitionId,
        names: Vec<String>,
        /// If earlier files are read too, the offset at which the first of them begins.
        first_offset: Option<Offset>,
        /// Where the next group begins.
        end: Option<Offset>,
    },
}

/// The files that can affect the queries, in the order in which they count. A group of the event history or of an
/// import ends after about `records` records.
pub(crate) fn list(
    plan: &Plan,
    inputs: &[EventInput],
    scope: &QueryScope,
    records: u64,
) -> anyhow::Result<Vec<FileGroup>> {
    let replaced = replaced_tables(plan, inputs);
    let mut groups = Vec::new();
    for (input, events) in inputs.iter().enumerate() {
        let mut add = |files| groups.push(FileGroup { input, files });
        let EventInput::History(reader) = events else {
            add(GroupFiles::Path);
            continue;
        };
        let coverage = reader.coverage()?;
        for (id, source) in (0..).map(SourceId).zip(&plan.sources) {
            if replaced.contains(&id) || !plan.views.iter().any(|view| view.source == id) {
                continue;
            }
            let listed = reader.files(&source.name)?;
            let covered = coverage.sources.get(&source.name);
            if listed.is_empty() && covered.is_none() {
                bail!("{} has no event history of `{}`", reader.place(), source.name);
            }
            let from = scope.earliest_needed(id);
            if let Some(import) = open_import(reader, source)? {
                let all = &import.index.files;
                let first = import.index.split_at(from.unwrap_or(Timestamp::MIN) - source.id_retention()).0.len();
                for files in runs(first..all.len(), records, |at| all[at].first_row) {
                    add(GroupFiles::Import { source: id, continues: files.start > first, files });
                }
            }
            // A partition without events has no files, but tokens name it.
            let mut numbers: Vec<u32> = covered.iter().flat_map(|it| it.ends.keys().copied()).collect();
            numbers.extend(listed.iter().map(|file| file.name.partition));
            numbers.sort_unstable();
            numbers.dedup();
            for number in numbers {
                let partition =
                    PartitionId::of(id, number).with_context(|| format!("there is no partition {number}"))?;
                let own = &listed[listed.partition_point(|file| file.name.partition < number)..];
                let own = &own[..own.partition_point(|file| file.name.partition == number)];
                let own = &own[from.map_or(Ok(0), |from| first_needed(reader, source, own, from))?..];
                if own.is_empty() {
                    add(GroupFiles::History { partition, names: Vec::new(), first_offset: None, end: None });
                }
                for files in runs(0..own.len(), records, |at| own[at].name.from) {
                    add(GroupFiles::History {
                        partition,
                        first_offset: (files.start > 0).then(|| own[0].name.from),
                        end: own.get(files.end).map(|next| next.name.from),
                        names: own[files].iter().map(|file| file.name.to_string()).collect(),
                    });
                }
            }
        }
    }
    Ok(groups)
}

/// Splits files into runs of about `records` records. `offset` returns the first offset of a file.
fn runs(mut files: Range<usize>, records: u64, offset: impl Fn(usize) -> Offset) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        let first = files.next()?;
        files.start = files.clone().find(|at| offset(*at) - offset(first) >= records).unwrap_or(files.end);
        Some(first..files.start)
    })
}

fn open_import(reader: &HistoryReader, source: &SourcePlan) -> anyhow::Result<Option<StoredImport>> {
    let (store, runtime) = reader.store();
    source.past.import.map(|import| runtime.block_on(StoredImport::open(&**store, &source.name, import.id))).transpose()
}

/// The first file to read if no event before `from` counts.
///
/// An event's time exceeds its log time by at most the allowed skew, so earlier days can be skipped. Their event ids
/// may still matter for deduplication, so reading starts far enough back that all skipped ids have expired.
fn first_needed(
    reader: &HistoryReader,
    source: &SourcePlan,
    files: &[ListedHistoryFile],
    from: Timestamp,
) -> anyhow::Result<usize> {
    let day = UtcDay::of(from - source.max_skew);
    let counts = files.iter().position(|file| file.name.day >= day).unwrap_or(files.len());
    if counts == 0 || source.event_id.is_none() || counts == files.len() {
        return Ok(counts);
    }
    let max_before = |file: usize| reader.footer(&files[file]).map(|contents| contents.from.max);
    let ids_expired_before = max_before(counts)? - source.id_retention();
    let mut first = counts;
    let mut step = 1;
    while first > 0 {
        first = first.saturating_sub(step);
        if first == 0 || max_before(first)? < ids_expired_before {
            break;
        }
        step *= 2;
    }
    Ok(first)
}

impl FileGroup {
    pub(crate) fn of_path(input: usize) -> Self {
        Self { input, files: GroupFiles::Path }
    }

    /// `events` is its input. If it continues a partition, it starts from the maximum event time that was stored.
    pub(super) fn read(&self, events: &EventInput, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
        let plan = feed.plan;
        match (events, &self.files) {
            (EventInput::File(argument), _) => {
                let (id, path) = source_of(plan, argument)?;
                if plan.is_table(id) {
                    feed.register_partition(PartitionId::of_table(id))?;
                    // The later of two rows counts, in the order of the files.
                    feed.order = Some(EventOrder::Arrival);
                }
                input::list_files(path)?.into_iter().try_for_each(|file| EventFile::new(plan, id, file).read(feed))
            }
            (EventInput::History(reader), GroupFiles::Import { source, files, continues }) => {
                let import =
                    open_import(reader, &plan.sources[usize::from(source.0)])?.context("the import is gone")?;
                let all = &import.index.files;
                if *continues {
                    let cursor = LogCursor { next: all[files.start].first_row, max: all[files.start - 1].newest };
                    feed.start_partition(PartitionId::import(*source), PartitionStart { cursor, first_offset: None })?;
                }
                let (store, runtime) = reader.store();
                let order = feed.begin_file(false)?;
                all[files.clone()].iter().try_for_each(|file| {
                    let content = runtime.block_on(import.read(&**store, file))?;
                    feed.records(BlockRows::Import(import.block(plan, *source, file, &content)?), order)
                })
            }
            (EventInput::History(reader), GroupFiles::History { partition, names, first_offset, end }) => {
                let names: Vec<HistoryFileName> =
                    names.iter().filter_map(|name| HistoryFileName::parse(name)).collect();
                read_history(reader, (*partition, *first_offset), (&names, *end), feed)
            }
            (EventInput::History(_), GroupFiles::Path) => unreachable!("the groups of a history name their files"),
        }
    }
}

/// Reads consecutive files of one partition.
fn read_history(
    reader: &HistoryReader,
    (partition, first_offset): (PartitionId, Option<Offset>),
    (names, end): (&[HistoryFileName], Option<Offset>),
    feed: &mut EventFeed<'_, '_>,
) -> anyhow::Result<()> {
    if first_offset.is_none() {
        feed.register_partition(partition)?;
    }
    for (at, name) in names.iter().enumerate() {
        let path = PathBuf::from(format!("{}/history/{name}", reader.place()));
        let (bytes, contents) = reader.file(name)?;
        let from = contents.from.next;
        let to = contents.to.next;
        if at == 0 && first_offset.is_some() {
            let cursor = LogCursor { next: from, max: contents.from.max };
            feed.start_partition(partition, PartitionStart { cursor, first_offset })?;
        }
        // Only the oldest files may have been deleted.
        if let Some(next) = names.get(at + 1).map(|next| next.from).or(end).filter(|next| *next != to) {
            bail!(
                "{}: it ends at offset {to}, the next file begins at {next}, and the records in between are missing; restore them from a copy of the object store",
                path.display()
            );
        }
        if contents.is_missing {
            tracing::warn!(
                source = name.source,
                partition = name.partition,
                from,
                to,
                "the topic deleted these records before they were written to the event history; values do not include them"
            );
        }
        if contents.events > 0 {
            let input = InputFile { path, constants: Vec::new() };
            EventFile::new(feed.plan, partition.source(), input).read_parquet(bytes, feed)?;
        }
    }
    Ok(())
}
