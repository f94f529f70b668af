//! Lists, downloads and uploads the files of any bucket. A download needs only the rights to list and to read.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use super::api::{BucketApi, BucketFile, ListQuery};
use super::connect::open_api;
use super::read::receive;
use super::{RequestFailure, retry};
use crate::open::OpenStoreError;
use crate::settings::{BucketName, BucketOptions, BucketService};

/// The timeout of one request, including its retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A file is read in pieces, so that a retry repeats little.
const PIECE_BYTES: u64 = 8 << 20;

/// A failed bucket operation. The fields are the URL, the cause and the service.
#[derive(Debug, Error)]
pub enum DownloadError {
    #[error(transparent)]
    Open(#[from] OpenStoreError),
    #[error("{0}: {1}; check the address, and {rights}", rights = .2.rights_to_read())]
    Request(String, String, BucketService),
    #[error("{0}: {1}; check the server, then try again")]
    Unavailable(String, String),
    #[error("{0}: {1}")]
    Unsupported(String, String),
    #[error("{0}: there is no such file or folder")]
    Absent(String),
    #[error("{0}: cannot save it ({1}); set TMPDIR to a folder with space for the files")]
    Disk(String, std::io::Error),
    #[error("{0}: cannot write it ({1}); check the address, and {rights}", rights = .2.rights_to_write())]
    Upload(String, String, BucketService),
    #[error("{0}: cannot delete it ({1}); check {rights}", rights = .2.rights_to_delete())]
    Delete(String, String, BucketService),
}

/// A bucket with the user's own files, as opposed to the cluster's object store.
#[derive(Debug)]
pub struct UserBucket {
    api: Box<dyn BucketApi>,
    bucket: BucketName,
}

impl UserBucket {
    /// # Errors
    /// The region, the account or the credentials are missing.
    pub async fn open(bucket: &BucketName, options: &BucketOptions) -> Result<Self, DownloadError> {
        Ok(Self { api: open_api(bucket, "", options, Arc::default()).await?, bucket: bucket.clone() })
    }

    #[must_use]
    pub fn url(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket)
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
        match retry::until(Instant::now() + REQUEST_TIMEOUT, || self.api.head(key)).await {
            Ok(file) => Ok(vec![file]),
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
        let mut token: Option<String> = None;
        loop {
            let list = || self.api.list(ListQuery::objects(prefix, token.as_deref()));
            let listed = retry::until(Instant::now() + REQUEST_TIMEOUT, list).await;
            let page = listed.map_err(|failure| self.failed(prefix, &failure))?;
            files.extend(
                page.files.into_iter().filter(|file| !file.name.ends_with('/') && file.name.starts_with(prefix)),
            );

            token = page.next;
            if token.is_none() || files.len() >= enough {
                if self.bucket.service == BucketService::Azure {
                    remove_folder_markers(&mut files);
                }
                return Ok(files);
            }
        }
    }

    fn failed(&self, key: &str, failure: &RequestFailure) -> DownloadError {
        if failure.is_unsupported() {
            return DownloadError::Unsupported(self.url(key), failure.message.clone());
        }
        match failure.is_transient() {
            true => DownloadError::Unavailable(self.url(key), failure.to_string()),
            false => DownloadError::Request(self.url(key), failure.to_string(), self.bucket.service),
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
            let read = |idle_timeout| self.piece(file, from, length, idle_timeout);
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
        match retry::until(Instant::now() + REQUEST_TIMEOUT, || self.api.delete(key)).await {
            Err(failure) if !failure.is_absent() => {
                Err(DownloadError::Delete(self.url(key), failure.to_string(), self.bucket.service))
            }
            _ => Ok(()),
        }
    }

    /// Writes the object `key` atomically, replacing any existing object.
    ///
    /// # Errors
    /// The server refuses or does not answer.
    pub async fn upload(&self, key: &str, content: Vec<u8>) -> Result<(), DownloadError> {
        let body = bytes::Bytes::from(content);
        // Allow one more timeout for each `PIECE_BYTES` of the body.
        let until = Instant::now() + REQUEST_TIMEOUT * (1 + (body.len() as u64 / PIECE_BYTES) as u32);
        let put = || self.api.put(key, body.clone(), None, until);
        let written = match self.api.sends_in_parts(body.len()) {
            true => put().await,
            false => retry::upload(until, body.len(), put).await,
        };
        written
            .map(drop)
            .map_err(|failure| DownloadError::Upload(self.url(key), failure.to_string(), self.bucket.service))
    }

    /// Downloads a byte range. Fails if the object has changed since it was listed, or if nothing arrives for
    /// `idle_timeout`.
    async fn piece(
        &self,
        file: &BucketFile,
        from: u64,
        length: u64,
        idle_timeout: Duration,
    ) -> Result<Vec<u8>, RequestFailure> {
        let response = self.api.get(&file.name, Some(from..from + length), file.etag.as_deref());
        let mut download = tokio::time::timeout(idle_timeout, response).await??;
        // Some proxies announce no length. The body must have that of the range in any case.
        if *download.length.get_or_insert(length) != length {
            return Err(RequestFailure::transient(format!("the server sent {:?} of {length} bytes", download.length)));
        }
        receive(download, length, idle_timeout).await
    }
}

/// Hadoop and Azure's own tools mark a folder with an empty blob of the folder's name.
fn remove_folder_markers(files: &mut Vec<BucketFile>) {
    let folders_of = |file: &BucketFile| -> Vec<String> {
        file.name.match_indices('/').map(|(at, _)| file.name[..at].to_owned()).collect()
    };
    let folders: BTreeSet<String> = files.iter().flat_map(folders_of).collect();
    files.retain(|file| file.bytes > 0 || !folders.contains(&file.name));
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    #[test]
    fn only_empty_blobs_with_the_name_of_a_folder_are_markers() {
        let listed = [("t/_SUCCESS", 0), ("t/day=1", 0), ("t/day=1/a", 3), ("t/day=2", 5), ("t/day=2/a", 3)];
        let file =
            |(name, bytes): (&str, u64)| BucketFile { name: name.into(), bytes, modified: Timestamp(0), etag: None };
        let mut files = listed.map(file).to_vec();
        remove_folder_markers(&mut files);
        let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
        assert_eq!(names, ["t/_SUCCESS", "t/day=1/a", "t/day=2", "t/day=2/a"]);
    }
}
