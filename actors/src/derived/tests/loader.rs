//! A loader between the log of the parent and a shard.

use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::next_plan;
use featuregrid_protocol::derived::LoaderCounts;
use featuregrid_protocol::erasure::{ErasureKey, ErasureSalt};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Incarnation, Nonce};
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::table_log::TableSegment;

use super::*;

struct LoadingNode {
    node: TestNode,
    loader: DerivedLoader,
    partition: PartitionId,
    segments: Vec<TableSegment>,
}

impl LoadingNode {
    fn new() -> Self {
        let node = TestNode::new(SHOP);
        let partition = partition(&node.plan, "enriched");
        let mut loader =
            DerivedLoader::new(Arc::new(ActivationHistory::new(Arc::clone(&node.plan))), partition.source());
        loader.start(partition, &SegmentHead::default(), 0);
        let mut shop = Self { node, loader, partition, segments: Vec::new() };
        shop.put_merchant("10:00:00", "m1", "food");
        shop.put_merchant("10:00:00", "m2", "travel");
        shop
    }

    fn put_merchant(&mut self, time: &str, id: &str, category: &str) {
        let payload = format!(r#"{{"id":"{id}","category":"{category}"}}"#);
        let row = TableRecord { payload: Some(payload.into_bytes()), ..TableRecord::default() };
        self.node.apply("merchants", &logged(&row, self.node.position("merchants").next, at(time)));
    }

    fn push(&mut self, arrival: &str, record: &TableRecord) {
        let record = logged(record, self.node.position("payments").next, at(arrival));
        self.node.apply("payments", &record);
        self.loader.record(self.partition, &record, MonotonicTime(at(arrival).0), |_| Err(())).unwrap();
    }

    fn pay(&mut self, time: &str, merchant: &str, amount: i64) {
        self.push(time, &payment(at(time), merchant, amount));
    }

    /// Returns the offsets that it has copied.
    fn load(&mut self, now: &str) -> Vec<Offset> {
        while let Some(batch) = self.loader.due_reads(MonotonicTime(at(now).0), at(now)).pop() {
            // Each of these views has one result.
            let answers = batch.reads.iter().map(|read| {
                let as_of = read.as_of(&self.node.plan, &self.node.plan.views[batch.selection.view], at(now));
                self.node.shard.read(batch.selection.view, &read.key, as_of).unwrap()
            });
            self.loader.accept(&batch, answers);
        }
        let Some(segment) = self.loader.take_segment(self.partition, u64::MAX, at(now)) else { return Vec::new() };
        for (place, record) in segment.records_from(0) {
            self.node.apply("enriched", &logged(record, place.offset, place.log_timestamp));
        }
        let offsets = segment.places.iter().map(|place| place.offset).collect();
        self.segments.push(segment);
        offsets
    }

    fn head(&self) -> SegmentHead {
        self.segments.last().unwrap().head.clone()
    }

    fn values(&self, input: usize) -> Vec<(Value, Option<LookupMark>)> {
        let records = self.segments.iter().flat_map(|segment| &segment.records);
        let headers = records.map(|record| RawRecord::from(record).headers.last(RecordLookups::HEADER).unwrap());
        let values = headers.map(|header| RecordLookups::decode(header).unwrap().of_row(0)[input].clone());
        values.map(|found| (found.value, found.mark)).collect()
    }

    /// The value, and whether it has a flag.
    fn read(&mut self, view: &str, key: &str, result: &str) -> (Value, bool) {
        let reading = self.node.read(view, key, result, at("13:00:00"));
        (reading.value, reading.inexact_input)
    }
}

/// Five payments, of which one is late and one precedes its merchant. `load` follows all but the first.
fn example(load: impl Fn(&mut LoadingNode, &str)) -> LoadingNode {
    let mut shop = LoadingNode::new();
    shop.pay("12:00:00", "m1", 10);
    shop.load("12:00:00");
    shop.pay("12:02:00", "m2", 20);
    load(&mut shop, "12:02:00");
    shop.put_merchant("12:05:00", "m2", "food");
    shop.pay("12:10:00", "m2", 15);
    load(&mut shop, "12:10:00");
    shop.push("12:15:00", &payment(at("11:00:00"), "m1", 99));
    load(&mut shop, "12:15:00");
    shop.pay("12:20:00", "m3", 55);
    load(&mut shop, "12:20:00");
    shop.put_merchant("12:20:01", "m3", "toys");
    shop.load("13:00:00");
    assert_eq!(shop.values(MERCHANT), ["food", "travel", "food", "toys"].map(|category| (text(category), None)));
    for (category, total) in [("food", 25), ("travel", 20), ("toys", 55)] {
        assert_eq!(shop.read("by_category", category, "total"), (Value::Int(total), false));
    }
    shop
}

#[test]
fn each_event_gets_the_values_of_its_time() {
    let mut shop = example(|shop, now| _ = shop.load(now));
    let means = [Value::Null, Value::Float(10.0), Value::Float(15.0), Value::Float(15.0)];
    assert_eq!(shop.values(BEFORE), means.map(|mean| (mean, None)));
    assert_eq!(shop.read("by_user", "u", "above"), (Value::Int(2), false));
    assert_eq!(
        shop.head().derived().unwrap().counts,
        LoaderCounts { copied: 4, refused: 1, missed: 1, ..LoaderCounts::default() }
    );
}

#[test]
fn event_that_is_dated_ahead_waits_for_the_rows_of_its_time_or_is_marked() {
    for (time, expected) in [("12:00:02", (text("toys"), None)), ("12:00:30", (text("food"), Some(LookupMark::Later)))]
    {
        let mut shop = LoadingNode::new();
        shop.push("12:00:00", &payment(at(time), "m1", 10));
        shop.load("12:00:00");
        shop.put_merchant("12:00:01", "m1", "toys");
        shop.load("12:00:03");
        assert_eq!(shop.values(MERCHANT), [expected]);
    }
}

#[test]
fn after_an_outage_older_events_get_present_values_with_a_mark() {
    let mut shop = example(|_, _| {});
    let later = (Value::Float(25.0), Some(LookupMark::Later));
    assert_eq!(shop.values(BEFORE), [(Value::Null, None), later.clone(), later, (Value::Float(15.0), None)]);
    assert_eq!(shop.read("by_user", "u", "above"), (Value::Int(1), true));
    let cursor = shop.head().derived().unwrap().clone();
    assert_eq!(cursor.counts, LoaderCounts { copied: 4, refused: 1, missed: 1, later: 2, ..LoaderCounts::default() });
    assert_eq!(cursor.marked_until, [(input_id(&shop.node.plan, "enriched", BEFORE), 3)].into());
}

#[test]
fn misses_hold_back_later_records_and_their_delays_do_not_add_up() {
    let mut shop = LoadingNode::new();
    ["m1", "m8", "m1", "m9"].into_iter().for_each(|merchant| shop.pay("12:00:00", merchant, 1));
    assert_eq!(shop.load("12:00:00"), [0]);
    assert!(shop.load("12:00:01.999").is_empty());
    assert_eq!(shop.load("12:00:02"), [1, 2, 3]);
}

#[test]
fn a_cursor_has_nothing_of_the_records_that_still_wait() {
    let mut shop = LoadingNode::new();
    shop.pay("12:00:00", "m1", 1);
    shop.pay("12:00:01", "m9", 1);
    shop.push("12:00:01", &payment(at("11:00:00"), "m1", 1));
    shop.load("12:00:01");
    let head = shop.head();
    let cursor = head.derived().unwrap();
    assert_eq!((head.end, cursor.max, cursor.counts.refused), (1, at("12:00:00"), 0));
}

/// Trace L4.
#[test]
fn a_producer_cannot_choose_its_lookups() {
    let mut shop = LoadingNode::new();
    let chosen = LookupValue { id: input_id(&shop.node.plan, "enriched", MERCHANT), mark: None, value: text("toys") };
    let mut record = payment(at("12:00:00"), "m1", 1);
    record.add_header(RecordLookups::HEADER, RecordLookups(vec![vec![chosen]]).encode());
    record.add_header("trace", "7");
    shop.push("12:00:00", &record);
    shop.load("12:00:00");
    let names: Vec<_> = shop.segments[0].records[0].headers.iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["trace", RecordLookups::HEADER]);
    assert_eq!(shop.values(MERCHANT), [(text("food"), None)]);
}

/// Traces L5 and L16.
#[test]
fn loader_that_is_behind_an_erasure_copies_only_remains() {
    let mut shop = LoadingNode::new();
    let served = &shop.node.plan;
    let keys = [ErasureKey { join_key: "merchant_id".into(), value: "m1".into() }];
    let request = Box::new(served.erasures.request(&keys, ErasureSalt::default(), at("12:01:00")));
    let change = ControlChange::Erase { definitions: SHOP.into(), request };
    let entry = ControlEntry { index: ControlIndex(1), change, coordinator: Incarnation::default(), nonce: Nonce(0) };
    let point = served
        .derivations()
        .aligned(&ActivationPoint::start(OffsetVector([(partition(served, "payments"), 2)].into())));
    let erasing = next_plan(Some(served), &entry, FormatLevel::NEWEST, &point).unwrap();
    let mut history = ActivationHistory::new(Arc::clone(served));
    history.activate(entry.index, point.offsets, Arc::new(erasing));
    shop.loader = DerivedLoader::new(Arc::new(history), shop.partition.source());
    shop.loader.start(shop.partition, &SegmentHead::default(), 0);
    ["m1", "m2", "m1"].into_iter().for_each(|merchant| shop.pay("12:00:00", merchant, 10));
    assert_eq!(shop.load("13:00:00"), [0, 1, 2]);
    let records = &shop.segments[0].records;
    assert_eq!(Vec::from_iter(records.iter().map(|it| RawRecord::from(it).is_erased())), [true, false, false]);
    assert_eq!(records[0].headers.len(), 1);
}
