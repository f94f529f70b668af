//! The requests that each storage service implements. Every method makes one attempt and has no timeout of its own.

use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use featuregrid_actors::ports::PutCondition;
use featuregrid_protocol::time::Timestamp;
use futures_util::stream::BoxStream;
use tokio::time::Instant;

use super::RequestFailure;

/// Names per page: the maximum of S3 and of Google Cloud Storage.
pub(super) const PAGE: u16 = 1000;

#[async_trait]
pub(super) trait BucketApi: Debug + Send + Sync {
    /// The server, for error messages.
    fn server(&self) -> &str;

    /// The time that must pass between two writes to the same name.
    fn write_interval(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether `put` sends this many bytes in several requests. It then has its own timeouts and retries for the parts.
    fn sends_in_parts(&self, _bytes: usize) -> bool {
        false
    }

    /// Writes an object atomically and returns its etag. Without a condition, any existing object is replaced.
    async fn put(
        &self,
        name: &str,
        body: Bytes,
        condition: Option<&PutCondition>,
        until: Instant,
    ) -> Result<Option<String>, RequestFailure>;

    /// Starts reading an object or a range that is not empty. With `etag`, it fails if the object has changed.
    async fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        etag: Option<&str>,
    ) -> Result<ObjectDownload, RequestFailure>;

    async fn head(&self, name: &str) -> Result<BucketFile, RequestFailure>;

    async fn list(&self, query: ListQuery<'_>) -> Result<BucketPage, RequestFailure>;

    async fn delete(&self, name: &str) -> Result<(), RequestFailure>;

    /// Deletes several objects in few requests, or fails if the service cannot do that.
    async fn delete_batch(&self, _names: &[String]) -> Result<(), RequestFailure> {
        Err(RequestFailure::permanent("the service does not support batch deletes"))
    }
}

/// A response whose body is still arriving.
pub(super) struct ObjectDownload {
    pub(super) etag: Option<String>,
    /// The announced length of the body.
    pub(super) length: Option<u64>,
    /// Whether the body is the whole object. A server may ignore a range.
    pub(super) is_whole: bool,
    pub(super) body: BoxStream<'static, Result<Bytes, RequestFailure>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ListQuery<'a> {
    /// The start of the names. It need not end with a slash.
    pub(super) prefix: &'a str,
    pub(super) depth: ListDepth,
    /// The continuation token of the previous page.
    pub(super) token: Option<&'a str>,
    pub(super) names_max: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListDepth {
    AllObjects,
    /// Only the files and folders directly below the prefix.
    Children,
}

impl<'a> ListQuery<'a> {
    pub(super) fn objects(prefix: &'a str, token: Option<&'a str>) -> Self {
        Self { prefix, depth: ListDepth::AllObjects, token, names_max: PAGE }
    }

    pub(super) fn delimiter(&self) -> Option<&'static str> {
        (self.depth == ListDepth::Children).then_some("/")
    }
}

#[derive(Debug)]
pub(super) struct BucketPage {
    pub(super) files: Vec<BucketFile>,
    /// With [`ListDepth::Children`], the full names of the folders. Each ends with a slash.
    pub(super) folders: Vec<String>,
    /// The continuation token; `None` on the last page.
    pub(super) next: Option<String>,
    /// The time on the server's clock.
    pub(super) server_time: Option<Timestamp>,
}

#[derive(Clone, Debug)]
pub struct BucketFile {
    /// The full object key.
    pub name: String,
    pub bytes: u64,
    /// Zero if the server reports no time.
    pub modified: Timestamp,
    /// Changes with the content. On Google Cloud Storage it is the object's generation.
    pub etag: Option<String>,
}

/// The value of a `Range` header.
pub(super) fn range_header(range: &Range<u64>) -> String {
    format!("bytes={}-{}", range.start, range.end - 1)
}
