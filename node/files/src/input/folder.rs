//! Lists the files of a folder, with the columns that Hive partitioning stores in folder names (`country=DE`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use featuregrid_actors::listing::{FileTree, FolderLister, FolderListing, ListingError, SourceFile};
use featuregrid_protocol::history::HistoryFileName;
use featuregrid_protocol::ids::Offset;

use super::disk_tree::DiskTree;

const HIVE_NULL: &str = "__HIVE_DEFAULT_PARTITION__";

#[derive(Clone, Debug, Default)]
pub struct InputFile {
    pub path: PathBuf,
    /// Columns that have one value in the whole file.
    pub constants: Vec<(String, Option<String>)>,
}

impl InputFile {
    /// `name` is the path of the file below the folder that was listed.
    pub fn new(path: PathBuf, name: &str) -> Self {
        let (parent, _file_name) = name.rsplit_once('/').unwrap_or_default();
        let folders = parent.split('/').filter(|folder| folder.contains('='));
        Self { path, constants: folders.filter_map(constant).collect() }
    }
}

pub struct InputFolder {
    pub files: Vec<InputFile>,
    /// Advice for the user if the export may be unfinished, judging by its `_SUCCESS` marker.
    pub incompleteness: Option<String>,
}

/// The file itself, or all data files below a folder in their order.
pub fn list_files(path: &Path) -> anyhow::Result<Vec<InputFile>> {
    list_folder(path).map(|folder| folder.files)
}

pub fn list_folder(path: &Path) -> anyhow::Result<InputFolder> {
    let tree = DiskTree::new(path.to_owned());
    let listing = list_tree(&tree, &path.display().to_string())?;
    let files = listing.files.iter().map(|file| InputFile::new(tree.path_of(&file.name), &file.name));
    Ok(InputFolder { files: files.collect(), incompleteness: listing.incompleteness() })
}

/// Lists a tree for a command, and fails if it has no files. `shown` is the path to use in messages.
pub(super) fn list_tree(tree: &impl FileTree, shown: &str) -> anyhow::Result<FolderListing> {
    let mut listing = FolderLister::default().list(tree).map_err(|error| match error {
        ListingError::Refused(why) => anyhow!("{shown}: {why}"),
        other => other.into(),
    })?;
    ensure!(!listing.files.is_empty(), "{shown}: the folder has no files, apart from names that begin with `.` or `_`");
    drop_merged_originals(&mut listing.files);
    Ok(listing)
}

/// Removes the files of an event history that a listed merged file replaces, because their rows would count twice.
fn drop_merged_originals(files: &mut Vec<SourceFile>) {
    // The offsets that the merged files cover, by folder and partition.
    let mut merged: BTreeMap<(String, u32), Vec<RangeInclusive<Offset>>> = BTreeMap::new();
    let parse = |file: &SourceFile| {
        let (folder, name) = file.name.rsplit_once('/').unwrap_or(("", &file.name));
        let (partition, from, last_original) = HistoryFileName::parse_file(name)?;
        Some(((folder.to_owned(), partition), from, last_original))
    };
    for (place, from, last_original) in files.iter().filter_map(parse) {
        if let Some(last) = last_original {
            merged.entry(place).or_default().push(from..=last);
        }
    }

    files.retain(|file| {
        let Some((place, from, None)) = parse(file) else { return true };
        !merged.get(&place).is_some_and(|covered| covered.iter().any(|offsets| offsets.contains(&from)))
    });
}

/// Decodes the column name and the value from a folder name such as `country=DE`.
fn constant(folder: &str) -> Option<(String, Option<String>)> {
    // Unlike in form encoding, `+` and `&` are literal characters here.
    let escaped = folder.replace('+', "%2B").replace('&', "%26");
    let (name, value) = url::form_urlencoded::parse(escaped.as_bytes()).into_owned().next()?;
    Some((name, Some(value).filter(|value| value != HIVE_NULL)))
}
