//! What `create`, `update` and `delete` promise on any store, also if it loses requests and replies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::ports::{ObjectKey, StoreReply, StoreRequest};
use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::log_ends::LogEnds;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;

use crate::object::{BoxFuture, ObjectStore};
use crate::read::get;
use crate::record::{RecordError, get_stored, update};
use crate::write::{create, delete, overwrite, try_delete};

const KEY: ObjectKey = ObjectKey::LogEnds;
/// A timeout that the tests never reach.
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
enum Fate {
    Answered,
    RequestLost,
    ReplyLost,
    /// Another writer replaces the object just before the request arrives.
    Overtaken(LogEnds),
}

/// A store wrapper whose first requests meet the queued fates. Later requests are answered normally.
#[derive(Debug)]
struct LossyStore<'a>(&'a dyn ObjectStore, Mutex<VecDeque<Fate>>);

impl ObjectStore for LossyStore<'_> {
    fn perform_within(&self, request: StoreRequest, _timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let fate = self.1.lock().pop_front().unwrap_or(Fate::Answered);
        Box::pin(async move {
            match fate {
                Fate::Answered => self.0.perform(request).await,
                Fate::RequestLost => request.unanswered(),
                Fate::ReplyLost => {
                    self.0.perform(request.clone()).await;
                    request.unanswered()
                }
                Fate::Overtaken(other) => {
                    overwrite(self.0, &KEY, codec::encode(&other).unwrap().into(), None, TIMEOUT).await.unwrap();
                    self.0.perform(request).await
                }
            }
        })
    }

    fn location(&self) -> String {
        self.0.location()
    }
}

fn lossy<const N: usize>(store: &dyn ObjectStore, fates: [Fate; N]) -> LossyStore<'_> {
    LossyStore(store, Mutex::new(fates.into()))
}

fn bytes(text: &str) -> Arc<[u8]> {
    text.as_bytes().into()
}

/// A record that shows who has changed it, and in which order.
fn changed_by(writers: &[i64]) -> LogEnds {
    LogEnds { samples: writers.iter().map(|writer| (Timestamp(*writer), OffsetVector::default())).collect() }
}

fn append(writer: i64) -> impl FnMut(Result<Option<LogEnds>, CodecError>) -> Result<Option<LogEnds>, CodecError> {
    move |stored| {
        let mut record = stored?.unwrap_or_default();
        record.samples.extend(changed_by(&[writer]).samples);
        Ok(Some(record))
    }
}

pub(super) async fn check(store: &dyn ObjectStore) {
    the_first_creation_wins_and_knows_it(store).await;
    an_update_loses_no_change_and_repeats_none(store).await;
    an_outage_is_no_damage(store).await;
}

async fn the_first_creation_wins_and_knows_it(store: &dyn ObjectStore) {
    let first = create(&lossy(store, [Fate::ReplyLost]), &KEY, bytes("first"), TIMEOUT).await;
    assert!(matches!(first, Ok(WriteVerdict::Done { .. })), "{first:?}");
    let found = get(store, &KEY, None).await.unwrap();
    assert_eq!(found.as_ref().map(|object| &object.bytes), Some(&bytes("first")));
    let second = create(&lossy(store, [Fate::RequestLost]), &KEY, bytes("second"), TIMEOUT).await;
    assert_eq!(second, Ok(WriteVerdict::Lost { found }));
    assert!(!try_delete(&lossy(store, [Fate::RequestLost]), &KEY).await);
    delete(&lossy(store, [Fate::RequestLost]), &KEY).await.unwrap();
    assert_eq!(get(store, &KEY, None).await, Ok(None));
}

async fn an_update_loses_no_change_and_repeats_none(store: &dyn ObjectStore) {
    let unchanged = update::<LogEnds>(store, &KEY, TIMEOUT, |_| Ok(None)).await.unwrap();
    assert_eq!((unchanged, get(store, &KEY, None).await), (None, Ok(None)));
    // The first request of an update is its read.
    for (writer, write, expected) in [
        (1, Fate::ReplyLost, &[1][..]),
        (2, Fate::RequestLost, &[1, 2]),
        (3, Fate::Overtaken(changed_by(&[1, 2, 9])), &[1, 2, 9, 3]),
    ] {
        let updated = update(&lossy(store, [Fate::Answered, write]), &KEY, TIMEOUT, append(writer)).await.unwrap();
        assert_eq!(updated, Some(changed_by(expected)));
        assert_eq!(get_stored(store, &KEY).await.unwrap(), updated);
    }
    delete(store, &KEY).await.unwrap();
}

async fn an_outage_is_no_damage(store: &dyn ObjectStore) {
    let unread = update(&lossy(store, [Fate::RequestLost]), &KEY, TIMEOUT, append(1)).await;
    assert!(matches!(unread, Err(RecordError::Undecided(..))), "{unread:?}");
    create(store, &KEY, bytes("no record"), TIMEOUT).await.unwrap();
    let damaged = update(store, &KEY, TIMEOUT, append(1)).await;
    assert!(matches!(damaged, Err(RecordError::Damaged(_, _, CodecError::Foreign(_)))), "{damaged:?}");
    let replace = |_| Ok(Some(changed_by(&[1])));
    update(store, &KEY, TIMEOUT, replace).await.unwrap();
    assert_eq!(get_stored(store, &KEY).await.unwrap(), Some(changed_by(&[1])));
    delete(store, &KEY).await.unwrap();
}

#[tokio::test]
async fn a_write_without_an_answer_ends_at_its_timeout() {
    let store = crate::memory::MemoryStore::default();
    // More than could be retried while the test runs.
    let silent = |first| {
        LossyStore(&store, Mutex::new([first].into_iter().chain((0..10_000).map(|_| Fate::RequestLost)).collect()))
    };
    let created = create(&silent(Fate::RequestLost), &KEY, bytes("first"), Duration::ZERO).await;
    assert!(created.is_err(), "{created:?}");
    let updated = update(&silent(Fate::Answered), &KEY, Duration::ZERO, append(1)).await;
    assert!(matches!(updated, Err(RecordError::Undecided(..))), "{updated:?}");
}
