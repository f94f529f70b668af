//! Lists and reads the files of a table, on a local disk or in a bucket.

use std::os::unix::fs::MetadataExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use featuregrid_actors::tables::{FileShape, LoadError, SourceFile, path_below};
use featuregrid_base::background;
use featuregrid_object_store::settings::StoreLocation;
use featuregrid_object_store::{BucketFile, DownloadError, UserBucket};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{SourcePlan, TableFiles};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;

use super::{TableCheckError, TableSources, waiting};
use crate::input::{InputFile, RowConverter, TableNotation};

/// Ends cycles of symbolic links.
const DEPTH_MAX: usize = 16;

pub(crate) enum FileSource {
    Disk(PathBuf),
    /// With the key of the file or folder.
    Bucket(UserBucket, String),
}

impl FileSource {
    pub(crate) fn open(
        sources: &TableSources,
        TableFiles { connection, path, .. }: &TableFiles,
    ) -> Result<Self, LoadError> {
        let setting = format!("connections.{connection}.url");
        let missing = || waiting(format!("this node has no connection `{connection}`; set {setting} and restart it"));
        // The URL of another kind of connection may be a secret.
        let location = StoreLocation::parse(sources.urls.get(connection).ok_or_else(missing)?);
        match location
            .map_err(|_| waiting(format!("{setting} must be s3://BUCKET/PREFIX or file:///FOLDER for a table")))?
        {
            StoreLocation::Folder(folder) => Ok(Self::Disk(folder.join(path))),
            StoreLocation::Bucket { bucket, prefix } => {
                let bucket = background::handle().block_on(UserBucket::open(&bucket, &sources.s3)).map_err(waiting)?;
                Ok(Self::Bucket(bucket, prefix + path))
            }
        }
    }

    pub(super) fn check(&self) -> Result<(), TableCheckError> {
        let (bucket, key) = match self {
            Self::Bucket(bucket, key) => (bucket, key),
            Self::Disk(path) => {
                let files = self.list().map_err(|error| TableCheckError::Missing(error.to_string()))?;
                let empty = || TableCheckError::Missing(format!("{}: the folder is empty", path.display()));
                return files.first().map(drop).ok_or_else(empty);
            }
        };
        background::handle().block_on(bucket.list(key)).map(drop).map_err(|error| match error {
            DownloadError::Unavailable(..) => TableCheckError::Unavailable(error.to_string()),
            _ => TableCheckError::Missing(error.to_string()),
        })
    }

    pub(crate) fn list(&self) -> Result<Vec<SourceFile>, LoadError> {
        let (bucket, key) = match self {
            Self::Bucket(bucket, key) => (bucket, key),
            Self::Disk(path) => {
                let mut files = Vec::new();
                let advice = "correct `path`, or write the files";
                walk(path, "", &mut files)
                    .map_err(|error| waiting(format!("{}: {error}; {advice}", path.display())))?;
                return Ok(files);
            }
        };
        let listed = background::handle().block_on(bucket.list(key)).map_err(waiting)?;
        let file = |BucketFile { name, bytes, modified, etag }| SourceFile {
            name: name[key.len()..].trim_start_matches('/').to_owned(),
            bytes,
            modified,
            etag: etag.unwrap_or_default(),
        };
        Ok(listed.into_iter().map(file).collect())
    }

    pub(crate) fn read(
        &self,
        (source, file): (&SourcePlan, &SourceFile),
        take: &mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    ) -> Result<FileShape, LoadError> {
        let shown = path_below(&source.origin(), &file.name);
        let (path, _download) = match self {
            Self::Disk(path) => (if file.name.is_empty() { path.clone() } else { path.join(&file.name) }, None),
            Self::Bucket(bucket, key) => {
                let folder =
                    tempfile::tempdir().map_err(|error| waiting(format!("a temporary folder: {error}; set TMPDIR")))?;
                let path = folder.path().join(Path::new(&shown).file_name().unwrap_or_default());
                let SourceFile { bytes, modified, etag, name } = file.clone();
                let listed = BucketFile {
                    name: path_below(key, &name),
                    bytes,
                    modified,
                    etag: Some(etag).filter(|it| !it.is_empty()),
                };
                background::handle().block_on(bucket.save(&listed, &path, drop)).map_err(waiting)?;
                (path, Some(folder))
            }
        };
        // A file that cannot be opened says nothing about its content.
        std::fs::File::open(&path).map_err(|error| waiting(format!("{shown}: {error}")))?;
        let input = InputFile::of_table(path, &file.name);
        let mut converter = RowConverter::new(&input, source);
        converter.has_binary_vectors = source.level >= FormatLevel::FOUR;
        let read = || converter.read(converter.open()?, &TableNotation::default(), &mut |_, row| Ok(take(row)?));
        // The Parquet library panics on some damage.
        let read = catch_unwind(AssertUnwindSafe(read))
            .unwrap_or_else(|_| Err(anyhow::anyhow!("{shown}: the file is damaged")));
        let refuse = |error: anyhow::Error| {
            LoadError::Refused(format!("{error:#}").replace(&*input.path.to_string_lossy(), &shown))
        };
        read.map_err(|error| error.downcast().unwrap_or_else(refuse))
    }
}

fn walk(path: &Path, name: &str, files: &mut Vec<SourceFile>) -> std::io::Result<()> {
    let metadata = path.metadata()?;
    if metadata.is_file() {
        let modified = Timestamp(metadata.mtime().saturating_mul(1_000_000) + metadata.mtime_nsec() / 1000);
        let etag = format!("{} {}.{}", metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
        files.push(SourceFile { name: name.to_owned(), bytes: metadata.len(), modified, etag });
    } else if name.split('/').count() > DEPTH_MAX {
        return Err(std::io::Error::other(format!("folders are nested more than {DEPTH_MAX} deep")));
    } else if metadata.is_dir() {
        for entry in path.read_dir()? {
            let entry = entry?;
            walk(&entry.path(), &path_below(name, &entry.file_name().to_string_lossy()), files)?;
        }
    }
    Ok(())
}
