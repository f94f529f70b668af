//! Benchmark of extracting the fields of W1 from JSON, compared with `serde_json` into a struct that has just those.

use std::hint::black_box;
use std::time::Instant;

use anyhow::{Context, ensure};
use featuregrid_actors::decode::JsonDecoder;
use featuregrid_protocol::plan::Plan;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use serde::Deserialize;

/// Few enough to stay in the CPU cache, as the records of one poll do.
const RECORDS: u64 = 1000;
const ROUNDS: usize = 1001;

/// Medians, in nanoseconds per record.
#[derive(Clone, Copy, Debug)]
pub struct DecodeBenchReport {
    pub bytes_per_record: usize,
    pub decoder: f64,
    pub fixed_struct: f64,
}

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

/// Runs both in turn over the same valid records.
pub fn decode(plan: &Plan) -> anyhow::Result<DecodeBenchReport> {
    let source = plan.sources.first().context("W1 has no source")?;
    let decoder = JsonDecoder::new(source.slots().map(|field| Some(field.path.as_slice())), source.reading);
    let records = W1Workload::new(W1Parameters { malformed: 0, ..W1Parameters::new(7, RECORDS) });
    let payloads: Vec<Vec<u8>> = records.filter_map(|record| record.payload).collect();
    let mut fields = Vec::new();
    let mut own = Vec::new();
    let mut peer = Vec::new();
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        for payload in &payloads {
            ensure!(decoder.decode(payload, &mut fields), "a record of W1 is refused");
            black_box(&fields);
        }
        own.push(begin.elapsed());
        let begin = Instant::now();
        for payload in &payloads {
            let PaymentEnvelope { metadata, payload } = serde_json::from_slice(payload)?;
            black_box((metadata.timestamp, payload.user_id, payload.event_type, payload.properties.amount));
        }
        peer.push(begin.elapsed());
    }
    let [decoder, fixed_struct] = [own, peer].map(|mut rounds| {
        rounds.sort_unstable();
        rounds[ROUNDS / 2].as_nanos() as f64 / payloads.len() as f64
    });
    let bytes_per_record = payloads.iter().map(Vec::len).sum::<usize>() / payloads.len();
    Ok(DecodeBenchReport { bytes_per_record, decoder, fixed_struct })
}
