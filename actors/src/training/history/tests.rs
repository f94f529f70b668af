//! Checks which rows a training history retains and which input it rejects.
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::value::Value;

use super::*;
use crate::decode::RecordHeaders;
use crate::shard::ViewReading;
use crate::training::{KeyBuckets, TrainingQueries, TrainingReplay, VisibilityCutoff};

const DEFINITIONS: &str = "project: p
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id }
    event_timestamp: ts
    event_id: id
feature_views:
  spend:
    entity: user
    source: payments
    features:
      count: { count: true, window: 1h }
";
const P0: PartitionId = PartitionId(0);

fn queries(known: TrainingMode, knowledge: &[VisibilityCutoff]) -> TrainingQueries {
    let plan: Plan = definition::compile(DEFINITIONS, "definitions", None, ControlIndex(0)).unwrap();
    let mut queries = TrainingQueries::new(Arc::new(plan), known);
    let mut key = Vec::new();
    key::encode(["u1"], &mut key);
    for knowledge in knowledge {
        queries.push(0, &key, Timestamp(60_000_000), knowledge);
    }
    queries
}

fn history_with_queries(known: TrainingMode, knowledge: &[VisibilityCutoff]) -> (TrainingHistory, TrainingQueries) {
    let queries = queries(known, knowledge);
    (TrainingHistory::in_memory(&queries, usize::MAX), queries)
}

fn event(
    history: &mut TrainingHistory,
    user: &str,
    offset: Offset,
    applied_at: Option<i64>,
) -> Result<RecordOutcome, TrainingHistoryError> {
    let payload = format!(r#"{{"user_id":"{user}","ts":{offset},"id":{}}}"#, offset / 2);
    let payload = Some(payload.as_bytes());
    let record = RawRecord { offset, log_timestamp: Timestamp(0), admit: false, payload, ..RawRecord::default() };
    history.record(P0, &record, applied_at.map(Timestamp))
}

fn counts(history: TrainingHistory, queries: TrainingQueries) -> Vec<Value> {
    let mut values = BTreeMap::new();
    let take = |query, reading: ViewReading| _ = values.insert(query, reading.readings[0].value.clone());
    history.evaluate(queries, take).unwrap();
    values.into_values().collect()
}

#[test]
fn only_requested_rows_count_without_duplicates() {
    let (mut history, queries) = history_with_queries(TrainingMode::AsHappened, &[VisibilityCutoff::At(Timestamp(0))]);
    for (offset, user) in (0..).zip(["u1", "u1", "u2", "u1"]) {
        event(&mut history, user, offset, None).unwrap();
    }
    let check = |_, reading: ViewReading| assert_eq!(reading.readings[0].value, Value::Int(2));
    let (facts, rows) = history.evaluate(queries, check).unwrap();
    assert_eq!((rows.applied, rows.duplicates, facts.counters().routed), (2, 1, 4));
}

#[test]
fn slices_of_a_busy_key_equal_one_replay_with_any_memory() {
    // Each visibility time has three queries.
    let times: Vec<_> = (0..3000).map(|query| VisibilityCutoff::At(Timestamp(query / 3 * 2))).collect();
    let expected = (0..3000).map(|query| Value::Int(query / 3 + 1));
    for memory in [usize::MAX, 10_000] {
        let mut queries = queries(TrainingMode::AsKnown, &times);
        let mut history = TrainingHistory::in_memory(&queries, memory);
        (0..2000).for_each(|offset| _ = event(&mut history, "u1", offset, Some(offset as i64)).unwrap());
        let mut clocks = queries.clocks();
        history.take_advances().for_each(|(partition, advances)| clocks.observe(partition, &advances));
        let (rows, facts) = history.finish().unwrap();
        queries.resolve(clocks.finish(), &facts);
        let replay = TrainingReplay::new(&queries, &rows, 3);
        let mut shard = replay.new_shard();
        let mut values = BTreeMap::new();
        let mut take = |query, reading: ViewReading| _ = values.insert(query, reading.readings[0].value.clone());
        let applied: Vec<usize> =
            replay.parts().map(|part| part.evaluate(&mut shard, &mut take).unwrap().applied).collect();
        assert_eq!((applied.len(), applied.iter().sum()), (KeyBuckets::LOCAL.count() + 2, 1000));
        assert!(values.into_values().eq(expected.clone()));
    }
}

#[test]
fn incomparable_tokens_are_evaluated_correctly() {
    let other = PartitionId::of(SourceId(0), 1).unwrap();
    let token =
        |p0, p1| VisibilityCutoff::Token(featuregrid_protocol::position::OffsetVector([(P0, p0), (other, p1)].into()));
    let (mut history, queries) =
        history_with_queries(TrainingMode::AsKnown, &[token(5, 0), token(0, 3), token(5, 3), token(0, 0), token(2, 2)]);
    for offset in [0, 2, 4] {
        event(&mut history, "u1", offset, None).unwrap();
        let payload = Some(&br#"{"user_id":"u1","ts":0}"#[..]);
        let record = RawRecord { offset, log_timestamp: Timestamp(0), admit: false, payload, ..RawRecord::default() };
        history.record(other, &record, None).unwrap();
    }
    assert_eq!(
        counts(history, queries),
        [3, 2, 5, 0, 2].map(|count| if count == 0 { Value::Null } else { Value::Int(count) })
    );
}

#[test]
fn arrival_of_an_imported_row_counts_for_times_but_not_for_tokens() {
    let import = PartitionId::import(SourceId(0));
    let at = |seconds: i64| VisibilityCutoff::At(Timestamp(seconds * 1_000_000));
    let token = VisibilityCutoff::Token(featuregrid_protocol::position::OffsetVector::default());
    let (mut history, queries) = history_with_queries(TrainingMode::AsKnown, &[at(10), at(89), at(90), token]);
    history.register_partition(import).unwrap();
    for (offset, arrival) in [(0, Some(90_000_000)), (1, Some(10_000_000)), (2, None)] {
        if let Some(arrival) = arrival {
            history.delay_next(import, Timestamp(arrival));
        }
        let payload = Some(&br#"{"user_id":"u1","ts":0}"#[..]);
        let record = RawRecord { offset, log_timestamp: Timestamp(0), admit: true, payload, ..RawRecord::default() };
        history.record(import, &record, Some(Timestamp(0))).unwrap();
    }
    assert_eq!(counts(history, queries), [2, 2, 3, 3].map(Value::Int));
}

#[test]
fn invalid_input_is_rejected() {
    let name = "partition 0 of `payments`";
    let at = [VisibilityCutoff::At(Timestamp(10))];
    assert_eq!(
        event(&mut history_with_queries(TrainingMode::AsKnown, &at).0, "u1", 3, None),
        Err(TrainingHistoryError::NoAppliedAt { partition: name.to_owned(), offset: 3 })
    );
    let (mut history, _) = history_with_queries(TrainingMode::AsKnown, &at);
    event(&mut history, "u1", 3, Some(9)).unwrap();
    let again = TrainingHistoryError::OutOfOrder { partition: name.to_owned(), offset: 3, next: 4 };
    assert_eq!(event(&mut history, "u1", 3, Some(9)), Err(again));
    let early = event(&mut history, "u1", 4, Some(8)).unwrap_err();
    assert!(matches!(early, TrainingHistoryError::AppliedOutOfOrder { offset: 4, .. }), "{early}");
    let foreign = PartitionId::of(SourceId(7), 0).unwrap();
    let record =
        RawRecord { offset: 0, log_timestamp: Timestamp(0), admit: false, payload: None, ..RawRecord::default() };
    assert_eq!(history.record(foreign, &record, None), Err(TrainingHistoryError::UnknownSource(foreign)));
}

#[test]
fn replay_of_a_rejected_record_counts_only_without_its_original() {
    // The record at offset 5 was replayed, rejected again and replayed again.
    let log = [(5, None), (8, Some("5")), (9, Some("8"))];
    for first in 0..log.len() {
        let (mut history, queries) = history_with_queries(TrainingMode::AsKnown, &[VisibilityCutoff::At(Timestamp(0))]);
        for &(offset, original) in &log[first..] {
            let headers = vec![(RecordHeaders::REJECTED_OFFSET.to_owned(), original.map(Vec::<u8>::from))];
            let record = RawRecord {
                offset,
                payload: Some(br#"{"user_id":"u1","ts":0}"#),
                headers: RecordHeaders::new(&headers),
                ..RawRecord::default()
            };
            history.record(P0, &record, Some(Timestamp(0))).unwrap();
        }
        assert_eq!(counts(history, queries), [Value::Int(1)], "from record {first}");
    }
}
