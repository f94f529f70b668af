//! Compares values, statuses and evaluation times with the naive evaluation, for random logs and plans.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::plan::{AccumulatorSet, LadderLevel, LadderPlan, Operator, Plan, Window, WindowShift};
use featuregrid_protocol::time::{Span, Timestamp};
use proptest::prelude::*;

use super::naive::{self, NaiveOffsets};
use super::support::{
    SECOND, ShardTestEvent, ShardTestLog, columns, events, key_bytes, measures, plan, plans, schedules, shard, source,
    view,
};
use crate::shard::Shard;
use crate::window::AsOf;

/// The evaluation times at which one event can change a result.
fn evaluation_times(plan: &Plan, t_max: Timestamp, event: &ShardTestEvent) -> Vec<AsOf> {
    let slack = plan.sources[0].slack;
    let mut at = vec![
        event.ts,
        event.ts + Span(1),
        event.ts + Span(2),
        t_max,
        t_max + Span(1),
        t_max - slack,
        t_max - slack - Span(1),
    ];
    for feature in &plan.views[0].features {
        if let Window::Session { session, .. } = feature.window {
            let closes = event.ts + session.gap;
            at.extend([closes, closes + Span(1), closes + Span(2)]);
        }
        if let Some(LadderLevel { span, hop }) = feature.window.tail() {
            let is_stepping =
                matches!(feature.window, Window::Complete { .. } | Window::Calendar { .. } | Window::Decay(_));
            let lies_back = matches!(feature.shift, WindowShift::Back(_)) || is_stepping;
            let head = lies_back.then_some(feature.shift.reach(Span(0)));
            for back in head.into_iter().chain([feature.shift.reach(span)]) {
                let edge = event.ts.floor(hop) + hop + back;
                at.extend([edge, edge - Span(1), edge + Span(1)]);
            }
            if let Window::Exact { span, .. } = feature.window {
                let leaves = event.ts + span;
                at.extend([leaves - Span(1), leaves, leaves + Span(1), leaves + Span(2)]);
            }
        }
    }
    at.sort();
    at.dedup();
    let clocks = [t_max, event.ts, t_max - plan.sources[0].max_skew, t_max - plan.sources[0].max_skew - Span(2)];
    at.into_iter().map(AsOf::At).chain(clocks.into_iter().map(|clock| AsOf::Now { clock })).collect()
}

pub(super) fn compare(
    shard: &mut Shard,
    plan: &Plan,
    log: &ShardTestLog,
    v: &NaiveOffsets,
    key: u8,
    as_of: AsOf,
    begins: &dyn Fn(usize, usize, u32) -> u64,
) -> Result<(), TestCaseError> {
    let want = naive::read(plan, log, v, key, as_of, begins);
    let got = shard.read(0, &key_bytes(key), as_of).unwrap();
    let context = || format!("key {key} {as_of:?} T {:?} v {v:?}", naive::t_max(log, v));
    prop_assert_eq!((got.evaluation_time, got.edge), (want.evaluation_time, want.edge), "{}", context());
    for ((got, want), feature) in got.readings.iter().zip(&want.readings).zip(&plan.views[0].features) {
        prop_assert_eq!(got, want, "{} {}", &feature.name, context());
    }
    prop_assert_eq!(got.readings.len(), want.readings.len());
    prop_assert_eq!(got.index, plan.index);
    Ok(())
}

/// Applies the whole schedule, and after some frames compares reads near the picked events.
fn run(
    shard: &mut Shard,
    ranges: &featuregrid_protocol::range::RangeSet,
    plan: &Arc<Plan>,
    log: &ShardTestLog,
    cuts: &[(u32, u64, u64)],
    picks: &[prop::sample::Index],
) -> Result<(), TestCaseError> {
    let mut v: NaiveOffsets = BTreeMap::new();
    for (at, (partition, from, to)) in cuts.iter().enumerate() {
        shard.apply(&log.frame(plan, *partition, *from, *to), ranges);
        v.insert(*partition, *to);
        if at % 3 != 0 && at + 3 < cuts.len() {
            continue;
        }
        let visible: Vec<&ShardTestEvent> = log
            .partitions
            .values()
            .flatten()
            .filter(|e| e.offset < v.get(&e.partition).copied().unwrap_or(0))
            .collect();
        for pick in picks.iter().filter(|_| !visible.is_empty()) {
            let event = visible[pick.index(visible.len())];
            for as_of in evaluation_times(plan, naive::t_max(log, &v), event) {
                compare(shard, plan, log, &v, event.key.unwrap_or(1), as_of, &|_, _, _| 0)?;
            }
        }
    }
    Ok(())
}

/// Reduces the plan to a sample of its features and the statistics they need. The naive evaluation is slow, and more
/// plans find more bugs than more features.
fn sample_features(plan: &Plan, first: usize) -> Arc<Plan> {
    const MOST: usize = 40;

    let mut plan = plan.clone();
    let features = &mut plan.views[0].features;
    let every = features.len().div_ceil(MOST).max(1);
    *features = features.iter().skip(first % every).step_by(every).cloned().collect();
    let view = &mut plan.views[0];
    for (ladder, of) in view.ladders.iter_mut().enumerate() {
        for (at, column) in of.columns.iter_mut().enumerate() {
            let items = view.measures[column.measure].items();
            let own = view.features.iter().filter(|feature| (feature.ladder, feature.column) == (ladder, at));
            let needed = own.fold(AccumulatorSet::NOTHING, |keeps, feature| {
                keeps.and(feature.operator.accumulators_for_window(items, feature.window))
            });
            let rows = view.features.iter().filter(|feature| feature.ladder == ladder && at == 0);
            let needed = rows.fold(needed, |keeps, feature| keeps.and(feature.window.row_accumulators()));
            column.accumulators = needed.decaying(column.accumulators.decay());
        }
    }
    Arc::new(plan)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(256)))]

    #[test]
    fn every_value_equals_the_naive_reading(
        plan in plans(), list in events(), schedule in schedules(), picks: [prop::sample::Index; 3], ranges in 0u32..4,
    ) {
        let log = ShardTestLog::new(&list);
        let plan = sample_features(&plan, list.len());
        let (mut shard, ranges) = shard(&plan, 1 << ranges);
        run(&mut shard, &ranges, &plan, &log, &schedule.cuts(&log), &picks)?;
    }
}

/// Events of one key: partition, time since the one before, and how far it is behind.
fn crowd(steps: &[(u32, i64, i64)]) -> Vec<ShardTestEvent> {
    let mut clock = 0;
    let mut offsets = [0u64; 3];
    let event = |(partition, step, back): &(u32, i64, i64)| {
        clock += step;
        let offset = &mut offsets[*partition as usize];
        *offset += 1;
        let numbers = [0, 0, clock % 97, clock, clock % 80, clock % 2];
        let ts = Timestamp(clock - back);
        let partition = *partition;
        let offset = *offset - 1;
        ShardTestEvent { partition, offset, ts, key: Some(0), present: 0b111111, bad: 0, numbers, id: None }
    };
    steps.iter().map(event).collect()
}

proptest! {
    // Few cases, because each value rescans hundreds of events.
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(64)))]

    /// Many events of one key within a few seconds: more than stay raw.
    #[test]
    fn dense_keys_are_rounded_only_before_tiled_events(
        plan in plans(), steps in prop::collection::vec((0u32..3, 0i64..200_000, 0i64..2 * SECOND), 60..300),
        schedule in schedules(), picks: [prop::sample::Index; 4],
    ) {
        let list = crowd(&steps);
        let log = ShardTestLog::new(&list);
        let plan = sample_features(&plan, list.len());
        let (mut shard, ranges) = shard(&plan, 2);
        run(&mut shard, &ranges, &plan, &log, &schedule.cuts(&log), &picks)?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(12)))]

    /// Enough events that some exact windows are rounded and some are not.
    #[test]
    fn crowded_tails_are_rounded_and_flagged(
        steps in prop::collection::vec((0u32..3, 0i64..14_000, 0i64..SECOND), 400..800), slack in 0i64..8,
        schedule in schedules(), picks: [prop::sample::Index; 1],
    ) {
        let level = |hop, span| LadderLevel { hop: Span(hop * SECOND), span: Span(span * SECOND) };
        let levels = vec![level(1, 2), level(5, 9)];
        let ladder = LadderPlan { levels, lifetime: false, exact: true, quarters: None, columns: columns([0, 3, 4]) };
        let windows = [(2, 1), (7, 5), (9, 5)].map(|(span, hop)| (Span(span * SECOND), Span(hop * SECOND)));
        let mut view = view(vec![ladder], &[windows.to_vec()], measures());
        let of = [Operator::Count, Operator::Max, Operator::LastN(3)];
        view.features.retain(|feature| of.contains(&feature.operator));
        // Reduce the columns to the statistics that these features need.
        let plan = sample_features(&plan(0, source(Span(slack * SECOND), Span(0)), vec![view]), 0);
        let list = crowd(&steps);
        let log = ShardTestLog::new(&list);
        let (mut shard, ranges) = shard(&plan, 2);
        run(&mut shard, &ranges, &plan, &log, &schedule.cuts(&log), &picks)?;
    }
}
