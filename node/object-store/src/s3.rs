//! The object store on S3 or a compatible server.
//!
//! **Conditional writes are sent once.** The SDK's retries are disabled for every call: after a lost response it would
//! resend a write and report its own success as a 412. Reads, listings and deletes are idempotent and are retried here,
//! with jitter, until the request's deadline ([`retry`]).
//!
//! `connect` builds the client; `read`, `write` and `multipart` make the calls; `failure` classifies errors and
//! `failure_log` logs them; `interceptors` has the SDK interceptors. `download` copies files of users.
//! `credentials` renews the credentials.

mod failure_log;
mod connect;
mod credentials;
mod download;
mod failure;
mod list;
mod multipart;
mod read;
mod retry;
mod interceptors;
mod write;

use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aws_sdk_s3::Client;
use featuregrid_actors::ports::{ObjectKey, StoreReply, StoreRequest};
use featuregrid_protocol::time::Span;
use tokio::time::Instant;

pub(super) use self::connect::connect;
pub use self::download::{BucketFile, DownloadError, UserBucket};
pub(super) use self::failure::S3Failure;
use self::failure_log::FailureLog;
use self::write::{EtagForm, UnansweredWrites};
use super::bulk::BulkRequests;
use super::meter::StoreMeter;
use super::object::{BoxFuture, ObjectStore, request_timeout};
use super::settings::{S3Encryption, StoreLocation};

#[derive(Clone, Debug)]
pub(super) struct S3Store {
    client: Client,
    bucket: String,
    /// Empty, or ends with a slash.
    prefix: String,
    encryption: S3Encryption,
    /// Whether TLS protects the body, so that its hash need not be signed.
    is_tls: bool,
    failure_log: Arc<FailureLog>,
    /// The number of throttled writes since the last successful one.
    throttled_writes: Arc<AtomicU32>,
    unanswered_writes: Arc<UnansweredWrites>,
    /// Whether the server expects quotes in `If-Match`. Unset until a conditional write has revealed it.
    etag_form: Arc<OnceLock<EtagForm>>,
    meter: Arc<StoreMeter>,
}

impl S3Store {
    fn name(&self, key: &ObjectKey) -> String {
        format!("{}{key}", self.prefix)
    }

    /// Performs a request within `timeout`. The download of a large object may take longer while bytes keep arriving,
    /// and a listing has `timeout` for each page.
    async fn execute(&self, request: &StoreRequest, timeout: Duration) -> Result<StoreReply, S3Failure> {
        let until = Instant::now() + timeout;
        Ok(match request {
            StoreRequest::Put { id, key, body, condition } => {
                let outcome = tokio::time::timeout_at(until, self.put(key, body, condition, until)).await?;
                StoreReply::Put { id: *id, outcome }
            }
            StoreRequest::Get { id, key, bytes } => {
                let outcome = self.get(key, bytes.as_ref(), until).await?;
                StoreReply::Get { id: *id, outcome }
            }
            StoreRequest::List { id, prefix } => {
                let page_deadline = Span::from(timeout);
                StoreReply::List { id: *id, outcome: self.list(prefix, page_deadline).await }
            }
            StoreRequest::Delete { id, key } => {
                StoreReply::Delete { id: *id, outcome: retry::until(until, || self.delete(key)).await? }
            }
        })
    }
}

impl ObjectStore for S3Store {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let timeout = request_timeout(&request, timeout);
        Box::pin(async move {
            self.execute(&request, timeout).await.unwrap_or_else(|failure| {
                self.failure_log.log(&self.location(), &failure, "the object store does not answer");
                request.unanswered()
            })
        })
    }

    fn last_failure(&self) -> Option<String> {
        self.failure_log.latest()
    }

    fn bulk(&self) -> Option<&dyn BulkRequests> {
        Some(self)
    }

    fn location(&self) -> String {
        StoreLocation::Bucket { bucket: self.bucket.clone(), prefix: self.prefix.clone() }.to_string()
    }
}

#[cfg(test)]
mod tests;
