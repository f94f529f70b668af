//! Lists and downloads a file or a folder in a user's bucket. All methods block.
//!
//! File names are relative to the tree's key, so the empty name is the object at that key itself.

use std::fs::File;
use std::path::{Component, Path};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use featuregrid_actors::listing::{FileTree, FolderListing, ListingError, SourceFile, path_below, split_ascent};
use featuregrid_base::background;
use featuregrid_object_store::settings::{BucketName, BucketOptions};
use featuregrid_object_store::{BucketFile, DownloadError, UserBucket};

use super::folder::list_tree;

pub struct BucketTree {
    bucket: UserBucket,
    /// The key of the file or folder, without a trailing slash.
    key: String,
}

impl BucketTree {
    /// # Errors
    /// The region, the account or the credentials are missing.
    pub fn open(bucket: &BucketName, key: &str, options: &BucketOptions) -> Result<Self, DownloadError> {
        let bucket = background::handle().block_on(UserBucket::open(bucket, options))?;
        Ok(Self { bucket, key: key.trim_end_matches('/').to_owned() })
    }

    /// Saves the data files and any success marker below `folder`, under their keys and with their modification times.
    /// `progress` receives the size of each downloaded piece. Returns the warning of [`Self::ambiguity`].
    ///
    /// # Errors
    /// The files are missing or refused, the server does not answer, or the disk is full.
    pub fn download(&self, folder: &Path, mut progress: impl FnMut(u64)) -> anyhow::Result<Option<String>> {
        let listing = list_tree(self, &self.bucket.url(&self.key))?;
        for file in listing.files.iter().chain(&listing.success) {
            let key = self.key_of(&file.name);
            let is_plain = Path::new(&key).components().all(|part| matches!(part, Component::Normal(_)));
            ensure!(is_plain, "{}: its name is not a valid file path; rename it", self.bucket.url(&key));

            let path = folder.join(key);
            self.save(file, &path, &mut progress)?;
            let modified = SystemTime::UNIX_EPOCH + Duration::from_micros(file.modified.0.unsigned_abs());
            File::open(&path).and_then(|saved| saved.set_modified(modified)).context("a temporary file")?;
        }
        Ok(self.ambiguity(&listing))
    }

    /// A warning if `listing` is of a folder, and the bucket also has an object with the same key. Empty objects are
    /// only folder markers.
    #[must_use]
    pub fn ambiguity(&self, listing: &FolderListing) -> Option<String> {
        let is_whole_bucket = self.key.is_empty();
        let is_folder = listing.files.iter().any(|file| !file.name.is_empty());
        if is_whole_bucket || !is_folder {
            return None;
        }

        // If the object exists, it is listed first, because a key sorts before all longer keys that begin with it.
        let first_page = self.find("", 1).ok()?;
        let has_object = first_page.iter().any(|file| file.name.is_empty() && file.bytes > 0);
        let url = self.bucket.url(&self.key);
        has_object.then(|| format!("{url} is both an object and a folder, and only the folder is read; rename one"))
    }

    pub fn save(&self, file: &SourceFile, path: &Path, progress: impl FnMut(u64)) -> Result<(), DownloadError> {
        let SourceFile { name, bytes, modified, etag } = file.clone();
        let etag = Some(etag).filter(|etag| !etag.is_empty());
        let object = BucketFile { name: self.key_of(&name), bytes, modified, etag };
        background::handle().block_on(self.bucket.save(&object, path, progress))
    }

    /// The key for a relative name, which may begin with `../`.
    fn key_of(&self, name: &str) -> String {
        let (levels, rest) = split_ascent(name);
        // Remove one trailing component of the key for each `../`: from `a/b/c`, the name `../x` leads to `a/b/x`.
        let ancestor = self.key.rsplitn(levels + 1, '/').nth(levels).unwrap_or_default();
        path_below(ancestor, rest)
    }
}

impl FileTree for BucketTree {
    fn components(&self) -> Vec<&str> {
        self.key.split_terminator('/').collect()
    }

    fn files(&self) -> Result<Vec<SourceFile>, ListingError> {
        let listed = background::handle().block_on(self.bucket.list(&self.key)).map_err(failed)?;
        let relative = |file: BucketFile| {
            let rest = &file.name[self.key.len()..];
            source_file(rest.strip_prefix('/').unwrap_or(rest).to_owned(), file)
        };
        Ok(listed.into_iter().map(relative).collect())
    }

    fn find(&self, prefix: &str, enough: usize) -> Result<Vec<SourceFile>, ListingError> {
        let start = self.key_of(prefix);
        let relative = |file: BucketFile| source_file([prefix, &file.name[start.len()..]].concat(), file);
        match background::handle().block_on(self.bucket.list_prefix(&start, enough)) {
            // By the contract of `find`, a denied listing yields no files.
            Err(DownloadError::Request(..)) => Ok(Vec::new()),
            listed => Ok(listed.map_err(failed)?.into_iter().map(relative).collect()),
        }
    }

    fn read_text(&self, file: &SourceFile) -> Result<String, ListingError> {
        let no_space = |error| ListingError::Unavailable(format!("a temporary file: {error}; set TMPDIR"));
        let copy = tempfile::NamedTempFile::new().map_err(no_space)?;
        self.save(file, copy.path(), drop).map_err(failed)?;
        Ok(String::from_utf8_lossy(&std::fs::read(&copy).map_err(no_space)?).into_owned())
    }
}

fn source_file(name: String, BucketFile { bytes, modified, etag, .. }: BucketFile) -> SourceFile {
    SourceFile { name, bytes, modified, etag: etag.unwrap_or_default() }
}

fn failed(error: DownloadError) -> ListingError {
    match error {
        DownloadError::Unavailable(..) => ListingError::Unavailable(error.to_string()),
        DownloadError::Absent(_) => ListingError::Absent(error.to_string()),
        _ => ListingError::Missing(error.to_string()),
    }
}
