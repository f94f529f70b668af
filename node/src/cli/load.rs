//! `featuregrid load`: appends events and reads features at fixed rates, and reports the results.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::bail;
use featuregrid_base::say;
use featuregrid_kafka::{KafkaCluster, KafkaLog, KafkaSettings, SourceTopics};
use featuregrid_lab::demo::session::ENTITIES;
use featuregrid_lab::load;
use featuregrid_lab::load::{LoadSettings, definitions};
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_protocol::limits::READ_ENTITIES_MAX;
use featuregrid_protocol::time::Timestamp;
use featuregrid_server::client;

use super::output::{self, OutputFormat};
use super::produce::{ProduceWorkload, rate};
use super::{ADDRESS, INTERRUPTED, duration, millis, shutdown_signal};

/// `featuregrid load`
#[derive(Debug, clap::Args)]
pub(super) struct LoadArguments {
    /// Simulated workload.
    #[arg(value_enum, default_value = "payments")]
    what: ProduceWorkload,
    /// Addresses of some nodes; the client finds the others.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = ADDRESS)]
    addresses: Vec<String>,
    /// Kafka bootstrap servers.
    #[arg(long)]
    brokers: String,
    /// Setting of librdkafka; may be repeated.
    #[arg(long = "kafka-setting", value_name = "NAME=VALUE")]
    kafka_settings: Vec<String>,
    /// Records per second.
    #[arg(long, value_name = "R/s", value_parser = rate, default_value = "1000/s")]
    events: u64,
    /// Reads per second.
    #[arg(long, value_name = "R/s", value_parser = rate, default_value = "200/s")]
    reads: u64,
    /// Entities per read.
    #[arg(long, value_name = "N", default_value_t = ENTITIES as u64, value_parser = clap::value_parser!(u64).range(1..=READ_ENTITIES_MAX as u64))]
    entities: u64,
    /// Length of the test.
    ///
    /// Ctrl-C or SIGTERM ends it early, with its report and exit code 130; a second signal skips the report.
    #[arg(long = "for", value_name = "TIME", value_parser = duration, default_value = "60s")]
    lasts: Duration,
    /// Deadline of a read.
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "250ms")]
    deadline: Duration,
    /// Send a hedged request to a second node after this time.
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "50ms")]
    hedge_after: Duration,
    /// Monotonic reads: each client sends the token of its last reply as `at_least`.
    #[arg(long)]
    monotonic: bool,
    /// Compare replies with the reference implementation.
    ///
    /// Samples during the run at their own offsets, then the features of all entities. The topic must still hold all
    /// records that the cluster has read.
    #[arg(long)]
    verify: bool,
    /// Seed of records and reads.
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

pub(super) async fn run(arguments: LoadArguments) -> anyhow::Result<ExitCode> {
    let workload = arguments.what.workload();
    let dial = client::dial()?;
    let plan = Arc::clone(&definitions::fetch(&dial, &arguments.addresses).await?.latest().plan);
    if plan.view(workload.display().view).is_none() {
        bail!(
            "the cluster has no feature view `{}`; start it with the definitions of `featuregrid demo`",
            workload.display().view
        );
    }
    let settings = KafkaSettings::parse(arguments.kafka_settings.iter().map(String::as_str))?;
    let log = KafkaLog::new(&KafkaCluster::new(&arguments.brokers, settings)?, SourceTopics::of(&plan))?;
    let is_interrupted = Arc::new(AtomicBool::new(false));
    let settings = LoadSettings {
        drift_from: Timestamp::MAX,
        workload,
        addresses: arguments.addresses,
        events: arguments.events,
        reads: arguments.reads,
        entities: arguments.entities as usize,
        duration: arguments.lasts,
        monotonic: arguments.monotonic,
        dial,
        timeouts: ClientTimeouts { deadline: arguments.deadline, hedge_after: arguments.hedge_after },
        seed: arguments.seed,
        counts: Arc::default(),
        is_interrupted: Arc::clone(&is_interrupted),
    };
    let second_signal = async {
        shutdown_signal().await;
        is_interrupted.store(true, Ordering::Relaxed);
        shutdown_signal().await;
    };
    let (report, comparison) = tokio::select! {
        ended = load::run(settings, Arc::new(log), arguments.verify) => ended?,
        () = second_signal => return Ok(INTERRUPTED.into()),
    };
    for it in &comparison.mismatches {
        say!("{it}");
    }
    let passed = report.reads.failed == 0 && comparison.differing == 0;
    output::report(arguments.output, &serde_json::to_value(report)?);
    if is_interrupted.load(Ordering::Relaxed) {
        return Ok(INTERRUPTED.into());
    }
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
