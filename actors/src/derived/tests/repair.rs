//! When a repair is due, and the pauses between repairs.

use std::collections::BTreeSet;

use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest};
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::next_plan;
use featuregrid_protocol::derived::DerivedCursor;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, Nonce};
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
    DueRepair { views: BTreeSet::new(), completes: entry.map(ControlIndex) }
}

#[test]
fn the_pause_doubles_up_to_six_hours_and_is_reset_by_a_quiet_time() {
    let due = completing(None);
    let mut schedule = RepairSchedule::new(Some(Span::seconds(3600)));
    let mut began = Vec::new();
    for now in (0..1200).chain(3000..3100) {
        if schedule.allows(minute(now), &due) {
            schedule.note(minute(now), minute(now), &due);
            began.push(now);
        }
    }
    assert_eq!(began, [0, 60, 180, 420, 780, 1140, 3000, 3060]);
}

#[test]
fn a_change_is_completed_even_if_repairs_are_off() {
    let mut schedule = RepairSchedule::new(None);
    let allowed =
        |schedule: &RepairSchedule, now| [None, Some(1), Some(3)].map(|it| schedule.allows(now, &completing(it)));
    assert_eq!(allowed(&schedule, minute(0)), [false, true, true]);
    schedule.note(minute(0), minute(5), &completing(Some(1)));
    assert_eq!(allowed(&schedule, minute(5)), [false, false, true]);
    assert_eq!(allowed(&schedule, minute(6)), [false, true, true]);
}
