//! The reads of one event, and the marks that their answers lead to.

use featuregrid_protocol::value::EdgePrecision;

use super::*;

const WAIT: Span = Span::seconds(2);

/// A payment of 12:00:00 that was logged at 12:00:05.
struct EvaluatedEvent {
    evaluator: LookupEvaluator,
    event: EventLookups,
}

impl EvaluatedEvent {
    fn new(evaluator: LookupEvaluator) -> Self {
        let plan = &evaluator.definitions;
        let mut decoder =
            RecordDecoder::without_views(Arc::clone(plan), partition(plan, "payments"), PartitionPosition::start(0));
        let record = payment(at("12:00:00"), "m1", 1);
        let mut event = None;
        decoder.record_and_inspect(&logged(&record, 0, at("12:00:05")), |parsed| event = Some(evaluator.begin(parsed)));
        Self { evaluator, event: event.unwrap() }
    }

    fn live(definitions: &str, served: &str) -> Self {
        let definitions = plan(definitions);
        let source = definitions.sources.id_of("enriched").unwrap();
        Self::new(LookupEvaluator::live(definitions, source, plan(served)).unwrap())
    }

    /// A fill of a record that contains "food" and 25 with these marks. The fill recomputes the inputs in `listed`.
    fn in_fill(definitions: &str, marks: [Option<LookupMark>; 2], listed: &[usize]) -> Self {
        let plan = plan(definitions);
        let id = |input| input_id(&plan, "enriched", input);
        let mut past = Self::new(LookupEvaluator::of_past(&plan, plan.sources.id_of("enriched").unwrap()).unwrap());
        let recorded = [(MERCHANT, text("food")), (BEFORE, Value::Float(25.0))];
        let recorded = recorded.map(|(input, value)| LookupValue { id: id(input), mark: marks[input], value });
        let recomputed = listed.iter().map(|input| (id(*input), Timestamp::MIN..Timestamp::MAX)).collect();
        past.event.recall(&recorded, &FillPlan { recomputed, ..FillPlan::default() });
        past
    }

    fn has_read(&mut self, lookup: usize, age: Span) -> bool {
        self.evaluator.next_read(&mut self.event, lookup, age).is_some()
    }

    /// Returns the time of the read.
    fn answer(&mut self, lookup: usize, reading: FeatureReading) -> Option<Timestamp> {
        let read = self.evaluator.next_read(&mut self.event, lookup, WAIT).unwrap();
        self.evaluator.accept(&mut self.event, lookup, EdgePrecision::Exact, vec![reading]);
        read.time.map(|time| time.at)
    }

    fn result(&mut self, lookup: usize) -> (Value, Option<LookupMark>) {
        assert!(!self.has_read(lookup, WAIT));
        let known = &self.event.inputs[lookup].known;
        (known.value.clone(), known.mark)
    }
}

fn found(value: Value) -> FeatureReading {
    FeatureReading {
        value,
        status: ValueStatus::Present,
        inexact_input: false,
        partial_coverage: false,
        rounded: false,
    }
}

fn absent(status: ValueStatus) -> FeatureReading {
    FeatureReading { status, ..found(Value::Null) }
}

/// The key of the second lookup is the result of the first.
fn two_rounds() -> String {
    SHOP.replace("before: user_history", "before: { view: user_history, key: { user_id: merchant.category } }")
}

#[test]
fn a_table_from_a_topic_is_read_at_the_arrival_and_after_wait_but_never_at_the_present() {
    let mut live = EvaluatedEvent::live(SHOP, SHOP);
    assert_eq!(live.answer(MERCHANT, absent(ValueStatus::NotFound)), Some(at("12:00:05.000999")));
    assert!(!live.has_read(MERCHANT, Span::millis(1999)));
    assert_eq!(live.answer(MERCHANT, absent(ValueStatus::NullValue)), Some(at("12:00:07.000999")));
    assert_eq!(live.result(MERCHANT), (Value::Null, None));
}

#[test]
fn a_view_is_read_at_the_event_and_an_unknown_entity_has_an_empty_window() {
    let counting = SHOP.replace("mean: amount", "count: true");
    let mut live = EvaluatedEvent::live(&counting, &counting);
    assert_eq!(live.answer(BEFORE, absent(ValueStatus::NotFound)), Some(at("12:00:00")));
    assert_eq!(live.result(BEFORE), (Value::Int(0), None));
}

#[test]
fn an_approximate_reading_leaves_a_mark() {
    let exact = || found(Value::Float(1.0));
    for (edge, reading, mark) in [
        (EdgePrecision::Rounded, exact(), LookupMark::Rounded),
        (EdgePrecision::Exact, FeatureReading { inexact_input: true, ..exact() }, LookupMark::Inexact),
        (EdgePrecision::Exact, absent(ValueStatus::Overflow), LookupMark::Inexact),
        (EdgePrecision::Exact, FeatureReading { partial_coverage: true, ..exact() }, LookupMark::Inherited),
    ] {
        let mut live = EvaluatedEvent::live(SHOP, SHOP);
        live.evaluator.accept(&mut live.event, BEFORE, edge, vec![reading.clone()]);
        assert_eq!(live.result(BEFORE), (reading.value, Some(mark)));
    }
}

#[test]
fn a_lookup_waits_for_its_key_and_has_its_mark() {
    let mut live = EvaluatedEvent::live(&two_rounds(), &two_rounds());
    live.answer(MERCHANT, absent(ValueStatus::OutOfRange));
    assert!(!live.has_read(BEFORE, WAIT));
    assert_eq!(live.answer(MERCHANT, found(text("food"))), None);
    live.answer(BEFORE, found(Value::Float(1.0)));
    assert_eq!(live.result(BEFORE), (Value::Float(1.0), Some(LookupMark::Later)));
}

#[test]
fn a_fill_marks_a_row_that_may_still_change_and_is_repeated_if_its_time_is_near() {
    let later = Some(LookupMark::Later);
    for (loaded_until, mark, repeat_after) in
        [("12:00:06", None, None), ("12:00:00.000999", later, Some(Span::seconds(7))), ("11:00:00", later, None)]
    {
        let mut past = EvaluatedEvent::in_fill(SHOP, [later, None], &[]);
        past.evaluator.set_loaded_until(at(loaded_until));
        past.answer(MERCHANT, found(text("toys")));
        assert_eq!(past.result(MERCHANT), (text("toys"), mark));

        let mut premature = crate::derived::PrematureLookups::default();
        premature.add(&[past.event]);
        assert_eq!((premature.repeat_after(), premature.warning("enriched").is_some()), (repeat_after, mark.is_some()));
    }
}

#[test]
fn a_null_key_needs_no_read() {
    let mut live = EvaluatedEvent::live(&two_rounds(), &two_rounds());
    (0..2).for_each(|_| _ = live.answer(MERCHANT, absent(ValueStatus::NotFound)));
    assert_eq!(live.result(BEFORE), (Value::Null, None));
    assert!(live.event.is_complete());
}

#[test]
fn a_result_that_is_served_with_another_definition_stays_unfilled() {
    let mut live = EvaluatedEvent::live(&SHOP.replace("mean: amount", "max: amount"), SHOP);
    assert_eq!(live.result(BEFORE), (Value::Null, Some(LookupMark::Unfilled)));
}

#[test]
fn a_fill_reads_only_what_is_listed_or_needs_a_repair() {
    let mut past = EvaluatedEvent::in_fill(SHOP, [Some(LookupMark::Awaited), Some(LookupMark::Inexact)], &[]);
    assert!(past.event.is_complete());
    past = EvaluatedEvent::in_fill(SHOP, [None, Some(LookupMark::Rounded)], &[]);
    assert_eq!([MERCHANT, BEFORE].map(|lookup| past.has_read(lookup, WAIT)), [false, true]);
    assert_eq!(past.evaluator.count_computed(&past.event), 1);
}

#[test]
fn a_fill_that_changes_a_key_reads_its_lookup_again() {
    for (category, has_changed) in [("food", false), ("toys", true)] {
        let mut past = EvaluatedEvent::in_fill(&two_rounds(), [None, None], &[MERCHANT]);
        past.answer(MERCHANT, found(text(category)));
        assert_eq!([past.has_read(BEFORE, WAIT), past.event.is_corrected()], [has_changed; 2]);
    }
}

#[test]
fn a_fill_that_finds_nothing_replaces_even_an_awaited_row() {
    let mut past = EvaluatedEvent::in_fill(SHOP, [Some(LookupMark::Awaited), Some(LookupMark::Later)], &[MERCHANT]);
    [MERCHANT, MERCHANT, BEFORE].into_iter().for_each(|lookup| _ = past.answer(lookup, absent(ValueStatus::NotFound)));
    assert_eq!(past.result(MERCHANT), (Value::Null, None));
    assert_eq!(past.result(BEFORE), (Value::Null, None));
}

#[test]
fn a_value_whose_events_are_deleted_stays_and_needs_no_further_repair() {
    for (before, after) in [(None, None), (Some(LookupMark::Later), Some(LookupMark::Inexact))] {
        let mut past = EvaluatedEvent::in_fill(SHOP, [None, before], &[BEFORE]);
        past.answer(BEFORE, FeatureReading { partial_coverage: true, ..found(Value::Float(1.0)) });
        assert_eq!(past.result(BEFORE), (Value::Float(25.0), after));
    }
}
