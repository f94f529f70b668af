//! `featuregrid sim traffic`: prints the messages and the requests to the store of clusters of several sizes.

use serde_json::json;

use super::{Format, parse_ranges};
use crate::world::traffic::{TrafficCounts, TrafficSettings, measure};

/// The clusters and their load.
#[derive(Debug, clap::Args)]
pub struct TrafficArguments {
    /// Cluster sizes to simulate, with one run for each size.
    #[arg(long, value_delimiter = ',', default_value = "3,10,30,100")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=128))]
    nodes: Vec<u32>,
    /// Number of ranges, a power of two.
    #[arg(long, default_value_t = 256, value_parser = parse_ranges)]
    ranges: u32,
    /// Number of partitions.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=256))]
    partitions: u32,
    /// Events per second for each node.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    rate: u32,
    /// How long to apply the load, in simulated seconds.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=60))]
    seconds: u32,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: Format,
}

pub(super) fn run(arguments: &TrafficArguments) {
    let TrafficArguments { ref nodes, ranges, partitions, rate, seconds, report } = *arguments;
    let runs = nodes.iter().map(|&nodes| measure(TrafficSettings { nodes, ranges, partitions, rate, seconds }));
    if report == Format::Json {
        return println!("{}", json!({ "clusters": runs.collect::<Vec<_>>() }));
    }
    println!("nodes  for each                messages    frames       bytes  store reads  store writes");
    for run in runs {
        for (what, counts, digits) in
            [("idle node and second", run.idle, 1), ("busy node and second", run.busy, 1), ("event", run.per_event, 4)]
        {
            let TrafficCounts { messages, frames, bytes, store_reads: reads, store_writes: writes } = counts;
            print!("{:>5}  {what:<22}", run.nodes);
            println!("{messages:>10.digits$}{frames:>10.digits$}{bytes:>12.0}{reads:>13.digits$}{writes:>14.digits$}");
        }
    }
}
