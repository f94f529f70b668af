//! Tests of record classification and of resuming at any position.

use featuregrid_protocol::erasure::ErasureList;
use featuregrid_protocol::plan::{
    AccumulatorSet, ColumnPlan, FieldPlan, JoinKey, LadderLevel, LadderPlan, LatePolicy, LatenessClock, Measure,
    MeasureType, MissingPolicy, ReadingVersion, SourceKind, SourcePlan, UndatedPolicy, ViewPlan,
};
use featuregrid_protocol::position::ViewCounters;
use featuregrid_protocol::row::EventId;
use featuregrid_protocol::shared::SharedVec;
use proptest::prelude::*;

use featuregrid_protocol::expression::{Expression, ValueType, read};
use featuregrid_protocol::ids::{ColumnId, ControlIndex, SourceId, ViewId};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::time::Span;

use super::*;
use crate::decode::record::DeadReason;

fn view(name: &str, id: u64, filter: Option<Expression>, key: usize) -> ViewPlan {
    ViewPlan {
        id: ViewId(id),
        name: name.to_owned(),
        entity: name.to_owned(),
        source: SourceId(0),
        keys: vec![(name.to_owned(), JoinKey::Field(key))],
        filter,
        measures: vec![
            Measure {
                id: ColumnId(1),
                filter: None,
                value: None,
                rank: None,
                exact_up_to: None,
                text_limit: None,
                marks: None,
            },
            Measure {
                id: ColumnId(2),
                filter: None,
                value: Some((
                    Expression::input(2, ValueType::Decimal(2)),
                    MeasureType::Numbers(NumericDomain::Decimal(2)),
                )),
                rank: None,
                exact_up_to: None,
                text_limit: None,
                marks: None,
            },
        ]
        .into(),
        max_age: None,
        missing: MissingPolicy::NotFound,
        derived: SharedVec::default(),
        request: Vec::new(),
        ladders: vec![LadderPlan {
            levels: vec![LadderLevel { hop: Span::seconds(1), span: Span::seconds(60) }],
            lifetime: false,
            exact: false,
            quarters: None,
            columns: vec![ColumnPlan { measure: 0, accumulators: AccumulatorSet::ALL, since: ControlIndex(0) }],
        }],
        features: SharedVec::default(),
        backfilled: None,
        table: None,
        is_label: false,
    }
}

/// Views `user` (all) and `shop` (where kind == "buy"), timestamps in `t`.
fn plan() -> Arc<Plan> {
    let field = |name: &str| FieldPlan::plain(name, &[name], None);
    let fields =
        [("user", ValueType::Text), ("shop", ValueType::Text), ("amount", ValueType::Int), ("kind", ValueType::Text)];
    let buys = read("kind == 'buy'", &fields, true).unwrap();
    Arc::new(Plan {
        index: ControlIndex(0),
        project: "test".to_owned(),
        sources: vec![SourcePlan {
            name: "s".to_owned(),
            topic: "s".to_owned(),
            format: Default::default(),
            fields: ["user", "shop", "amount", "kind"].map(field).to_vec().into(),
            reading: ReadingVersion::One,
            event_timestamp: FieldPlan::plain("event_timestamp", &["t"], None),
            event_id: None,
            allowed_lateness: Span::seconds(10),
            explode: None,
            max_skew: Span::seconds(60),
            slack: Span::seconds(60),
            lateness_clock: LatenessClock::default(),
            late_policy: LatePolicy::default(),
            undated: UndatedPolicy::default(),
            level: Default::default(),
            dedup_window: None,
            push: featuregrid_protocol::plan::PushPlan::default(),
            past: Default::default(),
            kind: SourceKind::Events,
        }]
        .into(),
        views: vec![view("user", 1, None, 0), view("shop", 2, Some(buys), 1)].into(),
        services: SharedVec::default(),
        coverage: Vec::new(),
        sinks: Vec::new(),
        row_views: Vec::new(),
        joined_views: SharedVec::default(),
        backfills: Default::default(),
        erasures: ErasureList::default(),
        metadata: Default::default(),
    })
}

fn start() -> RecordDecoder {
    RecordDecoder::new(plan(), PartitionId(0), PartitionPosition::start(0))
}

fn classify(decoder: &mut RecordDecoder, offset: Offset, payload: &str) -> RecordOutcome {
    let record = RawRecord {
        offset,
        log_timestamp: Timestamp(100_000_000),
        admit: false,
        payload: Some(payload.as_bytes()),
        ..RawRecord::default()
    };
    decoder.record(&record).unwrap()
}

#[test]
fn undated_record_is_rejected_only_in_the_log_of_a_rejecting_source() {
    let mut rejecting = Plan::clone(&plan());
    rejecting.sources[0].undated = UndatedPolicy::Reject;
    let strict = || RecordDecoder::new(Arc::new(rejecting.clone()), PartitionId(0), PartitionPosition::start(0));
    let payload = Some(&br#"{"user":"u","t":4000000000000}"#[..]);
    let record = RawRecord { log_timestamp: Timestamp::MAX, payload, ..RawRecord::default() };
    assert_eq!(start().of_log().record(&record), Some(RecordOutcome::Routed(1)));
    assert_eq!(strict().record(&record), Some(RecordOutcome::Routed(1)));
    let mut decoder = strict().of_log();
    assert_eq!(decoder.record(&record), Some(RecordOutcome::Dead(DeadReason::Undated)));
    assert_eq!(classify(&mut decoder, 1, r#"{"user":"u","t":100000}"#), RecordOutcome::Routed(1));
}

#[test]
fn each_record_has_exactly_one_outcome() {
    let mut decoder = start();
    let mut offset = 0;
    let mut next = |payload: &str| {
        offset += 1;
        classify(&mut decoder, offset, payload)
    };
    assert_eq!(next(r#"{"user":"u","t":100000}"#), RecordOutcome::Routed(1));
    assert_eq!(next(r#"{"user":"u","shop":7,"kind":"buy","amount":"1.25","t":100000}"#), RecordOutcome::Routed(2));
    assert_eq!(next(r#"{"user":"u","kind":"buy","t":100000}"#), RecordOutcome::Routed(1), "shop has no key");
    assert_eq!(next(r#"{"user":"u","kind":5,"t":100000}"#), RecordOutcome::Routed(1), "shop's filter has a wrong type");
    assert_eq!(next(r#"{"user":"u","amount":"NaN","t":100000}"#), RecordOutcome::Routed(1), "bad is not dead");
    assert_eq!(next(r#"{"user":"u","amount":"abc","t":100000}"#), RecordOutcome::Dead(DeadReason::Rejected));
    assert_eq!(next(r#"{"user":null,"t":100000}"#), RecordOutcome::Dead(DeadReason::Rejected));
    assert_eq!(next(r#"{"user":"u","t":89999}"#), RecordOutcome::Late);
    assert_eq!(next(r#"{"user":"u","t":90000}"#), RecordOutcome::Routed(1), "exactly the allowed lateness");
    assert_eq!(next(r#"{"user":"u","t":160001}"#), RecordOutcome::Dead(DeadReason::Future));
    assert_eq!(next(r#"{"user":"u"}"#), RecordOutcome::Dead(DeadReason::NoTimestamp));
    assert_eq!(next(r#"{"user":"u","t":true}"#), RecordOutcome::Dead(DeadReason::NoTimestamp));
    assert_eq!(next(r#"{"user":"u","t":1"#), RecordOutcome::Dead(DeadReason::Undecodable));

    let chunk = decoder.cut().unwrap();
    assert_eq!((chunk.from, chunk.to, chunk.max_after), (0, 14, Timestamp(100_000_000)));
    assert!(chunk.deltas.balanced());
    assert_eq!((chunk.deltas.records, chunk.deltas.routed, chunk.deltas.late), (13, 6, 1));
    assert_eq!(chunk.deltas.views[&ViewId(1)], ViewCounters { rows: 8, rejected: 2 });
    assert_eq!(chunk.deltas.views[&ViewId(2)], ViewCounters { rows: 3, rejected: 2 });
    let second: Vec<_> = chunk.rows.iter().filter(|row| row.head.place.offset() == 2).collect();
    assert_eq!(second.len(), 2);
    assert_eq!((second[0].head.present, second[0].numbers), (0b11, &[125][..]));
}

#[test]
fn tombstones_and_repeats_count_once() {
    let mut decoder = start();
    let tombstone =
        RawRecord { offset: 4, log_timestamp: Timestamp(0), admit: false, payload: None, ..RawRecord::default() };
    assert_eq!(decoder.record(&tombstone), Some(RecordOutcome::Tombstone));
    assert_eq!(decoder.record(&tombstone), None);
    decoder.advance_to(9);
    let chunk = decoder.cut().unwrap();
    assert_eq!((chunk.from, chunk.to, chunk.deltas.tombstones), (0, 9, 1));
    assert_eq!(decoder.cut(), None);
}

#[test]
fn a_view_without_a_match_leaves_the_record_unmatched() {
    let mut plan = Plan::clone(&plan());
    plan.views.remove(0);
    let mut decoder = RecordDecoder::new(Arc::new(plan), PartitionId(0), PartitionPosition::start(0));
    assert_eq!(classify(&mut decoder, 0, r#"{"user":"u","t":100000}"#), RecordOutcome::Unmatched);
    assert_eq!(classify(&mut decoder, 1, r#"{"kind":"buy","t":100000}"#), RecordOutcome::Dead(DeadReason::Rejected));
}

#[test]
fn event_id_is_text_or_number_and_carries_the_preceding_maximum() {
    let mut plan = Plan::clone(&plan());
    plan.sources[0].event_id = Some(FieldPlan::plain("event_id", &["meta", "id"], None));
    let mut decoder = RecordDecoder::new(Arc::new(plan), PartitionId(0), PartitionPosition::start(0));
    let payload = |id: &str, seconds: u32| format!(r#"{{"user":"u","meta":{{"id":{id}}},"t":{}}}"#, seconds * 1000);
    for (offset, (id, seconds)) in
        (0..).zip([(r#""a""#, 100), ("7", 105), (r#""7""#, 101), ("null", 103), ("7.0", 110)])
    {
        assert_eq!(classify(&mut decoder, offset, &payload(id, seconds)), RecordOutcome::Routed(1), "{id}");
    }
    assert_eq!(classify(&mut decoder, 5, r#"{"user":"u","meta":"no object","t":110000}"#), RecordOutcome::Routed(1));
    for (offset, id) in (6..).zip(["true", "[]", r#"{"a":1}"#]) {
        assert_eq!(
            classify(&mut decoder, offset, &payload(id, 110)),
            RecordOutcome::Dead(DeadReason::Rejected),
            "{id}"
        );
    }
    let chunk = decoder.cut().unwrap();
    assert_eq!(chunk.deltas.views[&ViewId(1)], ViewCounters { rows: 9, rejected: 3 });
    let id = |text, seconds: i64| Some(EventId::of(text, Timestamp(seconds * 1_000_000)));
    let first = Some(EventId::of("a", Timestamp::MIN));
    let want = [first, id("7", 100), id("7", 105), None, id("7.0", 105), None];
    assert_eq!(chunk.rows.iter().map(|row| row.id.copied()).collect::<Vec<_>>(), want);
}

proptest! {
    /// A second decoder that resumes at any position gives the same rows, maxima and counters as a single one.
    #[test]
    fn decoder_resumes_from_its_position(times in prop::collection::vec(0u32..40, 1..60), cut in 0usize..60) {
        let payloads: Vec<String> = times.iter().map(|t| format!(r#"{{"user":"u{}","t":{}}}"#, t % 3, t * 1000)).collect();
        let mut whole = start();
        let mut first = start();
        let mut second = None;
        let mut rows = Vec::new();
        for (offset, payload) in payloads.iter().enumerate() {
            if offset == cut {
                rows.extend(first.cut().into_iter().flat_map(|chunk| chunk.rows.heads().to_vec()));
                second = Some(RecordDecoder::new(plan(), PartitionId(0), first.position().clone()));
            }
            let outcome = classify(&mut whole, offset as u64 * 2, payload);
            prop_assert_eq!(classify(second.as_mut().unwrap_or(&mut first), offset as u64 * 2, payload), outcome);
        }
        let last = second.as_mut().unwrap_or(&mut first);
        rows.extend(last.cut().into_iter().flat_map(|chunk| chunk.rows.heads().to_vec()));
        let chunk = whole.cut().unwrap();
        prop_assert_eq!(chunk.rows.heads(), &rows[..]);
        prop_assert_eq!(whole.position(), last.position());
        prop_assert!(whole.position().counters.balanced());
    }
}
