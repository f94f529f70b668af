//! `featuregrid selftest tls`: checks that TLS rejects invalid clients and accepts valid ones, and measures its CPU
//! cost. Uses generated certificates and local clusters.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use featuregrid_lab::bench::round;
use featuregrid_lab::certificates::{NODE, TestAuthority};
use featuregrid_lab::demo::workload::SimulatedWorkload;
use featuregrid_lab::processes::grid::{LocalCluster, LocalClusterSettings};
use featuregrid_protocol::client::{Client, ClientTimeouts};
use featuregrid_server::disk::WorkFolder;
use featuregrid_server::tls::{NodeDialer, TlsContext, TlsSettings, probe_tls_failure};
use serde_json::{Value, json};
use tonic::transport::Endpoint;

use super::super::Report;
use super::super::bench::fill;
use super::super::bench::grid::{cpu_per_read, question};
use super::super::output::say;

/// Number of W1 events in the topic.
const EVENTS: u64 = 50_000;
/// The minimum for connections between nodes.
const NODES: usize = 2;
/// A request without a response within this time does not count as rejected.
const ANSWERS: Duration = Duration::from_secs(5);
/// Duration of a rotation step; long enough for new connections to use the new files.
const STEP: Duration = Duration::from_secs(3);
/// Pause between reads during the rotation.
const PACE: Duration = Duration::from_millis(20);
/// Generous timeouts, so that a busy machine is not mistaken for a rejection.
const PATIENCE: ClientTimeouts =
    ClientTimeouts { deadline: Duration::from_secs(2), hedge_after: Duration::from_millis(250) };
/// Reads per client before a new client connects.
const READS_OF_ONE: u64 = 25;

/// `featuregrid selftest tls`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Arguments {
    /// Kafka bootstrap servers.
    #[arg(long)]
    brokers: String,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: Report,
}

/// Exit code 0 only if every invalid client got the expected reason and no read failed.
pub(super) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let folder = WorkFolder::open(None)?;
    let tested = test(arguments, folder.path()).await;
    folder.keep_on_error(tested)
}

async fn test(arguments: Arguments, folder: &Path) -> anyhow::Result<ExitCode> {
    let Arguments { brokers, seconds, report } = arguments;
    let definitions = SimulatedWorkload::Payments.definitions_for_topic(&fill(&brokers, EVENTS).await?);
    let lasts = Duration::from_secs(seconds);
    let begin = async |name: &str, tls: Option<TlsSettings>| {
        let folder = &folder.join(name);
        let mut grid = LocalCluster::new(
            LocalClusterSettings { folder, definitions: &definitions, brokers: &brokers, store: Vec::new(), tls },
            NODES,
        )?;
        (1..=NODES).try_for_each(|node| grid.start(node))?;
        grid.settle().await?;
        anyhow::Ok(grid)
    };
    let grid = begin("plain", None).await?;
    let plain = cpu_per_read(&grid, &Client::connect(&grid.addresses(), PATIENCE)?, lasts).await?;
    drop(grid);

    let ours = TestAuthority::new("ours")?;
    let others = TestAuthority::new("others")?;
    let certificates = folder.join("certificates");
    let own = ours.issue_files(&certificates, &[&ours], NODE, false)?;
    let grid = begin("tls", Some(own.clone())).await?;
    let reader = || Ok(NodeDialer::new(Some(TlsContext::load(own.clone())?)).client(&grid.addresses(), PATIENCE)?);
    let tls = cpu_per_read(&grid, &reader()?, lasts).await?;

    let address = grid.addresses().swap_remove(0);
    let strangers = folder.join("strangers");
    let mut refused = 0;
    let mut unnamed = 0;
    for (who, settings, part) in [
        (
            "trusts another authority",
            Some(ours.issue_files(&strangers.join("a"), &[&others], NODE, false)?),
            "not signed by an authority in tls.ca",
        ),
        (
            "has a certificate of another authority",
            Some(others.issue_files(&strangers.join("b"), &[&ours], NODE, false)?),
            "it does not trust the authority of our certificate",
        ),
        (
            "has an expired certificate",
            Some(ours.issue_files(&strangers.join("c"), &[&ours], NODE, true)?),
            "our certificate has expired",
        ),
        ("has no certificate", Some(TlsSettings { identity: None, ..own.clone() }), "it requires a client certificate"),
        ("does not use TLS", None, "it requires TLS"),
    ] {
        let dial = NodeDialer::new(settings.map(TlsContext::load).transpose()?);
        let node = dial.connect_lazy(&Endpoint::from_shared(format!("http://{address}"))?.timeout(ANSWERS));
        let told = probe_tls_failure(&node).await.unwrap_or_else(|| "nothing".to_owned());
        (refused, unnamed) = (refused + 1, unnamed + u32::from(!told.contains(part)));
        if let Report::Text = report {
            say!("a client that {who}: {told}");
        }
    }
    let (reads, failed) = rotate(&certificates, [&ours, &others], reader).await?;
    let found = json!({
        "workload": format!("{NODES} nodes, reads of 1 x 30 features"), "refused": refused, "unnamed": unnamed, "reads": reads,
        "failed_reads": failed, "read_cpu_us": { "plain": round(plain, 1), "tls": round(tls, 1) },
        "read_cpu_ratio": round(tls / plain, 2),
    });
    tell(report, &found);
    Ok(if unnamed == 0 && failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn tell(report: Report, found: &Value) {
    match report {
        Report::Json => say!("{found}"),
        Report::Text => say!(
            "{} of {} reads failed while certificates were replaced; CPU of a read: {} us, without TLS {} us",
            found["failed_reads"],
            found["reads"],
            found["read_cpu_us"]["tls"],
            found["read_cpu_us"]["plain"]
        ),
    }
}

/// Rotates the certificate authority while clients connect and read: trust both, sign with the new one, trust only the
/// new one. Returns the numbers of all reads and of failed reads.
async fn rotate(
    folder: &Path,
    [old, new]: [&TestAuthority; 2],
    reader: impl Fn() -> anyhow::Result<Client>,
) -> anyhow::Result<(u64, u64)> {
    let steps: [(&TestAuthority, &[&TestAuthority]); 4] =
        [(old, &[old]), (old, &[old, new]), (new, &[old, new]), (new, &[new])];
    let mut reads = 0;
    let mut failed = 0;
    let mut client = reader()?;
    for (signed, believed) in steps {
        signed.issue_files(folder, believed, NODE, false)?;
        let begin = Instant::now();
        while begin.elapsed() < STEP {
            if reads % READS_OF_ONE == 0 {
                client = reader()?;
            }
            failed += u64::from(client.get_features(question(reads)).await.is_err());
            reads += 1;
            tokio::time::sleep(PACE).await;
        }
    }
    Ok((reads, failed))
}
