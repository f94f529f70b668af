//! Decides whether a starting node applies its definitions file.
//!
//! The cluster's definitions win: a supervisor that restarts a node with an outdated file must not undo an `apply`,
//! which would delete the state of the new features. Only an edit of the file counts as a request.

use std::io::{self, Write as _};
use std::path::Path;

use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::ids::ControlIndex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::state::plans::PlanRegistry;

/// What a node stores in its data folder about its definitions file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastStart {
    file_hash: u64,
    /// The hash of the definitions that were active when the node first ran with that file.
    active_hash: u64,
    /// The sum of the two hashes, so that a damaged record is not mistaken for an edit. Earlier releases neither write
    /// nor read this field.
    check: Option<u64>,
    /// The control entry that was in force at the node's last start. Releases before 0.3.0 do not write this field.
    index: Option<ControlIndex>,
}

impl LastStart {
    fn new(file: &str, active: &str) -> Self {
        let [file_hash, active_hash] = [file, active].map(|text| xxh3_64(text.as_bytes()));
        Self { file_hash, active_hash, check: Some(file_hash.wrapping_add(active_hash)), index: None }
    }

    /// Whether the entry `index`, whose definitions are `text`, had been reached at the recorded start. An older record
    /// has no index, so the text is compared instead.
    pub(super) fn began_at(&self, index: ControlIndex, text: &str) -> bool {
        self.index.map_or_else(|| xxh3_64(text.as_bytes()) == self.active_hash, |recorded| recorded >= index)
    }

    /// A missing or unreadable record is treated like a new data folder.
    pub(crate) fn load(path: &Path) -> Option<Self> {
        let stored: Self = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
        let check = stored.file_hash.wrapping_add(stored.active_hash);
        stored.check.is_none_or(|stored| stored == check).then_some(Self { check: Some(check), ..stored })
    }

    /// Records that the node runs with `files`, whether they were applied or not.
    pub(crate) fn record_start(path: &Path, files: &DefinitionSet, plans: &PlanRegistry) {
        let active = plans.latest();
        // While the file is being backfilled, the previous version is still served. Record the next index, so that an
        // edit back to that version is still treated as a request.
        // `is_in` holds if applying the files to the given definitions would change nothing. Two kinds of backfill do
        // not come from these files: an import, and, for the files of a single team, one that leaves their objects as
        // they are.
        let is_backfilled = active
            .backfill()
            .is_some_and(|backfill| files.is_in(&backfill.request.definitions) && backfill.request.import.is_none())
            && (files.owner().is_none() || !files.is_in(&plans.text(active.index)));
        let index = ControlIndex(active.revision().0 + u64::from(is_backfilled));

        if let Err(error) = Self::record(path, files.text(), &plans.text(active.index), index) {
            let path = path.display();
            tracing::warn!(%path, %error, "cannot record the definitions file; the next start may take it as edited");
        }
    }

    fn record(path: &Path, file: &str, active: &str, index: ControlIndex) -> io::Result<()> {
        let last = Self::load(path);
        let current = Self::new(file, active);
        // While the file is unchanged, retain the hashes of the first start with it.
        let hashes = last.filter(|last| last.file_hash == current.file_hash).unwrap_or(current);
        let start = Self { index: Some(index), ..hashes };
        if last == Some(start) {
            return Ok(());
        }

        // Overwrite in place: after a crash, a torn record is safer than the previous one, which would suggest an edit.
        let mut record = std::fs::File::create(path)?;
        record.write_all(&serde_json::to_vec(&start)?)?;
        record.sync_all()
    }
}

/// The advice to log when a node ignores its definitions files.
pub(crate) fn apply_advice(files: &DefinitionSet) -> String {
    format!("to use the file, run `featuregrid apply {}{}`", files.owner().map_or("", |_| "--only "), files.name())
}

/// A definitions file that differs from the active definitions.
#[derive(Clone, Copy)]
pub(super) struct DifferingFile<'t> {
    pub(super) text: &'t str,
    pub(super) active: &'t str,
    pub(super) was_active_before: bool,
    /// Whether the file was in force or being backfilled at any time since the last start.
    pub(super) was_applied_since_start: bool,
    pub(super) adds_source: bool,
    pub(super) has_serving_peer: bool,
    pub(super) last_start: Option<LastStart>,
}

impl DifferingFile<'_> {
    /// Why the file is ignored, or `None` if it should be applied.
    pub(super) fn reason_to_ignore(&self) -> Option<&'static str> {
        let start = LastStart::new(self.text, self.active);
        match self.last_start {
            _ if self.has_serving_peer => Some("other nodes are serving"),
            Some(last) if last.file_hash != start.file_hash => self
                .was_applied_since_start
                .then_some("the file was given to `apply` since the last start of this node"),
            // The file is unchanged, but still has a source to add. Below format level 3 only a start can do that, so
            // the request stays open until the active definitions change.
            Some(last) if self.adds_source && last.active_hash == start.active_hash => None,
            Some(_) => Some("the file was not edited since the last start of this node"),
            None => self.was_active_before.then_some("the file is an earlier version"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW_FOLDER: DifferingFile<'static> = DifferingFile {
        text: "file",
        active: "active",
        was_active_before: false,
        was_applied_since_start: false,
        adds_source: false,
        has_serving_peer: false,
        last_start: None,
    };

    fn is_applied(file: DifferingFile<'_>) -> bool {
        file.reason_to_ignore().is_none()
    }

    #[test]
    fn only_an_edited_file_is_applied_and_only_without_serving_peers() {
        let edited = DifferingFile { last_start: Some(LastStart::new("active", "active")), ..NEW_FOLDER };
        assert!(is_applied(edited));
        assert!(is_applied(DifferingFile { was_active_before: true, ..edited }));
        assert!(!is_applied(DifferingFile { was_applied_since_start: true, ..edited }));
        assert!(!is_applied(DifferingFile { has_serving_peer: true, ..edited }));
        assert!(!is_applied(DifferingFile { last_start: Some(LastStart::new("file", "active")), ..edited }));
    }

    #[test]
    fn without_a_record_the_control_log_identifies_an_old_file() {
        assert!(is_applied(NEW_FOLDER));
        assert!(!is_applied(DifferingFile { was_active_before: true, ..NEW_FOLDER }));
    }

    #[test]
    fn new_source_stays_requested_until_other_definitions_are_applied() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("hash");
        for (active, expected) in [("active", true), ("later", false)] {
            LastStart::record(&path, "file", active, ControlIndex(0)).unwrap();
            let file = DifferingFile { active, adds_source: true, last_start: LastStart::load(&path), ..NEW_FOLDER };
            assert_eq!(is_applied(file), expected);
        }
    }
}
