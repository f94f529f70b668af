//! Checks the files of an import that are an event history, against the store in which they lie.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use featuregrid_actors::backfill::LackingEvents;
use featuregrid_archive::HistoryReader;
use featuregrid_archive::exported::{ExportedHistory, HistoryOrigin};
use featuregrid_object_store::settings::BucketName;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;

use crate::cli::output::print_warnings;
use crate::cli::store::settings_from_url;

const FOLDER: &str = "/history/source=";
const COPY_WARNING: &str = "the files are an event history outside a store that can be read, so each partition counts as complete only up to its last event; if possible, import the folder history/source=NAME in its store";
const RENAMED_WARNING: &str =
    "event history files were renamed, so their gaps cannot be found; import them under their original names";

/// `None` unless the arguments name the history of one source in one store.
pub(super) struct HistoryCheck(Option<HistoryOrigin>);

impl HistoryCheck {
    /// Blocks. Must precede the download of the files.
    pub(super) fn open(arguments: &[String]) -> anyhow::Result<Self> {
        let folders = BTreeSet::from_iter(arguments.iter().filter_map(|argument| folder_of(argument)));
        // A source that replaces another has its name and a number, and may have the same events at other offsets.
        let sources = BTreeSet::from_iter(folders.iter().map(|(url, name)| (url, name.split('.').next())));
        ensure!(
            sources.len() == folders.len(),
            "the histories of a source and of its replacement overlap, so events would count twice; import one at a time, the later ones with --append"
        );

        let [(url, name)] = &Vec::from_iter(folders)[..] else { return Ok(Self(None)) };
        // The reader has a runtime of its own, which must not begin or end on a thread of another one.
        let read = || HistoryOrigin::read(&HistoryReader::open(&settings_from_url(url, "FILES")?)?, name);
        let origin = std::thread::scope(|scope| scope.spawn(read).join());
        // The user may be allowed to read only the history. The warning of `gaps` covers that.
        Ok(Self(origin.ok().and_then(Result::ok).flatten()))
    }

    /// `None` if the files are no event history. `partitions` is their number in the topic of `source`.
    pub(super) fn gaps(
        &self,
        paths: &[PathBuf],
        plan: &Plan,
        source: SourceId,
        partitions: u32,
    ) -> anyhow::Result<Option<Vec<LackingEvents>>> {
        let history = ExportedHistory::read(paths)?;
        if history.is_empty() {
            return Ok(None);
        }
        if history.has_renamed_files {
            print_warnings(&[RENAMED_WARNING.to_owned()]);
        }
        let source = &plan.sources[source];
        if let Some(origin) = &self.0 {
            return Ok(Some(history.gaps(origin, source.allowed_lateness)));
        }

        print_warnings(&[COPY_WARNING.to_owned()]);
        let earlier =
            Vec::from_iter(plan.sources.iter().filter(|other| other.name == source.name && other.has_ended()));
        Ok(Some(history.gaps_of_copy(partitions, &earlier, source.allowed_lateness)))
    }
}

/// The URL of the store and the stored name of the source, if `argument` lies in the history of a store.
fn folder_of(argument: &str) -> Option<(String, String)> {
    let url = match BucketName::split_url(argument) {
        Some((bucket, key)) => format!("{bucket}/{key}"),
        None => {
            let path = Path::new(argument.strip_prefix("file://").unwrap_or(argument));
            format!("file://{}", path.canonicalize().ok()?.display())
        }
    };
    let (store, rest) = url.rsplit_once(FOLDER)?;
    // Opening a folder that is no store would leave files in it.
    let is_store = store.strip_prefix("file://").is_none_or(|folder| Path::new(folder).join("control").is_dir());
    is_store.then(|| (store.to_owned(), rest.split('/').next().unwrap_or(rest).to_owned()))
}
