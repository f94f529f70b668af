//! `featuregrid doctor`: checks the prerequisites of a node before it is started. Takes the flags of `serve` and leaves
//! no data behind.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::say;
use featuregrid_kafka::{KafkaCluster, check_topics, missing_topics};
use featuregrid_object_store::open::open;
use featuregrid_object_store::selftest;
use featuregrid_object_store::settings::StoreLocation;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use featuregrid_server::cluster::peers::ClusterSettings;
use featuregrid_server::config::NodeConfig;
use featuregrid_server::tls::TlsContext;
use rustix::process::{Resource, getrlimit};
use serde_json::json;

use super::output::{OutputFormat, table};
use super::serve;

/// With a lower limit, a node may run out of file descriptors for its connections and state files.
const FILES_MIN: u64 = 4096;
/// The store reports its time in whole seconds, so only a larger skew causes a warning.
const CLOCK_SKEW_MAX: Span = Span::seconds(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// `featuregrid doctor`
#[derive(Debug, clap::Args)]
pub(super) struct DoctorArguments {
    /// The same flags as `featuregrid serve`.
    #[command(flatten)]
    serve: serve::ServeArguments,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

/// The result of one check.
struct Finding {
    what: &'static str,
    verdict: Verdict,
    found: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Good,
    /// A node would start, but the operator should be warned.
    Doubtful,
    /// A node would not start, or would fail soon.
    Bad,
}

impl Verdict {
    fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Doubtful => "doubtful",
            Self::Bad => "BAD",
        }
    }
}

fn finding(what: &'static str, verdict: Verdict, found: impl Into<String>) -> Finding {
    Finding { what, verdict, found: found.into() }
}

/// Exit code 0 only if nothing is bad.
pub(super) async fn run(arguments: DoctorArguments) -> anyhow::Result<ExitCode> {
    let config = NodeConfig::of(&arguments.serve.effective()?)?;
    let (definitions, plan) = definitions(&config);
    let mut findings = vec![definitions, open_files()];
    findings.extend(certificates(&config));
    findings.extend(access(&config).await);
    findings.extend(kafka(&config, plan.as_ref()).await);
    findings.extend(bucket(&config).await);
    if let Some(grid) = &config.grid {
        findings.extend(nodes(grid).await);
    }

    match arguments.output {
        OutputFormat::Json => {
            for Finding { what, verdict, found } in &findings {
                say!("{}", json!({ "what": what, "verdict": verdict.name().to_lowercase(), "found": found }));
            }
        }
        OutputFormat::Table => {
            let row = |finding: &Finding| {
                vec![finding.verdict.name().to_owned(), finding.what.to_owned(), finding.found.replace('\n', "; ")]
            };
            table(&["", "what", "found"], &findings.iter().map(row).collect::<Vec<_>>());
        }
    }

    let passed = findings.iter().all(|finding| finding.verdict != Verdict::Bad);
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn definitions(config: &NodeConfig) -> (Finding, Option<Plan>) {
    const WHAT: &str = "definitions";
    let Some(input) = &config.definitions else {
        return (finding(WHAT, Verdict::Bad, "missing; set --definitions FILE"), None);
    };
    let files = match input.read() {
        Ok(files) => files,
        Err(error) => return (finding(WHAT, Verdict::Bad, format!("{error:#}")), None),
    };

    match files.plan() {
        // With --only, the files are one team's part of the definitions and may name objects of other teams.
        Err(errors) if input.is_only => {
            (finding(WHAT, Verdict::Doubtful, format!("not valid without the cluster's definitions: {errors}")), None)
        }
        Ok(plan) => {
            let found = format!("{} views, sources: {}", plan.views.len(), plan.sources.names());
            (finding(WHAT, Verdict::Good, found), Some(plan))
        }
        Err(error) => (finding(WHAT, Verdict::Bad, format!("{error:#}")), None),
    }
}

fn open_files() -> Finding {
    let most = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    if most >= FILES_MIN {
        return finding("open files", Verdict::Good, format!("the limit is {most}"));
    }
    let found = format!("the limit is {most}; raise it to {FILES_MIN} or more (ulimit -n, LimitNOFILE=)");
    finding("open files", Verdict::Doubtful, found)
}

/// Checks that the node's certificate, key and trust roots can be loaded.
fn certificates(config: &NodeConfig) -> Option<Finding> {
    const WHAT: &str = "certificates";
    Some(match TlsContext::of_node(config.tls.clone()?) {
        Ok(_) => finding(WHAT, Verdict::Good, "valid, and the key matches"),
        Err(error) => finding(WHAT, Verdict::Bad, error.to_string()),
    })
}

/// Checks the access file against the ports, and asks each issuer for its keys.
async fn access(config: &NodeConfig) -> Vec<Finding> {
    let Some(settings) = &config.access else { return Vec::new() };
    let issuers = match settings.probe().await {
        Ok(issuers) => issuers,
        Err(error) => return vec![finding("access", Verdict::Bad, format!("{error:#}"))],
    };

    let issuer_findings = issuers.into_iter().map(|(name, keys)| match keys {
        Ok(0) => finding("issuer", Verdict::Doubtful, format!("{name} has no signing key")),
        Ok(keys) => finding("issuer", Verdict::Good, format!("{name}, keys: {keys}")),
        Err(error) => finding("issuer", Verdict::Doubtful, format!("{name}: {error:#}")),
    });
    [finding("access", Verdict::Good, format!("{} is valid", settings.file.display()))]
        .into_iter()
        .chain(issuer_findings)
        .collect()
}

/// Checks the brokers and the topics of the definitions.
async fn kafka(config: &NodeConfig, plan: Option<&Plan>) -> Option<Finding> {
    const WHAT: &str = "Kafka";
    let brokers = config.brokers.as_ref()?;
    let Some(plan) = plan else {
        return Some(finding(WHAT, Verdict::Doubtful, "not checked, because the definitions name the topics"));
    };
    let cluster = match KafkaCluster::new(brokers, config.kafka_settings.clone()) {
        Ok(cluster) => cluster,
        Err(error) => return Some(finding(WHAT, Verdict::Bad, error.to_string())),
    };

    // Derived sources have no topic of their own, and a table that is loaded from files has an empty topic name.
    let sources = plan.sources.iter().filter(|source| !source.is_derived());
    let topics: Vec<String> = sources.map(|source| source.topic.clone()).filter(|topic| !topic.is_empty()).collect();
    let find_missing = {
        let cluster = cluster.clone();
        let topics = topics.clone();
        move || missing_topics(&cluster, &topics)
    };
    // Report unreachable brokers instead of waiting for them.
    let missing = match OutagePolicy::Fail.spawn_request(find_missing).await {
        Ok(missing) => missing,
        Err(error) => return Some(finding(WHAT, Verdict::Bad, format!("{error:#}"))),
    };
    if !missing.is_empty() {
        let found = format!("missing topics: {}; the node waits until they are created", missing.join(", "));
        return Some(finding(WHAT, Verdict::Doubtful, found));
    }

    // Logs warnings about risky topic settings, as at startup.
    if let Err(error) = check_topics(&cluster, plan).await {
        return Some(finding(WHAT, Verdict::Bad, error.to_string()));
    }
    Some(finding(WHAT, Verdict::Good, format!("{brokers} has {}", topics.join(", "))))
}

/// Checks that the store supports conditional writes, and compares its clock with the local one.
async fn bucket(config: &NodeConfig) -> Vec<Finding> {
    const WHAT: &str = "object store";
    let folder = config.data.clone().unwrap_or_default();
    let settings = config.store(&folder);
    // Do not touch a local folder: a running node may be using it.
    if !matches!(settings.location, StoreLocation::Bucket { .. }) {
        return Vec::new();
    }

    let begin = Instant::now();
    let store = match open(&settings).await {
        Ok(store) => store,
        Err(error) => return vec![finding(WHAT, Verdict::Bad, error.to_string())],
    };
    let writes = match selftest::check(&store).await {
        Ok(()) => {
            let found = format!(
                "{} supports conditional writes (checked in {} ms)",
                store.location(),
                begin.elapsed().as_millis()
            );
            finding(WHAT, Verdict::Good, found)
        }
        Err(error) => finding(WHAT, Verdict::Bad, error.to_string()),
    };

    let has_conditions = writes.verdict == Verdict::Good;
    let mut findings = vec![writes];
    if has_conditions {
        let faults = selftest::check_rare_requests(&*store).await.into_iter().filter_map(|(_, fault)| fault);
        findings.extend(faults.map(|fault| finding(WHAT, Verdict::Doubtful, format!("{}: {fault}", store.location()))));
    }

    // `ahead` is how far the store's clock is ahead of the local one, in microseconds.
    let clock = store.usage().clock_ahead.map(|ahead| {
        let seconds = ahead.0.unsigned_abs() as f64 / 1e6;
        if ahead.0.abs() <= CLOCK_SKEW_MAX.0 {
            return finding("clock", Verdict::Good, "within 2 s of the object store");
        }
        let side = if ahead.0 > 0 { "behind" } else { "ahead of" };
        let found =
            format!("{seconds:.0} s {side} the object store, so the evaluation time of reads is wrong; synchronize the clock with NTP");
        finding("clock", Verdict::Doubtful, found)
    });
    findings.extend(clock);
    findings
}

/// Checks that the seeds resolve and accept connections.
async fn nodes(grid: &ClusterSettings) -> Vec<Finding> {
    const WHAT: &str = "other nodes";
    let mut findings = Vec::new();
    for seed in &grid.seeds {
        let found = match tokio::net::lookup_host(seed).await {
            Err(error) => finding(WHAT, Verdict::Doubtful, format!("cannot resolve {seed}: {error}")),
            Ok(addresses) => {
                let addresses: Vec<_> = addresses.collect();
                let mut reachable = 0;
                for address in &addresses {
                    let connected =
                        tokio::time::timeout(CONNECT_TIMEOUT, tokio::net::TcpStream::connect(address)).await;
                    if matches!(connected, Ok(Ok(_))) {
                        reachable += 1;
                    }
                }
                let verdict = if reachable == 0 { Verdict::Doubtful } else { Verdict::Good };
                finding(WHAT, verdict, format!("{seed}: {reachable} of {} addresses answer", addresses.len()))
            }
        };
        findings.push(found);
    }

    if grid.seeds.is_empty() {
        findings.push(finding(WHAT, Verdict::Doubtful, "no seeds; only nodes with this one in their --seeds find it"));
    }
    findings
}
