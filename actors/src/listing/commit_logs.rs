//! Reads the commit logs of Spark and Databricks, so that a listing can exclude the files that failed tasks left next
//! to the committed ones.
//!
//! Spark's streaming sink has `_spark_metadata/N` for each batch, and `N.compact` for all batches up to N. Databricks
//! writes the *markers* `_started_ID` and `_committed_ID` into each folder, and has `-tid-ID-` in the names of the
//! files of that job.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::{FileTree, ListingError, SourceFile, is_hidden_folder, split_name};

pub(super) const STREAM_LOG: &str = "_spark_metadata";
const STARTED: &str = "_started_";
const COMMITTED: &str = "_committed_";

#[derive(Debug, Default)]
pub(super) struct CommitLogs {
    /// Whether some of the logs may lie above the listed path.
    pub(super) is_above: bool,
    /// The last component of the listed path.
    own_name: String,
    /// The file names that each streaming log has committed, by the path prefix that the log covers.
    streams: BTreeMap<String, BTreeSet<String>>,
    /// The Databricks jobs, by folder.
    jobs: BTreeMap<String, FolderJobs>,
}

#[derive(Debug, Default)]
struct FolderJobs {
    /// The committed files of each job that has a marker.
    added: BTreeMap<String, BTreeSet<String>>,
    /// The files that any job's commit has removed.
    removed: BTreeSet<String>,
}

#[derive(Deserialize)]
struct JobCommit {
    added: Vec<String>,
    removed: Vec<String>,
}

#[derive(Deserialize)]
struct StreamEntry {
    path: String,
}

impl CommitLogs {
    /// Reads all logs that apply to the listed path: those within it, above it and next to it. `files` is the path's
    /// complete listing, and all names are relative to the path.
    pub(super) fn read(tree: &impl FileTree, files: &[SourceFile]) -> Result<Self, ListingError> {
        let components = tree.components();
        let own_name = components.last().copied().unwrap_or_default().to_owned();
        let mut logs = Self { own_name, ..Self::default() };

        // The files of each streaming log, by the path prefix that the log covers.
        let mut stream_logs: BTreeMap<&str, Vec<SourceFile>> = BTreeMap::new();
        for file in files {
            let (folder, _) = split_name(&file.name);
            let (parent, folder_name) = split_name(folder);
            if parent.split('/').any(is_hidden_folder) {
                continue;
            }
            if folder_name == STREAM_LOG {
                // `out/` for the folder `out/_spark_metadata`, or empty if the log is directly in the listed path.
                let sink_prefix = &folder[..folder.len() - STREAM_LOG.len()];
                stream_logs.entry(sink_prefix).or_default().push(file.clone());
            } else if !is_hidden_folder(folder_name) {
                logs.add_marker(tree, folder, file)?;
            }
        }

        if let Some(log_files) = nearest_stream_log_above(tree, components.len())? {
            logs.is_above = true;
            // The empty prefix covers all listed files, unless the listed path has a log of its own.
            stream_logs.entry("").or_insert(log_files);
        }
        for (sink_prefix, log_files) in stream_logs {
            logs.streams.insert(sink_prefix.to_owned(), committed_by_stream(tree, &log_files)?);
        }

        if job_of(&logs.own_name).is_some() {
            logs.add_sibling_markers(tree)?;
        }
        Ok(logs)
    }

    /// Reads the markers next to the listed path, which is a single file of a Databricks job.
    fn add_sibling_markers(&mut self, tree: &impl FileTree) -> Result<(), ListingError> {
        self.is_above = true;
        for prefix in [STARTED, COMMITTED] {
            let markers = tree.find(&format!("../{prefix}"), usize::MAX)?;
            for marker in &markers {
                self.add_marker(tree, "", marker)?;
            }
        }
        Ok(())
    }

    /// Records `file` if it is a `_started_` or `_committed_` marker.
    fn add_marker(&mut self, tree: &impl FileTree, folder: &str, file: &SourceFile) -> Result<(), ListingError> {
        let (_, name) = split_name(&file.name);
        let Some(job) = name.strip_prefix(STARTED).or(name.strip_prefix(COMMITTED)) else { return Ok(()) };
        let FolderJobs { added, removed } = self.jobs.entry(folder.to_owned()).or_default();
        // A job that has only started gets an empty set, which excludes all of its files.
        let job_files = added.entry(job.to_owned()).or_default();
        if name.starts_with(COMMITTED) {
            let commit: JobCommit = serde_json::from_str(&tree.read_text(file)?).map_err(|_| damaged(file))?;
            job_files.extend(commit.added);
            removed.extend(commit.removed);
        }
        Ok(())
    }

    pub(super) fn retain_committed(&self, files: &mut Vec<SourceFile>) -> Result<(), ListingError> {
        let count = files.len();
        for file in std::mem::take(files) {
            if self.is_committed(&file.name)? {
                files.push(file);
            }
        }

        if files.is_empty() && count > 0 {
            return Err(ListingError::Refused(format!(
                "according to {STREAM_LOG} or the markers {COMMITTED}*, no file there is committed; wait for the job, or run it again"
            )));
        }
        Ok(())
    }

    fn is_committed(&self, path: &str) -> Result<bool, ListingError> {
        // An empty path means that the listed path is the file itself.
        let (folder, name) = if path.is_empty() { ("", self.own_name.as_str()) } else { split_name(path) };
        // The last matching prefix is the innermost sink.
        if let Some((_, committed)) = self.streams.iter().rfind(|(start, _)| path.starts_with(*start)) {
            // An uncommitted `part-` file is left by a failed task. Any other name was not written by Spark.
            if !committed.contains(name) && !name.starts_with("part-") {
                return Err(ListingError::Refused(format!(
                    "{name} is in the folder of a Spark streaming sink, whose {STREAM_LOG} does not list it; move it elsewhere"
                )));
            }
            return Ok(committed.contains(name));
        }

        let Some(jobs) = self.jobs.get(folder) else { return Ok(true) };
        if jobs.removed.contains(name) {
            return Ok(false);
        }
        match job_of(name).and_then(|job| jobs.added.get(job)) {
            Some(committed) => Ok(committed.contains(name)),
            // No marker covers the file. Databricks deletes the markers of old jobs together with their uncommitted
            // files, so the remaining files are committed.
            None => Ok(true),
        }
    }
}

/// The listed path may be inside the output folder of a streaming sink. Returns the files of the nearest log in the
/// `depth` folders above the path.
fn nearest_stream_log_above(tree: &impl FileTree, depth: usize) -> Result<Option<Vec<SourceFile>>, ListingError> {
    let mut nearest = None;
    for levels in 1..=depth {
        let found = tree.find(&format!("{}{STREAM_LOG}/", "../".repeat(levels)), usize::MAX)?;
        if nearest.is_none() && !found.is_empty() {
            nearest = Some(found);
        }
    }
    Ok(nearest)
}

/// The Databricks job id in a file name: `42` in `part-00000-tid-42-abc.parquet`.
fn job_of(file: &str) -> Option<&str> {
    file.split_once("-tid-")?.1.split('-').next()
}

/// The names of the files that a streaming log has committed, without their folders. Spark puts a UUID into each name,
/// so the log stays valid if the folder is moved.
fn committed_by_stream(tree: &impl FileTree, log: &[SourceFile]) -> Result<BTreeSet<String>, ListingError> {
    let batch_number = |file: &SourceFile| split_name(&file.name).1.trim_end_matches(".compact").parse::<u64>().ok();
    let batches: BTreeMap<u64, &SourceFile> = log.iter().filter_map(|file| Some((batch_number(file)?, file))).collect();
    // The newest compacted file includes all earlier batches.
    let first = batches.iter().rfind(|(_, file)| file.name.ends_with(".compact")).map_or(0, |(number, _)| *number);

    let mut committed = BTreeSet::new();
    for (expected, (number, file)) in (first..).zip(batches.range(first..)) {
        if *number != expected {
            return Err(ListingError::Refused(format!(
                "{STREAM_LOG} lacks batch {expected}, so it is unknown which files are committed; restore that file"
            )));
        }
        // The first line is the version.
        for line in tree.read_text(file)?.lines().skip(1) {
            let StreamEntry { path } = serde_json::from_str(line).map_err(|_| damaged(file))?;
            committed.insert(split_name(&path).1.to_owned());
        }
    }
    Ok(committed)
}

fn damaged(file: &SourceFile) -> ListingError {
    ListingError::Refused(format!(
        "{} is damaged or unfinished, so it is unknown which files are committed; restore it, or run its job again",
        file.name
    ))
}
