//! Tests of conditional writes, also with concurrent writers, and of listings.
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use featuregrid_actors::ports::{ObjectPrefix, RequestId, StoreReply, StoreRequest};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use futures_util::FutureExt as _;

use super::*;

const ID: RequestId = RequestId { engine_id: 1, machine_id: 2, count: 3 };

fn put(store: &LocalStore, key: &ObjectKey, body: &[u8], condition: PutCondition) -> PutOutcome {
    match store.0.perform(StoreRequest::Put { id: ID, key: key.clone(), body: body.into(), condition }) {
        StoreReply::Put { id: ID, outcome } => outcome,
        other => panic!("{other:?}"),
    }
}

#[test]
fn write_goes_through_one_hidden_file() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(".writing"), "left by a crash").unwrap();
    replace(&folder.path().join("part.parquet"), b"whole").unwrap();
    let names = Vec::from_iter(fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()));
    assert_eq!(names, ["part.parquet"]);
}

#[tokio::test]
async fn listing_removes_the_leftovers_of_a_crash() {
    let root = tempfile::tempdir().unwrap();
    let store = LocalStore::open(root.path()).unwrap();
    let folder = root.path().join("history/payments");
    fs::create_dir_all(&folder).unwrap();
    for name in [".writing", "of-an-earlier-release.writing"] {
        fs::write(folder.join(name), "a record that is erased later").unwrap();
    }
    assert_eq!(store.list(ObjectPrefix::All, Span::seconds(60)).await, Some(Vec::new()));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
}

#[tokio::test]
async fn conditions_hold_and_objects_read_back() {
    let folder = tempfile::tempdir().unwrap();
    let store = LocalStore::open(folder.path()).unwrap();
    let entry = ObjectKey::Control(ControlIndex(7));
    let decision = ObjectKey::Decision(ControlIndex(7));
    let PutOutcome::Done(first) = put(&store, &entry, b"one", PutCondition::Absent) else { panic!("not created") };
    assert_eq!(put(&store, &entry, b"two", PutCondition::Absent), PutOutcome::Lost);
    let PutOutcome::Done(second) = put(&store, &entry, b"two", PutCondition::Matches(first.clone())) else {
        panic!("not replaced")
    };
    assert_eq!(put(&store, &entry, b"three", PutCondition::Matches(first)), PutOutcome::Lost);
    assert_eq!(put(&store, &decision, b"x", PutCondition::Matches(second.clone())), PutOutcome::Lost);
    let found = store.0.get(&entry, None);
    assert_eq!(found, GetOutcome::Found(StoredObject { bytes: b"two".as_slice().into(), etag: second }));
    assert_eq!(store.0.get(&decision, None), GetOutcome::Absent);
    fs::write(folder.path().join("control/00000000000000000008.writing"), "half").unwrap();
    let listed = store.list(ObjectPrefix::Control, Span::seconds(60)).await.unwrap();
    assert_eq!(listed.iter().map(|listed| (&listed.key, listed.bytes)).collect::<Vec<_>>(), [(&entry, 3)]);
    assert!(listed[0].age < Span::seconds(60));
    assert_eq!(store.list(ObjectPrefix::Leases, Span::seconds(60)).await, Some(Vec::new()));
    let read = |range| store.0.perform(StoreRequest::Get { id: ID, key: entry.clone(), bytes: Some(range) });
    for (range, want) in [(1..3, "wo"), (2..99, "o"), (7..9, "")] {
        let StoreReply::Get { outcome: GetOutcome::Found(object), .. } = read(range) else { panic!("not found") };
        assert_eq!(&*object.bytes, want.as_bytes());
    }
    for _ in 0..2 {
        let removed = store.0.perform(StoreRequest::Delete { id: ID, key: entry.clone() });
        assert_eq!(removed, StoreReply::Delete { id: ID, outcome: DeleteOutcome::Done });
    }
    assert_eq!(store.0.get(&entry, None), GetOutcome::Absent);
}

#[test]
fn one_concurrent_writer_wins_each_version() {
    let folder = tempfile::tempdir().unwrap();
    let store = Arc::new(LocalStore::open(folder.path()).unwrap());
    let key = ObjectKey::Control(ControlIndex(0));
    let mut condition = PutCondition::Absent;
    for round in 0..20 {
        let won: Vec<ObjectEtag> = std::thread::scope(|scope| {
            let writers: Vec<_> = (0..16)
                .map(|writer| {
                    let store = &store;
                    let key = &key;
                    let condition = condition.clone();
                    scope.spawn(move || put(store, key, format!("{round} {writer}").as_bytes(), condition))
                })
                .collect();
            writers
                .into_iter()
                .filter_map(|writer| match writer.join().unwrap() {
                    PutOutcome::Done(etag) => Some(etag),
                    _ => None,
                })
                .collect()
        });
        assert_eq!(won.len(), 1, "round {round}");
        condition = PutCondition::Matches(won[0].clone());
    }
}

#[test]
fn writes_of_all_manifests_wait_without_a_thread_each() {
    let folder = tempfile::tempdir().unwrap();
    let store = LocalStore::open(folder.path()).unwrap();
    let threads = Arc::new(AtomicUsize::new(0));
    let started = Arc::clone(&threads);
    let count = move || _ = started.fetch_add(1, Ordering::Relaxed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().on_thread_start(count).build().unwrap();
    let put = |range| StoreRequest::Put {
        id: ID,
        key: ObjectKey::Manifest(range),
        body: Arc::default(),
        condition: PutCondition::Absent,
    };
    let begin = |range| {
        let _entered = runtime.enter();
        let mut write = store.perform(put(range));
        (&mut write).now_or_never();
        write
    };
    store.between_writes(|| Ok(RangeId::split_evenly(64).into_iter().map(begin).collect::<Vec<_>>())).unwrap();
    drop(runtime);
    assert_eq!(threads.load(Ordering::Relaxed), THREADS_MAX);
}
