//! Decides whether a starting node applies its definitions file.
//!
//! The cluster's definitions win: a supervisor that restarts a node with an outdated file must not undo an `apply`,
//! which would delete the state of the new features. Only an edit of the file counts as a request.
//!
//! To recognize an edit, each start records a hash of the file. The start also records the current *control entry*, the
//! number of the cluster's latest change. An edited file that was in force at that entry or later has already been
//! applied by other means, and is ignored too.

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
        match self.index {
            Some(recorded) => recorded >= index,
            None => xxh3_64(text.as_bytes()) == self.active_hash,
        }
    }

    /// A missing or unreadable record is treated like a new data folder.
    pub(crate) fn load(path: &Path) -> Option<Self> {
        let stored: Self = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
        let check = stored.file_hash.wrapping_add(stored.active_hash);
        if stored.check.is_some_and(|stored_check| stored_check != check) {
            return None;
        }
        Some(Self { check: Some(check), ..stored })
    }

    /// Records that the node runs with `files`, whether they were applied or not.
    pub(crate) fn record_start(path: &Path, files: &DefinitionSet, plans: &PlanRegistry) {
        let active = plans.latest();
        let mut index = active.revision();
        // A backfill towards the files counts as if it had ended, so the next entry is recorded.
        //
        // Suppose that the file has version B, which is being backfilled while version A of entry 5 is in force. The
        // user then edits the file back to A, and restarts. With 5 recorded, A would count as applied since this start,
        // and the edit would be ignored. With 6 recorded, A lies before this start, and the edit is a request.
        if let Some(backfill) = active.backfill() {
            // `is_in` holds if applying the files to the given definitions would change nothing.
            let targets_files = files.is_in(&backfill.request.definitions) && backfill.request.import.is_none();
            // If the files have just one team's objects, and these are in force already, another team began the
            // backfill.
            let is_of_other_team = || files.owner().is_some() && files.is_in(&plans.text(active.index));
            if targets_files && !is_of_other_team() {
                index = ControlIndex(index.0 + 1);
            }
        }

        if let Err(error) = Self::record(path, files.text(), &plans.text(active.index), index) {
            let path = path.display();
            tracing::warn!(%path, %error, "cannot record the definitions file; the next start may treat it as edited");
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
    /// Whether the file adds a source to a cluster whose storage format (below level 3) allows that only during a
    /// start.
    pub(super) adds_source: bool,
    pub(super) has_serving_peer: bool,
    pub(super) last_start: Option<LastStart>,
}

impl DifferingFile<'_> {
    /// Why the file is ignored, or `None` if it should be applied.
    pub(super) fn reason_to_ignore(&self) -> Option<&'static str> {
        if self.has_serving_peer {
            return Some("other nodes are serving");
        }
        let Some(last) = self.last_start else {
            return self.was_active_before.then_some("the file is an earlier version");
        };

        let current = LastStart::new(self.text, self.active);
        let was_edited = last.file_hash != current.file_hash;
        if was_edited {
            return self
                .was_applied_since_start
                .then_some("the file was given to `apply` since the last start of this node");
        }

        // An unedited file is still applied if it adds a source, because `apply` cannot do that in this cluster, and an
        // earlier start may have ignored the file. Any later change of the active definitions overrides that request.
        if self.adds_source && last.active_hash == current.active_hash {
            return None;
        }
        Some("the file was not edited since the last start of this node")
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
