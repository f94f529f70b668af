//! Finds the gaps of an event history whose files are given to `import`, such as the history of a replaced source.
//!
//! The rows of such files do not show that events are missing, but their footers do. A *link* is the boundary between
//! two files of a partition, with the next offset and the greatest event time so far (`max`). Only the cluster knows
//! where a history should end, so the command passes the last links on.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use featuregrid_actors::backfill::LackingEvents;
use featuregrid_files::input::list_files;
use featuregrid_protocol::history::{HistoryCoverage, HistoryFileMetadata, HistoryFileName, HistoryStarts};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::HistoryEnd;

use crate::checksums::check_footer;
use crate::history_file::TAIL_BYTES;

/// The footers of one partition by their first offsets.
type Chain = BTreeMap<Offset, HistoryFileMetadata>;

/// The history files among the files of an import, by the stored name of their source and their partition.
#[derive(Debug, Default)]
pub struct ExportedHistory(BTreeMap<(String, u32), Chain>);

impl ExportedHistory {
    pub fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut history = Self::default();
        for path in paths {
            for file in list_files(path)? {
                if let Some(name) = name_of(&file.path)
                    && let Some(footer) = footer_of(&file.path)?
                {
                    history.0.entry((name.source, name.partition)).or_default().insert(name.from, footer);
                }
            }
        }
        Ok(history)
    }

    /// The gaps up to the last file of each partition. An event is at most `lateness` older than its predecessors.
    #[must_use]
    pub fn gaps(&self, plan: &Plan, lateness: Span) -> Vec<LackingEvents> {
        let mut gaps = Vec::new();
        for ((name, partition), chain) in &self.0 {
            gaps.extend(unarchived(chain, lateness));
            if let Some(source) = ended_source(plan, name) {
                gaps.extend(unread(source, *partition, chain, lateness));
            }
        }
        gaps
    }

    #[must_use]
    pub fn ends(&self) -> Vec<HistoryEnd> {
        let end_of = |((source, partition), chain): (&(String, u32), &Chain)| {
            let link = chain.values().next_back()?.to;
            Some(HistoryEnd {
                source: source.clone(),
                partition: *partition,
                next_offset: link.next,
                newest_micros: link.max.0,
            })
        };
        self.0.iter().filter_map(end_of).collect()
    }
}

/// The gaps after the given `ends` of files: in later files that were not given, and after the history as a whole.
#[must_use]
pub fn gaps_after(
    ends: &[HistoryEnd],
    plan: &Plan,
    coverage: &HistoryCoverage,
    starts: &HistoryStarts,
    lateness: Span,
) -> Vec<LackingEvents> {
    let from = |oldest| LackingEvents { oldest, newest: Timestamp::MAX };
    let mut gaps = Vec::new();
    let mut complete_until = None;
    let is_given = |name: &str| ends.iter().any(|end| end.source == name) && ended_source(plan, name).is_some();
    for (name, covered) in coverage.sources.iter().filter(|(name, _)| is_given(name)) {
        complete_until = complete_until.max(covered.complete_until);
        // A partition without a start has never had a file.
        for (partition, next) in covered.ends.iter().filter(|(partition, _)| starts.get(name, **partition).is_some()) {
            match ends.iter().find(|end| (&end.source, &end.partition) == (name, partition)) {
                Some(end) if end.next_offset >= *next => {}
                Some(end) => gaps.push(from(earliest_after(Timestamp(end.newest_micros), lateness))),
                None => gaps.push(from(Timestamp::MIN)),
            }
        }
    }
    gaps.extend(complete_until.map(from));
    gaps
}

/// The source that has written the history `name`. The files of a running source are those of another cluster.
fn ended_source<'p>(plan: &'p Plan, name: &str) -> Option<&'p SourcePlan> {
    plan.source(plan.sources.id_of_stored(name)?).filter(|source| source.has_ended())
}

/// The earliest time of an event that follows a link with this `max`.
fn earliest_after(max: Timestamp, lateness: Span) -> Timestamp {
    if max == Timestamp::MIN { max } else { max - lateness }
}

/// The name of a history file, which consists of the last three parts of its path.
fn name_of(path: &Path) -> Option<HistoryFileName> {
    let path = path.canonicalize().ok()?;
    let parts: Vec<&str> = path.iter().map(|part| part.to_str().unwrap_or_default()).collect();
    HistoryFileName::parse(&parts.last_chunk::<3>()?.join("/"))
}

/// `None` if another tool has written the file.
fn footer_of(path: &Path) -> std::io::Result<Option<HistoryFileMetadata>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    match check_footer(&tail.into()) {
        Ok(footer) => Ok(Some(footer)),
        Err(_) => Ok(check_footer(&std::fs::read(path)?.into()).ok()),
    }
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
fn unread(source: &SourcePlan, partition: u32, chain: &Chain, lateness: Span) -> Vec<LackingEvents> {
    let mut gaps = Vec::new();
    if source.past.newest_deleted > Timestamp::MIN {
        gaps.push(LackingEvents { oldest: Timestamp::MIN, newest: source.past.newest_deleted });
    }
    for gap in &source.stream().gaps {
        let Some(end) = gap.ends.get(&partition) else { continue };
        let before = chain.values().rfind(|file| file.to.next < *end).map_or(Timestamp::MIN, |file| file.to.max);
        gaps.push(LackingEvents { oldest: earliest_after(before, lateness), newest: gap.newest });
    }
    gaps
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::history::HistoryLink;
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
