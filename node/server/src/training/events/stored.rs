//! Reads events from the stored event history and from imports.

use std::path::PathBuf;

use anyhow::{Context, bail};
use featuregrid_actors::training::TrainingQueries;
use featuregrid_protocol::history::{HistoryFileName, UtcDay};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::time::Timestamp;

use crate::event_files::{BlockRows, EventFeed, EventFile};
use crate::history::HistoryReader;
use crate::import::StoredImport;
use crate::input::InputFile;

/// Reads the relevant files of every source that has a view, one at a time.
pub(super) fn read(
    reader: &HistoryReader,
    queries: &TrainingQueries,
    replaced: &[SourceId],
    feed: &mut EventFeed<'_, '_>,
) -> anyhow::Result<()> {
    let plan = feed.plan;
    let coverage = reader.coverage()?;
    for (at, source) in plan.sources.iter().enumerate() {
        let id = SourceId(at as u16);
        if replaced.contains(&id) || !plan.views.iter().any(|view| view.source == id) {
            continue;
        }
        let names = reader.files(&source.name)?;
        // A partition without events has no files, but tokens name it.
        let covered = coverage.sources.get(&source.name);
        for partition in covered.iter().flat_map(|it| it.ends.keys()).filter_map(|number| PartitionId::of(id, *number))
        {
            feed.register_partition(partition)?;
        }
        if names.is_empty() && covered.is_none() {
            bail!("{} has no event history of `{}`", reader.place(), source.name);
        }
        let needs_from = queries.earliest_needed(id);
        imported(reader, id, needs_from.unwrap_or(Timestamp::MIN), feed)?;
        for names in names.chunk_by(|a, b| a.partition == b.partition) {
            let number = names[0].partition;
            let partition = PartitionId::of(id, number).with_context(|| format!("there is no partition {number}"))?;
            feed.register_partition(partition)?;
            let first = needs_from.map_or(Ok(0), |from| first(reader, source, names, from))?;
            files(reader, id, &names[first..], feed)?;
        }
    }
    Ok(())
}

/// Reads the files of a source's import that matter if no event before `from` counts.
fn imported(reader: &HistoryReader, id: SourceId, from: Timestamp, feed: &mut EventFeed<'_, '_>) -> anyhow::Result<()> {
    let source = &feed.plan.sources[usize::from(id.0)];
    let Some(import) = source.past.import else { return Ok(()) };
    let (store, runtime) = reader.store();
    let import = runtime.block_on(StoredImport::open(&**store, &source.name, import.id))?;
    let order = feed.begin_file(false)?;
    for file in import.index.split_at(from - source.id_retention()).1 {
        let content = runtime.block_on(import.read(&**store, file))?;
        feed.records(BlockRows::Import(import.block(feed.plan, id, file, &content)?), order)?;
    }
    Ok(())
}

/// The first file to read if no event before `from` counts.
///
/// An event's time exceeds its log time by at most the allowed skew, so earlier days can be skipped. Their event ids
/// may still matter for deduplication, so reading starts far enough back that all skipped ids have expired.
fn first(
    reader: &HistoryReader,
    source: &SourcePlan,
    names: &[HistoryFileName],
    from: Timestamp,
) -> anyhow::Result<usize> {
    let day = UtcDay::of(from - source.max_skew);
    let counts = names.iter().position(|name| name.day >= day).unwrap_or(names.len());
    if counts == 0 || source.event_id.is_none() || counts == names.len() {
        return Ok(counts);
    }
    let max_before = |file: usize| reader.file(&names[file]).map(|(_, contents)| contents.from.max);
    let ids_expired_before = max_before(counts)? - source.id_retention();
    let mut first = counts;
    let mut step = 1;
    while first > 0 {
        first = first.saturating_sub(step);
        if max_before(first)? < ids_expired_before {
            break;
        }
        step *= 2;
    }
    Ok(first)
}

/// Reads consecutive files of one partition.
fn files(
    reader: &HistoryReader,
    source: SourceId,
    names: &[HistoryFileName],
    feed: &mut EventFeed<'_, '_>,
) -> anyhow::Result<()> {
    let mut end = None;
    for name in names {
        let path = PathBuf::from(format!("{}/history/{name}", reader.place()));
        let (bytes, contents) = reader.file(name)?;
        // Only the oldest files may have been deleted.
        if let Some(end) = end.replace(contents.to.next).filter(|end| *end != name.from) {
            bail!(
                "{}: the previous file ends at offset {end}, and the records in between are missing; restore them from a copy of the object store",
                path.display()
            );
        }
        if contents.is_missing {
            let from = contents.from.next;
            let to = contents.to.next;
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
            EventFile::new(feed.plan, source, input).read_parquet(bytes, feed)?;
        }
    }
    Ok(())
}
