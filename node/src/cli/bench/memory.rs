//! `featuregrid bench memory`: the memory of entities and of event ids.

use featuregrid_lab::bench::ids::{HORIZON, ids};
use featuregrid_lab::bench::memory::{MemoryBenchReport, memory};
use featuregrid_lab::bench::{plan, round, six_windows};
use featuregrid_protocol::time::Span;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::workload::zipf::ZipfSampler;
use serde_json::{Value, json};

use super::print;
use crate::cli::ReportFormat;

/// Design targets for the size of an entity with six windows.
const COUNT_AND_SUM_BYTES: usize = 1_700;
const FULL_BYTES: usize = 5_000;

/// `featuregrid bench memory`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct MemoryBenchArguments {
    /// Number of entities.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Measure the memory of this many event ids instead.
    ///
    /// The events belong to 100,000 entities and one day.
    #[arg(long, conflicts_with_all = ["keys", "events", "span", "zipf"])]
    ids: Option<u64>,
    /// Distribute events over entities by a Zipf law with this exponent.
    ///
    /// The k-th most active entity has 1 / k^ZIPF of the events of the first. Six windows from 1m to 30d are measured
    /// twice: with count and sum, and with five statistics.
    #[arg(long, value_parser = exponent)]
    zipf: Option<f64>,
    /// Number of events.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Time span of the events.
    #[arg(long, default_value = "30d", value_parser = span)]
    span: Span,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) fn span(text: &str) -> Result<Span, String> {
    Span::parse(text).map_err(|error| error.to_string())
}

fn exponent(text: &str) -> Result<f64, String> {
    let parsed = text.parse().ok().filter(|exponent: &f64| (0.0..=10.0).contains(exponent));
    parsed.ok_or_else(|| format!("`{text}` is not an exponent; write a number from 0 to 10, for example 1.0"))
}

pub(super) fn run(arguments: MemoryBenchArguments) -> anyhow::Result<()> {
    let report = arguments.report;
    let result = match (arguments.ids, arguments.zipf) {
        (Some(count), _) => measure_ids(count)?,
        (None, Some(exponent)) => measure_six_windows(&arguments, exponent)?,
        (None, None) => measure_w1(&arguments)?,
    };
    print(report, &result);
    Ok(())
}

fn measure_ids(count: u64) -> anyhow::Result<Value> {
    let measured = ids(count)?;
    Ok(json!({
        "workload": format!(
            "payments with ids over {} keys and a day, ids known for {HORIZON}, windows up to 1h", measured.entities
        ),
        "ids": count,
        "bytes_after_quarter": measured.bytes_after_quarter,
        "bytes_at_end": measured.bytes_at_end,
        "id_bytes_at_end": measured.id_bytes_at_end,
        "unit": "bytes",
        "growth_after_horizon": round(measured.growth(), 4),
        "limit": 0.05,
    }))
}

fn measure_w1(&MemoryBenchArguments { keys, events, span, .. }: &MemoryBenchArguments) -> anyhow::Result<Value> {
    let measured = memory(plan()?, keys, events, span, |event| event % keys, |_| {});
    Ok(json!({
        "workload": format!("W1's view, {keys} keys, {events} events over {span}"),
        "keys": measured.entities,
        "events": events,
        "bytes_per_entity": measured.bytes_per_entity,
        "bytes_per_entity_max": measured.bytes_per_entity_max,
        "reserved_bytes_per_entity": measured.reserved_bytes_per_entity,
        "unit": "bytes",
        "limit": 24_576,
    }))
}

fn measure_six_windows(
    &MemoryBenchArguments { keys, events, span, .. }: &MemoryBenchArguments,
    exponent: f64,
) -> anyhow::Result<Value> {
    let zipf = ZipfSampler::with_exponent(u32::try_from(keys).unwrap_or(u32::MAX), exponent);
    let mut cases = Vec::new();
    let mut measure = |case: &str, features: &[&str], limit: usize| -> anyhow::Result<MemoryBenchReport> {
        let mut random = RandomStream::new(2);
        let on_progress = |done: u64| eprintln!("{case}: {done} of {events} events");
        let measured =
            memory(six_windows::plan(features)?, keys, events, span, |_| zipf.draw(&mut random).into(), on_progress);
        let tiles = measured.tiles_per_entity.iter();
        cases.push(json!({
            "case": case,
            "workload": format!("{} over {}, {keys} keys with Zipf {exponent}, {events} events over {span}", features.join(", "), six_windows::WINDOWS),
            "value": measured.bytes_per_entity,
            "unit": "bytes",
            "limit": limit,
            "ratio": round(measured.bytes_per_entity as f64 / limit as f64, 2),
            "reserved_bytes_per_entity": measured.reserved_bytes_per_entity,
            "bytes_per_entity_max": measured.bytes_per_entity_max,
            "tiles_per_entity": tiles.map(|(hop, tiles)| (hop.to_string(), round(*tiles, 2).into())).collect::<serde_json::Map<_, _>>(),
            "raw_rows_per_entity": round(measured.raw_rows_per_entity, 2),
        }));
        Ok(measured)
    };
    let count_and_sum = measure("count and sum", six_windows::COUNT_AND_SUM, COUNT_AND_SUM_BYTES)?;
    let full = measure("full statistics", six_windows::FULL, FULL_BYTES)?;
    Ok(json!({
        "keys": full.entities,
        "events": events,
        "zipf": exponent,
        "span": span.to_string(),
        "count_and_sum_bytes_per_entity": count_and_sum.bytes_per_entity,
        "full_bytes_per_entity": full.bytes_per_entity,
        "cases": cases,
    }))
}
