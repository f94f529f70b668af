//! `featuregrid selftest tls`: checks that TLS rejects invalid clients and accepts valid ones, and measures its CPU
//! cost. Uses generated certificates and local clusters.

use std::path::Path;
use std::time::{Duration, Instant};

use featuregrid_base::say;
use featuregrid_protocol::client::{Client, ClientTimeouts};
use featuregrid_server::disk::WorkFolder;
use featuregrid_server::tls::{NodeDialer, TlsContext, TlsSettings, probe_tls_failure};
use serde_json::json;
use tonic::transport::Endpoint;

use crate::bench::cluster::{cpu_per_read, read_request};
use crate::bench::formats::BenchFormat;
use crate::bench::topic::create_filled_topic;
use crate::certificates::{NODE, TestAuthority};
use crate::chaos::injector::FaultInjector;
use crate::load::workload::SimulatedWorkload;
use crate::outcome::CheckOutcome;
use crate::processes::local_cluster::LocalClusterSettings;
use crate::statistics::round;

/// Number of W1 events in the topic.
const EVENTS: u64 = 50_000;
/// The smallest cluster that has connections between nodes.
const NODES: usize = 2;
/// The minimum time to wait for a rejection. A request that times out does not count as rejected.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Duration of a rotation step; long enough for new connections to use the new files.
const STEP: Duration = Duration::from_secs(3);
/// Pause between reads during the rotation.
const PACE: Duration = Duration::from_millis(20);
/// A long hedging delay, so that few reads are hedged on a busy machine.
const HEDGE_AFTER: Duration = Duration::from_millis(250);
/// Reads per client before a new client connects.
const READS_PER_CLIENT: u64 = 25;

pub struct TlsSelftestSettings {
    pub brokers: String,
    /// Duration of each measurement.
    pub duration: Duration,
    /// Deadline of a read.
    pub deadline: Duration,
    /// Whether the reason of each refusal is printed. If not, unexpected reasons are logged.
    pub prints_refusals: bool,
}

/// Passes if every invalid client got the expected reason and no read failed.
pub async fn run(settings: TlsSelftestSettings) -> anyhow::Result<CheckOutcome> {
    let folder = WorkFolder::open(None)?;
    let tested = test(settings, folder.path()).await;
    folder.keep_on_error(tested)
}

async fn test(settings: TlsSelftestSettings, folder: &Path) -> anyhow::Result<CheckOutcome> {
    let TlsSelftestSettings { brokers, duration, deadline, prints_refusals } = settings;
    let timeouts = ClientTimeouts { deadline, hedge_after: HEDGE_AFTER };
    let definitions = SimulatedWorkload::Payments
        .definitions_for_topic(&create_filled_topic(&brokers, EVENTS, BenchFormat::Json).await?);
    let begin = async |name: &str, tls: Option<TlsSettings>| {
        let folder = &folder.join(name);
        let settings =
            LocalClusterSettings { folder, definitions: &definitions, brokers: &brokers, store: Vec::new(), tls };
        let injector = FaultInjector::start_cluster(settings, NODES).await?;
        anyhow::ensure!(injector.fenced == 0, "a node has lost its lease; test on a machine that is less busy");
        Ok(injector.cluster)
    };

    let cluster = begin("plain", None).await?;
    let plain = cpu_per_read(&cluster, &Client::connect(&cluster.addresses(), timeouts)?, duration).await?;
    drop(cluster);

    let ours = TestAuthority::new("ours")?;
    let others = TestAuthority::new("others")?;
    let certificates = folder.join("certificates");
    let valid = ours.issue_files(&certificates, &[&ours], NODE, false)?;
    let cluster = begin("tls", Some(valid.clone())).await?;
    let connect =
        || Ok(NodeDialer::new(Some(TlsContext::load(valid.clone())?)).client(&cluster.addresses(), timeouts)?);
    let tls = cpu_per_read(&cluster, &connect()?, duration).await?;

    let address = cluster.addresses().swap_remove(0);
    let invalid_clients = folder.join("strangers");
    let mut refused = 0;
    // The number of refusals that did not state the expected reason.
    let mut unnamed = 0;
    for (case, settings, expected_reason) in [
        (
            "trusts another authority",
            Some(ours.issue_files(&invalid_clients.join("a"), &[&others], NODE, false)?),
            "not signed by an authority in tls.ca",
        ),
        (
            "has a certificate of another authority",
            Some(others.issue_files(&invalid_clients.join("b"), &[&ours], NODE, false)?),
            "it does not trust the authority of our certificate",
        ),
        (
            "has an expired certificate",
            Some(ours.issue_files(&invalid_clients.join("c"), &[&ours], NODE, true)?),
            "our certificate has expired",
        ),
        (
            "has no certificate",
            Some(TlsSettings { identity: None, ..valid.clone() }),
            "it requires a client certificate",
        ),
        ("does not use TLS", None, "it requires TLS"),
    ] {
        let dial = NodeDialer::new(settings.map(TlsContext::load).transpose()?);
        let node = dial.connect_lazy(
            &Endpoint::from_shared(format!("http://{address}"))?.timeout(deadline.max(REJECTION_TIMEOUT)),
        );
        let reason = probe_tls_failure(&node).await.unwrap_or_else(|| "nothing".to_owned());
        refused += 1;
        unnamed += u32::from(!reason.contains(expected_reason));
        if prints_refusals {
            say!("a client that {case}: {reason}");
        } else if !reason.contains(expected_reason) {
            tracing::warn!(case, reason, "a client got an unexpected reason");
        }
    }

    let (reads, failed) = rotate(&certificates, &ours, &others, connect).await?;
    let report = json!({
        "workload": format!("{NODES} nodes, reads of 1 x 30 features"), "refused": refused, "unnamed": unnamed, "reads": reads,
        "failed_reads": failed, "read_cpu_us": { "plain": round(plain, 1), "tls": round(tls, 1) },
        "read_cpu_ratio": round(tls / plain, 2),
    });
    Ok(CheckOutcome { report, has_passed: unnamed == 0 && failed == 0 })
}

/// Rotates the certificate authority while clients connect and read: trust both, sign with the new one, trust only the
/// new one. Returns the numbers of all reads and of failed reads.
async fn rotate(
    folder: &Path,
    old: &TestAuthority,
    new: &TestAuthority,
    connect: impl Fn() -> anyhow::Result<Client>,
) -> anyhow::Result<(u64, u64)> {
    let steps: [(&TestAuthority, &[&TestAuthority]); 4] =
        [(old, &[old]), (old, &[old, new]), (new, &[old, new]), (new, &[new])];
    let mut reads = 0;
    let mut failed = 0;
    let mut client = connect()?;

    for (signer, trusted) in steps {
        signer.issue_files(folder, trusted, NODE, false)?;
        let begin = Instant::now();
        while begin.elapsed() < STEP {
            if reads % READS_PER_CLIENT == 0 {
                client = connect()?;
            }
            let reply = client.get_features(read_request(reads)).await;
            failed += u64::from(reply.is_err());
            reads += 1;
            tokio::time::sleep(PACE).await;
        }
    }
    Ok((reads, failed))
}
