//! Tests that training sets reproduce served values in every file format, and that errors name their location.
use std::path::{Path, PathBuf};
use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::training::TrainingMode;
use featuregrid_archive::HistoryReader;
use featuregrid_files::input::TableNotation;
use featuregrid_object_store::settings::{StoreLocation, StoreSettings};
use featuregrid_protocol::definition;
use featuregrid_protocol::history::HistoryLink;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_server::history::{HistoryChain, HistoryFileBuilder};
use featuregrid_simulations::served;
use featuregrid_training::compare::compare;
use featuregrid_training::events::EventInput;
use featuregrid_training::report::TrainingReport;
use featuregrid_training::results::TrainingResults;
use featuregrid_training::spine::Spine;
use featuregrid_training::*;

const DEFINITIONS: &str = "project: p
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, amount: { path: amount, type: decimal(2) }, items: { path: items, type: int } }
    event_timestamp: ts
feature_views:
  spend:
    entity: user
    source: payments
    features:
      spend: { sum: amount, windows: [5m, lifetime] }
      units: { sum: items, window: lifetime }
      mean:  { mean: amount, window: 5m }
";

struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }
}

fn plan() -> Arc<Plan> {
    Arc::new(definition::compile(DEFINITIONS, "definitions", None, ControlIndex(0)).unwrap())
}

fn all(known: TrainingMode) -> TrainingOptions {
    TrainingOptions {
        known,
        order: None,
        registry: None,
        notation: TableNotation::default(),
        memory: usize::MAX,
        threads: 3,
    }
}

fn built(spine: &Path, events: &Path, known: TrainingMode) -> anyhow::Result<TrainingSet> {
    let plan = plan();
    let spine = Spine::read(spine, &plan, usize::MAX, &TableNotation::default())?;
    build(&plan, spine, &[EventInput::File(events.display().to_string())], all(known))
}

const EVENTS: &str = r#"{"user_id":"u1","amount":10,"ts":"2026-01-01T12:00:00Z","items":1}
{"user_id":"u2","amount":2.5,"ts":"2026-01-01T12:00:20Z"}
{"user_id":"u1","amount":1e400,"ts":"2026-01-01T12:00:30Z","items":2}
{"user_id":"u1","amount":0.25,"ts":"2026-01-01T11:59:50Z","items":4}
"#;
const SPINE: &str = r#"{"user_id":"u1","as_of":"2026-01-01T12:10:00Z","label":true}
{"user_id":"u1","as_of":"2026-01-01T12:00:00Z","label":false}
{"user_id":"u3","as_of":1767268860000}
"#;
const LINES: [&str; 3] = [
    r#"{"as_of":"2026-01-01T12:10:00Z","label":true,"user_id":"u1","features":{"spend_5m":0,"spend_lifetime":10.25,"units":7,"mean":null},"status":{"spend_5m":"PRESENT","spend_lifetime":"PRESENT","units":"PRESENT","mean":"NULL_VALUE"},"flags":{"spend_lifetime":["inexact_input"]}}"#,
    r#"{"as_of":"2026-01-01T12:00:00Z","label":false,"user_id":"u1","features":{"spend_5m":0.25,"spend_lifetime":0.25,"units":4,"mean":0.25},"status":{"spend_5m":"PRESENT","spend_lifetime":"PRESENT","units":"PRESENT","mean":"PRESENT"}}"#,
    r#"{"as_of":1767268860000,"label":null,"user_id":"u3","features":{"spend_5m":null,"spend_lifetime":null,"units":null,"mean":null},"status":{"spend_5m":"NOT_FOUND","spend_lifetime":"NOT_FOUND","units":"NOT_FOUND","mean":"NOT_FOUND"}}"#,
];

#[test]
fn rows_keep_their_order_and_their_columns() {
    let files = Files::new();
    let set = built(&files.write("spine.jsonl", SPINE), &files.write("events.jsonl", EVENTS), TrainingMode::AsHappened)
        .unwrap();
    output::write(&set, &files.path("out.jsonl")).unwrap();
    assert_eq!(files.text("out.jsonl").lines().collect::<Vec<_>>(), LINES);
    assert_eq!(compare(&set, &files.path("out.jsonl")).unwrap().differing, 0);
    let other = files.text("out.jsonl").replace("10.25", "10.5").replace(r#""units":4"#, r#""units":5"#);
    let found = compare(&set, &files.write("other.jsonl", &other)).unwrap();
    assert_eq!((found.compared, found.differing), (12, 2), "{:?}", found.shown);
}

#[test]
fn column_events_equal_payload_events() {
    let files = Files::new();
    let spine = files.write("spine.jsonl", &SPINE.replace("1767268860000", "\"2026-01-01T12:01:00Z\""));
    let want = built(&spine, &files.write("events.jsonl", EVENTS), TrainingMode::AsHappened).unwrap();
    // Written as a table, a spine in Parquet is the same spine; and a table of events is the same events.
    output::write(&want, &files.path("spine.parquet")).unwrap();
    let columns = EVENTS.replace("\"ts\"", "\"event_timestamp\"").replace("1e400", "\"1e400\"");
    let plan = plan();
    let columns =
        columns.lines().map(|line| line.replace('}', ",\"as_of\":\"2026-01-01T12:00:00Z\"}")).collect::<Vec<_>>();
    let columns =
        Spine::read(&files.write("columns.jsonl", &columns.join("\n")), &plan, usize::MAX, &TableNotation::default())
            .unwrap();
    let mut answers = TrainingResults::new(&plan, &columns);
    answers.arrange(0..plan.views.len());
    let table = TrainingSet { spine: columns, answers, report: TrainingReport::default(), threads: 2 };
    output::write(&table, &files.path("events.parquet")).unwrap();
    let got = built(&files.path("spine.parquet"), &files.path("events.parquet"), TrainingMode::AsHappened).unwrap();
    output::write(&want, &files.path("want.jsonl")).unwrap();
    assert_eq!(compare(&got, &files.path("want.jsonl")).unwrap().differing, 0);
    assert_eq!(got.report.counters, want.report.counters);
}

#[test]
fn training_reproduces_values_served_across_crashes() {
    let run = served::run(11).unwrap();
    let files = Files::new();
    featuregrid_lab::served::write(&run, files.0.path()).unwrap();
    for (known, name) in [(TrainingMode::AsKnown, "as-known.jsonl"), (TrainingMode::AsHappened, "as-happened.jsonl")] {
        let spine =
            || Spine::read(&files.path("spine.jsonl"), &run.plan, usize::MAX, &TableNotation::default()).unwrap();
        let events = [EventInput::File(files.path("events.parquet").display().to_string())];
        let whole = build(&run.plan, spine(), &events, all(known)).unwrap();
        let found = compare(&whole, &files.path(name)).unwrap();
        assert_eq!((whole.answers.rows(), found.differing), (run.reads.len(), 0), "{:?}", found.shown);
        assert!(found.compared > 50_000);
        // In less memory, the events go to disk.
        let held = spine().bytes() + TrainingResults::bytes(&run.plan, &whole.spine);
        let spilled =
            build(&run.plan, spine(), &events, TrainingOptions { memory: held + 1000, ..all(known) }).unwrap();
        assert!(spilled.report.spilled_bytes > 0 && whole.report.spilled_bytes == 0);
        assert_eq!(compare(&spilled, &files.path(name)).unwrap().differing, 0);
        let counts = |set: &TrainingSet| (set.report.counters.clone(), set.report.applied, set.report.duplicate);
        assert_eq!(counts(&spilled), counts(&whole));
        let too_large = format!(
            "{:#}",
            build(&run.plan, spine(), &events, TrainingOptions { memory: held, ..all(known) }).unwrap_err()
        );
        assert!(too_large.contains("spine.jsonl") && too_large.contains("--memory"), "{too_large}");
    }
}

#[test]
fn event_history_reproduces_served_values() {
    let run = served::run(12).unwrap();
    let files = Files::new();
    featuregrid_lab::served::write(&run, files.0.path()).unwrap();
    let place = StoreLocation::Folder(files.path("store"));
    let settings = StoreSettings { location: place, options: Default::default(), prices: None };
    let reader = || HistoryReader::open(&settings).unwrap();
    let empty = build(
        &run.plan,
        Spine::read(&files.path("spine.jsonl"), &run.plan, usize::MAX, &TableNotation::default()).unwrap(),
        &[EventInput::History(reader())],
        all(TrainingMode::AsKnown),
    );
    assert!(format!("{:#}", empty.unwrap_err()).contains("no event history of `payments`"));
    featuregrid_lab::served::write_history(&run, &reader()).unwrap();
    for (known, name) in [(TrainingMode::AsKnown, "as-known.jsonl"), (TrainingMode::AsHappened, "as-happened.jsonl")] {
        let spine = Spine::read(&files.path("spine.jsonl"), &run.plan, usize::MAX, &TableNotation::default()).unwrap();
        let set = build(&run.plan, spine, &[EventInput::History(reader())], all(known)).unwrap();
        let found = compare(&set, &files.path(name)).unwrap();
        assert_eq!(found.differing, 0, "{:?}", found.shown);
        assert!(found.compared > 50_000 && set.report.counters.late == 0);
    }
    let again = featuregrid_lab::served::write_history(&run, &reader()).unwrap_err().to_string();
    assert!(again.contains("already has an event history"), "{again}");
    // A missing file is detected.
    let names = reader().files("payments").unwrap();
    std::fs::remove_file(files.path("store/history").join(names[1].name.to_string())).unwrap();
    let spine = Spine::read(&files.path("spine.jsonl"), &run.plan, usize::MAX, &TableNotation::default()).unwrap();
    let gone = build(&run.plan, spine, &[EventInput::History(reader())], all(TrainingMode::AsHappened)).unwrap_err();
    assert!(format!("{gone:#}").contains(&format!("{} is gone", names[1].name)), "{gone:#}");
}

/// A query for day 9 skips the first days and still detects the duplicate event.
#[test]
fn days_that_cannot_count_are_not_read() {
    let text = DEFINITIONS.replace("    event_timestamp: ts\n", "    event_timestamp: ts\n    event_id: id\n");
    let windows =
        text.replace("windows: [5m, lifetime]", "windows: [5m, 24h]").replace("window: lifetime", "window: 1h");
    let compiled = |text: &str| Arc::new(definition::compile(text, "definitions", None, ControlIndex(0)).unwrap());
    let plan = compiled(&windows);
    let for_ever = compiled(&text);
    let files = Files::new();
    let place = StoreLocation::Folder(files.path("store"));
    let reader = || {
        HistoryReader::open(&StoreSettings { location: place.clone(), options: Default::default(), prices: None })
            .unwrap()
    };
    let partition = PartitionId(0);
    let day = |day: u64, seconds: i64| {
        Timestamp::parse(&format!("2026-01-0{day}T12:00:00Z")).unwrap() + Span::seconds(seconds)
    };
    // The id of the last event before the pause is known after it, because no event came that would end it.
    let events =
        [(day(1, 0), "a"), (day(2, 0), "b"), (day(3, 0), "c"), (day(9, 0), "c"), (day(9, 1), "d"), (day(9, 2), "a")];
    let history = reader();
    let (store, runtime) = history.store();
    let begin = HistoryLink { next: 0, max: Timestamp::MIN, logged: events[0].0, applied: Timestamp::MIN };
    let mut chain = runtime.block_on(HistoryChain::begin(Arc::clone(store), "payments", partition, begin)).unwrap();
    while chain.end().next < events.len() as u64 {
        let mut draft = HistoryFileBuilder::new(&plan, partition, chain.end(), usize::MAX).unwrap();
        for (offset, (at, id)) in (0..).zip(&events).skip(chain.end().next as usize) {
            let payload = format!(r#"{{"user_id":"u1","amount":1,"ts":"{at}","id":"{id}"}}"#);
            let record = RawRecord {
                offset,
                log_timestamp: *at,
                admit: false,
                payload: Some(payload.as_bytes()),
                ..RawRecord::default()
            };
            if !draft.record(&record, *at) {
                break;
            }
        }
        assert!(runtime.block_on(chain.append(draft.finish().unwrap())).unwrap());
    }
    let spine = files.write("spine.jsonl", &format!(r#"{{"user_id":"u1","as_of":"{}"}}"#, day(9, 60)));
    let build = |plan: &Arc<Plan>| {
        let spine = Spine::read(&spine, plan, usize::MAX, &TableNotation::default()).unwrap();
        build(plan, spine, &[EventInput::History(reader())], all(TrainingMode::AsHappened)).unwrap()
    };
    let spent = |set: &TrainingSet| set.answers.columns[0].value(0).to_string();
    let read = build(&plan);
    let whole = build(&for_ever);
    assert_eq!((spent(&read), spent(&whole)), ("2".to_owned(), "2".to_owned()));
    assert_eq!((read.report.counters.records, whole.report.counters.records), (4, 6), "the first days are not read");
}

#[test]
fn errors_name_file_row_and_column() {
    let files = Files::new();
    let events = files.write("events.jsonl", EVENTS);
    let error_text = |spine: &str, events: &Path, known| {
        built(&files.write("spine.jsonl", spine), events, known).map(|_| ()).unwrap_err().root_cause().to_string()
            + &format!(" {:#}", built(&files.path("spine.jsonl"), events, known).map(|_| ()).unwrap_err())
    };
    let assert_contains =
        |text: String, wanted: &[&str]| assert!(wanted.iter().all(|part| text.contains(part)), "{text}");
    let happened = |spine: &str| error_text(spine, &events, TrainingMode::AsHappened);
    assert_contains(happened(r#"{"user_id":"u1"}"#), &["add `as_of`"]);
    assert_contains(
        happened("{\"user_id\":\"u1\",\"as_of\":1}\n\n{\"user_id\":\"u1\",\"as_of\":\"noon\"}"),
        &["spine.jsonl:3", "as_of", "noon"],
    );
    assert_contains(happened(r#"{"user":"u1","as_of":1}"#), &["do not contain the join keys of a view", "user_id"]);

    assert_contains(happened(r#"{"user_id":true,"as_of":1}"#), &["spine.jsonl:1", "user_id", "strings or numbers"]);
    let known = |spine: &str| error_text(spine, &events, TrainingMode::AsKnown);
    assert_contains(known(r#"{"user_id":"u1","as_of":1}"#), &["events.jsonl:1", "applied_at"]);
    assert_contains(
        known(r#"{"user_id":"u1","as_of":1,"token":{"clicks":{"0":1}}}"#),
        &["spine.jsonl:1", "token", "clicks"],
    );
    assert_contains(
        known(r#"{"user_id":"u1","as_of":1,"token":{"payments":{"3":1}}}"#),
        &["partition 3 of `payments`", "no events of that partition"],
    );
    let log = files.write("log.jsonl", "{\"offset\":4,\"payload\":null}\n{\"offset\":4,\"payload\":null}");
    assert_contains(error_text(SPINE, &log, TrainingMode::AsHappened), &["log.jsonl:2", "offset 4"]);
    for (column, out) in [("mean", "out.parquet"), ("units__status", "out.parquet"), ("flags", "out.jsonl")] {
        let clash = files.write("clash.jsonl", &SPINE.replace("label", column));
        let clash = Spine::read(&clash, &plan(), usize::MAX, &TableNotation::default()).unwrap();
        let refused = output::check(&plan(), &clash, &files.path(out)).unwrap_err().to_string();
        assert_contains(refused, &["clash.jsonl", &format!("`{column}`"), out]);
    }
    assert_contains(
        error_text(SPINE, &files.write("events.parquet", "no"), TrainingMode::AsHappened),
        &["events.parquet"],
    );
}

/// Request values are parsed as their declared type; an invalid one is reported with its row.
#[test]
fn request_values_are_columns_of_the_spine() {
    let files = Files::new();
    let asked = "    request: { amount: decimal(2), country: text }
    derived:
      over: request.amount / spend_lifetime
      foreign: 1 - one_hot(request.country, 'DE')
";
    let text = format!("{DEFINITIONS}{asked}");
    let plan = Arc::new(definition::compile(&text, "definitions", None, ControlIndex(0)).unwrap());
    let events = files.write("events.jsonl", EVENTS);
    let build = |spine: &str| {
        let path = files.write("spine.jsonl", spine);
        build(
            &plan,
            Spine::read(&path, &plan, usize::MAX, &TableNotation::default())?,
            &[EventInput::File(events.display().to_string())],
            all(TrainingMode::AsHappened),
        )
    };
    let set = build(
        r#"{"user_id":"u2","as_of":"2026-01-01T12:01:00Z","amount":5.00,"country":"FR"}
{"user_id":"u2","as_of":"2026-01-01T12:01:00Z","amount":null,"country":"DE"}
{"user_id":"u9","as_of":"2026-01-01T12:01:00Z","amount":"1"}
"#,
    );
    let set = set.unwrap();
    let of = |name: &str| {
        let column = set.answers.columns.iter().find(|column| column.name == name).unwrap();
        (0..3).map(|row| column.value(row).to_string()).collect::<Vec<_>>()
    };
    assert_eq!(
        (of("over"), of("foreign")),
        (["2.0", "null", "null"].map(str::to_owned).to_vec(), ["1", "0", "1"].map(str::to_owned).to_vec(),)
    );
    let wrong = build("{\"user_id\":\"u2\",\"as_of\":1,\"amount\":true}\n").unwrap_err();
    assert!(format!("{wrong:#}").contains("spine.jsonl:1: request value `amount` of row 0 is true"), "{wrong:#}");
}
