//! `featuregrid produce`: appends simulated records to a Kafka topic, at full speed or at a fixed rate.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use featuregrid_base::log::EventLog;
use featuregrid_base::terminal::thousands;
use featuregrid_base::{clock, remark, say};
use featuregrid_kafka::{KafkaCluster, KafkaLog, KafkaSettings, SourceTopics, create_topic};
use featuregrid_lab::load::avro::AvroEncoder;
use featuregrid_lab::load::producer::{ProducerPace, WorkloadProducer};
use featuregrid_lab::load::workload::{GeneratorSettings, SimulatedWorkload, UNLIMITED_RECORDS};
use serde_json::json;

use super::event_files::registry_client;
use super::output::OutputFormat;
use super::progress::ProgressLine;
use super::{duration, shutdown_signal};

/// Default number of records if no count, rate or duration is given.
const COUNT: u64 = 10_000;
/// Default records per second if only a duration is given.
const RATE: u64 = 100;
/// The highest accepted rate. For more, run without a rate.
const RATE_MAX: u64 = 1_000_000;
/// The most users or sensors. The generator of users has a table with an entry for each.
const KEYS_MAX: i64 = 10_000_000;
/// Interval of progress updates and completion checks.
const TICK: Duration = Duration::from_millis(100);

/// `featuregrid produce`
#[derive(Debug, clap::Args)]
pub(super) struct ProduceArguments {
    /// Simulated workload.
    #[arg(value_enum)]
    what: SimulatedWorkload,
    /// Kafka bootstrap servers.
    #[arg(long, required_unless_present = "print_schema")]
    brokers: Option<String>,
    /// A librdkafka setting; may be repeated.
    #[arg(long = "kafka-setting", value_name = "NAME=VALUE")]
    kafka_settings: Vec<String>,
    /// Topic to write to [default: payments, raw_readings or user_events, depending on the workload].
    #[arg(long)]
    topic: Option<String>,
    /// If the topic does not exist, create it with this many partitions.
    #[arg(long, value_name = "PARTITIONS", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    create: Option<u32>,
    /// Number of records [default: 10000; unlimited with --rate or --duration].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=UNLIMITED_RECORDS))]
    count: Option<u64>,
    /// Records per second, for example 500/s. If you set --count and --duration but not --rate, the records are spread
    /// evenly over the duration [default: unlimited, or 100/s if you set --duration without --count].
    #[arg(long, value_name = "R/s", value_parser = rate)]
    rate: Option<u64>,
    /// Stop after this time, for example 5m.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
    /// Number of sensors, or of users [default: 100 sensors, or 1000 users].
    #[arg(long, visible_alias = "users", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=KEYS_MAX))]
    sensors: Option<u32>,
    /// Format of the payloads.
    #[arg(long, value_enum, default_value = "json")]
    format: PayloadFormat,
    /// Schema registry in which the Avro schema is registered, under the subject TOPIC-value.
    ///
    /// The settings `schema_registry.*` are also read from FEATUREGRID_CONFIG and the environment.
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// Print the Avro schema of the records instead of producing them.
    #[arg(long)]
    print_schema: bool,
    /// Random seed for the records; timestamps still differ between runs.
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum PayloadFormat {
    /// One JSON object.
    Json,
    /// With a schema registry, Avro with Confluent's schema id prefix; otherwise plain Avro.
    Avro,
}

/// Parses a rate such as `500/s` or `500`.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    let number = text.strip_suffix("/s").unwrap_or(text).trim().parse::<u64>();
    let wrong = || format!("`{text}` is not a rate from 1/s to {RATE_MAX}/s; write, for example, 500/s");
    number.ok().filter(|rate| (1..=RATE_MAX).contains(rate)).ok_or_else(wrong)
}

/// Derives the number of records and the rate per second. No rate means full speed.
fn count_and_rate(count: Option<u64>, rate: Option<u64>, duration: Option<Duration>) -> (u64, Option<u64>) {
    match (count, rate, duration) {
        (count, None, None) => (count.unwrap_or(COUNT), None),
        (count, Some(rate), None) => (count.unwrap_or(UNLIMITED_RECORDS), Some(rate)),
        // Spread the records over the duration.
        (Some(count), None, Some(duration)) => {
            let seconds = duration.as_secs_f64().max(1e-3);
            let needed_rate = (count as f64 / seconds).ceil() as u64;
            (count, Some(needed_rate.clamp(1, RATE_MAX)))
        }
        // Stop after the duration or after `count` records, whichever comes first.
        (count, rate, Some(duration)) => {
            let rate = rate.unwrap_or(RATE);
            let in_duration = ((rate as f64 * duration.as_secs_f64()).round() as u64).clamp(1, UNLIMITED_RECORDS);
            (count.unwrap_or(UNLIMITED_RECORDS).min(in_duration), Some(rate))
        }
    }
}

pub(super) async fn run(arguments: ProduceArguments) -> anyhow::Result<ExitCode> {
    let mut stop = std::pin::pin!(shutdown_signal());
    let workload = arguments.what;
    let Some(brokers) = arguments.brokers.as_deref().filter(|_| !arguments.print_schema) else {
        say!("{}", AvroEncoder::new(workload).schema());
        return Ok(ExitCode::SUCCESS);
    };

    let topic = arguments.topic.as_deref().unwrap_or(workload.topic());
    let opening =
        async { anyhow::Ok((avro_encoder(&arguments, topic).await?, open(&arguments, brokers, topic).await?)) };
    let (encoder, (log, partitions)) = tokio::select! {
        opened = opening => opened?,
        () = &mut stop => return Ok(ExitCode::SUCCESS),
    };

    let (count, rate) = count_and_rate(arguments.count, arguments.rate, arguments.duration);
    let (generator, pace) = match rate {
        None => (GeneratorSettings::history(arguments.seed, count, partitions, clock::wall()), ProducerPace::FullSpeed),
        Some(rate) => (
            GeneratorSettings::real_time(arguments.seed, count, partitions, clock::wall(), rate),
            ProducerPace::REAL_TIME,
        ),
    };

    let records = workload.records(GeneratorSettings { keys: arguments.sensors, ..generator });
    let begin = Instant::now();
    let producer = match encoder {
        Some(encoder) => WorkloadProducer::start(records.map(move |record| encoder.encode(record)), pace, log)?,
        None => WorkloadProducer::start(records, pace, log)?,
    };
    let mut progress = ProgressLine::default();
    while !producer.is_done() {
        tokio::select! {
            () = &mut stop => break,
            () = tokio::time::sleep(TICK) => progress.show(|| progress_text(producer.records(), count, begin.elapsed())),
        }
    }
    drop(progress);

    let ended = producer.stop().await;
    let took = begin.elapsed();
    report(arguments.output, topic, ended.records, ended.bytes, took);
    ended.result.with_context(|| format!("appending to `{topic}` at {brokers}"))?;
    Ok(ExitCode::SUCCESS)
}

/// The encoder for `--format avro`. Registers the schema if a registry is configured.
async fn avro_encoder(arguments: &ProduceArguments, topic: &str) -> anyhow::Result<Option<AvroEncoder>> {
    if arguments.format == PayloadFormat::Json {
        ensure!(
            arguments.schema_registry.is_none(),
            "JSON records have no schema; add --format avro, or remove --schema-registry"
        );
        return Ok(None);
    }

    let encoder = AvroEncoder::new(arguments.what);
    let Some(registry) = registry_client(arguments.schema_registry.clone())? else { return Ok(Some(encoder)) };
    let subject = format!("{topic}-value");
    let registered = registry.register(&subject, "AVRO", &encoder.schema()).await;
    let id = registered
        .with_context(|| format!("cannot register the schema as `{subject}`"))?
        .map_err(|why| anyhow!("the registry refuses the schema as `{subject}`: {why}; choose another --topic"))?;
    Ok(Some(encoder.with_schema_id(id)))
}

/// Opens the topic, and returns it with its number of partitions.
async fn open(arguments: &ProduceArguments, brokers: &str, topic: &str) -> anyhow::Result<(Arc<dyn EventLog>, u32)> {
    let settings = KafkaSettings::parse(arguments.kafka_settings.iter().map(String::as_str))?;
    let cluster = KafkaCluster::new(brokers, settings)?;
    if let Some(partitions) = arguments.create {
        let is_created = create_topic(&cluster, topic, partitions).await?;
        if is_created {
            remark!("created topic `{topic}` with {partitions} partitions");
        }
    }

    let log = KafkaLog::new(&cluster, SourceTopics::one(topic))?;
    let shared = Arc::new(log);
    let for_task = Arc::clone(&shared);
    let partitions =
        tokio::task::spawn_blocking(move || for_task.partitions()).await.context("cannot read the partitions")?;
    match partitions {
        Ok(partitions) => Ok((shared, partitions.len() as u32)),
        Err(error) if arguments.create.is_none() => bail!("{error} (--create 4 creates a missing topic)"),
        Err(error) => Err(error.into()),
    }
}

fn report(output: OutputFormat, topic: &str, records: u64, bytes: u64, took: Duration) {
    let seconds = took.as_secs_f64();
    let per_second = (records as f64 / seconds.max(1e-3)).round();
    match output {
        OutputFormat::Json => say!(
            "{}",
            json!({
                "topic": topic, "records": records, "seconds": (seconds * 1000.0).round() / 1000.0,
                "records_per_second": per_second, "bytes": bytes,
            })
        ),
        OutputFormat::Table => say!(
            "{} records ({:.1} MiB) written to topic {topic} in {seconds:.1} s: {} per second",
            thousands(records),
            bytes as f64 / f64::from(1 << 20),
            thousands(per_second as u64)
        ),
    }
}

fn progress_text(records: u64, total: u64, took: Duration) -> String {
    let per_second = (records as f64 / took.as_secs_f64().max(1e-3)) as u64;
    let of = if total == UNLIMITED_RECORDS { String::new() } else { format!(" of {}", thousands(total)) };
    format!("{}{of} records, {} per second", thousands(records), thousands(per_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_a_unit_or_none() {
        assert_eq!((rate("500/s"), rate("7")), (Ok(500), Ok(7)));
        assert!(["0/s", "5/m", "", "2000000/s", "-1"].into_iter().all(|text| rate(text).is_err()));
    }

    #[test]
    fn count_rate_and_duration_are_derived_from_each_other() {
        let minute = Some(Duration::from_secs(60));
        assert_eq!(count_and_rate(None, None, None), (COUNT, None));
        assert_eq!(count_and_rate(Some(300_000), None, None), (300_000, None));
        assert_eq!(count_and_rate(None, Some(50), None), (UNLIMITED_RECORDS, Some(50)));
        assert_eq!(count_and_rate(Some(600), None, minute), (600, Some(10)));
        assert_eq!(count_and_rate(None, Some(20), minute), (1200, Some(20)));
        assert_eq!(count_and_rate(None, None, minute), (6000, Some(RATE)));
        assert_eq!(count_and_rate(Some(10), Some(20), minute), (10, Some(20)));
        assert_eq!(count_and_rate(Some(10_000), Some(20), minute), (1200, Some(20)));
    }
}
