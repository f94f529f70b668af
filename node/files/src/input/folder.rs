//! Lists the files of a folder, with the columns that Hive partitioning stores in folder names (`country=DE`).

use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use featuregrid_actors::listing::{FileTree, FolderLister, FolderListing, ListingError};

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
    let listing = FolderLister::default().list(tree).map_err(|error| match error {
        ListingError::Refused(why) => anyhow!("{shown}: {why}"),
        other => other.into(),
    })?;
    ensure!(!listing.files.is_empty(), "{shown}: the folder has no files, apart from names that begin with `.` or `_`");
    Ok(listing)
}

/// Decodes the column name and the value from a folder name such as `country=DE`.
fn constant(folder: &str) -> Option<(String, Option<String>)> {
    // Unlike in form encoding, `+` and `&` are literal characters here.
    let escaped = folder.replace('+', "%2B").replace('&', "%26");
    let (name, value) = url::form_urlencoded::parse(escaped.as_bytes()).into_owned().next()?;
    Some((name, Some(value).filter(|value| value != HIVE_NULL)))
}
