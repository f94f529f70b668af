//! Checks that the caches of merged tiles change no value, save work, and yield to the memory limit.

use std::sync::Arc;

use featuregrid_protocol::definition::compile;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;
use proptest::prelude::*;

use super::support::{SECOND, ShardTestEvent, ShardTestLog, key_bytes, shard, six_events, two_level_plan};
use crate::decode::{RawRecord, RecordDecoder};
use crate::shard::{BoundedShard, MemoryBound, NoEvictionStore};
use crate::window::AsOf;

#[test]
fn caches_are_dropped_above_the_limit_and_return_below_it() {
    let plan = two_level_plan(0);
    let event = |nth: i64| ShardTestEvent {
        offset: nth as u64,
        ts: Timestamp(nth * SECOND / 4),
        numbers: [0, 0, nth, nth % 7, 0, 0],
        ..six_events()[0].clone()
    };
    let log = ShardTestLog::new(&(0..400).map(event).collect::<Vec<_>>());
    let (mut shard, ranges) = shard(&plan, 1);
    shard.apply(&log.frame(&plan, 0, 0, 400), &ranges);
    shard.reader().inspect(0, &key_bytes(1));
    let plain = shard.statistics().bytes();
    let mut shard = BoundedShard::new(shard, Some(MemoryBound { bytes: plain + 1, store: Box::new(NoEvictionStore) }));
    // The values, and the tiles that were merged for them.
    let read = |shard: &mut BoundedShard| {
        let before = shard.shard().statistics().merged_tiles();
        let reading = shard.shard_mut().read(0, &key_bytes(1), AsOf::At(Timestamp(100 * SECOND))).unwrap();
        (reading, shard.shard().statistics().merged_tiles() - before)
    };

    let (values, all) = read(&mut shard);
    let cached = read(&mut shard);
    assert!(cached.0 == values && cached.1 < all / 2, "{} of {all}", cached.1);
    assert!(shard.shard().statistics().bytes() > plain + 1);

    for _ in 0..2 {
        assert_eq!(shard.enforce_limit().unwrap(), plain);
        assert_eq!(read(&mut shard), (values.clone(), all));
        assert_eq!(shard.shard().statistics().bytes(), plain);
    }

    shard.set_limit(4 * plain);
    shard.enforce_limit().unwrap();
    read(&mut shard);
    assert_eq!(read(&mut shard), cached);
}

const CACHED_FEATURES: [&str; 8] = [
    "sum: x, window: session 1m within 3h",
    "max: x, window: session 1m within 5h last",
    "median: x, window: session 2m within 2h",
    "decayed_variance: x, half_life: 2m",
    "decayed_count: true, half_life: 30m",
    "anomaly_count: x, sigmas: 1, baseline: 1h, window: 4h",
    "last_n: x, n: 3, windows: [10m, lifetime]",
    "distinct_count: x, windows: [1h, 6h]",
];

/// With about 60 rows in a tile, and few tiles, only the rows of cut tiles are cached.
const EXACT_FEATURES: [&str; 5] = [
    "sum: x, windows: [10s, 20s], hop: exact",
    "min: x, where: x > 300, windows: [10s, 11s], hop: exact",
    "variance: x, windows: [5s, 25s], hop: exact",
    "first: x, windows: [7s, 20s], hop: exact",
    "count: true, window: 10s, hop: exact, exclude_current: true",
];

/// Reads a key after every few events, with and without caches. Each step has the pause before an event in `unit`, its
/// fate, and its value. Some events are late by `lateness` times their value, some follow a gap, and some make the
/// cells wide.
fn compare_with_uncached(
    features: &[&str],
    steps: Vec<(i64, u32, i64)>,
    reads_every: u64,
    (unit, lateness): (i64, i64),
) -> Result<(), TestCaseError> {
    let allowed_seconds = 1440 * lateness * unit / SECOND;
    let features: String = features.iter().enumerate().map(|(at, it)| format!("f{at}: {{ {it} }}, ")).collect();
    let text = format!("project: p\nentities: {{ e: {{ join_keys: [k] }} }}
sources: {{ s: {{ kafka: {{ topic: s }}, format: json, event_timestamp: ts, allowed_lateness: {allowed_seconds}s, fields: {{ k: k, x: {{ path: x, type: int }} }} }} }}
feature_views: {{ v: {{ entity: e, source: s, features: {{ {features} }} }} }}");
    let plan = Arc::new(compile(&text, "test", None, ControlIndex(0)).unwrap_or_else(|mistakes| panic!("{mistakes}")));
    let [(mut cached, ranges), (mut plain, _)] = [(); 2].map(|()| shard(&plan, 1));
    plain.set_caching(false);
    let key = plan.key_encoder().encode_read_key(&plan.views[0], ["a"].into_iter());
    let mut decoder = RecordDecoder::new(Arc::clone(&plan), PartitionId(0), PartitionPosition::start(0));
    let mut now = Timestamp(1_767_268_800 * SECOND);
    let mut has_cached = false;
    for (offset, (pause, fate, x)) in (0..).zip(steps) {
        now.0 += if fate < 4 { 70 + pause } else { pause } * unit;
        let ts = Timestamp(now.0 - if fate > 960 { lateness * x * unit } else { 0 });
        let payload = format!(r#"{{"k": "a", "ts": "{ts}", "x": {}}}"#, if fate == 500 { i64::MAX } else { x });
        decoder.record(&RawRecord {
            offset,
            log_timestamp: now,
            payload: Some(payload.as_bytes()),
            ..RawRecord::default()
        });
        let frame = decoder.cut().unwrap().into_local_frame(PartitionId(0));
        let at = AsOf::At(Timestamp(now.0 + if fate % 9 == 0 { (x - 900) * unit } else { 1 }));
        let [with, without] = [&mut cached, &mut plain].map(|shard| {
            shard.apply(&frame, &ranges);
            (offset % reads_every == 0).then(|| shard.read(0, &key, at).unwrap())
        });
        prop_assert_eq!(with, without, "offset {}", offset);
        has_cached |= cached.statistics().bytes() > plain.statistics().bytes();
    }
    prop_assert!(has_cached);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(24)))]

    #[test]
    fn caches_change_no_value_of_a_busy_key(
        features in prop::sample::subsequence(&CACHED_FEATURES[..], 1..5),
        steps in prop::collection::vec((0..60i64, 0..1000u32, 0..1200i64), 1200),
        reads_every in prop::sample::select(&[1u64, 3, 40][..]),
    ) {
        compare_with_uncached(&features, steps, reads_every, (SECOND, 5))?;
    }

    #[test]
    fn sliding_changes_no_value_of_an_exact_window(
        features in prop::sample::subsequence(&EXACT_FEATURES[..], 1..4),
        steps in prop::collection::vec((0..60i64, 0..1000u32, 0..1200i64), 2000),
        reads_every in prop::sample::select(&[1u64, 3, 40][..]),
    ) {
        compare_with_uncached(&features, steps, reads_every, (SECOND / 2000, 40))?;
    }
}
