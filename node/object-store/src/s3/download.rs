//! Lists, downloads and uploads the files of any bucket. A download needs only the rights to list and to read.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aws_sdk_s3::primitives::DateTime;
use featuregrid_actors::ports::PutOutcome;
use featuregrid_protocol::time::Timestamp;
use thiserror::Error;
use tokio::time::Instant;

use super::connect::{load, unprobed};
use super::multipart::MultipartUpload;
use super::read::{PAGE, receive};
use super::write::WHOLE_MAX;
use super::{S3Failure, S3Store, retry};
use crate::open::OpenStoreError;
use crate::settings::S3Options;

/// The timeout of one request, including its retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A file is read in pieces, so that a retry repeats little.
const PIECE_BYTES: u64 = 8 << 20;

/// A failed bucket operation. The fields are the URL and the cause.
#[derive(Debug, Error)]
pub enum DownloadError {
    #[error(transparent)]
    Open(#[from] OpenStoreError),
    #[error("{0}: {1}; check the address, and the rights s3:ListBucket and s3:GetObject")]
    Request(String, String),
    #[error("{0}: {1}; check the server, then try again")]
    Unavailable(String, String),
    #[error("{0}: there is no such file or folder")]
    Absent(String),
    #[error("{0}: cannot save it ({1}); set TMPDIR to a folder with space for the files")]
    Disk(String, std::io::Error),
    #[error("{0}: cannot write it ({1}); check the address, and the right s3:PutObject")]
    Upload(String, String),
    #[error("{0}: cannot delete it ({1}); check the right s3:DeleteObject")]
    Delete(String, String),
}

/// A bucket with the user's own files, as opposed to the cluster's object store.
#[derive(Debug)]
pub struct UserBucket(S3Store);

#[derive(Clone, Debug)]
pub struct BucketFile {
    /// The full object key.
    pub name: String,
    pub bytes: u64,
    pub modified: Timestamp,
    pub etag: Option<String>,
}

impl UserBucket {
    /// # Errors
    /// The region or the credentials are missing.
    pub async fn open(bucket: &str, options: &S3Options) -> Result<Self, DownloadError> {
        // `unprobed` builds the client without sending a request. The empty prefix selects the whole bucket.
        let (store, _server_name) = unprobed(&load(options).await, bucket, "", options, Arc::default()).await?;
        Ok(Self(store))
    }

    #[must_use]
    pub fn url(&self, key: &str) -> String {
        format!("s3://{}/{key}", self.0.bucket)
    }

    /// Lists all objects in the folder `key`. If there are none, looks for a single object named `key`.
    ///
    /// # Errors
    /// Nothing is found, or the server refuses or does not answer.
    pub async fn list(&self, key: &str) -> Result<Vec<BucketFile>, DownloadError> {
        // Directory buckets and policies with `s3:prefix` refuse a folder without its slash.
        let is_folder = key.is_empty() || key.ends_with('/');
        let folder = if is_folder { key.to_owned() } else { format!("{key}/") };

        // After an empty or a refused listing, `key` may still name a readable object. Any other outcome is final.
        let listing_error = match self.list_prefix(&folder, usize::MAX).await {
            Ok(files) if files.is_empty() => DownloadError::Absent(self.url(key)),
            Err(refusal @ DownloadError::Request(..)) => refusal,
            listed => return listed,
        };
        if is_folder {
            return Err(listing_error);
        }
        self.find_object(key, listing_error).await
    }

    /// Looks for the single object `key`, after listing it as a folder has ended in `listing_error`.
    async fn find_object(&self, key: &str, listing_error: DownloadError) -> Result<Vec<BucketFile>, DownloadError> {
        let head = || async {
            self.0.client.head_object().bucket(&self.0.bucket).key(key).send().await.map_err(S3Failure::from)
        };
        match retry::until(Instant::now() + REQUEST_TIMEOUT, head).await {
            Ok(object) => Ok(vec![bucket_file(key, object.content_length(), object.last_modified(), object.e_tag())]),
            Err(refusal) if refusal.is_absent() => Err(listing_error),
            // Both requests have failed. Report the HEAD failure if a retry may help, or if the listing was merely
            // empty. Otherwise report the refusal of the listing.
            Err(other) if other.is_transient() || matches!(listing_error, DownloadError::Absent(_)) => {
                Err(self.failed(key, &other))
            }
            Err(_) => Err(listing_error),
        }
    }

    /// Lists the objects whose keys begin with `prefix`. Stops after the page that brings the total to `enough`.
    ///
    /// # Errors
    /// The server refuses or does not answer.
    pub async fn list_prefix(&self, prefix: &str, enough: usize) -> Result<Vec<BucketFile>, DownloadError> {
        let mut files = Vec::new();
        let mut token = None;
        loop {
            let list = || self.0.page(prefix, token.clone(), PAGE);
            let listed = retry::until(Instant::now() + REQUEST_TIMEOUT, list).await;
            let (page, _) = listed.map_err(|failure| self.failed(prefix, &failure))?;
            let all = page.contents().iter().map(|object| {
                bucket_file(object.key().unwrap_or_default(), object.size(), object.last_modified(), object.e_tag())
            });
            files.extend(all.filter(|file| !file.name.ends_with('/') && file.name.starts_with(prefix)));

            token = page.next_continuation_token().map(str::to_owned);
            if token.is_none() || page.is_truncated() != Some(true) || files.len() >= enough {
                return Ok(files);
            }
        }
    }

    fn failed(&self, key: &str, failure: &S3Failure) -> DownloadError {
        match failure.is_transient() {
            true => DownloadError::Unavailable(self.url(key), failure.to_string()),
            false => DownloadError::Request(self.url(key), failure.to_string()),
        }
    }

    /// Downloads `file` to `path`, and calls `progress` with the size of each piece.
    ///
    /// # Errors
    /// The file has changed since it was listed, the server refuses or does not answer, or the disk is full.
    pub async fn save(
        &self,
        file: &BucketFile,
        path: &Path,
        mut progress: impl FnMut(u64),
    ) -> Result<(), DownloadError> {
        let disk = |error| DownloadError::Disk(self.url(&file.name), error);
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder).map_err(disk)?;
        }
        let mut out = std::fs::File::create(path).map_err(disk)?;

        for from in (0..file.bytes).step_by(PIECE_BYTES as usize) {
            let length = PIECE_BYTES.min(file.bytes - from);
            let read = |idle_timeout| self.0.piece(file, from, length, idle_timeout);
            let piece = retry::download(Instant::now() + REQUEST_TIMEOUT, read).await;
            let piece = piece.map_err(|failure| self.failed(&file.name, &failure))?;
            out.write_all(&piece).map_err(disk)?;
            progress(length);
        }
        Ok(())
    }

    /// # Errors
    /// The server refuses or does not answer.
    pub async fn delete(&self, key: &str) -> Result<(), DownloadError> {
        let delete = || async {
            self.0.client.delete_object().bucket(&self.0.bucket).key(key).send().await.map_err(S3Failure::from)
        };
        let deleted = retry::until(Instant::now() + REQUEST_TIMEOUT, delete).await;
        deleted.map(drop).map_err(|failure| DownloadError::Delete(self.url(key), failure.to_string()))
    }

    /// Writes the object `key` atomically, replacing any existing object.
    ///
    /// # Errors
    /// The server refuses or does not answer.
    pub async fn upload(&self, key: &str, content: Vec<u8>) -> Result<(), DownloadError> {
        let body = bytes::Bytes::from(content);
        // Allow one more timeout for each `PIECE_BYTES` of the body.
        let until = Instant::now() + REQUEST_TIMEOUT * (1 + (body.len() as u64 / PIECE_BYTES) as u32);
        let failed = |why: String| DownloadError::Upload(self.url(key), why);

        if body.len() > WHOLE_MAX {
            let upload = MultipartUpload { store: self.0.clone(), name: key.to_owned(), body, condition: None };
            return match upload.run(until).await {
                PutOutcome::Done(_) => Ok(()),
                _ => Err(failed(self.0.failure_log.latest().unwrap_or_else(|| "no answer in time".to_owned()))),
            };
        }

        let put = || async {
            let (encryption, kms) = self.0.encryption.header();
            let request = self.0.client.put_object().bucket(&self.0.bucket).key(key).body(body.clone().into());
            request.set_server_side_encryption(encryption).set_ssekms_key_id(kms).send().await.map_err(S3Failure::from)
        };
        retry::upload(until, body.len(), put).await.map(drop).map_err(|failure| failed(failure.to_string()))
    }
}

fn bucket_file(key: &str, bytes: Option<i64>, modified: Option<&DateTime>, etag: Option<&str>) -> BucketFile {
    BucketFile {
        name: key.to_owned(),
        bytes: bytes.unwrap_or_default().unsigned_abs(),
        modified: Timestamp(modified.map_or(0, |time| (time.as_nanos() / 1000) as i64)),
        etag: etag.map(str::to_owned),
    }
}

impl S3Store {
    /// Downloads a byte range. Fails if the object has changed since it was listed, or if nothing arrives for
    /// `idle_timeout`.
    async fn piece(
        &self,
        file: &BucketFile,
        from: u64,
        length: u64,
        idle_timeout: Duration,
    ) -> Result<Vec<u8>, S3Failure> {
        let request = self.client.get_object().bucket(&self.bucket).key(&file.name).set_if_match(file.etag.clone());
        let response = request.range(format!("bytes={from}-{}", from + length - 1)).send();
        let output = tokio::time::timeout(idle_timeout, response).await??;
        let body = receive(output, idle_timeout).await?;
        match body.len() as u64 == length {
            true => Ok(body),
            false => Err(S3Failure::transient(format!("received {} of {length} bytes", body.len()))),
        }
    }
}
