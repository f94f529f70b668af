//! Benchmark of extracting fields from the JSON records of W1, the standard payments workload. The baseline is
//! `serde_json` with a struct that has only those fields.

use std::hint::black_box;
use std::time::Instant;

use anyhow::{Context, ensure};
use featuregrid_actors::decode::JsonDecoder;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::statistics::{median, round};

/// Few enough to stay in the CPU cache, as the records of one poll do.
const RECORDS: u64 = 1000;
const ROUNDS: usize = 1001;

#[derive(Deserialize)]
struct PaymentEnvelope<'a> {
    #[serde(borrow)]
    metadata: PaymentMetadata<'a>,
    payload: PaymentPayload<'a>,
}

#[derive(Deserialize)]
struct PaymentMetadata<'a> {
    timestamp: &'a str,
}

#[derive(Deserialize)]
struct PaymentPayload<'a> {
    user_id: &'a str,
    event_type: &'a str,
    properties: PaymentProperties,
}

#[derive(Deserialize)]
struct PaymentProperties {
    amount: f64,
}

/// Alternates between the decoder and the baseline on the same valid records, and reports the medians.
pub fn run() -> anyhow::Result<Value> {
    let plan = super::plan()?;
    let source = plan.sources.first().context("W1 has no source")?;
    let decoder = JsonDecoder::new(source.slots().map(|field| Some(field.path.as_slice())), source.reading);
    let records = W1Workload::new(W1Parameters { malformed: 0, ..W1Parameters::new(7, RECORDS) });
    let payloads: Vec<Vec<u8>> = records.filter_map(|record| record.payload).collect();

    let mut fields = Vec::new();
    let mut decoder_ns = Vec::new();
    let mut baseline_ns = Vec::new();
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        for payload in &payloads {
            ensure!(decoder.decode(payload, &mut fields), "a record of W1 is refused");
            black_box(&fields);
        }
        decoder_ns.push(begin.elapsed().as_nanos() as f64);

        let begin = Instant::now();
        for payload in &payloads {
            let PaymentEnvelope { metadata, payload } = serde_json::from_slice(payload)?;
            black_box((metadata.timestamp, payload.user_id, payload.event_type, payload.properties.amount));
        }
        baseline_ns.push(begin.elapsed().as_nanos() as f64);
    }

    let [value, limit] = [decoder_ns, baseline_ns].map(|rounds| median(rounds) / payloads.len() as f64);
    let bytes_per_record = payloads.iter().map(Vec::len).sum::<usize>() / payloads.len();
    Ok(json!({
        "workload": format!("four fields of W1's records of {bytes_per_record} bytes"),
        "value": round(value, 1),
        "unit": "ns/record",
        "limit": round(limit, 1),
        "ratio": round(value / limit, 2),
    }))
}
