//! Tests that the verdict of a write matches the store under any sequence of outcomes.
use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::ports::RequestId;

const KEY: ObjectKey = ObjectKey::Control(featuregrid_protocol::ids::ControlIndex(1));

fn bytes(text: &str) -> Arc<[u8]> {
    Arc::from(text.as_bytes())
}

fn etag(text: &str) -> ObjectEtag {
    ObjectEtag(text.to_owned())
}

fn put(reply: PutOutcome, request: &StoreRequest) -> StoreReply {
    StoreReply::Put { id: request.id(), outcome: reply }
}

fn get(reply: GetOutcome, request: &StoreRequest) -> StoreReply {
    StoreReply::Get { id: request.id(), outcome: reply }
}

fn started() -> (ConditionalWrite, RequestIdAllocator, StoreRequest) {
    let mut write = ConditionalWrite::new(KEY, bytes("mine"), PutCondition::Matches(etag("old")));
    let mut requests = RequestIdAllocator::new(1, 1);
    let request = write.poll(MonotonicTime(0), &mut requests).unwrap();
    (write, requests, request)
}

#[test]
fn an_unknown_outcome_sends_the_same_again() {
    let (mut write, mut requests, first) = started();
    assert!(write.accept(MonotonicTime(5), &put(PutOutcome::Unknown, &first)));
    assert_eq!(write.poll(MonotonicTime(5), &mut requests), None);
    let later = MonotonicTime(5) + STORE_RETRY_AFTER;
    let second = write.poll(later, &mut requests).unwrap();
    assert_ne!(first.id(), second.id());
    let same = StoreRequest::Put {
        id: second.id(),
        key: KEY,
        body: bytes("mine"),
        condition: PutCondition::Matches(etag("old")),
    };
    assert_eq!(second, same);
    assert!(write.accept(later, &put(PutOutcome::Done(etag("new")), &second)));
    assert_eq!(write.verdict(), Some(&WriteVerdict::Done { etag: etag("new"), sent: later }));
}

#[test]
fn a_412_after_an_unknown_outcome_reads_back() {
    for (found, verdict) in [
        ("mine", WriteVerdict::Done { etag: etag("now"), sent: MonotonicTime(0) }),
        ("theirs", WriteVerdict::Lost { found: Some(StoredObject { bytes: bytes("theirs"), etag: etag("now") }) }),
    ] {
        let (mut write, mut requests, first) = started();
        write.accept(MonotonicTime(5), &put(PutOutcome::Unknown, &first));
        let second = write.poll(MonotonicTime(5) + STORE_RETRY_AFTER, &mut requests).unwrap();
        write.accept(MonotonicTime(200_000), &put(PutOutcome::Lost, &second));
        assert_eq!(write.verdict(), None);
        let read = write.poll(MonotonicTime(200_000), &mut requests).unwrap();
        assert_eq!(read, StoreRequest::Get { id: read.id(), key: KEY, bytes: None });
        write.accept(MonotonicTime(300_000), &get(GetOutcome::Unavailable, &read));
        assert_eq!(write.verdict(), None);
        let read = write.poll(MonotonicTime(300_000) + STORE_RETRY_AFTER, &mut requests).unwrap();
        let object = StoredObject { bytes: bytes(found), etag: etag("now") };
        write.accept(MonotonicTime(500_000), &get(GetOutcome::Found(object), &read));
        assert_eq!(write.verdict(), Some(&verdict));
    }
}

#[test]
fn unrelated_and_late_replies_are_ignored() {
    let (mut write, mut requests, first) = started();
    let other = RequestId { machine_id: 9, ..first.id() };
    assert!(!write.accept(MonotonicTime(1), &StoreReply::Put { id: other, outcome: PutOutcome::Lost }));
    assert!(write.accept(MonotonicTime(1), &put(PutOutcome::Retry, &first)));
    assert!(!write.accept(MonotonicTime(2), &put(PutOutcome::Done(etag("x")), &first)));
    assert_eq!(write.verdict(), None);
    assert!(write.poll(MonotonicTime(1) + STORE_RETRY_AFTER, &mut requests).is_some());
}

/// A single versioned object; the test controls when writes arrive.
#[derive(Default)]
struct Store {
    object: Option<(Arc<[u8]>, u64)>,
    versions: u64,
}

impl Store {
    fn put(&mut self, request: &StoreRequest) -> PutOutcome {
        let StoreRequest::Put { body, condition, .. } = request else { return PutOutcome::Unknown };
        let holds = match (condition, &self.object) {
            (PutCondition::Absent, found) => found.is_none(),
            (PutCondition::Matches(etag), Some((_, version))) => etag.0 == version.to_string(),
            (PutCondition::Matches(_), None) => false,
        };
        if !holds {
            return PutOutcome::Lost;
        }
        self.versions += 1;
        self.object = Some((Arc::clone(body), self.versions));
        PutOutcome::Done(ObjectEtag(self.versions.to_string()))
    }

    fn get(&self) -> GetOutcome {
        match &self.object {
            Some((bytes, version)) => {
                GetOutcome::Found(StoredObject { bytes: Arc::clone(bytes), etag: ObjectEtag(version.to_string()) })
            }
            None => GetOutcome::Absent,
        }
    }
}

proptest! {
    /// Two concurrent writers, with any outcomes and delayed attempts: at most one wins, the winner's body is stored,
    /// and the loser's never lands later.
    #[test]
    fn at_most_one_writer_wins(choices in prop::collection::vec(0u8..12, 1..80)) {
        let mut store = Store::default();
        let mut writers: Vec<_> = ["left", "right"].iter().enumerate()
            .map(|(machine_id, body)| (ConditionalWrite::new(KEY, bytes(body), PutCondition::Absent), RequestIdAllocator::new(1, machine_id as u32)))
            .collect();
        let mut landing: VecDeque<StoreRequest> = VecDeque::new();
        let mut now = MonotonicTime(0);
        let mut lost: Vec<&str> = Vec::new();
        for choice in choices.iter().copied().chain(std::iter::repeat_n(0, 40)) {
            now = now + STORE_RETRY_AFTER;
            if let (11, Some(late)) = (choice, landing.pop_front()) {
                store.put(&late);
            }
            let (write, requests) = &mut writers[usize::from(choice % 2)];
            if let Some(request) = write.poll(now, requests) {
                let reply = match (&request, choice / 2) {
                    (StoreRequest::Get { .. }, 1) => get(GetOutcome::Unavailable, &request),
                    (StoreRequest::Get { .. }, _) => get(store.get(), &request),
                    (_, 1) => put(PutOutcome::Retry, &request),
                    (_, 2) => { store.put(&request); put(PutOutcome::Unknown, &request) }
                    (_, 3) => { landing.push_back(request.clone()); put(PutOutcome::Unknown, &request) }
                    (_, 4) => put(PutOutcome::Unknown, &request),
                    _ => put(store.put(&request), &request),
                };
                write.accept(now, &reply);
            }
            for ((write, _), body) in writers.iter().zip(["left", "right"]) {
                let is_stored = store.object.as_ref().is_some_and(|(bytes, _)| bytes[..] == *body.as_bytes());
                match write.verdict() {
                    Some(WriteVerdict::Done { .. }) => prop_assert!(is_stored, "{body} was told that it won"),
                    Some(WriteVerdict::Lost { .. }) => { prop_assert!(!is_stored, "{body} was told that it lost"); lost.push(body); }
                    None => {}
                }
            }
        }
        prop_assert!(store.versions <= 1);
        prop_assert!(lost.iter().all(|body| *body == lost[0]));
    }
}
