//! Downloads a file or a folder of any bucket to the local disk. It needs only the rights to list and to read.

use std::io::Write;
use std::path::{Component, Path};
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use super::connect::{load, unprobed};
use super::{S3Failure, S3Store, retry};
use crate::open::OpenStoreError;
use crate::settings::S3Options;

/// For one request, with its retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A file is read in pieces, so that a retry repeats little.
const PIECE_BYTES: u64 = 8 << 20;

#[derive(Debug, Error)]
pub enum DownloadError {
    #[error(transparent)]
    Open(#[from] OpenStoreError),
    #[error("{0}: {1}; check the address, and the rights s3:ListBucket and s3:GetObject")]
    Request(String, String),
    #[error("{0}: there is no such file or folder")]
    Absent(String),
    #[error("{0}: cannot save it ({1}); set TMPDIR to a folder with space for the files")]
    Disk(String, std::io::Error),
}

/// Saves the object `key`, or all objects below it, as `folder/BUCKET/KEY`. `progress` gets the size of each piece.
pub async fn download(
    (bucket, key): (&str, &str),
    options: &S3Options,
    folder: &Path,
    mut progress: impl FnMut(u64),
) -> Result<(), DownloadError> {
    let (store, _) = unprobed(&load(options).await, bucket, "", options, Arc::default()).await?;
    let url = |key: &str| format!("s3://{bucket}/{key}");
    let failed = |key: &str, failure: S3Failure| DownloadError::Request(url(key), failure.to_string());
    let mut is_absent = true;
    let mut token = None;
    loop {
        let list = || store.page(key, token.clone(), 1000);
        let (page, _) = retry::until(Instant::now() + REQUEST_TIMEOUT, list).await.map_err(|it| failed(key, it))?;
        for object in page.contents() {
            let name = object.key().unwrap_or_default();
            if name.ends_with('/') || !Path::new(name).starts_with(key) {
                continue;
            }
            let disk = |error| DownloadError::Disk(url(name), error);
            let relative = Path::new(bucket).join(name);
            if !relative.components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(DownloadError::Request(url(name), "its name is no path of a file".to_owned()));
            }
            let path = folder.join(relative);
            std::fs::create_dir_all(path.parent().unwrap_or(folder)).map_err(disk)?;
            let mut file = std::fs::File::create(&path).map_err(disk)?;
            let size = object.size().unwrap_or_default().unsigned_abs();
            for from in (0..size).step_by(PIECE_BYTES as usize) {
                let length = PIECE_BYTES.min(size - from);
                let read = || store.piece(name, object.e_tag(), from, length);
                let piece =
                    retry::until(Instant::now() + REQUEST_TIMEOUT, read).await.map_err(|it| failed(name, it))?;
                file.write_all(&piece).map_err(disk)?;
                progress(length);
            }
            is_absent = false;
        }
        token = page.next_continuation_token().map(str::to_owned);
        if token.is_none() || page.is_truncated() != Some(true) {
            return if is_absent { Err(DownloadError::Absent(url(key))) } else { Ok(()) };
        }
    }
}

impl S3Store {
    /// Fails if the object no longer has the `etag`.
    async fn piece(&self, name: &str, etag: Option<&str>, from: u64, length: u64) -> Result<bytes::Bytes, S3Failure> {
        let request = self.client.get_object().bucket(&self.bucket).key(name).set_if_match(etag.map(str::to_owned));
        let output = request.range(format!("bytes={from}-{}", from + length - 1)).send().await?;
        let body = output.body.collect().await.map_err(|error| S3Failure::transient(error.to_string()))?.into_bytes();
        match body.len() as u64 == length {
            true => Ok(body),
            false => Err(S3Failure::transient(format!("received {} of {length} bytes", body.len()))),
        }
    }
}
