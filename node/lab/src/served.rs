//! Exports a simulated run as input files and expected results for training sets.
//!
//! The spine lists the keys and times of the run's reads. The values "as known" are those that were served, while the
//! values "as happened" also include events that arrived after the read.

use std::collections::BTreeSet;
use std::fs::create_dir_all;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use arrow_array::{
    Array as _, ArrayRef, BinaryArray, BooleanArray, Int64Array, RecordBatch, TimestampMicrosecondArray,
};
use arrow_schema::{Field, Schema};
use featuregrid_actors::decode;
use featuregrid_archive::HistoryReader;
use featuregrid_base::convert::json::to_json;
use featuregrid_base::output_file;
use featuregrid_oracle::ReferenceRecord;
use featuregrid_protocol::history::HistoryLink;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use featuregrid_server::history::{HistoryChain, HistoryFileBuilder};
use featuregrid_simulations::served::{AppliedRecord, DEFINITIONS, ServedRead, ServedView, ServingRun};
use featuregrid_training::results::StatusAndFlags;
use featuregrid_training::spine::token_json;
use parquet::arrow::ArrowWriter;
use serde_json::value::RawValue;
use serde_json::{Map, Value as Json, json};

/// The records per history file. The number is small, so that a run produces several files.
const FILE_RECORDS: usize = 500;

/// Writes definitions, events, spine and the expected values (as known and as happened) into a folder.
pub fn write(run: &ServingRun, folder: &Path) -> anyhow::Result<()> {
    create_dir_all(folder).with_context(|| folder.display().to_string())?;
    lines(folder, "definitions.yaml", std::iter::once(DEFINITIONS.trim_end().to_owned()))?;
    lines(folder, "spine.jsonl", run.reads.iter().map(|query| spine(&run.plan, query).to_string()))?;
    lines(folder, "as-known.jsonl", run.reads.iter().map(|query| answer(&run.plan, &query.served)))?;
    lines(folder, "as-happened.jsonl", run.reads.iter().map(|query| answer(&run.plan, &query.happened)))?;
    let path = folder.join("events.parquet");
    events(&run.log, &path).with_context(|| path.display().to_string())
}

/// Writes the events as an event history.
///
/// # Errors
/// A write fails, or the store already has a history.
pub fn write_history(run: &ServingRun, history: &HistoryReader) -> anyhow::Result<()> {
    let (store, runtime) = history.store();
    let partitions: BTreeSet<PartitionId> = run.log.iter().map(|recorded| recorded.partition).collect();
    for partition in partitions {
        let source = run.plan.source(partition.source()).context("a partition has no source")?;
        let mut records = run.log.iter().filter(|recorded| recorded.partition == partition).peekable();
        let Some(first) = records.peek() else { continue };

        let begin =
            HistoryLink { next: 0, max: Timestamp::MIN, logged: first.record.log_timestamp, applied: Timestamp::MIN };
        let chain = HistoryChain::begin(Arc::clone(store), source.stored_name(), partition, begin);
        let mut chain = runtime.block_on(chain)?;
        runtime.block_on(chain.follow())?;
        if chain.end() != begin {
            bail!("{} already has an event history; choose an empty one", history.place());
        }

        while records.peek().is_some() {
            let mut file = HistoryFileBuilder::new(&run.plan, partition, chain.end(), usize::MAX)?;
            for _ in 0..FILE_RECORDS {
                let Some(AppliedRecord { record, applied_at, .. }) = records.peek() else { break };
                let ReferenceRecord { offset, log_timestamp, admit, ref payload } = *record;
                let record = decode::RawRecord {
                    offset,
                    log_timestamp,
                    admit,
                    payload: payload.as_deref(),
                    ..decode::RawRecord::default()
                };
                // The first record of a new day goes into the next file.
                let is_added = file.record(&record, *applied_at);
                if !is_added {
                    break;
                }
                records.next();
            }

            if !runtime.block_on(chain.append(file.finish()?))? {
                bail!("{}: another process writes there", history.place());
            }
        }
    }
    Ok(())
}

fn lines(folder: &Path, name: &str, lines: impl Iterator<Item = String>) -> anyhow::Result<()> {
    output_file::write(&folder.join(name), |file| {
        let mut out = BufWriter::new(file);
        for line in lines {
            writeln!(out, "{line}")?;
        }
        Ok(out.flush()?)
    })
}

fn spine(plan: &Plan, query: &ServedRead) -> Json {
    json!({
        "user_id": query.user, "card": query.card, "as_of": query.as_of.to_string(),
        "known_at": query.asked_at.to_string(), "token": token_json(plan, &query.token),
    })
}

/// Formats a row like `training-set`, but always with flags.
fn answer(plan: &Plan, views: &[ServedView]) -> String {
    let mut features = Vec::new();
    let mut status = Map::new();
    let mut flags = Map::new();
    for (plan, view) in plan.views.iter().zip(views) {
        for (result, reading) in plan.results().zip(&view.readings) {
            let value: Box<RawValue> = to_json(&reading.value);
            features.push(format!("{}:{}", json!(result), value.get()));
            status.insert(result.to_owned(), reading.status.name().into());
            let set: Vec<&str> = StatusAndFlags::of(reading, view.edge).flags().collect();
            if !set.is_empty() {
                flags.insert(result.to_owned(), set.into());
            }
        }
    }

    format!(
        r#"{{"features":{{{}}},"status":{},"flags":{}}}"#,
        features.join(","),
        Json::from(status),
        Json::from(flags)
    )
}

fn events(log: &[AppliedRecord], path: &Path) -> anyhow::Result<()> {
    let timestamps = |of: fn(&AppliedRecord) -> i64| -> ArrayRef {
        let micros = log.iter().map(|recorded| Some(of(recorded)));
        Arc::new(micros.collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
    };
    let ints = |of: fn(&AppliedRecord) -> i64| -> ArrayRef {
        Arc::new(log.iter().map(|recorded| Some(of(recorded))).collect::<Int64Array>())
    };
    let payload = log.iter().map(|recorded| recorded.record.payload.as_deref());
    let admit = log.iter().map(|recorded| Some(recorded.record.admit));
    let columns: [(&str, ArrayRef); 6] = [
        ("partition", ints(|recorded| recorded.partition.number().into())),
        ("offset", ints(|recorded| recorded.record.offset as i64)),
        ("log_timestamp", timestamps(|recorded| recorded.record.log_timestamp.0)),
        ("applied_at", timestamps(|recorded| recorded.applied_at.0)),
        ("admit", Arc::new(admit.collect::<BooleanArray>())),
        ("payload", Arc::new(payload.collect::<BinaryArray>())),
    ];

    let fields = columns.iter().map(|(name, array)| Field::new(*name, array.data_type().clone(), true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let batch = RecordBatch::try_new(Arc::clone(&schema), columns.into_iter().map(|(_, array)| array).collect())?;
    output_file::write(path, |file| {
        let mut writer = ArrowWriter::try_new(file, schema, None)?;
        writer.write(&batch)?;
        writer.close()?;
        Ok(())
    })
}
