//! Finds the gaps of an event history whose files are given to `import`, such as the history of a replaced source.
//!
//! The rows of such files do not show that events are missing, but their footers do. A *link* is the boundary between
//! two files of a partition, with the next offset and the greatest event time so far (`max`). Only the store that the
//! files were written to, their *origin*, knows where the history should end and what its source has never read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use featuregrid_actors::backfill::LackingEvents;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_files::input::list_files;
use featuregrid_protocol::control::PartitionStart;
use featuregrid_protocol::history::{
    HistoryCoverage, HistoryFileMetadata, HistoryFileName, HistoryLink, HistoryStarts,
};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::HistoryReader;
use crate::checksums::check_footer;
use crate::history_file::TAIL_BYTES;

/// The footers of one partition by their first offsets.
type Chain = BTreeMap<Offset, HistoryFileMetadata>;

/// What a store knows about the history of one of its sources.
#[derive(Debug)]
pub struct HistoryOrigin {
    source: SourcePlan,
    complete_until: Timestamp,
    /// The offset that the files of each partition reach at least.
    ends: BTreeMap<u32, Offset>,
    /// The partitions that were added to the topic, and had lost records before a node found them.
    trimmed: Vec<u32>,
}

impl HistoryOrigin {
    /// `None` if the store does not tell. Must be read before the files are listed, which may still grow.
    pub fn read(store: &HistoryReader, stored_name: &str) -> anyhow::Result<Option<Self>> {
        let plan = store.served_plan()?;
        let source = plan.and_then(|plan| Some((plan.sources.id_of_stored(stored_name)?, plan)));
        let mut coverage: HistoryCoverage = store.record(ObjectKey::HistoryCoverage)?.unwrap_or_default();
        let (Some((id, plan)), Some(covered)) = (source, coverage.sources.remove(stored_name)) else { return Ok(None) };

        let mut trimmed = Vec::new();
        for partition in covered.ends.keys().filter_map(|number| PartitionId::of(id, *number)) {
            let start: Option<PartitionStart> = store.record(ObjectKey::StartOffset(partition))?;
            trimmed.extend(start.filter(|start| start.begin > 0).map(|_| partition.number()));
        }

        // A partition without a start has never had a file. Earlier releases have recorded no starts.
        let starts: Option<HistoryStarts> = store.record(ObjectKey::HistoryStarts)?;
        let mut ends = covered.ends;
        ends.retain(|partition, end| {
            starts.as_ref().map_or(*end > 0, |starts| starts.get(stored_name, *partition).is_some())
        });
        let source = plan.sources[id].clone();
        Ok(covered.complete_until.map(|complete_until| Self { source, complete_until, ends, trimmed }))
    }
}

/// The history files among the files of an import.
#[derive(Debug, Default)]
pub struct ExportedHistory {
    /// By partition.
    chains: BTreeMap<u32, Chain>,
    /// Only the name of a file tells its partition, so nothing is known about the gaps around a renamed one.
    pub has_renamed_files: bool,
}

impl ExportedHistory {
    /// # Errors
    /// Two files have the same records, which would count twice.
    pub fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut files = BTreeSet::new();
        for path in paths {
            files.extend(list_files(path)?.into_iter().map(|file| file.path));
        }

        let mut history = Self::default();
        for path in files {
            let Some(partition) = partition_of(&path) else {
                history.has_renamed_files |= path.is_file() && tail_footer(&path)?.is_some();
                continue;
            };
            let Some(footer) = footer_of(&path)? else { continue };
            let chain = history.chains.entry(partition).or_default();
            let earlier = chain.range(..footer.to.next).next_back();
            ensure!(
                earlier.is_none_or(|(_, earlier)| earlier.to.next <= footer.from.next),
                "{} overlaps another event history file in the offsets of partition {partition}, so its events would count twice; import one history at a time, the later ones with --append",
                path.display()
            );
            chain.insert(footer.from.next, footer);
        }
        Ok(history)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.chains.is_empty() && !self.has_renamed_files
    }

    /// An event is at most `lateness` older than its predecessors.
    #[must_use]
    pub fn gaps(&self, origin: &HistoryOrigin, lateness: Span) -> Vec<LackingEvents> {
        let mut gaps = self.inner_gaps([&origin.source], lateness);
        gaps.push(all_from(origin.complete_until));
        let is_short = |partition, end| self.last_link(partition).is_none_or(|link| link.next < end);
        let short = origin.ends.iter().filter(|(partition, end)| is_short(**partition, **end));
        gaps.extend(short.map(|(partition, _)| self.after_last_file(*partition, lateness)));
        for partition in &origin.trimmed {
            let first_file = self.chains.get(partition).and_then(|chain| chain.values().next());
            let newest = first_file.map_or(Timestamp::MAX, |file| file.to.max + lateness);
            gaps.push(LackingEvents { oldest: Timestamp::MIN, newest });
        }
        gaps
    }

    /// The gaps of files without an origin. Each of the topic's `partitions` may have had later files, and any of the
    /// `candidates` may have written them.
    #[must_use]
    pub fn gaps_of_copy(&self, partitions: u32, candidates: &[&SourcePlan], lateness: Span) -> Vec<LackingEvents> {
        let mut gaps = self.inner_gaps(candidates.iter().copied(), lateness);
        gaps.extend(self.chains.values().flat_map(|chain| unread_by_footers(chain, lateness)));
        let count = self.chains.keys().next_back().map_or(0, |last| partitions.max(last + 1));
        gaps.extend((0..count).map(|partition| self.after_last_file(partition, lateness)));
        gaps
    }

    /// The gaps up to the last file of each partition.
    fn inner_gaps<'s>(&self, sources: impl IntoIterator<Item = &'s SourcePlan>, lateness: Span) -> Vec<LackingEvents> {
        let mut gaps = Vec::from_iter(self.chains.values().flat_map(|chain| unarchived(chain, lateness)));
        gaps.extend(self.has_renamed_files.then(|| all_from(Timestamp::MIN)));
        for source in sources {
            gaps.extend(unread(source, &self.chains, lateness));
        }
        gaps
    }

    fn last_link(&self, partition: u32) -> Option<HistoryLink> {
        Some(self.chains.get(&partition)?.values().next_back()?.to)
    }

    fn after_last_file(&self, partition: u32, lateness: Span) -> LackingEvents {
        all_from(self.last_link(partition).map_or(Timestamp::MIN, |link| earliest_after(link.max, lateness)))
    }
}

fn all_from(oldest: Timestamp) -> LackingEvents {
    LackingEvents { oldest, newest: Timestamp::MAX }
}

/// The earliest time of an event that follows a link with this `max`.
fn earliest_after(max: Timestamp, lateness: Span) -> Timestamp {
    if max == Timestamp::MIN { max } else { max - lateness }
}

/// The partition of a file that is named like one of a history, in whatever folder it lies.
fn partition_of(path: &Path) -> Option<u32> {
    HistoryFileName::parse_file(path.file_name()?.to_str()?).map(|(partition, ..)| partition)
}

/// `None` if another tool has written the file.
fn footer_of(path: &Path) -> std::io::Result<Option<HistoryFileMetadata>> {
    match tail_footer(path)? {
        Some(footer) => Ok(Some(footer)),
        None => Ok(check_footer(&std::fs::read(path)?.into()).ok()),
    }
}

/// Like [`footer_of`], but also `None` if the footer is unusually large.
fn tail_footer(path: &Path) -> std::io::Result<Option<HistoryFileMetadata>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    Ok(check_footer(&tail.into()).ok())
}

/// The events before the first file, in lost files and in placeholders.
fn unarchived(chain: &Chain, lateness: Span) -> Vec<LackingEvents> {
    let mut gaps = Vec::new();
    let files = Vec::from_iter(chain.values());
    for (at, file) in files.iter().enumerate() {
        let previous_end = at.checked_sub(1).map(|before| files[before].to);
        if previous_end.is_none_or(|end| end.next != file.from.next) && file.from.max > Timestamp::MIN {
            let oldest = previous_end.map_or(Timestamp::MIN, |end| earliest_after(end.max, lateness));
            gaps.push(LackingEvents { oldest, newest: file.from.max });
        }
        if file.is_missing {
            // The `max` of a placeholder omits the records that the source itself has lost, but they precede the next
            // file.
            let newest = files.get(at + 1).map_or(Timestamp::MAX, |next| next.to.max);
            gaps.push(LackingEvents { oldest: earliest_after(file.from.max, lateness), newest });
        }
    }
    gaps
}

/// The events that the source has never read: those that its topic had deleted, and those in the gaps of resumes.
fn unread(source: &SourcePlan, chains: &BTreeMap<u32, Chain>, lateness: Span) -> Vec<LackingEvents> {
    let mut gaps = Vec::new();
    if source.past.newest_deleted > Timestamp::MIN {
        gaps.push(LackingEvents { oldest: Timestamp::MIN, newest: source.past.newest_deleted });
    }
    for gap in &source.stream().gaps {
        for (partition, end) in &gap.ends {
            let last_file = chains.get(partition).and_then(|chain| chain.values().rfind(|file| file.to.next < *end));
            let before = last_file.map_or(Timestamp::MIN, |file| file.to.max);
            gaps.push(LackingEvents { oldest: earliest_after(before, lateness), newest: gap.newest });
        }
    }
    gaps
}

/// Like [`unread`], as far as the files tell it.
fn unread_by_footers(chain: &Chain, lateness: Span) -> Vec<LackingEvents> {
    let mut gaps = Vec::new();
    let mut previous: Option<&HistoryFileMetadata> = None;
    for file in chain.values() {
        if previous.is_none() && file.from.next > 0 {
            gaps.push(LackingEvents { oldest: Timestamp::MIN, newest: file.to.max });
        }
        if let Some(newest) = file.newest_lost
            && previous.is_none_or(|previous| previous.newest_lost != file.newest_lost)
        {
            let before = previous.map_or(Timestamp::MIN, |previous| previous.to.max);
            gaps.push(LackingEvents { oldest: earliest_after(before, lateness), newest });
        }
        previous = Some(file);
    }
    gaps
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    /// The event at offset n has the time n.
    fn link(next: Offset) -> HistoryLink {
        let max = next.checked_sub(1).map_or(Timestamp::MIN, |last| Timestamp(last as i64));
        HistoryLink { next, max, logged: max, applied: max }
    }

    /// Each file has ten offsets.
    fn gaps(files: &[Offset], placeholder: Option<Offset>) -> Vec<(i64, i64)> {
        let footer = |from: Offset| HistoryFileMetadata {
            index: ControlIndex(0),
            from: link(from),
            to: link(from + 10),
            records: 10,
            events: 10,
            late: 0,
            dead_lettered: 0,
            tombstones: 0,
            is_missing: placeholder == Some(from),
            last: None,
            replayed: None,
            newest_lost: None,
        };
        let found = unarchived(&files.iter().map(|from| (*from, footer(*from))).collect(), Span(2));
        found.iter().map(|gap| (gap.oldest.0, gap.newest.0)).collect()
    }

    #[test]
    fn trimmed_and_lost_files_and_placeholders_are_gaps() {
        assert_eq!(gaps(&[0, 10, 20], None), []);
        assert_eq!(gaps(&[10, 20], None), [(Timestamp::MIN.0, 9)]);
        assert_eq!(gaps(&[0, 20], None), [(7, 19)]);
        assert_eq!(gaps(&[0, 10, 20], Some(10)), [(7, 29)]);
        assert_eq!(gaps(&[0, 10], Some(10)), [(7, Timestamp::MAX.0)]);
    }
}
