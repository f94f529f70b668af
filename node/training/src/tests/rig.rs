//! The definitions of a shop, and a temporary folder for the input and output of its training sets.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use featuregrid_actors::training::TrainingMode;
use featuregrid_files::input::TableNotation;
use featuregrid_protocol::definition::compile;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use crate::events::EventInput;
use crate::spine::Spine;
use crate::{TrainingOptions, TrainingSet, build, output};

pub(super) const SHOP: &str = "
project: shop
entities: { user: { join_keys: [user_id] }, merchant: { join_keys: [merchant_id] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, merchant_id: { path: merchant_id, type: text }, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    event_id: id
    allowed_lateness: 1m
feature_views:
  users:
    entity: user
    source: payments
    features:
      spend: { sum: amount, window: 5m }
      orders: { count: true, window: lifetime }
  merchants:
    entity: merchant
    source: payments
    features:
      orders: { count: true, window: lifetime }
";

pub(super) struct TrainingRig {
    folder: TempDir,
    pub(super) plan: Arc<Plan>,
    pub(super) options: TrainingOptions,
}

impl TrainingRig {
    pub(super) fn new(known: TrainingMode) -> Self {
        Self::with_definitions(SHOP, known)
    }

    /// Starts with the events of the manual's example, whose second payment arrives 30 seconds after it happened.
    pub(super) fn with_definitions(definitions: &str, known: TrainingMode) -> Self {
        let rig = Self {
            folder: tempfile::tempdir().unwrap(),
            plan: Arc::new(compile(definitions, "shop.yaml", None, ControlIndex(0)).unwrap()),
            options: TrainingOptions {
                known,
                order: None,
                memory: usize::MAX,
                threads: 1,
                registry: None,
                notation: TableNotation::default(),
            },
        };
        rig.set_events(&[
            json!({"offset": 0, "applied_at": at("12:00:10"), "payload": payment("u1", 20, "12:00:10")}),
            json!({"offset": 1, "applied_at": at("12:00:50"), "payload": payment("u1", 5, "12:00:20")}),
        ]);
        rig
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        path
    }

    pub(super) fn set_events(&self, events: &[Json]) {
        self.write("events.jsonl", &json_lines(events));
    }

    pub(super) fn read_spine(&self, name: &str, text: &str) -> anyhow::Result<Spine> {
        Spine::read(&self.write(name, text), &self.plan, self.options.memory, &self.options.notation)
    }

    pub(super) fn spine(&self, rows: &[Json]) -> anyhow::Result<Spine> {
        self.read_spine("spine.jsonl", &json_lines(rows))
    }

    pub(super) fn build(&self, spine: Spine) -> anyhow::Result<TrainingSet> {
        build(&self.plan, spine, &self.inputs(), self.options.clone())
    }

    pub(super) fn inputs(&self) -> [EventInput; 1] {
        [EventInput::File(self.path("events.jsonl").display().to_string())]
    }

    pub(super) fn train(&self, rows: &[Json]) -> TrainingSet {
        self.build(self.spine(rows).unwrap()).unwrap()
    }

    /// Writes the training set to a text file, and returns the content.
    pub(super) fn output(&self, set: &TrainingSet, name: &str) -> String {
        output::write(set, &self.path(name)).unwrap();
        fs::read_to_string(self.path(name)).unwrap()
    }
}

fn json_lines(rows: &[Json]) -> String {
    rows.iter().map(|row| row.to_string() + "\n").collect()
}

/// Completes a time of day, such as `12:00:30`.
pub(super) fn at(time: &str) -> String {
    format!("2026-01-01T{time}Z")
}

/// A payment to the merchant `m1`. Equal arguments yield the same event id.
pub(super) fn payment(user: &str, amount: u64, time: &str) -> Json {
    let id = format!("{user} {amount} {time}");
    json!({"id": id, "user_id": user, "merchant_id": "m1", "amount": amount, "ts": at(time)})
}

pub(super) fn row(user: &str, time: &str) -> Json {
    json!({"user_id": user, "as_of": at(time)})
}

pub(super) fn values(set: &TrainingSet, result: &str) -> Vec<String> {
    let column = set.answers.columns.iter().find(|column| column.name == result).unwrap();
    (0..set.answers.rows()).map(|row| column.value(row).to_string()).collect()
}

/// The status names of a result, with an empty text for a row that has no status.
pub(super) fn statuses(set: &TrainingSet, result: &str) -> Vec<&'static str> {
    let column = set.answers.columns.iter().find(|column| column.name == result).unwrap();
    (0..set.answers.rows()).map(|row| column.mark(row).status().map_or("", |status| status.name())).collect()
}

#[track_caller]
pub(super) fn assert_refused<T>(outcome: anyhow::Result<T>, reason: &str) {
    let message = format!("{:#}", outcome.map(drop).unwrap_err());
    assert!(message.contains(reason), "{message}");
}
