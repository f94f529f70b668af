//! Runs the benchmarks that need no node, and returns their results as JSON. Those of memory are in [`memory`].

pub mod memory;

use std::sync::Arc;

use serde_json::{Value, json};

use super::history::{self, HistoryBenchReport};
use super::windows::{self, WindowBenchCase};
use super::{decode, fold, plan, round, sinks, training};

pub fn windows() -> anyhow::Result<Value> {
    let cases = windows::windows(1_000)?.into_iter().map(|WindowBenchCase { case, workload, value, limit }| {
        json!({
            "case": case,
            "workload": workload,
            "value": round(value, 1),
            "unit": WindowBenchCase::UNIT,
            "limit": round(limit, 1),
            "ratio": round(value / limit.max(f64::MIN_POSITIVE), 2),
        })
    });
    Ok(json!({ "cases": cases.collect::<Value>() }))
}

pub fn sinks(events: u64) -> anyhow::Result<Value> {
    let measured = sinks::sinks(events)?;
    Ok(json!({
        "workload": "W1 at 100 events per second of event time, one record for each",
        "unit": "cpu us/record", "records": measured.records, "features": measured.features,
        "value": round(measured.micros_per_record, 2), "limit": round(measured.micros_per_event, 2),
    }))
}

pub fn fold(keys: Vec<u64>, events: u64) -> anyhow::Result<Value> {
    let mut cases = Vec::new();
    for entities in keys {
        let measured = fold::fold(plan()?, entities, events);
        cases.push(json!({
            "workload": format!("W1's view, {entities} entities, uniform"),
            "keys": entities,
            "events": measured.events,
            "value": round(measured.ns_per_event, 1),
            "unit": "ns/event",
            "limit": round(measured.limit_ns_per_event, 1),
            "ratio": round(measured.ns_per_event / measured.limit_ns_per_event, 1),
        }));
    }
    Ok(json!({ "cases": cases }))
}

pub fn decode() -> anyhow::Result<Value> {
    let measured = decode::decode(&plan()?)?;
    Ok(json!({
        "workload": format!("four fields of W1's records of {} bytes", measured.bytes_per_record),
        "value": round(measured.decoder, 1),
        "unit": "ns/record",
        "limit": round(measured.fixed_struct, 1),
        "ratio": round(measured.decoder / measured.fixed_struct, 2),
    }))
}

pub fn training(events: u64, rows: u64) -> anyhow::Result<Value> {
    let mut cases = Vec::new();
    for (known, measured) in training::training(&Arc::new(plan()?), events, rows)? {
        let seconds = measured.whole.as_secs_f64();
        let value = events as f64 / seconds;
        let limit = events as f64 / measured.decoded.as_secs_f64();
        cases.push(json!({
            "workload": format!("W1's view from Parquet to Parquet, {events} events, {rows} rows, {known}"),
            "events": events,
            "rows": rows,
            "value": value.round(),
            "unit": "events/s of CPU",
            "rows_per_second": (rows as f64 / seconds).round(),
            "written_s": round(measured.written.as_secs_f64(), 2),
            "whole_s": round(seconds, 2),
            "wall_s": round(measured.wall.as_secs_f64(), 2),
            "limit": limit.round(),
            "ratio": round(limit / value, 1),
        }));
    }
    Ok(json!({ "cases": cases }))
}

pub fn history(events: u64) -> anyhow::Result<Value> {
    let HistoryBenchReport { write_time, decode_time: read, file_bytes, payload_bytes } =
        history::history(&Arc::new(plan()?), events)?;
    let each = |all: f64| round(all / events as f64, 3);
    Ok(json!({
        "workload": "W1 into Parquet files, one partition on one core",
        "events": events,
        "value": each(write_time.as_secs_f64() * 1e6),
        "unit": "cpu us/event",
        "limit": each(read.as_secs_f64() * 1e6),
        "ratio": round(write_time.as_secs_f64() / read.as_secs_f64().max(f64::MIN_POSITIVE), 2),
        "bytes_per_event": each(file_bytes as f64),
        "payload_bytes_per_event": each(payload_bytes as f64),
    }))
}
