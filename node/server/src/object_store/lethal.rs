//! A store at which its process dies, or stands still, when it is asked to ([`crash`]): while a part is on its way, before its manifest
//! is sent, before anybody has heard that this stands, or before a range is given away. Only in builds with the feature `plants`. Knows no server.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;

use featuregrid_actors::ports::{Key, PutOutcome, StoreReply, StoreRequest};
use featuregrid_protocol::codec;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::range::RangeId;

use super::kept::KeptFacts;
use super::meter::Used;
use super::object::{BoxFuture, ObjectStore};
use crate::crash::{self, Point};

/// For so many turns of the runtime a part has been on its way when its process dies. A few KB are with the system after the
/// second or third; a server takes hundreds to answer.
const TURNS: u32 = 8;

/// See the module.
#[derive(Debug)]
pub struct Lethal {
    inner: Arc<dyn ObjectStore>,
    /// Ranges whose newest part no manifest names yet: the next one does. Manifests of other ranges are claims.
    uploaded: Mutex<BTreeSet<RangeId>>,
}

impl Lethal {
    /// As `inner`, while nobody asks for a death.
    #[must_use]
    pub fn new(inner: Arc<dyn ObjectStore>) -> Self {
        Self { inner, uploaded: Mutex::default() }
    }

    fn landed(&self, key: &Key) {
        let mut uploaded = self.uploaded.lock().unwrap_or_else(PoisonError::into_inner);
        match key {
            Key::Part(range, _) => {
                crash::at(Point::UploadToCas);
                uploaded.insert(*range);
            }
            Key::Manifest(range) if uploaded.remove(range) => crash::at(Point::CasToCommit),
            _ => {}
        }
    }
}

impl ObjectStore for Lethal {
    fn perform(&self, request: StoreRequest) -> BoxFuture<'_, StoreReply> {
        let key = match &request {
            StoreRequest::Put { key, body, .. } => {
                if matches!(key, Key::Manifest(_)) && is_release(body) {
                    crash::at(Point::InMove);
                }
                Some(key.clone())
            }
            _ => None,
        };
        // What was sent before may have been answered before, and is read now.
        let is_late = crash::has_frozen();
        let answer = self.inner.perform(request);
        Box::pin(async move {
            let reply = match key {
                Some(Key::Part(..)) if crash::is_due(Point::InUpload) => outrun(answer).await,
                _ => answer.await,
            };
            if let (Some(key), StoreReply::Put { outcome, .. }) = (&key, &reply) {
                if is_late && !matches!(key, Key::Part(..)) {
                    eprintln!("wrote {key} after it stood still: {outcome:?}");
                }
                if matches!(outcome, PutOutcome::Done(_)) {
                    self.landed(key);
                }
            }
            reply
        })
    }

    fn place(&self) -> String {
        self.inner.place()
    }

    fn used(&self) -> Used {
        self.inner.used()
    }

    fn kept(&self) -> KeptFacts {
        self.inner.kept()
    }
}

/// Whether a manifest gives its range away.
fn is_release(manifest: &[u8]) -> bool {
    codec::decode::<Manifest>(manifest).is_ok_and(|manifest| manifest.released_to.is_some())
}

/// Dies while the request is on its way. Who is answered before that lives on, and dies with the next one.
async fn outrun(mut answer: BoxFuture<'_, StoreReply>) -> StoreReply {
    for _ in 0..TURNS {
        if let Poll::Ready(reply) = std::future::poll_fn(|context| Poll::Ready(answer.as_mut().poll(context))).await {
            return reply;
        }
        tokio::task::yield_now().await;
    }
    crash::die(Point::InUpload);
    answer.await
}
