//! Benchmark of building a training set from Parquet to Parquet, compared with only decoding the events.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use arrow_array::{ArrayRef, Decimal128Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use featuregrid_actors::training::TrainingMode;
use featuregrid_files::input::TableNotation;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_server::disk::WorkFolder;
use featuregrid_server::machine::cores;
use featuregrid_simulations::random::RandomStream;
use featuregrid_training::events::EventInput;
use featuregrid_training::spine::Spine;
use featuregrid_training::{TrainingOptions, build, output};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};

use super::rows::{DISORDER, START};
use crate::cpu;
use crate::statistics::round;

const USERS: u64 = 100_000;
const PARTITIONS: u64 = 4;
const SPAN: Span = Span::seconds(48 * 3600);
/// Rows per batch in the generated files.
const BATCH: u64 = 65_536;
/// Delay until an event is visible.
const DELAY: Span = Span::millis(50);

/// Generates W1 events and a spine, and builds a training set both "as happened" and "as known".
///
/// # Errors
/// When a file cannot be written or read.
pub fn run(events: u64, rows: u64) -> anyhow::Result<Value> {
    let plan = &Arc::new(super::plan()?);
    let folder = WorkFolder::open(None)?;
    let path = |name: &str| folder.path().join(name);
    write_events(&path("events.parquet"), events)?;
    write_spine(&path("spine.parquet"), rows)?;

    // The baseline: events per CPU second when the file is only decoded.
    let ((), decode_seconds) = cpu_seconds(|| decode(&path("events.parquet")))?;
    let limit = events as f64 / decode_seconds;

    let case = |name: &str, known| -> anyhow::Result<Value> {
        let memory = usize::MAX;
        let inputs = [EventInput::File(path("events.parquet").display().to_string())];
        let notation = TableNotation::default();
        let options = TrainingOptions { known, order: None, registry: None, notation, memory, threads: cores() };

        let begin = Instant::now();
        let (set, build_seconds) = cpu_seconds(|| {
            build(plan, Spine::read(&path("spine.parquet"), plan, memory, &options.notation)?, &inputs, options)
        })?;
        let write_seconds = cpu_seconds(|| output::write(&set, &path("table.parquet")))?.1;

        let seconds = build_seconds + write_seconds;
        let value = events as f64 / seconds;
        Ok(json!({
            "workload": format!("W1's view from Parquet to Parquet, {events} events, {rows} rows, {name}"),
            "events": events,
            "rows": rows,
            "value": value.round(),
            "unit": "events/s of CPU",
            "rows_per_second": (rows as f64 / seconds).round(),
            "written_s": round(write_seconds, 2),
            "whole_s": round(seconds, 2),
            "wall_s": round(begin.elapsed().as_secs_f64(), 2),
            "limit": limit.round(),
            "ratio": round(limit / value, 1),
        }))
    };

    Ok(json!({ "cases": [case("as happened", TrainingMode::AsHappened)?, case("as known", TrainingMode::AsKnown)?] }))
}

/// Runs `work`, and returns its result with the CPU seconds that it used.
fn cpu_seconds<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, f64)> {
    let (result, used) = cpu::timed(work);
    Ok((result?, used.as_secs_f64()))
}

fn decode(path: &Path) -> anyhow::Result<()> {
    for batch in ParquetRecordBatchReaderBuilder::try_new(File::open(path)?)?.build()? {
        std::hint::black_box(batch?.num_rows());
    }
    Ok(())
}

/// Draws a user from a skewed distribution.
fn user(random: &mut RandomStream) -> u64 {
    let among = 1 + random.below(USERS);
    random.below(among)
}

fn timestamp_array(times: impl Iterator<Item = Timestamp>) -> ArrayRef {
    Arc::new(times.map(|at| Some(at.0)).collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
}

/// Writes a Parquet file of `count` rows. `batch(from, to)` generates the rows `from..to`.
fn write(
    path: &Path,
    count: u64,
    mut batch: impl FnMut(u64, u64) -> anyhow::Result<RecordBatch>,
) -> anyhow::Result<()> {
    let mut writer = ArrowWriter::try_new(File::create(path)?, batch(0, 0)?.schema(), None)?;
    for from in (0..count).step_by(BATCH as usize) {
        writer.write(&batch(from, (from + BATCH).min(count))?)?;
    }
    writer.close()?;
    Ok(())
}

fn write_events(path: &Path, events: u64) -> anyhow::Result<()> {
    const KINDS: [&str; 5] = ["purchase", "view", "view", "cart", "refund"];
    let mut random = RandomStream::new(3);
    let mut next = [0i64; PARTITIONS as usize];
    write(path, events, |from, to| {
        let clock =
            |event: u64| START + Span((i128::from(SPAN.0) * i128::from(event) / i128::from(events.max(1))) as i64);
        let users: Vec<u64> = (from..to).map(|_| user(&mut random)).collect();
        let mut offset = |user: &u64| {
            let next = &mut next[(user % PARTITIONS) as usize];
            *next += 1;
            *next - 1
        };
        let offsets = users.iter().map(&mut offset).collect::<Int64Array>();
        let times: Vec<Timestamp> =
            (from..to).map(|event| clock(event) - Span(random.between(0, DISORDER.0))).collect();
        let amounts = users.iter().map(|_| i128::from(random.between(1, 50_000))).collect::<Vec<_>>();
        let kinds = users.iter().map(|_| KINDS[random.below(5) as usize]);
        let partitions = users.iter().map(|user| (user % PARTITIONS) as i64).collect::<Int64Array>();

        let columns: [(&str, ArrayRef); 8] = [
            ("partition", Arc::new(partitions)),
            ("offset", Arc::new(offsets)),
            ("log_timestamp", timestamp_array((from..to).map(clock))),
            ("applied_at", timestamp_array((from..to).map(|event| clock(event) + DELAY))),
            ("event_timestamp", timestamp_array(times.into_iter())),
            ("user_id", Arc::new(StringArray::from_iter_values(users.iter().map(|user| format!("u{user}"))))),
            ("type", Arc::new(StringArray::from_iter_values(kinds))),
            ("amount", Arc::new(Decimal128Array::from(amounts).with_precision_and_scale(18, 2)?)),
        ];
        Ok(RecordBatch::try_from_iter(columns)?)
    })
}

fn write_spine(path: &Path, rows: u64) -> anyhow::Result<()> {
    let mut random = RandomStream::new(4);
    write(path, rows, |from, to| {
        let users = StringArray::from_iter_values((from..to).map(|_| format!("u{}", user(&mut random))));
        let as_of = timestamp_array(
            (from..to).map(|_| START + Span(random.between(0, SPAN.0))).collect::<Vec<_>>().into_iter(),
        );
        let labels = (from..to).map(|row| (row % 2) as i64).collect::<Int64Array>();
        let columns: [(&str, ArrayRef); 3] =
            [("user_id", Arc::new(users)), ("as_of", as_of), ("label", Arc::new(labels))];
        Ok(RecordBatch::try_from_iter(columns)?)
    })
}
