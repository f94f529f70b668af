//! Tests of the validation, write order and outcomes of a commit, including trace C7.
use featuregrid_protocol::ids::Epoch;
use featuregrid_protocol::position::PartitionPosition;

use super::*;
use crate::ownership::script::*;
use crate::ports::{PutOutcome, StoreRequest};

fn positions(at: &[(u32, u64)]) -> PartitionPositions {
    at.iter().map(|(p, next)| (PartitionId(*p), PartitionPosition::start(*next))).collect()
}

fn known() -> VersionedManifest {
    let manifest = Manifest {
        range: RangeId::split_evenly(4)[1],
        epoch: Epoch(3),
        owner: Some(incarnation(1, 1)),
        released_to: None,
        positions: positions(&[(0, 70), (1, 20)]),
        index: ControlIndex(2),
        parts: vec![SnapshotPart { name: "old".to_owned(), bytes: 4, v: v(&[(0, 70), (1, 20)]) }],
        nonce: Nonce(9),
    };
    VersionedManifest { manifest, etag: etag(4) }
}

fn snapshot(at: &[(u32, u64)]) -> EncodedSnapshot {
    EncodedSnapshot {
        positions: positions(at),
        index: ControlIndex(2),
        since: None,
        replaces_deltas: false,
        erasure: ControlIndex(0),
        part: Arc::from(&b"pages"[..]),
    }
}

fn begin(change: ManifestChange) -> Result<ManifestCommit, CommitError> {
    ManifestCommit::new(&known(), change, Nonce(0xAB), Nonce(10))
}

fn at(commit: &mut ManifestCommit, now: MonotonicTime, leased: bool) -> Vec<StoreRequest> {
    let mut out = Vec::new();
    commit.advance(now, leased, &mut RequestIdAllocator::new(1, now.0 as u32), &mut out);
    requests(&out)
}

/// Completes the part upload; returns the manifest write.
fn uploaded(commit: &mut ManifestCommit) -> StoreRequest {
    let part = at(commit, ms(0), true).remove(0);
    assert!(commit.reply(ms(1), &done(&part, 5)));
    at(commit, ms(2), true).remove(0)
}

#[test]
fn part_is_uploaded_before_the_conditional_manifest_write() {
    let mut commit = begin(ManifestChange::State(snapshot(&[(0, 90), (1, 20)]))).unwrap();
    let part = at(&mut commit, ms(0), true).remove(0);
    let name = ObjectKey::part_name(Nonce(0xAB));
    let body_bytes = Arc::from(&b"pages"[..]);
    let want = StoreRequest::Put {
        id: part.id(),
        key: ObjectKey::Part(RangeId::split_evenly(4)[1], name.clone()),
        body: body_bytes,
        condition: PutCondition::Absent,
    };
    assert_eq!(part, want);
    assert!(at(&mut commit, ms(0), true).is_empty(), "the manifest waits for the part");
    assert!(commit.reply(ms(1), &done(&part, 5)));
    let write = at(&mut commit, ms(2), true).remove(0);
    assert_eq!(condition(&write), PutCondition::Matches(etag(4)));
    let parts = vec![SnapshotPart { name, bytes: 5, v: v(&[(0, 90), (1, 20)]) }];
    let next = Manifest { positions: positions(&[(0, 90), (1, 20)]), parts, nonce: Nonce(10), ..known().manifest };
    assert_eq!(body::<Manifest>(&write), next);
    assert_eq!(commit.outcome(&mut Vec::new()), None);
    assert!(commit.reply(ms(3), &done(&write, 6)));
    let stored = VersionedManifest { manifest: next, etag: etag(6) };
    assert_eq!(commit.outcome(&mut Vec::new()), Some(CommitOutcome::Done(stored)));
}

#[test]
fn c7_state_behind_the_manifest_is_refused() {
    for at in [&[(0, 69), (1, 20)][..], &[(0, 90)], &[(0, 90), (1, 19), (2, 5)]] {
        let refused = begin(ManifestChange::State(snapshot(at)));
        assert!(matches!(refused, Err(CommitError::Behind { .. })), "{at:?}: {refused:?}");
    }
    assert!(begin(ManifestChange::State(snapshot(&[(0, 70), (1, 20)]))).is_ok());
}

#[test]
fn a_state_of_an_older_index_is_refused() {
    let old = EncodedSnapshot { index: ControlIndex(1), ..snapshot(&[(0, 90), (1, 20)]) };
    let range = known().manifest.range;
    let error = CommitError::OldIndex { range, have: ControlIndex(1), want: ControlIndex(2) };
    assert_eq!(begin(ManifestChange::State(old)).err(), Some(error));
}

#[test]
fn a_release_ends_the_ownership_in_the_same_write() {
    let mut commit = begin(ManifestChange::Release(snapshot(&[(0, 90), (1, 20)]), incarnation(2, 1))).unwrap();
    assert!(commit.releases());
    let next: Manifest = body(&uploaded(&mut commit));
    assert_eq!((next.owner, next.released_to, next.epoch), (None, Some(incarnation(2, 1)), Epoch(3)));
}

#[test]
fn an_index_alone_keeps_state_and_parts() {
    let mut commit = begin(ManifestChange::Index(ControlIndex(5))).unwrap();
    let next: Manifest = body(&at(&mut commit, ms(0), true)[0]);
    assert_eq!(next, Manifest { index: ControlIndex(5), nonce: Nonce(10), ..known().manifest });
}

#[test]
fn the_manifest_is_not_written_without_a_lease_but_a_sent_one_is_followed_up() {
    let mut commit = begin(ManifestChange::Index(ControlIndex(5))).unwrap();
    assert!(at(&mut commit, ms(0), false).is_empty() && !commit.write.was_sent());
    let write = at(&mut commit, ms(1), true).remove(0);
    assert!(commit.write.was_sent());
    commit.reply(ms(2), &put(&write, PutOutcome::Unknown));
    assert_eq!(commit.outcome(&mut Vec::new()), None);
    assert_eq!(at(&mut commit, ms(200), false).len(), 1);
}

#[test]
fn lost_commit_returns_the_stored_manifest() {
    let mut commit = begin(ManifestChange::Index(ControlIndex(5))).unwrap();
    let write = at(&mut commit, ms(0), true).remove(0);
    commit.reply(ms(1), &put(&write, PutOutcome::Lost));
    let back = at(&mut commit, ms(2), true).remove(0);
    let stored = Manifest { epoch: Epoch(4), owner: Some(incarnation(2, 1)), ..known().manifest };
    commit.reply(ms(3), &found(&back, &stored, 9));
    let lost = CommitOutcome::Lost(Some(VersionedManifest { manifest: stored, etag: etag(9) }));
    assert_eq!(commit.outcome(&mut Vec::new()), Some(lost));
}

#[test]
fn delta_must_continue_the_committed_parts() {
    let known = known();
    let delta = |since: &[(u32, u64)]| EncodedSnapshot { since: Some(v(since)), ..snapshot(&[(0, 90), (1, 20)]) };
    let begin =
        |known: &VersionedManifest, delta| ManifestCommit::new(known, ManifestChange::State(delta), Nonce(1), Nonce(2));
    let commit = begin(&known, delta(&[(0, 70), (1, 20)])).unwrap();
    assert_eq!(
        commit.next.parts.iter().map(|part| &*part.name).collect::<Vec<_>>(),
        ["old", &ObjectKey::part_name(Nonce(1))]
    );
    // Changes since an older state are more than enough.
    assert!(begin(&known, delta(&[(0, 7), (1, 20)])).is_ok());
    assert!(matches!(begin(&known, delta(&[(0, 71), (1, 20)])), Err(CommitError::Detached(_))));
    let mut empty = known;
    empty.manifest.parts.clear();
    assert!(matches!(begin(&empty, delta(&[(0, 70), (1, 20)])), Err(CommitError::Detached(_))));
}

#[test]
fn delta_has_passed_the_erasure_of_its_base() {
    let mut manifest = known().manifest;
    manifest.parts[0].name = SnapshotPart::name_after("old".to_owned(), ControlIndex(2));
    let delta = EncodedSnapshot { since: Some(manifest.parts_offsets()), ..snapshot(&[(0, 90), (1, 20)]) };
    add_snapshot(&mut manifest, delta, Nonce(1)).unwrap();
    assert_eq!(SnapshotPart::erasure_in(&manifest.parts[1].name), ControlIndex(2));
}
