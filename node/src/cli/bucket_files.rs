//! Lets commands that work on local files accept the URLs of buckets. Inputs are downloaded to a temporary folder, and
//! outputs are uploaded from there. All functions are blocking.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use anyhow::Context;
use featuregrid_actors::listing::{FileTree as _, ListingError};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::background;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::terminal::thousands;
use featuregrid_files::input::BucketTree;
use featuregrid_object_store::UserBucket;
use featuregrid_object_store::settings::{BucketName, BucketOptions, BucketService};
use featuregrid_training::events::EventInput;
use tempfile::TempDir;

use super::output::print_warnings;
use super::progress::ProgressLine;

/// A temporary folder that mirrors each object at the path SCHEME/BUCKET/KEY. It is created for the first URL.
#[derive(Default)]
pub(super) struct BucketFiles(OnceCell<TempDir>);

struct BucketAddress<'u> {
    bucket: BucketName,
    key: &'u str,
    options: BucketOptions,
}

impl<'u> BucketAddress<'u> {
    /// Parses the URL of a bucket, or returns `None` for a local file. `flag` names the argument in error messages.
    fn of(file: &'u Path, flag: &'static str) -> anyhow::Result<Option<Self>> {
        let Some((bucket, key)) = file.to_str().and_then(BucketName::split_url) else { return Ok(None) };
        let options = super::store::settings_from_url(&bucket.to_string(), flag)?.options;
        Ok(Some(Self { bucket, key, options }))
    }

    /// Opens the object with this key, or the objects below it, for listing and downloading.
    fn tree(&self) -> anyhow::Result<BucketTree> {
        Ok(BucketTree::open(&self.bucket, self.key, &self.options)?)
    }
}

/// Whether a URL contains ordinary files only, as opposed to the object store of a cluster.
pub(super) fn has_plain_files(url: &str, flag: &'static str) -> anyhow::Result<bool> {
    let Some(address) = BucketAddress::of(url.as_ref(), flag)? else { return Ok(false) };
    let tree = address.tree()?;
    // A cluster's store has objects under `control/`. Looking for one of them first avoids listing a whole store.
    if !tree.find("control/", 1)?.is_empty() {
        return Ok(false);
    }

    let files = match tree.files() {
        Ok(files) => files,
        // An empty place is no store either, and the download says that nothing is there.
        Err(ListingError::Absent(_)) => return Ok(true),
        Err(_) => return Ok(false),
    };
    let has_cluster_object = files.iter().any(|file| ObjectKey::parse(&file.name).is_some());
    Ok(!has_cluster_object)
}

impl BucketFiles {
    /// Runs a command, and replaces temporary paths in its error message with the original URLs.
    pub(super) fn with<T>(command: impl FnOnce(&Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let files = Self::default();
        command(&files).map_err(|error| {
            let with_paths = ClassifiedError::of(&error);
            let with_urls = with_paths.clone().map_message(|text| files.with_urls(text));
            if with_urls == with_paths { error } else { with_urls.into() }
        })
    }

    fn folder_of(&self, bucket: &BucketName) -> anyhow::Result<PathBuf> {
        let subfolder = Path::new(bucket.service.scheme()).join(&bucket.name);
        if let Some(folder) = self.0.get() {
            return Ok(folder.path().join(subfolder));
        }
        let folder = tempfile::tempdir().context("cannot create a temporary folder; set TMPDIR")?;
        Ok(self.0.get_or_init(|| folder).path().join(subfolder))
    }

    /// Returns the local path of a file, a folder or a URL. The objects of a URL are downloaded to that path.
    pub(super) fn download(&self, file: impl AsRef<Path>, flag: &'static str) -> anyhow::Result<PathBuf> {
        let file = file.as_ref();
        let Some(address) = BucketAddress::of(file, flag)? else {
            return Ok(file.to_str().and_then(|url| url.strip_prefix("file://")).map_or(file, Path::new).to_owned());
        };

        let folder = self.folder_of(&address.bucket)?;
        let path = folder.join(address.key.trim_end_matches('/'));
        let mut line = ProgressLine::default();
        let mut bytes = 0;
        let warning = address.tree()?.download(&folder, |piece| {
            bytes += piece;
            line.show(|| format!("{} MiB of {} are downloaded", thousands(bytes >> 20), file.display()));
        })?;
        drop(line);
        print_warnings(warning.as_slice());
        Ok(path)
    }

    /// Like `download`, for an `--events` argument of the form PATH or SOURCE=PATH.
    pub(super) fn download_events(&self, argument: &str) -> anyhow::Result<EventInput> {
        // The prefix is `SOURCE=`, or empty. An `=` after a slash belongs to the path, as in `events/day=1`.
        let (prefix, file) = match argument.split_once('=') {
            Some((source, _)) if !source.contains('/') => argument.split_at(source.len() + "=".len()),
            _ => ("", argument),
        };
        Ok(EventInput::File(format!("{prefix}{}", self.download(file, "--events")?.display())))
    }

    /// Prepares to upload an output file: checks the credentials before any work is done, and creates the local folder.
    /// Returns `None` if `file` is not a URL.
    pub(super) fn prepare_upload<'u>(
        &self,
        file: &'u Path,
        flag: &'static str,
    ) -> anyhow::Result<Option<PendingUpload<'u>>> {
        let Some(BucketAddress { bucket, key, options }) = BucketAddress::of(file, flag)? else { return Ok(None) };
        anyhow::ensure!(
            key.split('/').all(|part| !matches!(part, "" | "." | "..")),
            "{flag} {}: this is not a file path; write {}://BUCKET/FOLDER/NAME.parquet",
            file.display(),
            bucket.service.scheme()
        );

        let path = self.folder_of(&bucket)?.join(key);
        std::fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
        let bucket = background::handle().block_on(UserBucket::open(&bucket, &options))?;
        Ok(Some(PendingUpload { bucket, key, path }))
    }

    /// Replaces temporary paths in `messages` with the original URLs.
    pub(super) fn restore_urls(&self, messages: &mut [String]) {
        for message in messages {
            *message = self.with_urls(message);
        }
    }

    fn with_urls(&self, text: &str) -> String {
        let Some(folder) = self.0.get() else { return text.to_owned() };
        let mut text = text.to_owned();
        for scheme in BucketService::ALL.map(BucketService::scheme) {
            text = text.replace(&format!("{}/{scheme}/", folder.path().display()), &format!("{scheme}://"));
        }
        text
    }
}

pub(super) struct PendingUpload<'u> {
    bucket: UserBucket,
    key: &'u str,
    /// Where the command writes the file.
    pub(super) path: PathBuf,
}

impl PendingUpload<'_> {
    pub(super) fn run(self) -> anyhow::Result<()> {
        Ok(background::handle().block_on(self.bucket.upload(self.key, std::fs::read(&self.path)?))?)
    }
}
