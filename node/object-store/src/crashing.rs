//! A store wrapper with [`crash`] points for recovery tests: during the upload of a snapshot part, before and after the
//! manifest write that commits it, before a range is released, and after the control entry of an erasure. Only builds
//! with mutations (deliberate bugs for testing) use the wrapper.
//!
//! A *part* is one file of the snapshot of a key range. The range's *manifest* names its owner and its parts, and is
//! replaced by compare-and-swap (CAS). An owner *releases* a range by naming the next owner in the manifest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use featuregrid_actors::ports::{ObjectKey, PutOutcome, StoreReply, StoreRequest};
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_protocol::control::ControlEntry;
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::{codec, mutations};
use parking_lot::Mutex;

use super::bulk::BulkRequests;
use super::meter::StoreUsage;
use super::object::{BoxFuture, ObjectStore};
use super::snapshot_cache::{SnapshotCache, SnapshotCacheStats};

/// How often an upload's future is polled before the crash: enough to send a few KB (two or three polls), but too few
/// to receive the reply (hundreds).
const POLLS_BEFORE_CRASH: u32 = 8;

#[derive(Debug)]
pub struct CrashingStore {
    inner: Arc<dyn ObjectStore>,
    /// Ranges with an uploaded part, which their next manifest commits. Manifests of other ranges only claim ownership.
    uploaded: Mutex<BTreeSet<RangeId>>,
}

impl CrashingStore {
    /// Behaves like `inner` unless a crash is requested.
    #[must_use]
    pub fn new(inner: Arc<dyn ObjectStore>) -> Self {
        Self { inner, uploaded: Mutex::default() }
    }

    fn on_written(&self, key: &ObjectKey) {
        let mut uploaded = self.uploaded.lock();
        match key {
            ObjectKey::Part(range, _) => {
                crash::at(CrashPoint::UploadToCas);
                uploaded.insert(*range);
            }
            ObjectKey::Manifest(range) => {
                let is_commit = uploaded.remove(range);
                if is_commit {
                    crash::at(CrashPoint::CasToCommit);
                }
            }
            _ => {}
        }
    }
}

impl ObjectStore for CrashingStore {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let put_key = match &request {
            StoreRequest::Put { key, body, .. } => {
                if matches!(key, ObjectKey::Manifest(_)) && is_release(body) {
                    crash::at(CrashPoint::InMove);
                }
                Some(key.clone())
            }
            _ => None,
        };

        // A test can freeze (suspend and resume) the process, and then searches stderr for writes that were sent
        // afterwards. So check for a freeze now, before sending: by the time of the reply, an earlier write would look
        // the same.
        let is_after_freeze = crash::has_frozen() && !is_liveness_probe(&request);
        let is_erasure = is_erasure(&request);
        let answer = self.inner.perform_within(request, timeout);

        Box::pin(async move {
            let reply = match put_key {
                Some(ObjectKey::Part(..)) if crash::is_due(CrashPoint::InUpload) => crash_in_flight(answer).await,
                _ => answer.await,
            };
            if let (Some(key), StoreReply::Put { outcome, .. }) = (&put_key, &reply) {
                if is_after_freeze && !matches!(key, ObjectKey::Part(..)) {
                    eprintln!("wrote {key} after it stood still: {outcome:?}");
                }
                if matches!(outcome, PutOutcome::Done(_)) {
                    self.on_written(key);
                    if is_erasure {
                        crash::at(CrashPoint::BeforeErasureDecision);
                    }
                }
            }
            reply
        })
    }

    fn last_failure(&self) -> Option<String> {
        self.inner.last_failure()
    }

    fn bulk(&self) -> Option<&dyn BulkRequests> {
        self.inner.bulk()
    }

    fn location(&self) -> String {
        self.inner.location()
    }

    fn usage(&self) -> StoreUsage {
        self.inner.usage()
    }

    fn snapshot_cache(&self) -> Option<&SnapshotCache> {
        self.inner.snapshot_cache()
    }

    fn cache_stats(&self) -> SnapshotCacheStats {
        self.inner.cache_stats()
    }
}

/// The crash point before a node checks its right to send a manifest that releases a range.
pub fn before_rights_check(request: &StoreRequest) {
    if mutations::AVAILABLE
        && matches!(request, StoreRequest::Put { key: ObjectKey::Manifest(_), body, .. } if is_release(body))
    {
        crash::at(CrashPoint::BeforeRelease);
    }
}

/// Whether a manifest releases its range.
fn is_release(manifest: &[u8]) -> bool {
    codec::decode::<Manifest>(manifest).is_ok_and(|manifest| manifest.released_to.is_some())
}

fn is_erasure(request: &StoreRequest) -> bool {
    let StoreRequest::Put { key: ObjectKey::Control(_), body, .. } = request else { return false };
    codec::decode::<ControlEntry>(body).is_ok_and(|entry| entry.change.erasure().is_some())
}

/// Whether a request asks another node for a sign of life, which needs no lease.
fn is_liveness_probe(request: &StoreRequest) -> bool {
    let StoreRequest::Put { key: ObjectKey::Lease(_), body, .. } = request else { return false };
    codec::decode::<Lease>(body).is_ok_and(|lease| lease.state == LeaseState::Asked)
}

/// Crashes while the request is in flight. If the reply arrives first, the next upload crashes instead.
async fn crash_in_flight(mut answer: BoxFuture<'_, StoreReply>) -> StoreReply {
    for _ in 0..POLLS_BEFORE_CRASH {
        // Polls the request a single time, without waiting for it.
        let polled = std::future::poll_fn(|context| Poll::Ready(answer.as_mut().poll(context))).await;
        if let Poll::Ready(reply) = polled {
            return reply;
        }
        tokio::task::yield_now().await;
    }
    crash::die(CrashPoint::InUpload);
    answer.await
}
