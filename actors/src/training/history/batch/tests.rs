//! Compares a history that takes drafts and spills with one that decodes each record in its turn, in memory.

use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::{definition, key};
use proptest::prelude::*;

use super::*;
use crate::decode::{InputReport, RawRecord, RecordHeaders};
use crate::shard::ViewReading;
use crate::training::{
    EventOrder, RecordDrafter, RecordOrigin, TrainingHistoryError, TrainingMode, TrainingQueries, VisibilityCutoff,
};

const START_MS: i64 = 1_767_225_600_000;

#[derive(Clone, Copy, Debug)]
struct Settings {
    explodes: bool,
    reads_offset: bool,
    has_offsets: bool,
    order: EventOrder,
}

#[derive(Clone, Debug)]
struct TestRecord {
    partition: PartitionId,
    payload: String,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

/// Records with late and early times, repeated ids, wrong types, and a field that is rarely there.
fn record() -> impl Strategy<Value = TestRecord> {
    let time = prop_oneof![20 => START_MS..START_MS + 100_000, 1 => Just(5)];
    let amount = prop_oneof![20 => (0..9_u8).prop_map(|it| it.to_string()), 1 => Just(r#""much""#.to_owned())];
    (0..2_u32, 0..4, time, 0..9, amount, 0..3_usize, 0..40).prop_map(|(partition, user, ts, id, amount, items, odd)| {
        let items = vec!["{}"; items].join(",");
        let rare = if odd == 0 { r#","rare":1"# } else { "" };
        let payload = format!(r#"{{"user":"u{user}","ts":{ts},"id":{id},"amount":{amount},"items":[{items}]{rare}}}"#);
        let replayed = (odd == 1).then(|| (RecordHeaders::REJECTED_OFFSET.to_owned(), Some(b"2".to_vec())));
        TestRecord { partition: PartitionId(partition), payload, headers: replayed.into_iter().collect() }
    })
}

fn new_history(settings: Settings, memory: usize) -> (TrainingHistory, TrainingQueries) {
    let explode = if settings.explodes { "explode: items" } else { "" };
    let place = if settings.reads_offset { "{ from: record, path: offset }" } else { "amount" };
    let definitions = format!(
        "project: p
entities:
  user: {{ join_keys: [user] }}
sources:
  payments:
    kafka: {{ topic: payments }}
    format: json
    fields: {{ user: user, amount: amount, rare: rare, place: {place} }}
    event_timestamp: ts
    event_id: id
    allowed_lateness: 1m
    {explode}
feature_views:
  spend:
    entity: user
    source: payments
    where: amount > 1
    features:
      total: {{ sum: amount, window: 1h }}
      places: {{ sum: place, window: 1h }}
      rares: {{ sum: rare, window: 1h }}
      latest: {{ last: amount, window: 1h }}
"
    );
    let plan = definition::compile(&definitions, "definitions", None, ControlIndex(0)).unwrap();
    let mut queries = TrainingQueries::new(Arc::new(plan), TrainingMode::AsHappened);
    for user in ["u0", "u1", "u2"] {
        let mut bytes = Vec::new();
        key::encode([user], &mut bytes);
        queries.push(0, &bytes, Timestamp((START_MS + 80_000) * 1000), &VisibilityCutoff::At(Timestamp::MIN));
    }
    let mut history = TrainingHistory::in_memory(&queries, memory);
    history.set_order(settings.order).unwrap();
    (history, queries)
}

fn raw(record: &TestRecord, offset: Offset) -> RawRecord<'_> {
    let payload = Some(record.payload.as_bytes());
    let headers = RecordHeaders::new(&record.headers);
    RawRecord { offset, log_timestamp: Timestamp::MAX, payload, headers, ..RawRecord::default() }
}

/// Everything that a user gets to see, and the number of accepted drafts.
fn outcome(settings: Settings, records: &[TestRecord], batch_len: Option<usize>, memory: usize) -> (String, u64) {
    let (mut history, queries) = new_history(settings, memory);
    let mut report = InputReport::default();
    let mut drafter = RecordDrafter::new(Arc::clone(history.plan()));
    drafter.set_order(settings.order);
    let mut drafted = 0;
    let numbered: Vec<(Offset, &TestRecord)> = (0..).step_by(2).zip(records).collect();
    for batch in numbered.chunks(batch_len.unwrap_or(usize::MAX)) {
        for (item, (offset, record)) in batch.iter().enumerate().filter(|_| batch_len.is_some()) {
            let has_offset = settings.has_offsets;
            let origin = RecordOrigin { item, partition: record.partition, has_offset, applied_at: None };
            drafter.record(origin, &raw(record, if has_offset { *offset } else { 0 }));
        }
        let accepted = history.add_batch(&drafter.finish(), batch.len(), |history, items| {
            for (number, record) in &batch[items] {
                let raw = raw(record, if settings.has_offsets { *number } else { history.next(record.partition) });
                let outcome = history.record(record.partition, &raw, None)?;
                report.record(history.decoder(record.partition).unwrap(), &raw, outcome, || number.to_string());
            }
            Ok::<_, TrainingHistoryError>(())
        });
        let AcceptedDrafts { routed, unmatched } = accepted.unwrap();
        report.add_plain(routed, unmatched);
        history.spill_if_full().unwrap();
        drafted += routed + unmatched;
    }
    let mut readings = Vec::new();
    let (facts, rows) = history.evaluate(queries, |_, reading: ViewReading| readings.push(reading)).unwrap();
    let counts = (facts.counters(), rows);
    (format!("{:#?}", (readings, counts, report.lines(), report.failure())), drafted)
}

proptest! {
    #[test]
    fn drafts_and_spilling_change_no_value_count_or_message(
        (explodes, reads_offset, has_offsets, by_time) in any::<(bool, bool, bool, bool)>(),
        records in prop::collection::vec(record(), 0..120),
        batch_len in 1..50_usize,
        memory in prop_oneof![Just(usize::MAX), 0..4000_usize],
    ) {
        let order = if by_time { EventOrder::Time } else { EventOrder::Arrival };
        let settings = Settings { explodes, reads_offset, has_offsets, order };
        prop_assert_eq!(outcome(settings, &records, Some(batch_len), memory).0, outcome(settings, &records, None, usize::MAX).0);
    }
}

#[test]
fn of_ordinary_records_only_the_first_is_decoded_in_its_turn() {
    let payload = format!(r#"{{"user":"u1","ts":{START_MS},"amount":5}}"#);
    let records = vec![TestRecord { partition: PartitionId(0), payload, headers: Vec::new() }; 10_000];
    let settings = Settings { explodes: false, reads_offset: false, has_offsets: false, order: EventOrder::Arrival };
    assert_eq!(
        outcome(settings, &records, Some(1000), usize::MAX),
        (outcome(settings, &records, None, usize::MAX).0, 9999)
    );
}
