//! Tests that verification reports exactly the damage that a node would reject, with its location.
use featuregrid_actors::ports::PutCondition;
use featuregrid_object_store::memory::MemoryStore;
use featuregrid_object_store::write::try_put;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Nonce, PartitionId, ViewId};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions};
use featuregrid_protocol::snapshot::{PartWriter, read_part};

use super::*;

async fn put(store: &MemoryStore, key: ObjectKey, body: &[u8]) {
    try_put(store, &key, body.into(), PutCondition::Absent).await;
}

fn positions(next: u64) -> PartitionPositions {
    [(PartitionId(0), PartitionPosition::start(next))].into()
}

fn at(next: u64) -> OffsetVector {
    all_offsets(&positions(next))
}

/// A base of some blocks, or a delta of one page.
fn part(since: Option<u64>, next: u64) -> Vec<u8> {
    let mut pages: Vec<SnapshotPage> = (0..if since.is_some() { 1 } else { 300u16 })
        .map(|key| SnapshotPage {
            view: ViewId(1),
            ladder: 0,
            key: key.to_le_bytes().to_vec(),
            bytes: (0..500u32).map(|at| ((at * at * u32::from(key)) >> 3) as u8).collect(),
        })
        .collect();
    pages.sort_by(|a, b| a.order().cmp(&b.order()));
    let mut writer = PartWriter::default();
    pages.iter().for_each(|page| writer.push(page).unwrap());
    let head = RangeHead {
        range: RangeId::WHOLE,
        index: ControlIndex(0),
        positions: positions(next),
        since: since.map(at),
        rows: Default::default(),
        ids: Vec::new(),
    };
    writer.finish(&head).unwrap()
}

fn manifest(parts: &[(&str, usize, u64)]) -> Manifest {
    let part = |(name, bytes, next): &(&str, usize, u64)| SnapshotPart {
        name: (*name).to_owned(),
        bytes: *bytes as u64,
        v: at(*next),
    };
    Manifest {
        range: RangeId::WHOLE,
        epoch: Epoch(1),
        owner: None,
        released_to: None,
        positions: positions(parts.last().map_or(0, |(_, _, next)| *next)),
        index: ControlIndex(0),
        parts: parts.iter().map(part).collect(),
        nonce: Nonce(1),
    }
}

#[tokio::test]
async fn flipped_bit_is_reported_with_its_location() {
    let store = MemoryStore::default();
    let whole = part(None, 70);
    for place in (0..whole.len()).step_by(whole.len() / 97).chain(whole.len() - 40..whole.len()).chain(0..8) {
        let mut damaged = whole.clone();
        damaged[place] ^= 1;
        let name = format!("{place:x}");
        put(&store, ObjectKey::Part(RangeId::WHOLE, name.clone()), &damaged).await;
        let damages = verify_parts(&store, &manifest(&[(&name, whole.len(), 70)])).await.unwrap();
        let refused = read_part(&damaged).unwrap_err();
        let [damage] = &damages[..] else { panic!("{place}: {damages:?}") };
        let (part, bytes) = damage.part.as_ref().unwrap();
        assert_eq!((part, &damage.reason), (&name, &refused.to_string()));
        // A damaged footer can make any other section appear damaged.
        assert!(bytes.contains(&(place as u64)) || place >= whole.len() - FOOTER_BYTES as usize, "{place}: {damage}");
    }
}

#[tokio::test]
async fn missing_truncated_and_misordered_parts_are_reported() {
    let store = MemoryStore::default();
    let base = part(None, 70);
    let delta = part(Some(70), 90);
    let late = part(Some(80), 95);
    for (name, bytes) in [("base", &base), ("delta", &delta), ("late", &late)] {
        put(&store, ObjectKey::Part(RangeId::WHOLE, name.to_owned()), bytes).await;
    }
    let base = ("base", base.len(), 70);
    let delta = ("delta", delta.len(), 90);
    let late = ("late", late.len(), 95);
    let why = async |parts: &[(&str, usize, u64)]| {
        let damages = verify_parts(&store, &manifest(parts)).await.unwrap();
        damages.into_iter().map(|damage| damage.reason).collect::<Vec<_>>().join("; ")
    };
    assert_eq!(why(&[]).await, "");
    assert_eq!(why(&[base, delta, late]).await, "");
    assert!(why(&[base, late]).await.contains("does not continue"));
    assert!(why(&[delta]).await.contains("does not continue"));
    assert!(why(&[("base", base.1, 71)]).await.contains("offsets differ"));
    assert_eq!(why(&[base, ("gone", 300, 90)]).await, "it is missing");
    for bytes in [base.1 - 1, base.1 + 1] {
        assert!(why(&[("base", bytes, 70)]).await.contains("truncated"));
    }
}

#[tokio::test]
async fn damaged_manifest_counts_once_in_the_totals() {
    let store = MemoryStore::default();
    let base = part(None, 70);
    put(&store, ObjectKey::Part(RangeId::WHOLE, "base".to_owned()), &base).await;
    let bytes = featuregrid_protocol::codec::encode(&manifest(&[("base", base.len(), 70)])).unwrap();
    put(&store, ObjectKey::Manifest(RangeId::WHOLE), &bytes).await;
    let other = RangeId::split_evenly(2)[1];
    put(&store, ObjectKey::Manifest(other), b"nonsense").await;
    let store: Arc<dyn ObjectStore> = Arc::new(store);
    let mut reported = Vec::new();
    let verified = verify(&store, &mut |damage| reported.push(damage.to_string())).await.unwrap();
    assert_eq!(verified, SnapshotVerification { ranges: 2, parts: 1, bytes: base.len() as u64, damaged: 1 });
    assert_eq!(reported, ["manifest of range 1/1: manifest: not a featuregrid object"]);
    let empty: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    assert!(matches!(verify(&empty, &mut |_| {}).await, Err(InventoryError::Empty(_))));
}
