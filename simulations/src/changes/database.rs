//! A table of orders, and the connector that writes its changes to a topic.

use std::collections::BTreeMap;

use featuregrid_protocol::time::Span;
use serde_json::{Value, json};

use crate::loaders::{RunContext, SimTopic, TopicRecord};

const ORDERS: u64 = 20;
/// So many that a customer often loses the last order.
pub(super) const CUSTOMERS: u64 = 6;
/// So few that orders share tiles.
pub(super) const SHOPS: u64 = 2;
const COLUMNS: [&str; 7] = ["customer", "shop", "status", "total", "points", "fee", "ts"];
/// The greatest ages of new times. A negative one is in the future, partly beyond `max_skew`.
const AGES_SECONDS: [i64; 8] = [-120, 5, 60, 600, 7200, 86_400, 40 * 86_400, 500 * 86_400];

#[derive(Clone)]
pub(super) enum OrderChange {
    Put(Value),
    /// By `delete_if`.
    Delete,
    Tombstone,
    Undecodable,
    /// A truncation record, which has no row key.
    Truncate,
}

pub(super) struct SentChange {
    pub(super) order: u64,
    pub(super) change: OrderChange,
    pub(super) record: TopicRecord,
}

pub(super) struct OrderDatabase {
    pub(super) rows: BTreeMap<u64, Value>,
    pub(super) topic: SimTopic,
    /// Also those that the topic has lost.
    pub(super) sent: Vec<SentChange>,
}

impl OrderDatabase {
    pub(super) fn new(topic: SimTopic) -> Self {
        Self { rows: BTreeMap::new(), topic, sent: Vec::new() }
    }

    /// Orders with high numbers change rarely.
    pub(super) fn change(&mut self, run: &mut RunContext) {
        let order = run.random.below(ORDERS).min(run.random.below(ORDERS));
        let change = match run.random.below(100) {
            0 => return self.send_snapshot(run),
            1..4 => return self.repeat_changes(run),
            4..12 => OrderChange::Delete,
            12..20 => OrderChange::Tombstone,
            20 => OrderChange::Truncate,
            // Compaction would take it for the last record, and the good one before it might never be seen.
            21..24 if !self.topic.is_compacted => OrderChange::Undecodable,
            _ => OrderChange::Put(self.next_row(order, run)),
        };
        self.send(order, change, run);
    }

    fn next_row(&self, order: u64, run: &mut RunContext) -> Value {
        let cell = |column| match self.rows.get(&order) {
            Some(old) if run.random.chance(650) => (column, old[column].clone()),
            _ => (column, draw(column, run)),
        };
        COLUMNS.into_iter().map(cell).collect()
    }

    fn send_snapshot(&mut self, run: &mut RunContext) {
        run.mark("database_snapshots");
        self.rows.clone().into_iter().for_each(|(order, row)| self.send(order, OrderChange::Put(row), run));
    }

    /// The connector restarts at an earlier position.
    fn repeat_changes(&mut self, run: &mut RunContext) {
        run.mark("repeats");
        let end = self.sent.len();
        for index in end.saturating_sub(run.random.between(1, 6) as usize)..end {
            self.send(self.sent[index].order, self.sent[index].change.clone(), run);
        }
    }

    fn send(&mut self, order: u64, change: OrderChange, run: &mut RunContext) {
        let key = if let OrderChange::Truncate = change { json!({}) } else { json!({ "id": order }) };
        let payload = match &change {
            OrderChange::Put(row) => {
                self.rows.insert(order, row.clone());
                Some(row.to_string())
            }
            OrderChange::Delete => {
                // The old columns must not count as a new row.
                let mut row = self.rows.remove(&order).unwrap_or_default();
                row["op"] = json!("d");
                Some(row.to_string())
            }
            OrderChange::Tombstone => self.rows.remove(&order).and(None),
            OrderChange::Undecodable => Some("{".to_owned()),
            OrderChange::Truncate => Some(json!({ "op": "t" }).to_string()),
        };
        run.report.events += 1;
        let record = self.topic.append(order, key.to_string(), payload, run).clone();
        self.sent.push(SentChange { order, change, record });
    }
}

fn draw(column: &str, RunContext { now, random, .. }: &mut RunContext) -> Value {
    match column {
        _ if random.chance(30) => Value::Null,
        _ if random.chance(if column == "fee" { 250 } else { 30 }) => json!({ "wrong": "type" }),
        "customer" => json!(random.below(CUSTOMERS)),
        "shop" => json!(random.below(SHOPS)),
        "status" => json!(random.pick(&["open", "open", "paid", "paid", "cancelled"])),
        "total" => json!(format!("{}.{:02}", random.between(-50, 500), random.below(100))),
        // They cancel in a tile, until those of one sign are retracted (trace U7).
        "points" if random.chance(500) => json!(random.pick(&[i64::MAX, -i64::MAX])),
        "points" if random.chance(100) => json!(u64::MAX),
        "ts" => {
            let most = Span::seconds(AGES_SECONDS[random.below(AGES_SECONDS.len() as u64) as usize]);
            let time = *now - Span(random.between(most.0.min(0), most.0.max(0)));
            json!(if random.chance(200) { time.floor(Span::seconds(60)) } else { time }.to_string())
        }
        _ => json!(random.between(-9, 9)),
    }
}
