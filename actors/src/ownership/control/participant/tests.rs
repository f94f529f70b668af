//! Tests of the control log participant, including traces B1, B2, B4, B6 and B8.
use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::time::Span;

use super::*;
use crate::ownership::script::*;
use crate::ports::PutOutcome;

fn me() -> Incarnation {
    incarnation(1, 1)
}

fn coordinator() -> Incarnation {
    incarnation(2, 1)
}

fn genesis() -> ControlEntry {
    let change = ControlChange::Genesis { ranges: 4, v0: v(&[(0, 5)]), definitions: "g".to_owned() };
    ControlEntry { index: ControlIndex(0), change, coordinator: coordinator(), nonce: Nonce(1) }
}

fn entry(index: u64) -> ControlEntry {
    let change = ControlChange::Definitions { definitions: index.to_string(), start_offsets: OffsetVector::default() };
    ControlEntry { index: ControlIndex(index), change, coordinator: coordinator(), nonce: Nonce(index) }
}

fn new() -> ControlParticipant {
    ControlParticipant::new(me(), RequestIdAllocator::new(1, 1), None)
}

fn at(participant: &mut ControlParticipant, now: MonotonicTime) -> Vec<OwnershipEffect> {
    let mut out = Vec::new();
    participant.advance(now, &mut out);
    out
}

fn answer(participant: &mut ControlParticipant, now: MonotonicTime, reply: &StoreReply) -> Vec<OwnershipEffect> {
    let mut out = Vec::new();
    assert!(participant.reply(now, reply, &mut out));
    out
}

fn held(participant: &mut ControlParticipant, now: MonotonicTime, frontier: &[(u32, u64)]) -> Vec<OwnershipEffect> {
    let mut out = Vec::new();
    participant.on_held(now, ControlIndex(1), v(frontier).into(), &mut out);
    out
}

/// Read up to the end of a log that holds genesis only; the next poll is due.
fn watching() -> ControlParticipant {
    let mut participant = new();
    let first = request(&at(&mut participant, ms(0)));
    let out = answer(&mut participant, ms(1), &found(&first, &genesis(), 1));
    assert_eq!(
        other_effects(&out),
        [OwnershipEffect::Activate { entry: genesis(), at: v(&[(0, 5)]).into(), level: FormatLevel::ONE }]
    );
    assert!(!participant.is_caught_up());
    let next = request(&out);
    assert_eq!(next, StoreRequest::Get { id: next.id(), key: ObjectKey::Control(ControlIndex(1)), bytes: None });
    assert_eq!(other_effects(&answer(&mut participant, ms(2), &absent(&next))), []);
    assert!(participant.is_caught_up());
    assert_eq!(participant.free_index(), Some(ControlIndex(1)));
    participant
}

/// Entry 1 is undecided, and the data path has stopped.
fn holding(frontier: &[(u32, u64)]) -> ControlParticipant {
    let mut participant = watching();
    let read = request(&at(&mut participant, ms(300)));
    let out = answer(&mut participant, ms(300), &found(&read, &entry(1), 2));
    let read = request(&out);
    assert_eq!(read, StoreRequest::Get { id: read.id(), key: ObjectKey::Decision(ControlIndex(1)), bytes: None });
    assert_eq!(participant.held_by(), None);
    let out = answer(&mut participant, ms(300), &absent(&read));
    assert_eq!(other_effects(&out), [OwnershipEffect::Hold { index: ControlIndex(1) }]);
    assert_eq!(participant.held_by(), Some(ControlIndex(1)));
    let out = held(&mut participant, ms(300), frontier);
    let message = OwnershipMessage::Report { index: ControlIndex(1), frontier: v(frontier) };
    assert_eq!(other_effects(&out), [OwnershipEffect::Send { to: coordinator(), message }]);
    participant
}

/// The keys requested from the store at `now`; the requests stay unanswered.
fn requested_keys(participant: &mut ControlParticipant, now: MonotonicTime) -> Vec<ObjectKey> {
    let requests = requests(&at(participant, now));
    requests
        .iter()
        .map(|request| match request {
            StoreRequest::Get { key, .. } | StoreRequest::Put { key, .. } => key.clone(),
            StoreRequest::List { .. } | StoreRequest::Delete { .. } => {
                panic!("a participant lists and removes nothing")
            }
        })
        .collect()
}

#[test]
fn node_that_loses_the_genesis_race_adopts_the_stored_entry() {
    let mut mine = genesis();
    mine.coordinator = me();
    let mut participant = ControlParticipant::new(me(), RequestIdAllocator::new(1, 1), Some(mine.clone()));
    let read = request(&at(&mut participant, ms(0)));
    let create = request(&answer(&mut participant, ms(1), &absent(&read)));
    assert_eq!(body::<ControlEntry>(&create), mine);
    assert_eq!(condition(&create), PutCondition::Absent);
    // Another node created genesis first.
    let back = request(&answer(&mut participant, ms(2), &put(&create, PutOutcome::Lost)));
    let again = request(&answer(&mut participant, ms(3), &found(&back, &genesis(), 1)));
    let out = answer(&mut participant, ms(4), &found(&again, &genesis(), 1));
    assert_eq!(
        other_effects(&out),
        [OwnershipEffect::Activate { entry: genesis(), at: v(&[(0, 5)]).into(), level: FormatLevel::ONE }]
    );
    assert_eq!(participant.layout(), Some(&RangeLayout { ranges: 4, parent_bits: None, v0: v(&[(0, 5)]) }));
}

#[test]
fn decided_entries_are_followed_without_a_hold() {
    let mut participant = new();
    let mut store = ScriptedStore::default();
    store.put(ObjectKey::Control(ControlIndex(0)), &genesis());
    store.put(ObjectKey::Control(ControlIndex(1)), &entry(1));
    store.put(ObjectKey::Decision(ControlIndex(1)), &ControlDecision::Aborted);
    store.put(ObjectKey::Control(ControlIndex(2)), &entry(2));
    store.put(ObjectKey::Decision(ControlIndex(2)), &ControlDecision::Active(v(&[(0, 9)])));
    let out = at(&mut participant, ms(0));
    let seen = store.serve(out, |reply, out| assert!(participant.reply(ms(0), reply, out)));
    let want = [
        OwnershipEffect::Activate { entry: genesis(), at: v(&[(0, 5)]).into(), level: FormatLevel::ONE },
        OwnershipEffect::Abort { index: ControlIndex(1) },
        OwnershipEffect::Activate { entry: entry(2), at: v(&[(0, 9)]).into(), level: FormatLevel::ONE },
    ];
    assert_eq!(seen, want);
    assert_eq!(participant.free_index(), Some(ControlIndex(3)));
    assert_eq!(participant.active(), Some(&(ControlIndex(2), v(&[(0, 9)]).into())));
}

#[test]
fn a_held_node_repeats_its_report_and_passes_nothing_until_the_decision() {
    let mut participant = holding(&[(0, 40)]);
    assert_eq!(participant.held_by(), Some(ControlIndex(1)));
    assert_eq!(participant.free_index(), None);
    let out = at(&mut participant, ms(500));
    let message = OwnershipMessage::Report { index: ControlIndex(1), frontier: v(&[(0, 40)]) };
    assert_eq!(other_effects(&out), [OwnershipEffect::Send { to: coordinator(), message }]);
    let out = answer(&mut participant, ms(501), &found(&request(&out), &ControlDecision::Active(v(&[(0, 44)])), 3));
    assert_eq!(
        other_effects(&out),
        [OwnershipEffect::Activate { entry: entry(1), at: v(&[(0, 44)]).into(), level: FormatLevel::ONE }]
    );
    assert_eq!(participant.held_by(), None);
}

#[test]
fn b1_only_the_decision_ends_a_hold() {
    let mut participant = holding(&[(0, 40)]);
    // After two seconds the abort is sent. The node stays held while its outcome is unknown.
    let read = request(&at(&mut participant, ms(500)));
    assert_eq!(other_effects(&answer(&mut participant, ms(500), &absent(&read))), []);
    let out = at(&mut participant, ms(2_300));
    let abort = requests(&out).into_iter().find(|r| matches!(r, StoreRequest::Put { .. })).unwrap();
    assert_eq!(body::<ControlDecision>(&abort), ControlDecision::Aborted);
    answer(&mut participant, ms(2_400), &put(&abort, PutOutcome::Unknown));
    for later in [2_500, 5_000, 60_000] {
        at(&mut participant, ms(later));
        assert_eq!(participant.held_by(), Some(ControlIndex(1)), "at {later} ms");
    }
}

#[test]
fn b1_a_delayed_activation_wins_over_the_abort() {
    let mut participant = holding(&[(0, 40)]);
    let out = at(&mut participant, ms(2_300));
    let abort = requests(&out).into_iter().find(|r| matches!(r, StoreRequest::Put { .. })).unwrap();
    let out = answer(&mut participant, ms(2_400), &put(&abort, PutOutcome::Lost));
    let back = requests(&out).into_iter().find(|r| matches!(r, StoreRequest::Get { .. })).unwrap();
    let out = answer(&mut participant, ms(2_500), &found(&back, &ControlDecision::Active(v(&[(0, 50)])), 3));
    assert_eq!(
        other_effects(&out),
        [OwnershipEffect::Activate { entry: entry(1), at: v(&[(0, 50)]).into(), level: FormatLevel::ONE }]
    );
}

#[test]
fn b2_the_next_offset_is_reported() {
    // `holding` asserts the report: with offset 39 applied, the next is 40.
    assert_eq!(holding(&[(0, 40)]).held_by(), Some(ControlIndex(1)));
}

#[test]
fn b4_a_joiner_is_held_by_a_prepared_entry() {
    let mut participant = new();
    let mut store = ScriptedStore::default();
    store.put(ObjectKey::Control(ControlIndex(0)), &genesis());
    store.put(ObjectKey::Control(ControlIndex(1)), &entry(1));
    let out = at(&mut participant, ms(0));
    let seen = store.serve(out, |reply, out| assert!(participant.reply(ms(0), reply, out)));
    assert_eq!(seen[1..], [OwnershipEffect::Hold { index: ControlIndex(1) }]);
    assert!(participant.is_caught_up(), "it may start, but goes nowhere");
    assert_eq!(participant.held_by(), Some(ControlIndex(1)));
}

#[test]
fn b8_every_node_aborts_after_two_seconds() {
    let mut participant = holding(&[(0, 40)]);
    assert_ne!(coordinator(), me());
    let early = ms(300) + HOLD_MAX + Span::millis(-1);
    assert_eq!(requested_keys(&mut participant, early), [ObjectKey::Decision(ControlIndex(1))]);
    let out = at(&mut participant, ms(300) + HOLD_MAX);
    let abort = request(&out);
    assert_eq!(condition(&abort), PutCondition::Absent);
    let out = answer(&mut participant, ms(2_400), &done(&abort, 3));
    assert_eq!(other_effects(&out), [OwnershipEffect::Abort { index: ControlIndex(1) }]);
    assert_eq!(participant.held_by(), None);
    assert_eq!(
        requested_keys(&mut participant, ms(2_700)),
        Vec::<ObjectKey>::new(),
        "the next entry is being read already"
    );
}

#[test]
fn damaged_entry_is_reported_and_not_skipped() {
    let mut participant = watching();
    let read = request(&at(&mut participant, ms(300)));
    let out = answer(&mut participant, ms(300), &found(&read, &ControlDecision::Aborted, 2));
    let error = CodecError::Kind { name: "control entry", found: 4 };
    assert_eq!(other_effects(&out), [OwnershipEffect::Damaged { key: ObjectKey::Control(ControlIndex(1)), error }]);
    assert_eq!(requested_keys(&mut participant, ms(1300)), [ObjectKey::Control(ControlIndex(1))]);
}

#[test]
fn next_entry_is_polled_once_a_second_and_sooner_after_an_outage() {
    let mut participant = watching();
    let read = request(&at(&mut participant, ms(300)));
    answer(&mut participant, ms(300), &StoreReply::Get { id: read.id(), outcome: GetOutcome::Absent });
    assert_eq!(requested_keys(&mut participant, ms(1299)), []);

    let read = request(&at(&mut participant, ms(1300)));
    answer(&mut participant, ms(1300), &StoreReply::Get { id: read.id(), outcome: GetOutcome::Unavailable });
    assert_eq!(requested_keys(&mut participant, ms(1500)), [ObjectKey::Control(ControlIndex(1))]);
}

#[test]
fn an_amendment_needs_neither_a_hold_nor_a_decision() {
    let mut participant = new();
    let mut store = ScriptedStore::default();
    let amendment = ControlEntry { change: ControlChange::Amendment { definitions: String::new() }, ..entry(1) };
    store.put(ObjectKey::Control(ControlIndex(0)), &genesis());
    store.put(ObjectKey::Control(ControlIndex(1)), &amendment);
    let out = at(&mut participant, ms(0));
    let seen = store.serve(out, |reply, out| assert!(participant.reply(ms(0), reply, out)));
    assert_eq!(seen[1..], [OwnershipEffect::Amend { entry: amendment }]);
    assert_eq!(participant.free_index(), Some(ControlIndex(2)));
    assert_eq!([participant.active().unwrap().0, participant.revision()], [0, 1].map(ControlIndex));
}
