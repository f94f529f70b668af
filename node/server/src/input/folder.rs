//! Lists the files of a folder, with the columns that Hive partitioning stores in folder names (`country=DE`).

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use featuregrid_actors::file_order::natural_order;

/// Ends cycles of symbolic links.
const DEPTH_MAX: usize = 16;
const HIVE_NULL: &str = "__HIVE_DEFAULT_PARTITION__";

#[derive(Clone, Debug, Default)]
pub(crate) struct InputFile {
    pub(crate) path: PathBuf,
    /// Columns that have one value in the whole file.
    pub(crate) constants: Vec<(String, Option<String>)>,
}

impl InputFile {
    /// `name` is the path of the file below the folder of its table.
    pub(crate) fn of_table(path: PathBuf, name: &str) -> Self {
        let folders = name.rsplit('/').skip(1).filter(|folder| folder.contains('='));
        Self { path, constants: folders.filter_map(constant).collect() }
    }
}

/// The file itself, or all data files below a folder in order of their names.
pub(crate) fn list_files(path: &Path) -> anyhow::Result<Vec<InputFile>> {
    let mut files = Vec::new();
    collect(InputFile { path: path.to_owned(), constants: Vec::new() }, 0, &mut files)?;
    if files.is_empty() {
        bail!("{}: the folder has no files, apart from names that begin with `.` or `_`", path.display());
    }
    Ok(files)
}

fn collect(entry: InputFile, depth: usize, files: &mut Vec<InputFile>) -> anyhow::Result<()> {
    if !entry.path.is_dir() {
        files.push(entry);
        return Ok(());
    }
    let folder = entry.path.display();
    if depth == DEPTH_MAX {
        bail!("{folder}: folders are nested more than {DEPTH_MAX} deep; check for a cycle of links");
    }
    if ["_delta_log", ".hoodie"].iter().any(|log| entry.path.join(log).exists()) {
        bail!("{folder}: the files of a Delta or Hudi table include deleted rows; export it as plain Parquet");
    }
    let names = entry.path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    let mut names: Vec<_> = names.with_context(|| folder.to_string())?;
    names.sort_by_cached_key(|name| natural_order(name.as_encoded_bytes()));
    for name in names {
        let mut child = InputFile { path: entry.path.join(&name), constants: entry.constants.clone() };
        let name = name.to_string_lossy();
        if name.contains('=') && child.path.is_dir() {
            child.constants.extend(constant(&name));
        } else if name.starts_with(['.', '_']) {
            // Markers and checksums, such as `_SUCCESS`.
            continue;
        }
        collect(child, depth + 1, files)?;
    }
    Ok(())
}

fn constant(folder: &str) -> Option<(String, Option<String>)> {
    // Unlike in a form, `+` and `&` stand for themselves.
    let escaped = folder.replace('+', "%2B").replace('&', "%26");
    let (name, value) = url::form_urlencoded::parse(escaped.as_bytes()).into_owned().next()?;
    Some((name, Some(value).filter(|value| value != HIVE_NULL)))
}
