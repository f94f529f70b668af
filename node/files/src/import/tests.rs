//! Prepares imports from small files, and divides them.

use std::path::PathBuf;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::local::LocalStore;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::import::{ImportChange, ImportId, SourceImport};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::{codec, definition};
use tempfile::TempDir;

use super::*;
use crate::event_files::{ImportBlock, ImportReader};
use crate::input::TableNotation;

const SOURCE: SourceId = SourceId(0);
const DEFINITIONS: &str = "
project: shop
entities: { user: { join_keys: [user] } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user: { path: user, type: text } }
    event_timestamp: ts
feature_views: { spend: { entity: user, source: payments, features: { n: { count: true, window: 1h } } } }";

fn plan() -> Plan {
    definition::compile(DEFINITIONS, "definitions", None, ControlIndex(0)).unwrap()
}

fn minute(number: i64) -> Timestamp {
    Timestamp::parse("2026-01-01T00:00:00Z").unwrap() + Span::seconds(60 * number)
}

fn events(minutes: &[i64]) -> String {
    minutes.iter().map(|&at| format!("{{\"user\": \"u1\", \"ts\": \"{}\"}}\n", minute(at))).collect()
}

fn interval(from: Timestamp, until: Timestamp) -> ImportOptions {
    ImportOptions {
        from,
        until,
        ends_with_files: false,
        is_until_stated: false,
        skip_invalid: false,
        memory: 1 << 20,
        registry: None,
        notation: TableNotation::default(),
    }
}

fn until(number: i64) -> ImportOptions {
    interval(Timestamp::MIN, minute(number))
}

/// A folder with the file `events.jsonl`.
fn folder(text: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("events.jsonl"), text).unwrap();
    folder
}

fn read(paths: Vec<PathBuf>, options: &ImportOptions) -> anyhow::Result<PreparedImport> {
    PreparedImport::read(&Arc::new(plan()), SOURCE, paths, options, |_| {})
}

fn prepare(text: &str, options: &ImportOptions) -> anyhow::Result<PreparedImport> {
    read(vec![folder(text).path().to_owned()], options)
}

fn times(import: &PreparedImport) -> Vec<Timestamp> {
    let plan = plan();
    let reader = ImportReader::new(&plan, SOURCE, &import.index.tables);
    ImportBlock::new(reader, PathBuf::new(), 0, &import.file(0).unwrap()).unwrap().times().collect()
}

#[track_caller]
fn assert_refused(result: anyhow::Result<PreparedImport>, part: &str) {
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains(part), "{error}");
}

#[test]
fn interval_has_its_start_and_lacks_its_end() {
    let import = prepare(&events(&[100, 9, 40, 10, 39, 99]), &interval(minute(10), minute(100))).unwrap();
    let wanted = ImportCounts {
        rows: 6,
        imported: 4,
        before_from: 1,
        after_until: 1,
        invalid: 0,
        last_hour: 2,
        oldest: Some(minute(10)),
        times: Some((minute(9), minute(100))),
    };
    assert_eq!(import.counts, wanted);
    assert_eq!(times(&import), [10, 39, 40, 99].map(minute));
    assert_eq!((import.index.rows(), import.index.newest()), (4, minute(99)));
    assert!(import.warnings.iter().any(|it| it.starts_with("2 rows are not between")), "{:?}", import.warnings);
}

#[test]
fn rows_after_a_whole_past_are_left_to_the_topic() {
    let import = prepare(&events(&[1, 2, 3]), &until(3)).unwrap();
    assert_eq!((import.counts.imported, import.counts.after_until), (2, 1));
    assert_eq!(import.warnings, [""; 0]);
}

#[test]
fn invalid_row_is_named_or_skipped() {
    for invalid in [r#"{"user": "u1", "ts": "soon"}"#, r#"{"user": "u1", "ts": "1970-01-02T00:00:00Z"}"#] {
        let text = format!("{}{invalid}\n{}", events(&[1]), events(&[2, 3]));
        assert_refused(prepare(&text, &until(9)), "events.jsonl:2");
        let import = prepare(&text, &ImportOptions { skip_invalid: true, ..until(9) }).unwrap();
        assert_eq!((import.counts.rows, import.counts.invalid), (4, 1));
        assert_eq!(times(&import), [1, 2, 3].map(minute));
    }
}

#[test]
fn import_without_rows_says_where_the_events_are() {
    let text = events(&[5, 6]);
    assert_refused(prepare(&text, &until(5)), &format!("because the oldest is at {}", minute(5)));
    let between = format!("the files have events from {} to {}", minute(5), minute(6));
    assert_refused(prepare(&text, &interval(minute(7), minute(8))), &between);
}

#[test]
fn file_that_is_named_twice_counts_once() {
    let folder = folder(&events(&[1]));
    let paths = ["", "events.jsonl", "./events.jsonl"].map(|name| folder.path().join(name));
    assert_eq!(read(paths.to_vec(), &until(9)).unwrap().counts.rows, 1);
}

#[tokio::test]
async fn cut_is_before_the_first_row_from_its_time_on() {
    let import = prepare(&events(&[1, 3, 3, 5]), &until(9)).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let store = LocalStore::open(folder.path()).unwrap();
    let index = codec::encode(&import.index).unwrap();
    let id = ImportId::of(&index);
    let key = |first_row| ObjectKey::Import("payments".to_owned(), id, first_row);
    put_file(&store, key(Some(0)), import.file(0).unwrap()).await.unwrap();
    put_file(&store, key(None), index).await.unwrap();
    let stored = SourceImport { id, until: minute(9), rows: 4, newest: minute(5), newest_missing: Timestamp::MIN };
    let mut plan = plan();
    plan.sources[0].past.import = Some(ImportChange::replacing_all(SOURCE, stored).apply(None));
    for (at, row, newest_before, oldest_after) in
        [(2, 1, 1, Some(3)), (3, 1, 1, Some(3)), (4, 3, 3, Some(5)), (6, 4, 5, None)]
    {
        let cut = StoredImport::cut(&store, &plan, SOURCE, minute(at)).await.unwrap();
        let wanted = (row, minute(newest_before), oldest_after.map(minute));
        assert_eq!((cut.row, cut.newest_before, cut.oldest_after), wanted, "minute {at}");
    }
}
