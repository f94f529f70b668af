//! `featuregrid sources`: lists the sources of a cluster, and stops, resumes or purges them.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use featuregrid_base::{remark, say};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use featuregrid_server::client::{self, NodeChannel};
use serde_json::{Value, json};

use super::confirm::ConfirmArguments;
use super::errors::needing;
use super::output::{OutputFormat, print_warnings, table};

type Client = v1::admin_client::AdminClient<NodeChannel>;

const FEATURE: &str = "`featuregrid sources`";

/// `featuregrid sources`
#[derive(Debug, clap::Args)]
pub(super) struct SourcesArguments {
    #[command(subcommand)]
    command: Option<SourcesCommand>,
    /// Address of any node of the cluster.
    #[arg(long, global = true, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum SourcesCommand {
    /// Stop reading sources, so that you can move them to another topic or Kafka cluster.
    ///
    /// Reads to the end of the topic if it can, and waits until snapshots, history and sinks contain everything that
    /// was read. Reads continue with growing staleness, and pushes are refused.
    Stop(SourceSelection),
    /// Resume sources that you stopped, or that halted on their own. Each source reads the topic that the definitions
    /// specify.
    ///
    /// The position is found from the content of the last records, so a mirror may have different offsets. State and
    /// history are preserved. The command refuses to lose events without --allow-gap.
    Resume {
        #[command(flatten)]
        selection: SourceSelection,
        /// Where to resume if the last consumed record cannot be found in the topic. Specify `earliest`, or an offset
        /// for each partition, such as `0=120,1=98` [default: the first event that is newer than every event processed
        /// so far; with --complete, `earliest`].
        #[arg(long, value_parser = start)]
        at: Option<ResumeStart>,
        /// Resume even if some events have been lost. Features are flagged partial_coverage until their windows have
        /// moved past the gap.
        #[arg(long, conflicts_with = "complete")]
        allow_gap: bool,
        /// Declare that the topic contains every unread event, and none that have already been read.
        #[arg(long)]
        complete: bool,
        /// When moving to a mirror of the old topic, declare that the mirror contains, or will receive, every record
        /// that the source had not read when it stopped.
        #[arg(long)]
        trust_mirror: bool,
        /// Only show where the sources would resume.
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete the event history, imports and logs of a removed source or table.
    ///
    /// The janitor deletes the objects in its next round, and the files of imports and fills a day later.
    Purge {
        /// Name of the source or table.
        name: String,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
}

#[derive(Debug, clap::Args)]
struct SourceSelection {
    /// Names of event sources.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    names: Vec<String>,
    /// All event sources.
    #[arg(long)]
    all: bool,
}

#[derive(Clone, Debug)]
enum ResumeStart {
    Earliest,
    Offsets(BTreeMap<u32, u64>),
}

fn start(text: &str) -> Result<ResumeStart, String> {
    if text.trim().eq_ignore_ascii_case("earliest") {
        return Ok(ResumeStart::Earliest);
    }

    let mut offsets = BTreeMap::new();
    for pair in text.split(',') {
        let numbers =
            pair.split_once('=').and_then(|(left, right)| left.trim().parse().ok().zip(right.trim().parse().ok()));
        let (partition, offset) =
            numbers.ok_or_else(|| format!("`{pair}` is neither `earliest` nor PARTITION=OFFSET"))?;
        if offsets.insert(partition, offset).is_some() {
            return Err(format!("partition {partition} is named twice"));
        }
    }
    Ok(ResumeStart::Offsets(offsets))
}

pub(super) async fn run(SourcesArguments { command, address, output }: SourcesArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::admin(&address, Duration::ZERO).await?;
    match command {
        None => {
            let reply = client.list_sources(v1::ListSourcesRequest {}).await.map_err(needing(FEATURE))?;
            show(&reply.into_inner().sources, output);
        }
        Some(SourcesCommand::Stop(SourceSelection { names: sources, all })) => {
            remark!("stopping, and waiting for snapshots, history and sinks");
            let reply = client.stop_sources(v1::StopSourcesRequest { sources, all }).await;
            let reply = reply.map_err(needing(FEATURE))?.into_inner();
            print_warnings(&reply.warnings);
            show(&reply.sources, output);
        }
        Some(SourcesCommand::Resume { selection, at, allow_gap, complete, trust_mirror, dry_run }) => {
            let request = v1::ResumeSourcesRequest {
                sources: selection.names,
                all: selection.all,
                at_earliest: matches!(at, Some(ResumeStart::Earliest)),
                at: if let Some(ResumeStart::Offsets(offsets)) = at {
                    offsets.into_iter().collect()
                } else {
                    [].into()
                },
                allow_gap,
                complete,
                trust_mirror,
                dry_run,
            };
            let reply = client.resume_sources(request).await.map_err(needing(FEATURE))?.into_inner();
            print_warnings(&reply.warnings);
            show_resumed(&reply.sources, dry_run, output);
        }
        Some(SourcesCommand::Purge { name, confirm }) => purge(&mut client, name, &confirm, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn purge(
    client: &mut Client,
    name: String,
    confirm: &ConfirmArguments,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let mut call = async |dry_run| {
        let reply = client.purge_source(v1::PurgeSourceRequest { source: name.clone(), dry_run }).await;
        reply.map(|reply| reply.into_inner().purged).map_err(needing(FEATURE))
    };
    if confirm.would_ask() {
        let affected = call(true).await?;
        if !affected.is_empty() {
            print_warnings(&[format!("no training set can use the events of {} afterwards", affected.join(", "))]);
            confirm.ask()?;
        }
    }

    let purged = call(false).await?;
    match output {
        OutputFormat::Json => say!("{}", json!({ "purged": purged })),
        OutputFormat::Table if purged.is_empty() => say!("`{name}` is purged already"),
        OutputFormat::Table => say!("purged {}; the janitor deletes the objects", purged.join(", ")),
    }
    Ok(())
}

fn as_json(source: &v1::SourceState) -> Value {
    let partitions = source.partitions.iter().map(|partition| {
        json!({ "partition": partition.partition, "next": partition.next, "kafka_offset": partition.kafka_offset })
    });
    json!({
        "name": source.name, "state": source.state, "problem": source.problem, "topic": source.topic,
        "next_topic": source.next_topic, "stored_name": source.stored_name, "partitions": Vec::from_iter(partitions),
        "gaps": Vec::from_iter(source.gap_micros.iter().map(|micros| Timestamp(*micros).to_string())),
    })
}

fn show(sources: &[v1::SourceState], output: OutputFormat) {
    if output == OutputFormat::Json {
        return sources.iter().for_each(|source| say!("{}", as_json(source)));
    }

    let row = |source: &v1::SourceState| {
        let v1::SourceState { name, stored_name, topic, next_topic, .. } = source;
        let offsets =
            source.partitions.iter().map(|partition| format!("{}={}", partition.partition, partition.kafka_offset));
        vec![
            if stored_name == name { name.clone() } else { format!("{name} (stored as {stored_name})") },
            source.state.clone(),
            if next_topic.is_empty() { topic.clone() } else { format!("{topic}, next {next_topic}") },
            source.gap_micros.last().map_or_else(|| "-".to_owned(), |micros| Timestamp(*micros).to_string()),
            Vec::from_iter(offsets).join(","),
        ]
    };
    table(&["source", "state", "topic", "last gap until", "Kafka offsets"], &Vec::from_iter(sources.iter().map(row)));
    for source in sources.iter().filter(|source| !source.problem.is_empty()) {
        say!("{}: {}", source.name, source.problem);
    }
}

fn show_resumed(sources: &[v1::ResumedSource], dry_run: bool, output: OutputFormat) {
    if output == OutputFormat::Json {
        let describe = |source: &v1::ResumedSource| {
            let partitions = source.partitions.iter().map(|it| {
                json!({ "partition": it.partition, "basis": it.basis, "kafka_offset": it.kafka_offset, "gap": it.has_gap })
            });
            let gap_until = source.gap_micros.map(|micros| Timestamp(micros).to_string());
            json!({ "name": source.name, "topic": source.topic, "gap_until": gap_until, "partitions": Vec::from_iter(partitions) })
        };
        return say!("{}", json!({ "dry_run": dry_run, "sources": Vec::from_iter(sources.iter().map(describe)) }));
    }
    if sources.is_empty() {
        return say!("nothing is stopped or halted");
    }

    let mut rows = Vec::new();
    for source in sources {
        for v1::ResumedPartition { partition, basis, kafka_offset, has_gap } in &source.partitions {
            let cells = [&source.name, &source.topic, &partition.to_string(), &kafka_offset.to_string(), basis];
            rows.push(Vec::from_iter(
                cells.into_iter().cloned().chain([if *has_gap { "yes" } else { "no" }.to_owned()]),
            ));
        }
    }
    table(&["source", "topic", "partition", "continues at", "found", "gap"], &rows);
    for (source, micros) in sources.iter().filter_map(|source| Some((source, source.gap_micros?))) {
        let lacks = if dry_run { "would lack" } else { "lacks" };
        let name = &source.name;
        let time = Timestamp(micros);
        say!("`{name}` {lacks} events up to {time}; windows that reach them have partial_coverage");
    }
    if dry_run {
        say!("nothing has changed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_earliest_or_offsets_of_distinct_partitions() {
        assert!(matches!(start(" Earliest"), Ok(ResumeStart::Earliest)));
        assert!(matches!(start("1=98, 0 = 120"), Ok(ResumeStart::Offsets(at)) if at == [(0, 120), (1, 98)].into()));
        for text in ["", "latest", "0=1;1=2", "0:1", "0=-1", "0=1,0=2", "0=1,"] {
            assert!(start(text).is_err(), "{text}");
        }
    }
}
