//! Finds the gaps of an event history whose files are given to `import`, such as the history of a replaced source.
//!
//! The rows of such files do not show that events are missing, but their footers do. A *link* is the boundary between
//! two files of a partition, with the next offset and the greatest event time so far (`max`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use featuregrid_files::input::list_files;
use featuregrid_protocol::history::{HistoryFileMetadata, HistoryFileName};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::Timestamp;

use crate::checksums::check_footer;
use crate::history_file::TAIL_BYTES;

/// The footers of one partition by their first offsets.
type Chain = BTreeMap<Offset, HistoryFileMetadata>;

/// An upper bound on the times of the events that the history files among `paths` lack, or `Timestamp::MIN`. Gaps that
/// began when the partition had reached the event time `horizon` are ignored, and so are all other files.
pub fn newest_lacking(paths: &[PathBuf], plan: &Plan, horizon: Timestamp) -> anyhow::Result<Timestamp> {
    let mut chains: BTreeMap<(String, u32), Chain> = BTreeMap::new();
    for path in paths {
        for file in list_files(path)? {
            if let Some(name) = name_of(&file.path)
                && let Some(footer) = footer_of(&file.path)?
            {
                chains.entry((name.source, name.partition)).or_default().insert(name.from, footer);
            }
        }
    }

    let of_chains = chains.iter().map(|((name, partition), chain)| {
        // The plan knows the source unless the history is that of another cluster.
        let source = plan.sources.id_of_stored(name).map(|id| &plan.sources[id]);
        let unread = source.map_or(Timestamp::MIN, |source| newest_unread(source, *partition, chain, horizon));
        newest_unarchived(chain, horizon).max(unread)
    });
    Ok(of_chains.max().unwrap_or(Timestamp::MIN))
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
fn newest_unarchived(chain: &Chain, horizon: Timestamp) -> Timestamp {
    let mut newest = Timestamp::MIN;
    let mut previous: Option<&HistoryFileMetadata> = None;
    for file in chain.values() {
        match previous {
            Some(previous) if previous.is_missing && previous.from.max < horizon => {
                // The `max` of a placeholder omits the records that the source itself has lost, but they precede the
                // next file.
                newest = newest.max(file.to.max);
            }
            Some(previous) if previous.to.next == file.from.next || previous.to.max >= horizon => {}
            _ => newest = newest.max(file.from.max),
        }
        previous = Some(file);
    }
    let ends_with_placeholder = previous.is_some_and(|last| last.is_missing && last.from.max < horizon);
    if ends_with_placeholder { Timestamp::MAX } else { newest }
}

/// The events that the source has never read: those that its topic had deleted, and those in the gaps of resumes.
fn newest_unread(source: &SourcePlan, partition: u32, chain: &Chain, horizon: Timestamp) -> Timestamp {
    let is_after_horizon = |end: Offset| chain.values().any(|file| file.to.next < end && file.to.max >= horizon);
    let gaps = source.stream().gaps.iter();
    let earlier = gaps.filter(|gap| gap.ends.get(&partition).is_some_and(|end| !is_after_horizon(*end)));
    earlier.map(|gap| gap.newest).fold(source.past.newest_deleted, Timestamp::max)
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
    fn lacking(files: &[Offset], placeholder: Option<Offset>, horizon: i64) -> i64 {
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
        newest_unarchived(&files.iter().map(|from| (*from, footer(*from))).collect(), Timestamp(horizon)).0
    }

    #[test]
    fn trimmed_and_lost_files_and_placeholders_are_found_before_the_horizon() {
        assert_eq!(lacking(&[0, 10, 20], None, 100), Timestamp::MIN.0);
        assert_eq!(lacking(&[10, 20], None, 100), 9);
        assert_eq!(lacking(&[0, 20], None, 100), 19);
        assert_eq!(lacking(&[0, 10, 20], Some(10), 100), 29);
        assert_eq!(lacking(&[0, 10], Some(10), 100), Timestamp::MAX.0);
        assert_eq!(lacking(&[0, 10, 30], Some(10), 9), Timestamp::MIN.0);
    }
}
