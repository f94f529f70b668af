//! Regression tests for bugs of other feature platforms.
//!
//! The comment of each test names the source, the bug and the rule that prevents it here. The scripts use the language
//! and the definitions of the documentation's examples and run like them: through the decoder and the shard of a node,
//! as a training set, in other orders of partitions, and through `eval` if a file can represent them.
//!
//! Not covered: sessions with late events, the edges of `hop: exact`, and one key shared by several shards.
//! `featuregrid bench fold --keys 1,5,10000` measures the time per key.

use featuregrid_protocol::time::Timestamp;

use super::script::{ExamplePage, ExampleScript};
use super::{compare_partition_orders, eval_agrees, page, run_example};
use crate::runner::ScriptRunner;

pub(super) const SECOND: i64 = 1_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// 2026-01-03T12:00:00Z, so that the year has two days before it.
pub(super) const NOON: i64 = 1_767_441_600 * SECOND;

/// First and last time of a window for an evaluation time; the last one is excluded.
type Edges = fn(i64) -> (i64, i64);

/// One window of each type: its name in results, and its edges.
const WINDOWS: [(&str, Edges); 8] = [
    ("1m", |t| (floor(t - MINUTE, SECOND), t)),
    ("5m", |t| (floor(t - 5 * MINUTE, 5 * SECOND), t)),
    ("1h", |t| (floor(t - HOUR, MINUTE), t)),
    ("24h", |t| (floor(t - DAY, HOUR / 2), t)),
    ("tumbling_1h", |t| (floor(t, HOUR), t)),
    ("last_tumbling_1h", |t| (floor(t, HOUR) - HOUR, floor(t, HOUR))),
    ("hopping_1h", |t| (floor(t, 5 * MINUTE) - HOUR, floor(t, 5 * MINUTE))),
    ("lifetime", |t| (i64::MIN, t)),
];
const COUNTS: &str = "feature count: { count: true, windows: [1m, 5m, 1h, 24h, tumbling 1h, tumbling 1h last, \
                      hopping 1h every 5m, lifetime] }\n";

fn floor(t: i64, step: i64) -> i64 {
    t.div_euclid(step) * step
}

/// A time of 2026 as in the scripts.
pub(super) fn at(t: i64) -> String {
    Timestamp(t).to_string().replace("2026-", "").replace('Z', "")
}

/// A read of all [`WINDOWS`], with results that are counted from `events`.
fn counted(t: i64, events: &[i64]) -> String {
    let results = WINDOWS.map(|(name, held)| {
        let (from, to) = held(t);
        format!("count_{name} {}", events.iter().filter(|ts| (from..to).contains(*ts)).count())
    });
    format!("read {} u1 -> {}\n", at(t), results.join(", "))
}

fn script(text: &str) -> (String, ExampleScript) {
    let mut own = ExamplePage::parse("the script", &format!("## It\n```example\n{text}\n```\n")).unwrap();
    (page().definitions, own.examples.remove(0))
}

/// Runs a script in every way that supports it. Returns how many of its reads a training set reproduced.
pub(super) fn check_script(text: &str) -> usize {
    let (definitions, script) = script(text);
    let reproduced = run_example(&definitions, &script).unwrap_or_else(|mistake| panic!("\n{mistake}"));
    compare_partition_orders(&definitions, &script);
    if script.is_supported_by_eval() {
        eval_agrees(&definitions, &script);
    }
    reproduced
}

/// The state at the end of a script.
fn world(text: &str) -> ScriptRunner {
    let (definitions, script) = script(text);
    let mut world = ScriptRunner::new(&definitions, &script);
    script.lines.iter().for_each(|(number, line)| world.run_line(line).unwrap_or_else(|why| panic!("{number}: {why}")));
    world
}

/// zipline-ai/chronon#1356: an event at exactly `t` was in the window online and not offline, until windows became
/// `[t - w, t)` in both.
///
/// Reads and training sets count `floor_h(t - w) <= ts < t`, one microsecond before, at and after each event and each
/// time at which it expires.
#[test]
fn an_event_at_an_edge_is_on_the_same_side_online_and_in_training() {
    // Only lifetime contains the oldest event when the others arrive.
    let mut events = vec![NOON - 2 * DAY];
    let mut text = format!("{COUNTS}event {} u1\n", at(events[0]));
    let mut reads = 0;
    for ts in [0, 1, 5 * SECOND - 1, 5 * SECOND, MINUTE - 1, MINUTE, HOUR - 1, HOUR].map(|after| NOON + after) {
        text += &format!("event {} u1\n", at(ts));
        events.push(ts);
        for t in [ts - 1, ts, ts + 1] {
            text += &counted(t, &events);
            reads += 1;
        }
    }
    let left = |ts: &i64| {
        let rolling = [(MINUTE, SECOND), (5 * MINUTE, 5 * SECOND), (HOUR, MINUTE), (DAY, HOUR / 2)];
        let [a, b, c, d] = rolling.map(|(window, hop)| floor(*ts, hop) + hop + window);
        [a, b, c, d, floor(*ts, HOUR) + HOUR, floor(*ts, HOUR) + 2 * HOUR]
    };
    let newest = NOON + HOUR;
    let mut edges: Vec<i64> = events.iter().flat_map(left).filter(|edge| *edge > newest + 1).collect();
    edges.sort_unstable();
    edges.dedup();
    for t in edges.iter().flat_map(|edge| [edge - 1, *edge, edge + 1]) {
        text += &counted(t, &events);
        reads += 1;
    }
    assert!(reads > 50, "{reads} reads");
    assert_eq!(check_script(&text), reads);
}

/// airbnb/chronon#1110: the source's timestamp selected the window, a transformed event time the tile, so an event
/// could be in the tile of another window.
///
/// Only the declared event timestamp counts. The append time changes no value and no byte of state.
#[test]
fn event_time_is_the_only_clock() {
    let text = "
        feature count: { count: true, windows: [5m, tumbling 5m, tumbling 5m last] }
        event 12:00:10 u1 logged=15:00
        event 12:04:50 u1 logged=12:04:50
        event 12:05:10 u1 logged=18:00:30
        event 12:04:55 u1 logged=23:59
        read 12:05:00 u1 -> count_5m 3, count_tumbling_5m 0, count_last_tumbling_5m 3
        read 12:05:11 u1 -> count_5m 4, count_tumbling_5m 1, count_last_tumbling_5m 3
        read 12:10:00 u1 -> count_5m 1, count_tumbling_5m 0, count_last_tumbling_5m 1";
    check_script(text);
    let without = |line: &str| line.split(" logged=").next().unwrap_or_default().to_owned() + "\n";
    let as_they_happened: String = text.lines().map(without).collect();
    assert_eq!(world(text).digest(), world(&as_they_happened).digest());
}

/// zipline-ai/chronon#2022, #2023, #2037, #2038: windows of a key without new events did not expire, until timers were
/// added, which fired late and for several hops at once.
///
/// A value depends on the evaluation time: expiry needs neither events nor timers, and reads do not change state.
#[test]
fn an_idle_key_shrinks_without_an_event_or_a_timer() {
    let text = "
        feature count: { count: true, windows: [1m, 5m, 1h, 24h, lifetime] }
        feature sum: { sum: amount, windows: [tumbling 1h, hopping 1h every 5m] }
        event 12:00 u1 amount=5
        read 12:00:00.000001 u1 -> count_1m 1, count_5m 1, count_1h 1, count_24h 1, sum_tumbling_1h 5, sum_hopping_1h 0
        read 12:01:00.999999 u1 -> count_1m 1
        read 12:01:01 u1        -> count_1m 0, count_5m 1
        read 12:05:05 u1        -> count_5m 0, count_1h 1, sum_hopping_1h 5
        read 13:00:00 u1        -> count_1h 1, sum_tumbling_1h 0, sum_hopping_1h 5
        read 13:01:00 u1        -> count_1h 0, count_24h 1
        read 13:05:00 u1        -> sum_hopping_1h 0
        read 01-02T12:29:59.999999 u1 -> count_24h 1
        read 01-02T12:30 u1     -> count_24h 0, count_lifetime 1
        read 12-31T12:30 u1     -> count_1m 0, count_24h 0, sum_tumbling_1h 0, count_lifetime 1";
    assert_eq!(check_script(text), 10);
    let without_reads: String =
        text.lines().filter(|line| !line.contains("read")).map(|line| format!("{line}\n")).collect();
    assert_eq!(world(text).snapshot(), world(&without_reads).snapshot());
}

/// zipline-ai/chronon#1680: events were accepted for a day, and one that was hours late counted in a window of one
/// hour.
///
/// An admitted late event, seconds to days behind, changes only the windows that contain its event time.
#[test]
fn late_event_counts_only_in_windows_that_contain_it() {
    let mut events = vec![NOON + 30 * MINUTE];
    let mut text = format!("{COUNTS}event {} u1\n", at(events[0]));
    let behind = [1, SECOND, 59 * SECOND, MINUTE, 4 * MINUTE, 6 * MINUTE, 29 * MINUTE, 31 * MINUTE, 59 * MINUTE];
    let further = [61 * MINUTE, 89 * MINUTE, 91 * MINUTE, 2 * HOUR, 12 * HOUR, DAY - 1, DAY, DAY + HOUR, 36 * HOUR];
    for distance in behind.into_iter().chain(further) {
        let ts = NOON + 30 * MINUTE - distance;
        // Events that are more than a minute behind count only with `admit`.
        text += &format!("event {} u1 admit\n", at(ts));
        events.push(ts);
        for t in [1, SECOND, 5 * MINUTE, 30 * MINUTE, HOUR].map(|after| NOON + 30 * MINUTE + after) {
            text += &counted(t, &events);
        }
    }
    assert_eq!(check_script(&text), 18 * 5);
}

/// zipline-ai/chronon#1680: on a day without events of a key, the result of the day before stayed.
///
/// Days without events are empty for each type of day window, also after events of other keys and after new events of
/// the key.
#[test]
fn days_without_events_are_empty() {
    check_script(
        "
        feature sum: { sum: amount, windows: [calendar day, calendar day last, { series: 1d, count: 3 }] }
        feature all: { sum: amount, window: lifetime }
        event 12:00 u1 amount=1
        event 01-02T12:00 u1 amount=2
        read 01-02T13:00 u1 -> sum_calendar_day 2, sum_last_calendar_day 1, sum_1d_1 1, sum_1d_2 0
        event 01-05T12:00 u2 amount=9
        read 01-05T12:01 u1 -> sum_calendar_day 0, sum_last_calendar_day 0, sum_1d_1 0, sum_1d_3 2
        read 01-06T00:00 u1 -> sum_1d_1 0, sum_1d_2 0, sum_1d_3 0, all 3
        event 01-06T00:00 u1 amount=4
        read 01-06T00:00:01 u1 -> sum_calendar_day 4, sum_last_calendar_day 0, sum_1d_1 0, all 7",
    );
}

/// zipline-ai/chronon#2037, #2024: after a crash, events were replayed into tiles that contained them, and windows
/// counted them twice "until eviction corrects".
///
/// For each time of the snapshot and each time of the crash, the restored state has the same bytes.
#[test]
fn a_crash_at_any_point_counts_nothing_twice() {
    let text = "
        source event_id: id
        feature count: { count: true, windows: [1m, 1h, lifetime] }
        feature sum: { sum: amount, windows: [5m] }
        event p0 12:00:00 u1 amount=1 id=a
        event p1 12:00:30 u1 amount=2 id=b
        event p0 12:00:20 u2 amount=4 id=c
        event p0 12:00:00 u1 amount=1 id=a
        event p1 12:02:00 u1 amount=8
        event p1 12:00:30 u1 amount=2 id=b -> late
        event p0 12:01:00 u1 amount=16 id=d
        event p1 12:01:30 u2 amount=32 admit
        record p1 null -> tombstone
        event p0 12:03:30 u1 amount=64
        event p0 12:03:29 u1 amount=128
        read 12:03:31 u1 -> count_1m 2, count_1h 6, sum_5m 219
        read 12:03:31 u2 -> count_1m 0, count_1h 2, sum_5m 36
        books records 11 = late 1 + tombstones 1 + routed 9
        books rows 9 = applied 8 + duplicate 1";
    check_script(text);
    let ended = world(text).snapshot();
    let (definitions, script) = script(text);
    let records: Vec<_> = script.lines.iter().filter(|(_, line)| line.partition().is_some()).collect();
    let mut crashes = 0;
    for crash_at in 0..=records.len() {
        for snapshot_at in 0..=crash_at {
            let mut world = ScriptRunner::new(&definitions, &script);
            let mut stored = Vec::new();
            for done in 0..=records.len() {
                if done == snapshot_at {
                    stored = world.snapshot();
                }
                if done == crash_at {
                    let before = world.snapshot();
                    world.crash(&stored).unwrap();
                    assert_eq!(world.snapshot(), before, "stored after {snapshot_at} records, died after {crash_at}");
                    crashes += 1;
                }
                if let Some((number, line)) = records.get(done) {
                    world.append(line).unwrap_or_else(|why| panic!("{number}: {why}"));
                }
            }
            assert_eq!(world.snapshot(), ended, "stored after {snapshot_at} records, died after {crash_at}");
        }
    }
    assert_eq!(crashes, 12 * 13 / 2);
}

/// zipline-ai/chronon#1627: one event from the future started a new day for all keys.
///
/// An event more than `max_skew` ahead is a dead letter. It does not change the maximum event time, so later events are
/// not late and no new day begins. An event that is less ahead counts from its event time on.
#[test]
fn future_event_does_not_advance_maximum_event_time() {
    check_script(
        "
        feature count: { count: true, windows: [1h, calendar day, lifetime] }
        event 12:00 u1
        event 01-03T12:00 u1 logged=12:01 -> dead future
        event 12:02 u1
        event 12:01:30 u1
        read 12:02:30 u1 -> count_1h 3, count_calendar_day 3, count_lifetime 3
        event 12:07 u1 logged=12:02:30
        read 12:02:30 u1 -> count_1h 3, count_calendar_day 3, count_lifetime 3
        read 12:07 u1 -> count_1h 3
        read 12:07:00.000001 u1 -> count_1h 4, count_calendar_day 4
        read 01-02T00:00 u1 -> count_calendar_day 0, count_lifetime 4
        books records 5 = dead_lettered 1 + routed 4",
    );
}

/// Tecton's `AggregationLeadingEdge`: "now" was the latest event of the stream in one release and the wall clock in the
/// next, with different values if the stream lags (2 or 4 in its documentation).
///
/// A reply contains the evaluation time and the entity's newest event. Clients can read at either time, and reads
/// without `as_of` include events ahead of the clock.
#[test]
fn reply_has_evaluation_time_and_newest_event_time() {
    check_script(
        "
        feature count: { count: true, windows: [5m, lifetime] }
        event 12:00:00 u1
        event 12:00:10 u1
        read now 12:04:59 u1 -> count_5m 2, instant 12:04:59, newest 12:00:10
        read now 12:30 u1 -> count_5m 0, count_lifetime 2, instant 12:30, newest 12:00:10
        read 12:00:10.000001 u1 -> count_5m 2, instant 12:00:10.000001, newest 12:00:10
        event 12:31 u1 logged=12:30
        read now 12:30 u1 -> count_5m 1, count_lifetime 3, instant 12:31:00.000001, newest 12:31
        read 12:30 u1 -> count_5m 0, count_lifetime 2, instant 12:30",
    );
}

/// feast-dev/feast#6615: a training row contained a correction that was written after the row's time, so models were
/// trained on values that had not been available.
///
/// `as-known` returns the values that were served, `as-happened` includes all corrections.
#[test]
fn a_correction_does_not_leak_into_what_was_known() {
    let reproduced = check_script(
        "
        feature spend: { sum: amount, windows: [1h, lifetime] }
        event 12:00 u1 amount=10
        read 12:01 u1 -> spend_1h 10, spend_lifetime 10
        event 12:00:30 u1 amount=5
        read 12:01 u1 -> spend_1h 15, spend_lifetime 15
        event 11:30 u1 amount=-10 admit
        event 10:30 u1 amount=100 admit
        read 12:01 u1 -> spend_1h 5, spend_lifetime 105
        happened 12:00:01 u1 -> spend_1h 0, spend_lifetime 100
        happened 12:01 u1 -> spend_1h 5, spend_lifetime 105",
    );
    assert_eq!(reproduced, 3);
}

/// 4paradigm/OpenMLDB#2484, #2485, #2313: a pre-aggregation added to a table with rows was refused, ignored these rows,
/// or was wrong between buckets and rows.
///
/// A new feature over stored values equals one that was defined from the start. Others have the flag
/// `partial_coverage`.
#[test]
fn feature_added_to_existing_keys_matches_a_replay() {
    let text = "
        feature spend: { sum: amount, windows: [1h] }
        event 11:20 u1 amount=1
        event 11:50:30 u1 amount=2
        event 12:00 u1 amount=4
        event 12:00 u2 amount=8
        change feature mean: { mean: amount, windows: [1h] }
        change feature recent: { sum: amount, windows: [20m], hop: 1m }
        change feature latest: { sum: amount, windows: [tumbling 1m] }
        read 12:00:30 u1 -> spend_1h 7, mean_1h 2.3333333333333335, recent_20m 6, latest_tumbling_1m 4
        event 12:00:40 u1 amount=16
        event 11:59:50 u1 amount=32
        read 12:00:50 u1 -> spend_1h 55, mean_1h 11.0, recent_20m 54, latest_tumbling_1m 20
        read 12:11:00 u1 -> spend_1h 55, recent_20m 52";
    check_script(text);
    // The same values as if the features had been defined from the start.
    check_script(&text.replace("change feature", "feature"));
    check_script(
        "
        feature spend: { sum: amount, windows: [1h] }
        event 12:00 u1 amount=4
        change feature count: { count: true, windows: [24h] }
        change feature refunds: { sum: amount, where: type == \"refund\", windows: [1h] }
        event 12:01 u1 amount=2 type=refund
        read 12:02 u1 -> spend_1h 6, count_24h 1 partial_coverage, refunds_1h 2 partial_coverage",
    );
}

/// The paper on Scale-OIJ: window joins that are partitioned by key use at most one thread per key, and lose throughput
/// with allowed lateness, because they buffer events.
///
/// The size of a key is limited by its windows, not by the number of events or keys, and late events need no buffer.
/// (In featuregrid, too, one shard does the work of a key.)
#[test]
fn entity_size_is_independent_of_event_and_key_count() {
    let measure = |keys: i64, events: i64| {
        let mut text =
            "source allowed_lateness: 1h\nfeature sum: { sum: amount, windows: [5m, 1h, lifetime] }\n".to_owned();
        let mut sums = vec![0; keys as usize];
        for event in 0..events {
            // Two hours in all, every third event late by up to an hour.
            let late = if event % 3 == 0 { (event * 7_919_000_003) % HOUR } else { 0 };
            let ts = NOON + event * (2 * HOUR / events) - late;
            let key = event % keys;
            sums[key as usize] += event % 100;
            text += &format!("event {} u{key} amount={}\n", at(ts), event % 100);
        }
        for (key, sum) in sums.iter().enumerate() {
            text += &format!("read {} u{key} -> sum_lifetime {sum}\n", at(NOON + 2 * HOUR));
        }
        world(&text).bytes_per_entity()
    };
    let (one, bound) = measure(1, 6_000);
    let (one_of_more, _) = measure(1, 12_000);
    let (five, _) = measure(5, 30_000);
    assert!(one_of_more * 8 <= one * 9 && five * 8 <= one * 9, "{one}, {one_of_more} and {five} bytes");
    assert!(one_of_more as u64 * 8 <= bound * 9, "{one_of_more} of {bound} bytes");
}
