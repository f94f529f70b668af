//! Which records an erasure covers, and that a log decodes alike before and after it is rewritten.

mod reach;

use std::collections::BTreeMap;

use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::{compile, next_plan};
use featuregrid_protocol::erasure::{ErasureKey, ErasureSalt};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, Nonce, Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector, PartitionPosition};
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::table_log::RecordVersion;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::Value;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;

/// No view of a source has `user_id` as its key (trace X9).
const SHOP: &str = "project: p
entities: { user: { join_keys: [user_id] }, merchant: { join_keys: [shop] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    allowed_lateness: 1m
    fields: { user_id: payer, shop: shop, recipient: recipient }
    event_timestamp: ts
  carts:
    kafka: { topic: carts }
    format: json
    reading: 2
    allowed_lateness: 1m
    explode: items
    fields: { user_id: items.payer, shop: items.shop }
    event_timestamp: items.ts
  orders:
    kafka: { topic: orders }
    format: json
    reading: 2
    row_key: [id]
    fields: { id: { from: key }, user_id: payer, shop: shop }
    event_timestamp: ts
  transfers:
    from: payments
    with:
      target: { view: profiles, key: { user_id: recipient } }
      mentor: { view: profiles, key: { user_id: target.friend } }
    fields: { is_close: mentor.friend == 'u0' }
tables:
  profiles:
    entity: user
    kafka: { topic: profiles }
    format: json
    fields: { user_id: { from: key }, friend: { path: payer, type: text } }
feature_views:
  paid: { entity: merchant, source: payments, features: { n: { count: true, window: lifetime } } }
  picked: { entity: merchant, source: carts, features: { n: { count: true, window: lifetime } } }
  ordered: { entity: merchant, source: orders, features: { n: { count: true, window: lifetime } } }
  sent: { entity: merchant, source: transfers, features: { n: { count: true, where: is_close, window: lifetime } } }
";

/// The second in which all records are logged.
const LOGGED: i64 = 300;

fn second(number: i64) -> Timestamp {
    Timestamp(1_767_268_800_000_000) + Span::seconds(number)
}

fn payment(user: impl Into<Json>, at: i64) -> Json {
    json!({ "payer": user.into(), "shop": "m", "ts": second(at).to_string() })
}

fn record(payload: &Json) -> TableRecord {
    TableRecord { payload: Some(payload.to_string().into_bytes()), ..TableRecord::default() }
}

fn keyed(key: &str, user: Option<&str>) -> TableRecord {
    TableRecord { key: Some(key.into()), ..user.map(|user| record(&payment(user, 0))).unwrap_or_default() }
}

fn placed(offset: Offset, record: &TableRecord) -> RawRecord<'_> {
    RawRecord { offset, log_timestamp: second(LOGGED), ..record.into() }
}

#[derive(Debug, PartialEq)]
struct DecodedRecord {
    rows: RowBatch,
    max: Timestamp,
    is_erased: bool,
}

#[derive(Clone)]
struct TestLog {
    level: FormatLevel,
    definitions: String,
    plan: Arc<Plan>,
    partition: PartitionId,
    records: Vec<TableRecord>,
}

impl TestLog {
    fn new(source: &str, records: impl IntoIterator<Item = TableRecord>) -> Self {
        let plan = compile(SHOP, "test", None, ControlIndex(0)).unwrap_or_else(|errors| panic!("{errors}"));
        let partition = PartitionId::of(plan.sources.id_of(source).unwrap(), 0).unwrap();
        Self {
            level: FormatLevel::NEWEST,
            definitions: SHOP.into(),
            plan: Arc::new(plan),
            partition,
            records: records.into_iter().collect(),
        }
    }

    /// At the end of the log.
    fn activate(&mut self, change: ControlChange) {
        let index = ControlIndex(self.plan.index.0 + 1);
        let entry = ControlEntry { index, change, coordinator: Incarnation::default(), nonce: Nonce(0) };
        let ends = (0..self.plan.sources.len() as u16)
            .map(|id| (self.partition.in_source(SourceId(id)), self.records.len() as Offset));
        let mut at = ActivationPoint::start(OffsetVector(ends.collect()));
        at.maxima.extend(self.decode().last().map(|last| (self.partition, last.max)));
        self.plan = Arc::new(next_plan(Some(&self.plan), &entry, self.level, &at).unwrap());
    }

    fn redefine(&mut self, old: &str, new: &str) {
        self.definitions = self.definitions.replace(old, new);
        let definitions = self.definitions.clone();
        self.activate(ControlChange::Definitions { definitions, start_offsets: OffsetVector::default() });
    }

    /// In second 100.
    fn erase(&mut self, user: &str) {
        let keys = [ErasureKey { join_key: "user_id".into(), value: user.into() }];
        let request = Box::new(self.plan.erasures.request(&keys, ErasureSalt([1, 2]), second(100)));
        self.activate(ControlChange::Erase { definitions: self.definitions.clone(), request });
    }

    fn decoder(&self) -> RecordDecoder {
        RecordDecoder::new(Arc::clone(&self.plan), self.partition, PartitionPosition::start(0)).without_row_view()
    }

    fn decode(&self) -> Vec<DecodedRecord> {
        let mut decoder = self.decoder();
        let decoded = (0..).zip(&self.records).map(|(offset, record)| {
            decoder.record(&placed(offset, record));
            let chunk = decoder.cut().unwrap();
            DecodedRecord { rows: chunk.rows, max: chunk.max_after, is_erased: decoder.erased().is_some() }
        });
        decoded.collect()
    }

    fn rewritten(&self) -> Self {
        let mut decoder = self.decoder();
        let records = (0..).zip(&self.records).map(|(offset, it)| {
            decoder.erasure_matcher().replacement(&placed(offset, it)).unwrap_or_else(|| it.clone())
        });
        Self { records: records.collect(), ..self.clone() }
    }

    /// Whether each record is skipped, which must not depend on the rewriting.
    #[track_caller]
    fn skipped(&self) -> Vec<bool> {
        let rewritten = self.rewritten();
        assert_eq!(rewritten.decode(), self.decode());
        assert_eq!(rewritten.rewritten().records, rewritten.records);
        self.decode().iter().map(|it| it.is_erased).collect()
    }

    fn mentions(&self, user: &str) -> bool {
        let mut parts = self
            .records
            .iter()
            .flat_map(|it| it.headers.iter().map(|(_, value)| value).chain([&it.key, &it.payload]).flatten());
        parts.any(|part| String::from_utf8_lossy(part).contains(user))
    }
}

/// Erases `ann` after `before` records. All others must decode as without the erasure, and all clocks too (trace X7).
fn check_erasure(source: &str, records: &[TableRecord], before: usize, is_hers: impl Fn(usize) -> bool) {
    let (earlier, later) = records.split_at(before.min(records.len()));
    let mut log = TestLog::new(source, earlier.to_vec());
    log.erase("ann");
    log.records.extend_from_slice(later);
    let wanted = Vec::from_iter((0..records.len()).map(|at| at < before && is_hers(at)));
    assert_eq!(log.skipped(), wanted);
    for (now, then) in log.decode().into_iter().zip(TestLog::new(source, records.to_vec()).decode()) {
        assert_eq!(now.max, then.max);
        assert_eq!(now.rows, if now.is_erased { RowBatch::default() } else { then.rows });
    }
}

/// The log of `orders`, as its loader writes it.
struct TestOrders {
    log: TestLog,
    users: BTreeMap<u8, &'static str>,
}

impl TestOrders {
    fn change(&mut self, id: u8, user: Option<&'static str>) {
        let mut record = keyed(&id.to_string(), user);
        record.add_header(RecordHeaders::ROW_KEY, [id]);
        if let Some(old) = self.users.remove(&id) {
            let old = RecordVersion { load_time: Some(second(LOGGED)), record: keyed(&id.to_string(), Some(old)) };
            record.add_header(RecordHeaders::REPLACES, old.encode());
        }
        self.users.extend(user.map(|user| (id, user)));
        self.log.records.push(record);
    }

    fn erase(&mut self, user: &str) {
        self.users.clone().into_iter().filter(|(_, own)| *own == user).for_each(|(id, _)| self.change(id, None));
        self.log.erase(user);
    }
}

fn users() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["ann", "bob", "eve"])
}

/// Some are late, and some in the future.
fn seconds() -> impl Strategy<Value = i64> {
    prop_oneof![9 => 0..LOGGED, 1 => Just(1_000_000_i64)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn events_of_others_stay(events in vec((users(), seconds()), 0..20), before in 0..20_usize) {
        let records = Vec::from_iter(events.iter().map(|(user, at)| record(&payment(*user, *at))));
        check_erasure("payments", &records, before, |at| events[at].0 == "ann");
    }

    #[test]
    fn one_row_erases_an_exploded_record(carts in vec(vec((users(), seconds()), 0..3), 0..20), before in 0..20_usize) {
        let lists = carts.iter().map(|items| Vec::from_iter(items.iter().map(|(user, at)| payment(*user, *at))));
        let records = Vec::from_iter(lists.map(|items| record(&json!({ "items": items }))));
        check_erasure("carts", &records, before, |at| carts[at].iter().any(|(user, _)| *user == "ann"));
    }

    #[test]
    fn only_the_join_key_erases_in_a_table(rows in vec((users(), option::of(users())), 0..20), before in 0..20_usize) {
        let records = Vec::from_iter(rows.iter().map(|(user, friend)| keyed(user, *friend)));
        check_erasure("profiles", &records, before, |at| rows[at].0 == "ann");
    }

    /// Trace X8.
    #[test]
    fn retractions_match_after_two_erasures(phases in vec(vec((0..3_u8, option::of(users())), 0..10), 3)) {
        let mut orders = TestOrders { log: TestLog::new("orders", []), users: BTreeMap::new() };
        let mut stored = Vec::new();
        for (changes, erased) in phases.iter().zip([Some("ann"), Some("bob"), None]) {
            changes.iter().for_each(|(id, user)| orders.change(*id, *user));
            erased.into_iter().for_each(|user| orders.erase(user));
            stored.extend_from_slice(&orders.log.records[stored.len()..]);
            let rewritten = TestLog { records: stored, ..orders.log.clone() }.rewritten();
            prop_assert!(erased.is_none_or(|user| !rewritten.mentions(user)));
            prop_assert_eq!(rewritten.decode(), orders.log.decode());
            stored = rewritten.records;
        }
        let mut count = 0_usize;
        for row in orders.log.decode().iter().flat_map(|it| it.rows.iter()) {
            count = if row.head.place.is_retraction() { count.checked_sub(1).unwrap() } else { count + 1 };
        }
        prop_assert_eq!(count, orders.users.len());
    }
}

#[test]
fn spellings_of_a_number_are_one_key() {
    let users = [json!(7), json!(7.0), json!("7"), json!("007"), json!(70)];
    let mut log = TestLog::new("payments", users.map(|user| record(&payment(user, 0))));
    log.erase("7");
    assert_eq!(log.skipped(), [true, true, true, false, false]);
}

#[test]
fn record_without_a_time_is_erased() {
    check_erasure("payments", &[record(&json!({ "payer": "ann" }))], 1, |_| true);
}

#[test]
fn earlier_and_later_fields_both_count() {
    let records = [["ann", "bob"], ["bob", "ann"], ["bob", "bob"]]
        .map(|[payer, buyer]| record(&json!({ "payer": payer, "buyer": buyer, "ts": second(0).to_string() })));
    let mut log = TestLog::new("payments", records);
    log.erase("ann");
    assert_eq!(log.skipped(), [true, false, false]);
    let earlier = log.clone();
    let definitions = SHOP.replacen("user_id: payer", "user_id: buyer", 1);
    let mut experiment = compile(&definitions, "test", None, ControlIndex(0)).unwrap();
    experiment.adopt_erasures(&log.plan);
    log.activate(ControlChange::Definitions { definitions, start_offsets: OffsetVector::default() });
    for plan in [Arc::new(experiment), earlier.plan.with_erasures_of(&log.plan), log.plan] {
        assert_eq!(TestLog { plan, ..earlier.clone() }.skipped(), [true, true, false]);
    }
}

/// Trace X11.
#[test]
fn newest_definition_with_a_value_decides() {
    let payloads = [
        json!({ "payer": "ann" }),
        json!({ "payer": "ann", "buyer": "bob" }),
        json!({ "payer": "bob", "buyer": "ann", "uid": "" }),
        json!({ "buyer": "ann", "uid": "bob" }),
        json!({ "payer": "bob", "uid": "ann" }),
    ];
    for source in ["payments", "transfers", "orders"] {
        let mut log = TestLog::new(source, payloads.iter().map(record));
        log.erase("eve");
        log.redefine("user_id: payer", "user_id: buyer");
        log.redefine("user_id: buyer", "user_id: uid");
        let searching =
            log.plan.erasure_rules().searching(&[ErasureKey { join_key: "user_id".into(), value: "ann".into() }]);
        log.erase("ann");
        let at_erasure = Arc::clone(&log.plan);
        log.redefine("user_id: uid", "user_id: absent");
        for plan in [Arc::new(searching), at_erasure, Arc::clone(&log.plan)] {
            let rewritten = TestLog { plan, ..log.clone() }.rewritten();
            let are_erased = Vec::from_iter(rewritten.records.iter().map(|it| it.payload.is_none()));
            assert_eq!(are_erased, [true, false, true, false, true], "{source}");
        }
    }
}

#[test]
fn removed_field_is_read_only_after_an_erasure() {
    let mut log = TestLog::new("payments", ["ann", "bob"].map(|user| record(&payment(user, 0))));
    log.redefine("user_id: payer, ", "");
    assert!(
        log.plan.sources.iter().all(|it| it.past.keys.former_fields.is_empty() && it.past.keys.fallbacks.len() < 2)
    );
    // The loader of `orders` must delete the rows that its decoders will skip (trace X8).
    assert!(log.plan.sources.iter().all(|source| source.has_any_key(&["user_id".into()].into())));
    log.erase("ann");
    assert_eq!(log.skipped(), [true, false]);
}

#[test]
fn changed_key_of_a_lookup_has_its_own_fallback() {
    let mut payload = payment("bob", 0);
    payload["recipient"] = "ann".into();
    let mut log = TestLog::new("transfers", [record(&payload)]);
    log.redefine("recipient: recipient", "recipient: payee");
    log.erase("ann");
    assert_eq!(log.skipped(), [true]);
}

#[test]
fn imported_rows_are_erased_by_their_event_time() {
    let mut log = TestLog::new("payments", [99, 100].map(|at| record(&payment("ann", at))));
    log.erase("ann");
    log.partition = PartitionId::import(log.partition.source());
    assert_eq!(log.skipped(), [true, false]);
}

#[test]
fn records_of_files_are_erased_by_log_timestamp_or_else_event_time() {
    let mut log = TestLog::new("payments", []);
    log.erase("ann");
    Arc::make_mut(&mut log.plan).sources.iter_mut().for_each(|source| source.past.keys.log = None);
    let is_erased = |(log_timestamp, at): (Timestamp, i64)| {
        let record = record(&payment("ann", at));
        log.decoder().erasure_matcher().remains(&RawRecord { log_timestamp, ..placed(0, &record) }).is_some()
    };
    let times = [(second(99), 100), (second(100), 99), (Timestamp::MAX, 99), (Timestamp::MAX, 100)];
    assert_eq!(times.map(is_erased), [true, false, true, false]);
}

/// The lookups of a transfer whose recipient has this friend.
fn lookups(log: &TestLog, friend: &str) -> RecordLookups {
    let id = log.plan.sources.derived(log.partition.source()).unwrap().inputs[0].id;
    RecordLookups(vec![vec![LookupValue { id, mark: None, value: Value::Text(friend.into()) }]])
}

/// `ann` is in turn the payer, the recipient and the recipient's friend. The last record does not name her.
fn transfers() -> TestLog {
    let mut log = TestLog::new("transfers", []);
    for role in 0..4 {
        let [payer, recipient, friend] = [0, 1, 2].map(|at| if at == role { "ann" } else { "bob" });
        let mut payload = payment(payer, 0);
        payload["recipient"] = recipient.into();
        let mut record = record(&payload);
        record.add_header(RecordLookups::HEADER, lookups(&log, friend).encode());
        log.records.push(record);
    }
    log.erase("ann");
    log
}

/// Trace L16.
#[test]
fn derived_record_belongs_to_the_keys_of_its_lookups() {
    let log = transfers();
    assert_eq!(log.skipped(), [true, true, true, false]);
    assert!(!log.rewritten().mentions("ann"));
    let parent = TestLog { partition: log.plan.sources.root_partition(log.partition), ..log };
    assert_eq!(parent.skipped(), [true, false, false, false]);
}

#[test]
fn recorded_and_filled_lookups_both_count() {
    let log = transfers();
    let is_erased = |at: usize, filled: &[u8]| {
        let mut decoder = log.decoder();
        decoder.set_filled_lookups(Some(filled));
        decoder.record(&placed(0, &log.records[at]));
        decoder.erased().is_some()
    };
    assert!(is_erased(2, &lookups(&log, "bob").encode()));
    assert!(is_erased(3, &lookups(&log, "ann").encode()));
    assert!(is_erased(3, &[]));
    assert!(!is_erased(3, &RecordLookups::default().encode()));
}

#[test]
fn new_lookups_may_erase_an_event() {
    let log = transfers();
    let mut judge = log.decoder();
    let mut found = Vec::new();
    log.decoder().record_and_inspect(&placed(3, &log.records[3]), |event| {
        found.extend(
            ["ann", "bob"].map(|friend| judge.erasure_matcher().is_erased_with(event, lookups(&log, friend).of_row(0))),
        );
    });
    assert!(judge.erasure_matcher().erases_by_lookups());
    assert_eq!(found, [true, false]);
}

#[test]
fn replayed_record_has_no_lookups_of_the_one_before() {
    let mut log = transfers();
    log.records[3].add_header(RecordHeaders::REJECTED_OFFSET, "0");
    assert_eq!(log.skipped(), [true, true, true, false]);
}
