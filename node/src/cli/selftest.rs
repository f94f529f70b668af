//! `featuregrid selftest`: the flags and the output of the checks of the object store, TLS and a running cluster.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Subcommand;
use featuregrid_base::say;
use featuregrid_lab::selftest::cluster;
use featuregrid_lab::selftest::tls::{self, TlsSelftestSettings};
use featuregrid_object_store::open::open;
use featuregrid_object_store::selftest::{RoundTally, SelftestSettings, check_rare_requests, run};
use featuregrid_object_store::settings::{BucketService, StoreLocation};
use serde_json::json;

use super::store::StoreArguments;
use super::variables::OwnerArguments;
use super::{ADDRESS, ReportFormat, duration, exit_code, millis};

/// `featuregrid selftest`
#[derive(Debug, Subcommand)]
pub(super) enum SelftestCommand {
    /// Check that all nodes of a running cluster return the same values.
    ///
    /// Also checks that each node's accounting balances, no partition is halted, and each range has an owner.
    #[command(name = "grid")]
    Cluster(ClusterSelftestArguments),
    /// Check that an object store supports conditional writes.
    ///
    /// In each round, concurrent writers create the same object (If-None-Match), then replace the same version of it
    /// (If-Match); exactly one may succeed. A node runs a short form of this check when it starts. Then an object
    /// above 16 MiB is written, and a deleted object must refuse If-Match. The test objects are removed.
    Store(StoreSelftestArguments),
    /// Check TLS with two nodes on this machine.
    ///
    /// Checks that clients with a wrong certificate are refused with the reason, and that certificates can be replaced
    /// while clients read. Also measures the CPU time of a read with and without TLS.
    Tls(TlsSelftestArguments),
}

/// `featuregrid selftest store`
#[derive(Debug, clap::Args)]
pub(super) struct StoreSelftestArguments {
    #[command(flatten)]
    store: StoreArguments,
    /// Number of concurrent writers.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(2..=256))]
    writers: u32,
    /// Number of rounds for each type of conditional write (create and replace) [default: 1000, or 30 for gs:// stores,
    /// where each round takes a second].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rounds: Option<u32>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

/// `featuregrid selftest grid`
#[derive(Debug, clap::Args)]
pub(super) struct ClusterSelftestArguments {
    /// Address of any node of the cluster.
    #[arg(long, default_value = ADDRESS)]
    address: String,
    /// Also append a record to this source and read it back from every node.
    ///
    /// Its entity is called `selftest`. Other consumers of the topic get the record too.
    #[arg(long, value_name = "SOURCE")]
    push: Option<String>,
    /// Also check that this file or folder matches the active definitions [env: FEATUREGRID_EXPECTED_DEFINITIONS].
    #[arg(long, value_name = "FILE")]
    definitions: Option<PathBuf>,
    #[command(flatten)]
    owner: OwnerArguments,
    /// How long to wait for a node that is starting.
    #[arg(long, value_parser = duration, default_value = "60s")]
    wait: Duration,
}

/// `featuregrid selftest tls`
#[derive(Debug, clap::Args)]
pub(super) struct TlsSelftestArguments {
    /// Kafka bootstrap servers.
    #[arg(long)]
    brokers: String,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Deadline for each read.
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "2s")]
    deadline: Duration,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) async fn perform(command: SelftestCommand) -> anyhow::Result<ExitCode> {
    match command {
        SelftestCommand::Cluster(ClusterSelftestArguments { address, push, definitions, owner, wait }) => {
            let definitions =
                definitions.or_else(|| std::env::var_os("FEATUREGRID_EXPECTED_DEFINITIONS").map(PathBuf::from));
            let files = definitions.map(|path| owner.input(vec![path]).read()).transpose()?;
            cluster::run(&address, push.as_deref(), files.as_ref(), wait).await.map(|()| ExitCode::SUCCESS)
        }
        SelftestCommand::Store(arguments) => check_store(arguments).await,
        SelftestCommand::Tls(arguments) => check_tls(arguments).await,
    }
}

async fn check_tls(
    TlsSelftestArguments { brokers, seconds, deadline, report }: TlsSelftestArguments,
) -> anyhow::Result<ExitCode> {
    let duration = Duration::from_secs(seconds);
    let outcome =
        tls::run(TlsSelftestSettings { brokers, duration, deadline, prints_refusals: report == ReportFormat::Text })
            .await?;

    let found = &outcome.report;
    match report {
        ReportFormat::Json => say!("{found}"),
        ReportFormat::Text => say!(
            "{} of {} reads failed while certificates were replaced; CPU of a read: {} us, without TLS {} us",
            found["failed_reads"],
            found["reads"],
            found["read_cpu_us"]["tls"],
            found["read_cpu_us"]["plain"]
        ),
    }
    Ok(exit_code(outcome.has_passed))
}

/// Exit code 0 only if every round had one winner, no read was stale, and the rare requests work.
async fn check_store(arguments: StoreSelftestArguments) -> anyhow::Result<ExitCode> {
    let StoreSelftestArguments { store, writers, rounds, report } = arguments;
    let settings = store.settings()?;
    let rounds = rounds.unwrap_or(match &settings.location {
        StoreLocation::Bucket { bucket, .. } if bucket.service == BucketService::Google => 30,
        _ => 1000,
    });
    let store = open(&settings).await?;
    let begin = Instant::now();
    let found = run(&store, SelftestSettings { writers, rounds }).await?;
    let rare_requests = check_rare_requests(&*store).await;
    let holds = found.hold() && rare_requests.iter().all(|(_, fault)| fault.is_none());
    let seconds = begin.elapsed().as_secs_f64();

    match report {
        ReportFormat::Text => {
            // `absent` tallies the races to create an object (If-None-Match), and `etag` those to replace one
            // (If-Match).
            say!("absent: {}", as_text(found.absent));
            say!("etag: {}", as_text(found.etag));
            if found.stale_reads > 0 {
                say!("stale reads: {}; the store must return what it has acknowledged", found.stale_reads);
            }
            for (request, fault) in &rare_requests {
                if let Some(fault) = fault {
                    say!("{}: {fault}", request.name());
                }
            }
        }
        ReportFormat::Json => {
            let mut json = json!({
                "store": store.location(), "writers": writers, "rounds": rounds, "absent": as_json(found.absent),
                "etag": as_json(found.etag), "stale_reads": found.stale_reads, "holds": holds,
                "seconds": (seconds * 1000.0).round() / 1000.0,
            });
            for (request, fault) in rare_requests {
                json[request.name()] = json!({ "holds": fault.is_none(), "fault": fault });
            }
            say!("{json}");
        }
    }
    Ok(exit_code(holds))
}

/// Formats a tally as, for example, `winners_per_round=1 (1000/1000)`.
///
/// - `held`: the rounds with exactly one winner, whose write was then read back.
/// - `mismatched`, printed as `astray`: the rounds in which the winner's write was not read back.
fn as_text(tally: RoundTally) -> String {
    let RoundTally { rounds, held, mismatched, fewest, most } = tally;
    let winners = if fewest == most { most.to_string() } else { format!("{fewest}..{most}") };
    let astray = match mismatched {
        0 => String::new(),
        astray => format!(" astray={astray}"),
    };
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
