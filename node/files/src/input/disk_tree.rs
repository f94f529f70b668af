//! Lists a file or a folder tree on the local disk.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use featuregrid_actors::listing::{
    FileTree, ListingError, SourceFile, is_hidden_folder, is_searched, path_below, split_ascent,
};
use featuregrid_protocol::time::Timestamp;

/// The maximum folder depth, which stops cycles of symbolic links.
const DEPTH_MAX: usize = 16;

pub struct DiskTree {
    path: PathBuf,
    /// `path` with symbolic links resolved, so that its ancestors are the folders that really contain the files.
    resolved: PathBuf,
    /// The real paths of files whose paths are not UTF-8, by their escaped names.
    odd_paths: RefCell<BTreeMap<String, PathBuf>>,
}

impl DiskTree {
    pub fn new(path: PathBuf) -> Self {
        // A pipe has no canonical path.
        Self { resolved: path.canonicalize().unwrap_or_default(), path, odd_paths: RefCell::default() }
    }

    /// The path for a relative name, which may begin with `../`.
    pub fn path_of(&self, name: &str) -> PathBuf {
        // `split_ascent` returns the number of leading `../`, and the rest. The empty name is the tree's own path.
        match split_ascent(name) {
            (0, "") => self.path.clone(),
            (0, _) => self.odd_paths.borrow().get(name).cloned().unwrap_or_else(|| self.path.join(name)),
            (levels, rest) => self.resolved.ancestors().nth(levels).unwrap_or(&self.resolved).join(rest),
        }
    }

    /// Adds the files below `folder` to `files`. `folder_name` is the folder's path relative to the tree.
    fn walk(&self, folder: &Path, folder_name: &str, files: &mut Vec<SourceFile>) -> Result<(), ListingError> {
        if folder_name.split('/').count() > DEPTH_MAX {
            let why = format!("folders are nested more than {DEPTH_MAX} deep; check for a cycle of links");
            return Err(missing(folder, &io::Error::other(why)));
        }

        let entries = folder.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let mut entries: Vec<_> = entries.map_err(|error| missing(folder, &error))?;
        entries.sort_unstable();

        for entry in entries {
            let path = folder.join(&entry);
            let entry_name =
                entry.to_str().map_or_else(|| entry.as_encoded_bytes().escape_ascii().to_string(), str::to_owned);
            let name = path_below(folder_name, &entry_name);
            match path.metadata() {
                Ok(metadata) if metadata.is_file() => {
                    if path.to_str().is_none() {
                        self.odd_paths.borrow_mut().insert(name.clone(), path);
                    }
                    files.push(source_file(name, &metadata));
                }
                Ok(metadata) if metadata.is_dir() && is_searched(&entry_name) => self.walk(&path, &name, files)?,
                // Errors of hidden entries are ignored, because a writer may rename its unfinished files at any time.
                _ if is_hidden_folder(&entry_name) => {}
                Ok(metadata) if metadata.file_type().is_fifo() => {
                    return Err(ListingError::Refused(format!("{name} is a pipe; name it directly, or remove it")));
                }
                Ok(_) => {}
                Err(error) => return Err(missing(&path, &error)),
            }
        }
        Ok(())
    }
}

impl FileTree for DiskTree {
    fn components(&self) -> Vec<&str> {
        self.resolved.iter().skip(1).map(|name| name.to_str().unwrap_or_default()).collect()
    }

    fn files(&self) -> Result<Vec<SourceFile>, ListingError> {
        let metadata = self.path.metadata().map_err(|error| missing(&self.path, &error))?;
        if !metadata.is_dir() {
            return Ok(vec![source_file(String::new(), &metadata)]);
        }
        let mut files = Vec::new();
        self.walk(&self.path, "", &mut files)?;
        Ok(files)
    }

    fn find(&self, prefix: &str, enough: usize) -> Result<Vec<SourceFile>, ListingError> {
        // The prefix `a/b/par` selects the names in `a/b/` that start with `par`. Unreadable entries are skipped.
        let (folder, start) = prefix.split_at(prefix.rfind('/').map_or(0, |slash| slash + 1));
        let Ok(entries) = self.path_of(folder).read_dir() else { return Ok(Vec::new()) };
        let found = entries.flatten().filter_map(|entry| {
            let name = entry.file_name().into_string().ok().filter(|name| name.starts_with(start))?;
            Some(source_file([folder, &name].concat(), &entry.metadata().ok()?))
        });
        Ok(found.take(enough).collect())
    }

    fn read_text(&self, file: &SourceFile) -> Result<String, ListingError> {
        let path = self.path_of(&file.name);
        let bytes = std::fs::read(&path).map_err(|error| missing(&path, &error))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

fn missing(path: &Path, error: &io::Error) -> ListingError {
    ListingError::Missing(format!("{}: {error}", path.display()))
}

fn source_file(name: String, metadata: &Metadata) -> SourceFile {
    let modified = Timestamp(metadata.mtime().saturating_mul(1_000_000) + metadata.mtime_nsec() / 1000);
    let etag = format!("{} {}.{}", metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
    SourceFile { name, bytes: metadata.len(), modified, etag }
}
