//! `featuregrid sinks`: lists the sinks, and shows, verifies or resends their records. The module `dead_letters`
//! implements `featuregrid dlq --sink`.

pub(super) mod dead_letters;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Subcommand;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::{remark, say};
use featuregrid_kafka::KafkaCluster;
use featuregrid_kafka::settings::KafkaSettings;
use featuregrid_lab::load::definitions;
use featuregrid_lab::sink_check;
use featuregrid_protocol::wire::v1::{self, sinks_client::SinksClient};
use featuregrid_server::client;
use featuregrid_server::client::NodeChannel;

use super::duration;
use super::errors::needing;
use super::output::{self, OutputFormat, table};

type Client = SinksClient<NodeChannel>;

/// `featuregrid sinks`
#[derive(Debug, clap::Args)]
pub(super) struct SinksArguments {
    #[command(subcommand)]
    command: Option<SinksCommand>,
    /// Address of any node of the cluster.
    #[arg(long, global = true, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum SinksCommand {
    /// Print, as JSON, the record that a sink would send for an entity. Nothing is sent.
    ///
    /// Fields of the event and the prediction are null.
    Show {
        /// Name of the sink.
        name: String,
        /// Join keys, for example user_id=u1.
        #[arg(value_name = "KEY=VALUE")]
        keys: Vec<String>,
    },
    /// Check the records in a sink's topic against the reference implementation.
    ///
    /// Both topics must be complete and fit into memory. Exit code 1 if a record is missing or differs, or is
    /// duplicated despite `exactly_once`.
    Verify {
        /// Name of the sink.
        name: String,
        /// Kafka bootstrap servers.
        #[arg(long)]
        brokers: String,
        /// A librdkafka setting; may be repeated.
        #[arg(long = "kafka-setting", value_name = "NAME=VALUE")]
        kafka_settings: Vec<String>,
    },
    /// Send a record for every entity, for example to repopulate an empty Redis database.
    Resend {
        /// Name of the sink.
        name: String,
        /// How long to wait until all records are delivered.
        #[arg(long, value_parser = duration, default_value = "10m")]
        wait: Duration,
    },
}

pub(super) async fn run(SinksArguments { command, address, output }: SinksArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::sinks(&address).await?;
    let is_good = match command {
        None => list(&mut client, output).await?,
        Some(SinksCommand::Show { name, keys }) => {
            let pair = |text: &String| text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
            let keys = keys
                .iter()
                .map(pair)
                .collect::<Option<_>>()
                .context("write keys as KEY=VALUE, for example user_id=u1")?;
            say!("{}", answer(client.show_sink_record(v1::ShowSinkRecordRequest { sink: name, keys }).await)?.record);
            true
        }
        Some(SinksCommand::Verify { name, brokers, kafka_settings }) => {
            let cluster =
                KafkaCluster::new(&brokers, KafkaSettings::parse(kafka_settings.iter().map(String::as_str))?)?;
            verify(&mut client, address, name, cluster, output).await?
        }
        Some(SinksCommand::Resend { name, wait }) => {
            resend(&mut client, &address, &name, wait).await?;
            output::report(output, &serde_json::json!({ "resent": name }));
            true
        }
    };
    Ok(if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Requests a record for every entity from the sink `name`, and waits until all records are delivered.
async fn resend(client: &mut Client, address: &str, name: &str, wait: Duration) -> anyhow::Result<()> {
    answer(client.resend_sink(v1::ResendSinkRequest { sink: name.to_owned() }).await)?;
    let status = client::admin(address, Duration::ZERO).await?.get_status(v1::GetStatusRequest::default()).await;
    // The format level is the version of the cluster's stored formats. Resend requests are stored from level 3 on.
    if status.is_ok_and(|status| status.into_inner().format_level < 3) {
        remark!("warning: a crash or a move can lose this resend; after `featuregrid upgrade`, resends are stored");
    }

    let deadline = Instant::now() + wait;
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let sink = summary(client, name).await?;
        // The summary has offsets only if every key range has a sender that reports on it.
        let covers_all_ranges = !sink.offsets.is_empty();
        if covers_all_ranges && sink.resending_ranges == 0 {
            return Ok(());
        }
        let has_time_left = backoff.pause_before(deadline).await;
        ensure!(has_time_left, "the resend has not finished, and is still running; see `featuregrid sinks`");
    }
}

fn answer<T>(reply: Result<tonic::Response<T>, tonic::Status>) -> anyhow::Result<T> {
    Ok(reply.map_err(needing("sinks"))?.into_inner())
}

async fn summary(client: &mut Client, name: &str) -> anyhow::Result<v1::SinkSummary> {
    let sinks = answer(client.list_sinks(v1::ListSinksRequest {}).await)?.sinks;
    sinks
        .into_iter()
        .find(|sink| sink.name == name)
        .with_context(|| format!("there is no sink `{name}`; `featuregrid sinks` lists them"))
}

/// Prints all sinks. Returns `false` if one of them is stopped.
async fn list(client: &mut Client, output: OutputFormat) -> anyhow::Result<bool> {
    let v1::ListSinksResponse { sinks, unreachable } = answer(client.list_sinks(v1::ListSinksRequest {}).await)?;
    if !unreachable.is_empty() {
        remark!("warning: no answer from {}; their records are not counted", unreachable.join(", "));
    }

    let row = |sink: &v1::SinkSummary| {
        let lag = format!("{:.1}s", sink.lag_micros as f64 / 1e6);
        let counts = [sink.sent, sink.filtered, sink.dead, sink.skipped, sink.waiting].map(|count| count.to_string());
        [&[sink.name.clone(), sink.destination.clone(), sink.state.clone(), lag][..], &counts].concat()
    };
    match output {
        OutputFormat::Json => {
            for sink in &sinks {
                say!("{}", serde_json::json!(sink));
            }
        }
        OutputFormat::Table if sinks.is_empty() => say!("the definitions have no sinks"),
        OutputFormat::Table => {
            let heading = ["sink", "destination", "state", "lag", "sent", "filtered", "dead", "skipped", "waiting"];
            table(&heading, &sinks.iter().map(row).collect::<Vec<_>>());
            for sink in sinks.iter().filter(|sink| sink.resending_ranges > 0) {
                say!("ranges left in the resend of {}: {}", sink.name, sink.resending_ranges);
            }
            for sink in sinks.iter().filter(|sink| !sink.last_error.is_empty()) {
                say!("last error of {}: {}", sink.name, sink.last_error);
            }
        }
    }
    Ok(sinks.iter().all(|sink| sink.state != "stopped"))
}

/// Compares the topic of a sink with the reference implementation. Returns whether the check passed.
async fn verify(
    client: &mut Client,
    address: String,
    name: String,
    cluster: KafkaCluster,
    output: OutputFormat,
) -> anyhow::Result<bool> {
    let summary = summary(client, &name).await?;
    let history = definitions::fetch(&client::dial()?, &[address]).await?;
    let is_transactional = history.latest().plan.sink(&name).is_some_and(|sink| sink.is_transactional());

    let mut dead = Vec::new();
    let filter = v1::SinkDeadLetterFilter { sink: name, ..Default::default() };
    let no_limit = u64::MAX;
    dead_letters::for_each(client, filter, no_limit, |undelivered| {
        // The check needs to know which records were not delivered, but not their content.
        dead.push(v1::UndeliveredRecord { record: String::new(), ..undelivered })
    })
    .await?;

    let report = tokio::task::spawn_blocking(move || sink_check::check(&cluster, &history, &summary, &dead)).await??;
    for example in &report.examples {
        remark!("{example}");
    }
    output::report(output, &serde_json::to_value(&report)?);
    // Only a transactional sink promises not to repeat records.
    let has_forbidden_repeats = is_transactional && report.repeated > 0;
    Ok(report.missing.unwrap_or(0) + report.differing == 0 && !has_forbidden_repeats)
}
