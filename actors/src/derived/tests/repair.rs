//! When a repair is due, and the pauses between repairs.

use std::collections::BTreeSet;

use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest};
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::next_plan;
use featuregrid_protocol::derived::DerivedCursor;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, Nonce, SourceId};
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::table_log::{LoaderCursor, SourcePosition};

use super::*;

/// Entry 1 begins a repair of `by_user` at offset 10, and entry 2 ends it at 20.
fn after_repair(end: BackfillEnd) -> ActivationHistory {
    let mut request = BackfillRequest { definitions: SHOP.into(), ..BackfillRequest::default() };
    request.rebuild.insert("by_user".to_owned());
    request.fill.repair.insert("enriched".to_owned());
    let begin = ControlChange::backfill(FormatLevel::NEWEST, SHOP.to_owned(), OffsetVector::default(), request);
    let mut history = ActivationHistory::new(plan(SHOP));
    for (number, change) in [(1, begin), (2, ControlChange::EndBackfill { definitions: SHOP.to_owned(), end })] {
        let served = &history.latest().plan;
        let entry =
            ControlEntry { index: ControlIndex(number), change, coordinator: Incarnation::default(), nonce: Nonce(0) };
        let at = ActivationPoint::start(OffsetVector([(partition(served, "payments"), 10 * number)].into()));
        let plan = next_plan(Some(served), &entry, FormatLevel::NEWEST, &at).unwrap();
        history.activate(entry.index, at.offsets, Arc::new(plan));
    }
    history
}

/// The cursor of a loader with the definitions of entry 2.
fn marked(input: usize, until: Offset) -> DerivedCursor {
    let marked_until = [(input_id(&plan(SHOP), "enriched", input), until)].into();
    DerivedCursor { index: ControlIndex(2), marked_until, ..DerivedCursor::default() }
}

/// The views to repair, and the entry that this completes.
fn due(history: &ActivationHistory, end: Offset, cursor: DerivedCursor) -> Option<(String, Option<u64>)> {
    let partition = partition(&history.latest().plan, "enriched");
    let cursor = LoaderCursor { position: SourcePosition::Parent(cursor), ..LoaderCursor::default() };
    let heads = [(partition, SegmentHead { end, cursor, ..SegmentHead::default() })].into();
    let due = DueRepair::of(history, partition.source(), &heads)?;
    Some((Vec::from_iter(due.views).join(" "), due.completes.map(|index| index.0)))
}

#[test]
fn a_view_needs_a_repair_for_the_marks_since_it_was_built() {
    let history = after_repair(BackfillEnd::Switched);
    assert_eq!(due(&history, 30, marked(BEFORE, 10)), None);
    assert_eq!(due(&history, 30, marked(BEFORE, 11)), Some(("by_user".to_owned(), None)));
    assert_eq!(due(&history, 30, marked(MERCHANT, 10)), Some(("by_category".to_owned(), None)));
}

#[test]
fn a_cancelled_repair_is_due_again() {
    assert_eq!(due(&after_repair(BackfillEnd::Cancelled), 30, marked(BEFORE, 10)), Some(("by_user".to_owned(), None)));
}

#[test]
fn the_repair_of_unfilled_values_completes_the_last_fill() {
    let cursor = DerivedCursor { unfilled_until: 15, ..marked(BEFORE, 15) };
    assert_eq!(due(&after_repair(BackfillEnd::Switched), 30, cursor), Some(("by_user".to_owned(), Some(1))));
}

/// Trace L12.
#[test]
fn records_beyond_an_activation_that_their_loader_never_saw_need_a_repair() {
    let history = after_repair(BackfillEnd::Switched);
    assert_eq!(due(&history, 10, DerivedCursor::default()), None);
    assert_eq!(due(&history, 11, DerivedCursor::default()), Some(("by_category by_user".to_owned(), Some(1))));
}

fn minute(number: i64) -> MonotonicTime {
    MonotonicTime(Span::seconds(60 * number).0)
}

fn completing(entry: Option<u64>) -> DueRepair {
    DueRepair { views: BTreeSet::new(), completes: entry.map(ControlIndex), follows_request: true }
}

const ONE_MINUTE: Option<Span> = Some(Span::seconds(60));
const UNLIMITED: u32 = 1_000_000;

/// The minutes in which attempts begin, if a repair is always due.
fn attempts(
    schedule: &mut RepairSchedule,
    minutes: impl Iterator<Item = i64>,
    due: &DueRepair,
    duration: i64,
    end: RepairEnd,
) -> Vec<i64> {
    let mut began = Vec::new();
    for now in minutes {
        let selected = schedule.select(minute(now), [(SourceId(0), due.clone())].into());
        if !selected.is_empty() {
            schedule.note(minute(now), minute(now + duration), &selected, end);
            began.push(now);
        }
    }
    began
}

#[test]
fn the_pause_doubles_up_to_six_hours_and_is_reset_by_a_quiet_time() {
    let mut schedule = RepairSchedule::new(Some(Span::seconds(3600)), UNLIMITED);
    let began = attempts(&mut schedule, (0..1200).chain(3000..3100), &completing(None), 0, RepairEnd::Switched);
    assert_eq!(began, [0, 60, 180, 420, 780, 1140, 3000, 3060]);
}

#[test]
fn a_change_is_completed_even_if_repairs_are_off() {
    let mut schedule = RepairSchedule::new(None, 4);
    let allowed = |schedule: &RepairSchedule, now| {
        [None, Some(1), Some(3)].map(|entry| schedule.delay(now, SourceId(0), &completing(entry)).is_none())
    };
    assert_eq!(allowed(&schedule, minute(0)), [false, true, true]);
    attempts(&mut schedule, 0..1, &completing(Some(1)), 5, RepairEnd::Failed);
    assert_eq!(allowed(&schedule, minute(5)), [false, false, true]);
    assert_eq!(allowed(&schedule, minute(6)), [false, true, true]);
}

#[test]
fn hourly_marks_cost_four_tokens_a_day_whatever_the_outcome() {
    for end in [RepairEnd::Switched, RepairEnd::Failed, RepairEnd::Interrupted] {
        let counts = [1, 50].map(|duration| {
            let month = (0..30 * 1440).step_by(60);
            attempts(&mut RepairSchedule::new(ONE_MINUTE, 4), month, &completing(None), duration, end).len()
        });
        assert_eq!(counts, [127, 32]);
    }
}

#[test]
fn only_the_first_repair_after_a_request_ignores_budget_and_erasure() {
    let mut schedule = RepairSchedule::new(ONE_MINUTE, 4);
    attempts(&mut schedule, 0..1, &completing(None), 200, RepairEnd::Switched);
    schedule.note_erasure(minute(200), true);
    let debt = schedule.budget.wait(minute(300));

    let unrequested = DueRepair { follows_request: false, ..completing(Some(1)) };
    assert_eq!(schedule.delay(minute(300), SourceId(0), &unrequested), Some(RepairDelay::Budget(debt)));
    assert_eq!(attempts(&mut schedule, 300..400, &completing(Some(1)), 0, RepairEnd::Failed), [300]);
    assert_eq!(schedule.budget.wait(minute(300)), debt);
}

#[test]
fn repair_interrupts_an_erasure_at_most_daily() {
    let mut schedule = RepairSchedule::new(ONE_MINUTE, UNLIMITED);
    schedule.note_erasure(minute(0), true);
    assert_eq!(attempts(&mut schedule, 0..3000, &completing(None), 10, RepairEnd::Switched), [1440, 2890]);
    schedule.note_erasure(minute(3000), false);
    assert_eq!(schedule.delay(minute(3000), SourceId(0), &completing(None)), None);
}

#[test]
fn sources_share_a_repair_and_take_turns_after_a_failure() {
    let mut schedule = RepairSchedule::new(ONE_MINUTE, UNLIMITED);
    let mut covered = Vec::new();
    for (hour, fails) in (0..).zip([true, true, false, false, false]) {
        let now = minute(60 * hour);
        let selected = schedule.select(now, [0, 1].map(|id| (SourceId(id), completing(None))).into());
        schedule.note(now, now, &selected, if fails { RepairEnd::Failed } else { RepairEnd::Switched });
        covered.push(Vec::from_iter(selected.keys().map(|source| source.0)));
    }
    assert_eq!(covered, [vec![0, 1], vec![0], vec![1], vec![0], vec![0, 1]]);
}

#[test]
fn new_coordinator_charges_each_earlier_repair_one_time() {
    let history = after_repair(BackfillEnd::Switched);
    let mut budget = RepairBudget::new(4);
    assert!(budget.is_behind(&history));
    for _ in 0..2 {
        // The repair began three hours ago and took two, which costs nine tokens.
        budget.catch_up(&history, minute(0), |entry| Some(Span::seconds(if entry.0 == 1 { 3 * 3600 } else { 3600 })));
        assert_eq!(budget.wait(minute(0)), Span::seconds(9 * 3600));
    }
    assert!(!budget.is_behind(&history));
}
