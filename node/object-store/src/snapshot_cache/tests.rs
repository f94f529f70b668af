//! Tests that cached parts are correct or absent under power cuts, I/O errors and bit rot, and end-to-end tests with a
//! store.
use std::collections::BTreeMap;
use std::io::ErrorKind;

use featuregrid_actors::ports::{MonotonicTime, PutCondition, RequestId};
use featuregrid_fixtures::sim_disk::{DiskFault, SimDisk};
use featuregrid_fixtures::{TestRng, cases};
use featuregrid_protocol::range::RangeId;

use super::file::{CachedPart, WRITE_BACKOFF, builder};
use super::*;
use crate::memory::MemoryStore;

const BUDGET: u64 = 300_000;

fn file(disk: &SimDisk) -> PartFile {
    let disk = disk.clone();
    let open = move |anew| {
        if anew {
            disk.clear().map_err(redb::Error::Io)?;
        }
        Ok(builder().create_with_backend(disk.clone())?)
    };
    PartFile::new(Box::new(open), BUDGET)
}

/// A part whose bytes follow from its number.
fn part(number: u64) -> CachedPart {
    let mut random = TestRng::new(number);
    let bytes = random.below(40_000) as usize;
    let mut body = Vec::with_capacity(bytes + 8);
    while body.len() < bytes {
        body.extend_from_slice(&random.number().to_le_bytes());
    }
    body.truncate(bytes);
    (ObjectKey::Part(RangeId::WHOLE, format!("{number:016x}")), body.into())
}

/// Asserts that each part is correct or absent, and returns how many are present.
fn found(file: &PartFile, until: u64, random: &mut TestRng) -> usize {
    let right = |number: &u64| {
        let (key, body) = part(*number);
        let from = random.below(50_000);
        let to = random.below(50_000);
        let some = file.read(&key, Some(from..to));
        let within = |at: u64| (at as usize).min(body.len());
        let from = within(from);
        let to = within(to).max(from);
        assert!(some.is_none_or(|some| *some == body[from..to]), "a wrong range of part {number}");
        let all = file.read(&key, None);
        assert!(all.as_ref().is_none_or(|all| **all == *body), "wrong bytes of part {number}");
        all.is_some()
    };
    (until.saturating_sub(30)..until).filter(right).count()
}

#[test]
fn copies_are_right_or_gone_after_any_power_cut() {
    let mut crashes = 0;
    let mut survived = 0;
    let mut in_opening = 0;
    for seed in 0..cases(60) {
        let disk = SimDisk::new(seed);
        let mut random = TestRng::new(seed).fork("test");
        let mut number = 0;
        let mut now = MonotonicTime(0);
        for _ in 0..20 {
            disk.fail_after(random.below(120), DiskFault::Power);
            let before = file(&disk);
            in_opening += usize::from(before.bytes() == 0 && number > 0);
            for _ in 0..random.below(8) {
                let copies: Vec<CachedPart> = (0..=random.below(4)).map(|next| part(number + next)).collect();
                number += copies.len() as u64;
                now = now + WRITE_BACKOFF;
                before.write(now, &copies);
                found(&before, number, &mut random);
            }
            drop(before);
            disk.restart();
            crashes += 1;
            let after = file(&disk);
            survived += usize::from(found(&after, number, &mut random) > 0);
            drop(after);
        }
    }
    assert!(
        crashes == cases(1200) && survived > crashes / 4 && in_opening > cases(10),
        "{survived} of {crashes} kept, {in_opening} in opening"
    );
}

#[test]
fn write_error_suspends_caching_temporarily() {
    for seed in 0..300 {
        let disk = SimDisk::new(seed);
        let mut random = TestRng::new(seed).fork("test");
        let file = file(&disk);
        file.write(MonotonicTime(0), &[part(0), part(1)]);
        let kind = if seed % 2 == 0 { ErrorKind::StorageFull } else { ErrorKind::Other };
        disk.fail_after(random.below(30), DiskFault::Refusal(kind));
        for number in 2..12 {
            file.write(MonotonicTime(0) + WRITE_BACKOFF, &[part(number)]);
            found(&file, 12, &mut random);
        }
        disk.heal();
        file.write(MonotonicTime(0) + WRITE_BACKOFF + WRITE_BACKOFF, &[part(12)]);
        assert_eq!(file.read(&part(12).0, None), Some(part(12).1), "seed {seed}: it takes parts again");
        found(&file, 13, &mut random);
    }
}

#[test]
fn corrupted_bytes_are_never_returned() {
    let mut discarded = 0;
    let mut random = TestRng::new(1);
    for seed in 0..300 {
        let disk = SimDisk::new(seed);
        let copies: Vec<CachedPart> = (0..8).map(part).collect();
        let before = file(&disk);
        before.write(MonotonicTime(0), &copies);
        drop(before);
        (0..4).for_each(|_| disk.rot());
        let after = file(&disk);
        discarded += usize::from(found(&after, 8, &mut random) < 8);
        after.write(MonotonicTime(0), &[part(9)]);
        found(&after, 10, &mut random);
    }
    assert!(discarded > 10, "{discarded} of 300");
}

#[test]
fn oldest_parts_are_evicted_first() {
    let file = file(&SimDisk::new(1));
    let body: Arc<[u8]> = vec![7; 100_000].into();
    let key = |number: u64| part(number).0;
    for number in 0..5 {
        file.write(MonotonicTime(0), &[(key(number), Arc::clone(&body))]);
    }
    assert_eq!(file.bytes(), BUDGET);
    assert_eq!((0..5).map(|number| file.holds(&key(number))).collect::<Vec<_>>(), [false, false, true, true, true]);
    file.forget(&key(3));
    assert_eq!((file.bytes(), file.read(&key(3), None)), (200_000, None));
    file.write(MonotonicTime(0), &[(key(5), vec![7; BUDGET as usize + 1].into()), (key(6), body)]);
    assert!(!file.holds(&key(5)) && file.holds(&key(2)) && file.holds(&key(6)), "an oversized part evicts none");
}

/// Waits until every copy was written.
async fn settled(cache: &SnapshotCache) {
    while cache.waiting.load(Ordering::Relaxed) > 0 {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_restart_reads_no_part_from_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("parts.redb");
    let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    let id = RequestId { engine_id: 1, machine_id: 1, count: 1 };
    let parts: BTreeMap<ObjectKey, Arc<[u8]>> = (0..20).map(part).collect();
    let first = SnapshotCache::open(Arc::clone(&store), &path, 1 << 30).unwrap();
    for (key, body) in &parts {
        let key = key.clone();
        let body = Arc::clone(body);
        let condition = PutCondition::Absent;
        first.perform(StoreRequest::Put { id, key, body, condition }).await;
    }
    settled(&first).await;
    let facts = first.cache_stats();
    drop(first);
    // The store is empty, so every reply comes from the cache.
    let second = SnapshotCache::open(Arc::new(MemoryStore::default()), &path, 1 << 30).unwrap();
    for (key, body) in &parts {
        let reply = second.perform(StoreRequest::Get { id, key: key.clone(), bytes: None }).await;
        let StoreReply::Get { outcome: GetOutcome::Found(object), .. } = reply else { panic!("{key}: {reply:?}") };
        assert_eq!(object.bytes, *body);
    }
    assert_eq!(second.cache_stats(), SnapshotCacheStats { hits: 20, ..facts });
    // Deleted parts leave the cache, and other objects are never cached.
    let (key, _) = parts.first_key_value().unwrap();
    second.perform(StoreRequest::Delete { id, key: key.clone() }).await;
    for key in [key.clone(), ObjectKey::Manifest(RangeId::WHOLE)] {
        let reply = second.perform(StoreRequest::Get { id, key, bytes: None }).await;
        assert_eq!(reply, StoreReply::Get { id, outcome: GetOutcome::Absent });
    }
}

#[tokio::test]
async fn damaged_part_in_the_store_is_not_cached() {
    let folder = tempfile::tempdir().unwrap();
    let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    let id = RequestId { engine_id: 1, machine_id: 1, count: 1 };
    let (key, body) = part(1);
    store.perform(StoreRequest::Put { id, key: key.clone(), body, condition: PutCondition::Absent }).await;
    let cache = SnapshotCache::open(store, &folder.path().join("parts.redb"), 1 << 30).unwrap();
    for _ in 0..2 {
        cache.perform(StoreRequest::Get { id, key: key.clone(), bytes: None }).await;
        settled(&cache).await;
    }
    assert_eq!(cache.cache_stats(), SnapshotCacheStats { bytes: 0, hits: 0, misses: 2 });
}
