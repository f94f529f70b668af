//! Lets commands that work on local files take `s3://` URLs, by means of a temporary folder.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use featuregrid_base::terminal::thousands;
use featuregrid_object_store::UserBucket;
use featuregrid_object_store::settings::S3Options;
use tempfile::TempDir;

use super::backfill::ProgressLine;

/// Has each object at BUCKET/KEY.
pub(super) struct BucketFiles(TempDir);

impl BucketFiles {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self(tempfile::tempdir().context("cannot create a temporary folder; set TMPDIR")?))
    }

    /// The path that stands for a file or a URL.
    pub(super) fn path(&self, file: &str) -> PathBuf {
        file.strip_prefix("s3://")
            .map_or_else(|| file.trim_start_matches("file://").into(), |rest| self.0.path().join(rest))
    }

    /// Saves the objects of a URL at its path. `flag` is for messages.
    pub(super) async fn download(&self, file: &str, flag: &'static str) -> anyhow::Result<PathBuf> {
        if let Some((bucket, key, options)) = locate(file, flag)? {
            let mut line = ProgressLine::default();
            let mut bytes = 0;
            let progress = |piece| {
                bytes += piece;
                line.show(|| format!("{} MiB of {file} are downloaded", thousands(bytes >> 20)));
            };
            featuregrid_object_store::download((bucket, key), &options, self.0.path(), progress).await?;
        }
        Ok(self.path(file))
    }

    /// For a URL, checks the credentials before any work is done, and creates the folder of its path.
    pub(super) async fn prepare_upload<'u>(
        &self,
        file: &'u str,
        flag: &'static str,
    ) -> anyhow::Result<Option<PendingUpload<'u>>> {
        let Some((bucket, key, options)) = locate(file, flag)? else { return Ok(None) };
        anyhow::ensure!(
            key.split('/').all(|part| !matches!(part, "" | "." | "..")),
            "{flag} {file}: it names no file; write s3://BUCKET/FOLDER/NAME.parquet"
        );
        let path = self.path(file);
        std::fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
        Ok(Some(PendingUpload { bucket: UserBucket::open(bucket, &options).await?, key, path }))
    }

    /// A message with the URLs in place of their paths.
    pub(super) fn with_urls(&self, text: &str) -> String {
        text.replace(&format!("{}/", self.0.path().display()), "s3://")
    }

    /// Like [`Self::with_urls`]. An error that names no such path stays as it is.
    pub(super) fn error_with_urls(&self, error: anyhow::Error) -> anyhow::Error {
        let text = format!("{error:#}");
        Some(self.with_urls(&text)).filter(|with_urls| *with_urls != text).map_or(error, |text| anyhow!(text))
    }
}

pub(super) struct PendingUpload<'u> {
    bucket: UserBucket,
    key: &'u str,
    path: PathBuf,
}

impl PendingUpload<'_> {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        Ok(self.bucket.upload(self.key, std::fs::read(&self.path)?).await?)
    }
}

/// The bucket, the key and the access settings of a URL; `None` for a local file.
fn locate<'u>(file: &'u str, flag: &'static str) -> anyhow::Result<Option<(&'u str, &'u str, S3Options)>> {
    let Some(rest) = file.strip_prefix("s3://") else { return Ok(None) };
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    Ok(Some((bucket, key, super::store::settings_from_url(&format!("s3://{bucket}"), flag)?.s3)))
}
