//! `featuregrid load`: appends events and reads features at fixed rates, and reports the results.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use featuregrid_kafka::{KafkaCluster, KafkaLog, KafkaSettings, SourceTopics};
use featuregrid_lab::load::definitions;
use featuregrid_lab::load::run::{LoadSettings, LoadTest};
use featuregrid_lab::load::session::ENTITIES;
use featuregrid_lab::load::workload::SimulatedWorkload;
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::READ_ENTITIES_MAX;
use featuregrid_protocol::time::Timestamp;
use featuregrid_server::client;
use tokio::sync::SetOnce;

use super::output::{self, OutputFormat};
use super::produce::rate;
use super::{ADDRESS, INTERRUPTED, duration, exit_code, millis, shutdown_signal};

/// `featuregrid load`
#[derive(Debug, clap::Args)]
pub(super) struct LoadArguments {
    /// Simulated workload.
    #[arg(value_enum, default_value = "payments")]
    what: SimulatedWorkload,
    /// Addresses of one or more nodes; the client discovers the rest.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = ADDRESS)]
    addresses: Vec<String>,
    /// Kafka bootstrap servers.
    #[arg(long)]
    brokers: String,
    /// A librdkafka setting; may be repeated.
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
    /// Deadline for each read.
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "250ms")]
    deadline: Duration,
    /// If a read has not been answered after this time, also send it to a second node (a hedged request).
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "50ms")]
    hedge_after: Duration,
    /// Make reads monotonic, so that a client never sees older state than before. Each client passes the token from its
    /// previous reply as `at_least`.
    #[arg(long)]
    monotonic: bool,
    /// Compare replies with the reference implementation.
    ///
    /// Checks sampled replies during the run, each at its own offsets, and then the features of all entities. The topic
    /// must still hold all records that the cluster has read.
    #[arg(long)]
    verify: bool,
    /// Random seed for records and reads.
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

pub(super) async fn run(arguments: LoadArguments) -> anyhow::Result<ExitCode> {
    let workload = arguments.what;
    let dial = client::dial()?;
    let plan = Arc::clone(&definitions::fetch(&dial, &arguments.addresses).await?.latest().plan);

    let Some(view) = plan.view(workload.display().view) else {
        bail!(
            "the cluster has no feature view `{}`; start it with the definitions of `featuregrid demo`",
            workload.display().view
        );
    };
    // The events go to the topic that feeds this view, or else to the first source that has a topic of its own.
    let has_topic = |source: &SourceId| !plan.sources.has_segments(*source);
    let followed = plan.sources.followed().map(|(source, _)| source);
    let Some(source) = std::iter::once(plan.sources.root_source(view.source)).chain(followed).find(has_topic) else {
        bail!("the cluster has no event source; start it with the definitions of `featuregrid demo`");
    };
    if arguments.verify
        && let Some(derived) = plan.sources.iter().find(|source| source.is_derived())
    {
        bail!(
            "--verify cannot check a cluster with the derived source `{}`; leave it out, or use `featuregrid chaos`",
            derived.name
        );
    }

    let kafka_settings = KafkaSettings::parse(arguments.kafka_settings.iter().map(String::as_str))?;
    let log = KafkaLog::new(&KafkaCluster::new(&arguments.brokers, kafka_settings)?, SourceTopics::of(&plan))?;
    let settings = LoadSettings {
        // The generated amounts never drift.
        drift_from: Timestamp::MAX,
        workload,
        source,
        addresses: arguments.addresses,
        events: arguments.events,
        reads: arguments.reads,
        entities: arguments.entities as usize,
        duration: arguments.lasts,
        monotonic: arguments.monotonic,
        verify: arguments.verify,
        dial,
        timeouts: ClientTimeouts { deadline: arguments.deadline, hedge_after: arguments.hedge_after },
        seed: arguments.seed,
    };
    let test = LoadTest::new(settings, Arc::new(log))?;

    // The first signal ends the test with a report, and a second signal exits immediately.
    let interrupted = SetOnce::new();
    let second_signal = async {
        shutdown_signal().await;
        let _ = interrupted.set(()); // nothing else sets it
        shutdown_signal().await;
    };
    let outcome = tokio::select! {
        outcome = test.run(async { *interrupted.wait().await }) => outcome?,
        () = second_signal => return Ok(INTERRUPTED.into()),
    };

    output::report(arguments.output, &outcome.report);
    Ok(if interrupted.initialized() { INTERRUPTED.into() } else { exit_code(outcome.has_passed) })
}
