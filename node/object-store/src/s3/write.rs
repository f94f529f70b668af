//! Conditional writes, as a single request or a multipart upload. A write is never resent here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::ServerSideEncryption;
use bytes::Bytes;
use featuregrid_actors::ports::{GetOutcome, ObjectEtag, ObjectKey, PutCondition, PutOutcome};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::interceptors::ServerTime;
use super::multipart::MultipartUpload;
use super::read::etag;
use super::{S3Encryption, S3Failure, S3Store, retry};
use crate::causes::{CAUSE, RequestCause};

/// Larger bodies are sent in parts: below this, the further requests cost more time than they save.
pub(super) const WHOLE_MAX: usize = 16 << 20;
/// Delays the caller's retry of a throttled write. The longest pause, 0.8 s, still lets a lease be renewed in time.
const THROTTLE_PAUSE: Duration = Duration::from_millis(200);
const THROTTLE_DOUBLINGS: u32 = 2;
/// Bounds the memory for writes that their callers never repeat.
const UNANSWERED_WRITES_MAX: usize = 1024;

/// How often in a row the write of each object has timed out. The caller's next attempt gets more time.
#[derive(Debug, Default)]
pub(super) struct UnansweredWrites(Mutex<BTreeMap<ObjectKey, u32>>);

impl UnansweredWrites {
    fn take(&self, key: &ObjectKey) -> u32 {
        self.0.lock().remove(key).unwrap_or(0)
    }

    fn record(&self, key: &ObjectKey, timeouts: u32) {
        let mut writes = self.0.lock();
        if writes.len() >= UNANSWERED_WRITES_MAX {
            writes.clear();
        }
        writes.insert(key.clone(), timeouts);
    }
}

/// How `If-Match` of a write spells an ETag.
#[derive(Clone, Copy, Debug)]
pub(super) enum EtagForm {
    /// As HTTP requires.
    Quoted,
    /// Without quotes, because some releases of Ceph treat them as part of the ETag.
    Bare,
}

impl S3Encryption {
    /// The encryption algorithm and KMS key id for a request.
    pub(super) fn header(&self) -> (Option<ServerSideEncryption>, Option<String>) {
        match self {
            Self::Bucket => (None, None),
            Self::Aes256 => (Some(ServerSideEncryption::Aes256), None),
            Self::Kms(key) => (Some(ServerSideEncryption::AwsKms), key.clone()),
        }
    }
}

impl S3Store {
    /// Wraps the body without copying it.
    pub(super) fn body(&self, body: &Arc<[u8]>) -> Bytes {
        Bytes::from_owner(Arc::clone(body))
    }

    /// The `If-None-Match` and `If-Match` values for a condition.
    pub(super) fn headers(&self, condition: &PutCondition) -> (Option<String>, Option<String>) {
        match (condition, self.etag_form.get()) {
            (PutCondition::Absent, _) => (Some("*".to_owned()), None),
            (PutCondition::Matches(ObjectEtag(etag)), Some(EtagForm::Bare)) => (None, Some(etag.clone())),
            (PutCondition::Matches(ObjectEtag(etag)), _) => (None, Some(format!("\"{etag}\""))),
        }
    }

    /// Sends a conditional write, and learns the server's `EtagForm` from the first writes with `If-Match`.
    ///
    /// The quotes are dropped only after the server has rejected the object's current ETag, because another server
    /// might ignore a condition without them.
    pub(super) async fn put(
        &self,
        key: &ObjectKey,
        body: &Arc<[u8]>,
        condition: &PutCondition,
        until: Instant,
    ) -> PutOutcome {
        let was_form_known = self.etag_form.get().is_some();
        let outcome = self.send(key, body, condition, until).await;
        let PutCondition::Matches(expected) = condition else { return outcome };
        if was_form_known {
            return outcome;
        }

        match outcome {
            PutOutcome::Done(_) => {
                let _ = self.etag_form.set(EtagForm::Quoted);
                outcome
            }
            PutOutcome::Lost => self.verify_rejection(key, expected, until).await,
            PutOutcome::Retry | PutOutcome::Unknown => outcome,
        }
    }

    /// Finds out why the server rejected a quoted ETag. Returns `Lost` if the object has really changed, and `Retry` if
    /// the caller must send the write again.
    async fn verify_rejection(&self, key: &ObjectKey, expected: &ObjectEtag, until: Instant) -> PutOutcome {
        match retry::until(until, || self.head(key)).await {
            // The ETag does match, so the quotes were the cause.
            Ok(GetOutcome::Found(found)) if found.etag == *expected => {
                let _ = self.etag_form.set(EtagForm::Bare);
                PutOutcome::Retry
            }
            Ok(_) => PutOutcome::Lost,
            Err(_) => PutOutcome::Retry,
        }
    }

    async fn send(&self, key: &ObjectKey, body: &Arc<[u8]>, condition: &PutCondition, until: Instant) -> PutOutcome {
        if body.len() > WHOLE_MAX {
            // A separate task, so that the upload is cleaned up even if the caller is cancelled.
            let upload = MultipartUpload {
                store: self.clone(),
                name: self.name(key),
                body: self.body(body),
                condition: Some(condition.clone()),
            };
            #[expect(clippy::disallowed_methods, reason = "one request, which cleans up even if its caller has left")]
            return tokio::spawn(CAUSE.scope(RequestCause::current(), upload.run(until)))
                .await
                .unwrap_or(PutOutcome::Unknown);
        }

        let timeouts = self.unanswered_writes.take(key);
        let request = self.put_whole(key, self.body(body), condition);
        let response = tokio::time::timeout(retry::attempt_timeout(body.len(), timeouts), request).await;
        if response.is_err() {
            self.unanswered_writes.record(key, timeouts + 1);
        }

        // After a timeout the outcome is unknown, and the caller must settle it.
        match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(etag) => {
                self.throttled_writes.store(0, Ordering::Relaxed);
                PutOutcome::Done(etag)
            }
            Err(failure) => {
                if failure.is_throttled() {
                    let earlier = self.throttled_writes.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(THROTTLE_PAUSE * (1 << earlier.min(THROTTLE_DOUBLINGS))).await;
                }
                self.failed(key.path(), &failure, condition)
            }
        }
    }

    /// The outcome of a failed write. Only unknown outcomes are logged.
    pub(super) fn failed(&self, name: String, failure: &S3Failure, condition: &PutCondition) -> PutOutcome {
        let outcome = failure.write_outcome(condition);
        if outcome == PutOutcome::Unknown {
            self.failure_log.log(&name, failure, "the result of a write to the object store is unknown");
        } else if outcome == PutOutcome::Retry {
            self.failure_log.set_latest(failure);
        }
        outcome
    }

    /// Writes the body in a single request, without retries.
    pub(super) async fn put_whole(
        &self,
        key: &ObjectKey,
        body: Bytes,
        condition: &PutCondition,
    ) -> Result<ObjectEtag, S3Failure> {
        let (if_none_match, if_match) = self.headers(condition);
        let (encryption, kms) = self.encryption.header();
        let request = self.client.put_object().bucket(&self.bucket).key(self.name(key));
        let request = request.set_if_none_match(if_none_match).set_if_match(if_match).body(ByteStream::from(body));
        let request = request.set_server_side_encryption(encryption).set_ssekms_key_id(kms).customize();
        let request = request.interceptor(ServerTime::new(&self.meter));
        let request = if self.is_tls { request.disable_payload_signing() } else { request };
        // A response without an etag counts as an unknown outcome.
        etag(request.send().await.map_err(S3Failure::from)?.e_tag())
    }
}
