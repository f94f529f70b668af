//! Benchmark of writing the event history (decode, validate, encode as Parquet), compared with decoding for serving.

use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_protocol::history::HistoryLink;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::limits::HISTORY_FILE_BYTES;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;
use featuregrid_server::history::HistoryFileBuilder;
use featuregrid_simulations::workload::GeneratedRecord;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use serde_json::{Value, json};

use crate::cpu;
use crate::statistics::round;

const PARTITION: PartitionId = PartitionId(0);

/// Decodes `events` records as a node does, then encodes the same records as history files.
pub fn run(events: u64) -> anyhow::Result<Value> {
    let plan = &Arc::new(super::plan()?);
    let produced: Vec<GeneratedRecord> =
        W1Workload::new(W1Parameters { partitions: 1, ..W1Parameters::new(7, events) }).collect();
    let records = || {
        let numbered = (0..).zip(&produced);
        numbered.map(|(offset, GeneratedRecord { log_timestamp, payload, .. })| RawRecord {
            offset,
            log_timestamp: *log_timestamp,
            admit: false,
            payload: payload.as_deref(),
            ..RawRecord::default()
        })
    };

    let begin = cpu::used();
    let mut decoder = RecordDecoder::new(Arc::clone(plan), PARTITION, PartitionPosition::start(0));
    for record in records() {
        decoder.record(&record);
        if decoder.is_full() {
            std::hint::black_box(decoder.cut());
        }
    }
    let decode_seconds = (cpu::used() - begin).as_secs_f64();

    let begin = cpu::used();
    let first = produced.first().map_or(Timestamp(0), |record| record.log_timestamp);
    let mut end = HistoryLink { next: 0, max: Timestamp::MIN, logged: first, applied: Timestamp::MIN };
    let mut file_bytes = 0;
    let mut rest = records().peekable();
    while rest.peek().is_some() {
        let mut builder = HistoryFileBuilder::new(plan, PARTITION, end, HISTORY_FILE_BYTES)?;
        while let Some(record) = rest.peek() {
            let has_room = builder.record(record, record.log_timestamp);
            // A record that the builder has not accepted goes into the next file.
            if builder.next() > record.offset {
                rest.next();
            }
            if !has_room {
                break;
            }
        }
        let file = builder.finish()?;
        end = file.contents.to;
        file_bytes += file.bytes.len();
    }
    let write_seconds = (cpu::used() - begin).as_secs_f64();

    let payload_bytes: usize = produced.iter().filter_map(|record| record.payload.as_ref()).map(Vec::len).sum();
    let per_event = |all: f64| round(all / events as f64, 3);
    Ok(json!({
        "workload": "W1 into Parquet files, one partition on one core",
        "events": events,
        "value": per_event(write_seconds * 1e6),
        "unit": "cpu us/event",
        "limit": per_event(decode_seconds * 1e6),
        "ratio": round(write_seconds / decode_seconds.max(f64::MIN_POSITIVE), 2),
        "bytes_per_event": per_event(file_bytes as f64),
        "payload_bytes_per_event": per_event(payload_bytes as f64),
    }))
}
