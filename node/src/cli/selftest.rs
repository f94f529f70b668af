//! `featuregrid selftest`: checks the object store (this file), TLS (`tls`) and a running cluster (`cluster`, with a
//! test record from `record`).

mod cluster;
mod record;
mod tls;

use std::process::ExitCode;
use std::time::Instant;

use clap::Subcommand;
use featuregrid_base::say;
use featuregrid_object_store::open::open;
use featuregrid_object_store::selftest::{RoundTally, SelftestSettings, run};
use serde_json::json;

use super::ReportFormat;
use super::store::StoreArguments;

/// `featuregrid selftest`
#[derive(Debug, Subcommand)]
pub(super) enum SelftestCommand {
    /// Check that all nodes of a running cluster return the same values.
    ///
    /// Also checks that the accounting of each node holds, no partition is halted, and each range has an owner.
    #[command(name = "grid")]
    Cluster(cluster::ClusterSelftestArguments),
    /// Check that an object store supports conditional writes.
    ///
    /// In each round, concurrent writers create the same object (If-None-Match), then replace the same version of it
    /// (If-Match); exactly one may succeed. A node runs a short form of this check when it starts. The test objects are
    /// removed.
    Store(StoreSelftestArguments),
    /// Check TLS with two nodes on this machine.
    ///
    /// Checks that clients with a wrong certificate are refused with the reason, and that certificates can be replaced
    /// while clients read. Also measures the CPU time of a read with and without TLS.
    Tls(tls::TlsSelftestArguments),
}

/// `featuregrid selftest store`
#[derive(Debug, clap::Args)]
pub(super) struct StoreSelftestArguments {
    #[command(flatten)]
    store: StoreArguments,
    /// Number of concurrent writers.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(2..=256))]
    writers: u32,
    /// Number of rounds for each of the two conditions.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rounds: u32,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) async fn perform(command: SelftestCommand) -> anyhow::Result<ExitCode> {
    match command {
        SelftestCommand::Cluster(arguments) => cluster::run(arguments).await,
        SelftestCommand::Store(arguments) => check_store(arguments).await,
        SelftestCommand::Tls(arguments) => tls::run(arguments).await,
    }
}

/// Exit code 0 only if every round had one winner.
async fn check_store(arguments: StoreSelftestArguments) -> anyhow::Result<ExitCode> {
    let StoreSelftestArguments { store, writers, rounds, report } = arguments;
    let store = open(&store.settings()?).await?;
    let begin = Instant::now();
    let found = run(&store, SelftestSettings { writers, rounds }).await?;
    let seconds = begin.elapsed().as_secs_f64();
    match report {
        ReportFormat::Text => {
            say!("absent: {}", as_text(found.absent));
            say!("etag: {}", as_text(found.etag));
        }
        ReportFormat::Json => say!(
            "{}",
            json!({
                "store": store.location(), "writers": writers, "rounds": rounds, "absent": as_json(found.absent),
                "etag": as_json(found.etag), "holds": found.hold(), "seconds": (seconds * 1000.0).round() / 1000.0,
            })
        ),
    }
    Ok(if found.hold() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// `winners_per_round=1 (1000/1000)`
fn as_text(tally: RoundTally) -> String {
    let RoundTally { rounds, held, mismatched: astray, fewest, most } = tally;
    let winners = if fewest == most { most.to_string() } else { format!("{fewest}..{most}") };
    let astray = if astray == 0 { String::new() } else { format!(" astray={astray}") };
    format!("winners_per_round={winners} ({held}/{rounds}){astray}")
}

fn as_json(tally: RoundTally) -> serde_json::Value {
    let RoundTally { rounds, held, mismatched: astray, fewest, most } = tally;
    json!({ "rounds": rounds, "held": held, "astray": astray, "winners_per_round": { "fewest": fewest, "most": most } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_shows_winners_per_round() {
        let tally = RoundTally { rounds: 10, held: 10, mismatched: 0, fewest: 1, most: 1 };
        assert_eq!(as_text(tally), "winners_per_round=1 (10/10)");
        assert_eq!(
            as_text(RoundTally { held: 7, mismatched: 1, most: 4, ..tally }),
            "winners_per_round=1..4 (7/10) astray=1"
        );
    }
}
