//! `featuregrid dlq`: lists, shows and replays dead-letter records.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Subcommand;
use featuregrid_base::terminal::escaped_line;
use featuregrid_base::{remark, say};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::SinkDeadLetterFilter;
use featuregrid_protocol::wire::v1::{DeadLetter, DeadLetterFilter, ListDeadLettersRequest, ReplayDeadLettersRequest};
use featuregrid_server::client;
use featuregrid_server::ingest::dead_letters::topic::explain;
use serde_json::json;

use super::errors::at;
use super::output::{OutputFormat, print_warnings, table};
use super::{definitions, sinks};

/// Maximum number of records in table output.
const TABLE_ROWS: u64 = 1000;
/// The number of dead letters that are explained below a table.
const CAUSES_SHOWN: usize = 3;
/// Bytes of a payload that a table shows.
const EXCERPT: usize = 60;

/// `featuregrid dlq`
#[derive(Debug, Subcommand)]
pub(super) enum DlqCommand {
    /// List dead-letter records.
    Ls(DlqArguments),
    /// Show one dead-letter record, selected by --partition and --offset.
    Show(DlqArguments),
    /// Append dead-letter records to their topics again.
    ///
    /// Replayed records are not checked for lateness. Each record is replayed once. Records of tables and of sources
    /// with `row_key` are skipped, because newer versions of their rows may exist.
    Replay {
        #[command(flatten)]
        arguments: DlqArguments,
        /// Count the records without replaying them.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct DlqArguments {
    /// Select only records from this source.
    #[arg(long)]
    source: Option<String>,
    /// Select the records that this sink could not deliver, instead of the sources' dead letters.
    ///
    /// Their reasons are skipped, model, refused, too_large and redefined. A replay sends them to the sink again.
    #[arg(long, conflicts_with = "source")]
    sink: Option<String>,
    /// Select only records with this reason: late, future, undecodable, unknown_schema, no_timestamp, undated,
    /// rejected, too_large or before_import.
    #[arg(long)]
    reason: Option<String>,
    /// Select only records from this partition.
    #[arg(long)]
    partition: Option<u32>,
    /// Select only the record at this offset.
    #[arg(long)]
    offset: Option<u64>,
    /// Address of the node.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

impl DlqArguments {
    fn sink_filter(&self) -> Option<SinkDeadLetterFilter> {
        let Self { sink, reason, partition, offset, .. } = self;
        Some(SinkDeadLetterFilter {
            sink: sink.clone()?,
            reason: reason.clone(),
            partition: *partition,
            offset: *offset,
        })
    }

    fn filter(&self) -> DeadLetterFilter {
        let Self { source, reason, partition, offset, .. } = self;
        DeadLetterFilter { source: source.clone(), reason: reason.clone(), partition: *partition, offset: *offset }
    }
}

pub(super) async fn run(command: DlqCommand) -> anyhow::Result<ExitCode> {
    match command {
        DlqCommand::Ls(arguments) => list(&arguments).await,
        DlqCommand::Show(arguments) => show(&arguments).await,
        DlqCommand::Replay { arguments, dry_run } => replay(&arguments, dry_run).await,
    }
}

async fn list(arguments: &DlqArguments) -> anyhow::Result<ExitCode> {
    // A limit of 0 means no limit.
    let limit = if arguments.output == OutputFormat::Table { TABLE_ROWS } else { 0 };
    let note_limit = || say!("... only the first {limit} are shown; add filters, or print all with -o json");
    if let Some(filter) = arguments.sink_filter() {
        // The listing of a sink does not treat 0 that way.
        let sink_limit = if limit == 0 { u64::MAX } else { limit };
        let listed = sinks::dead_letters::list(&arguments.address, filter, sink_limit, arguments.output).await?;
        if listed == sink_limit {
            note_limit();
        }
        return Ok(ExitCode::SUCCESS);
    }

    let mut rows = Vec::new();
    let mut causes = Vec::new();
    for_each_dead_letter(arguments, limit, |dead_letter| {
        if arguments.output == OutputFormat::Json {
            return say!("{}", as_json(&dead_letter));
        }
        let DeadLetter { source, partition, offset, explanation, .. } = &dead_letter;
        if causes.len() < CAUSES_SHOWN && !explanation.is_empty() {
            causes.push(format!("{source} {partition}, offset {offset}: {explanation}"));
        }
        rows.push(vec![
            format!("{} {}", dead_letter.source, dead_letter.partition),
            dead_letter.offset.to_string(),
            dead_letter.reason.clone(),
            appended_at(&dead_letter).unwrap_or_else(|| "-".to_owned()),
            if dead_letter.replayed { "yes" } else { "" }.to_owned(),
            excerpt(&dead_letter),
        ]);
    })
    .await?;

    if arguments.output == OutputFormat::Table {
        table(&["partition", "offset", "reason", "appended", "replayed", "payload"], &rows);
        if rows.len() as u64 == limit {
            note_limit();
        }
        for cause in &causes {
            remark!("{cause}");
        }
        if rows.is_empty() {
            remark!("in a cluster without `kafka.dead_letters`, other nodes may have some; choose one with --address");
        }
        if rows.len() > causes.len() {
            remark!("`featuregrid dlq show --partition N --offset N` explains any of them");
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn show(arguments: &DlqArguments) -> anyhow::Result<ExitCode> {
    if arguments.partition.is_none() || arguments.offset.is_none() {
        bail!("select the record with --partition N and --offset N, as printed by `featuregrid dlq ls`");
    }

    let missing = "there is no such dead-letter record; `featuregrid dlq ls` lists them";
    if let Some(filter) = arguments.sink_filter() {
        let listed = sinks::dead_letters::list(&arguments.address, filter, 1, OutputFormat::Json).await?;
        anyhow::ensure!(listed > 0, missing);
        return Ok(ExitCode::SUCCESS);
    }

    let mut found = false;
    for_each_dead_letter(arguments, 1, |dead_letter| {
        found = true;
        match arguments.output {
            OutputFormat::Json => say!("{}", as_json(&dead_letter)),
            OutputFormat::Table => print_details(&dead_letter),
        }
    })
    .await?;
    if !found {
        bail!(missing);
    }
    Ok(ExitCode::SUCCESS)
}

fn print_details(dead_letter: &DeadLetter) {
    // The stage is the step of ingestion that rejects records for this reason.
    let (stage, _) = explain(&dead_letter.reason);
    let why = explanation(dead_letter);
    say!("{} partition {} offset {}", dead_letter.source, dead_letter.partition, dead_letter.offset);
    say!("{} ({stage}): {why}", dead_letter.reason);
    say!("appended {}", appended_at(dead_letter).as_deref().unwrap_or("-"));

    let line = |bytes: &[u8]| escaped_line(&String::from_utf8_lossy(bytes));
    say!("key {}", dead_letter.key.as_deref().map_or("-".to_owned(), line));
    for header in &dead_letter.headers {
        say!("header {}={}", escaped_line(&header.name), line(header.value()));
    }
    say!("{}", dead_letter.payload.as_deref().map_or("(only in the topic)".into(), String::from_utf8_lossy));
}

async fn replay(arguments: &DlqArguments, dry_run: bool) -> anyhow::Result<ExitCode> {
    let (matched, replayed) = if let Some(filter) = arguments.sink_filter() {
        sinks::dead_letters::replay(&arguments.address, filter, dry_run).await?
    } else {
        let mut client = client::admin(&arguments.address, Duration::ZERO).await?;
        let request = ReplayDeadLettersRequest { filter: Some(arguments.filter()), dry_run };
        let reply = client.replay_dead_letters(request).await.map_err(at(&arguments.address))?.into_inner();
        print_warnings(&reply.warnings);
        if let Some(source) = changing_source_with_matches(arguments).await {
            let why = format!(
                "the dead letters of `{source}` are not replayed, because it has `row_key` and newer versions of its rows may exist; write the rows again, or correct the definitions and run `featuregrid tables sync {source} --compare`"
            );
            anyhow::ensure!(reply.matched > 0, "there is nothing to replay: {why}");
            print_warnings(&[why]);
        }
        (reply.matched, reply.replayed)
    };

    match (arguments.output, dry_run) {
        (OutputFormat::Json, true) => say!("{}", json!({ "would_replay": matched })),
        (OutputFormat::Json, false) => say!("{}", json!({ "matched": matched, "replayed": replayed })),
        (OutputFormat::Table, true) => say!("{matched} records would be replayed"),
        (OutputFormat::Table, false) => say!("{replayed} records were replayed"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Finds a source with `row_key` whose dead letters were skipped by a replay of all sources. The replay has already
/// happened, so errors are ignored; for example, the caller may not be allowed to see the definitions or a source.
async fn changing_source_with_matches(arguments: &DlqArguments) -> Option<String> {
    if arguments.source.is_some() {
        return None;
    }

    let (plan, _) = definitions::running(&arguments.address).await.ok()?;
    for source in plan.sources.iter().filter(|source| source.has_row_key()) {
        let of_source = DlqArguments { source: Some(source.name.clone()), ..arguments.clone() };
        let mut has_match = false;
        let listing = for_each_dead_letter(&of_source, 1, |_| has_match = true).await;
        if listing.is_ok() && has_match {
            return of_source.source;
        }
    }
    None
}

async fn for_each_dead_letter(
    arguments: &DlqArguments,
    limit: u64,
    mut visit: impl FnMut(DeadLetter),
) -> anyhow::Result<()> {
    let mut client = client::admin(&arguments.address, Duration::ZERO).await?;
    let request = ListDeadLettersRequest { filter: Some(arguments.filter()), limit, newest_first: false };
    let mut dead_letters = client.list_dead_letters(request).await.map_err(at(&arguments.address))?.into_inner();
    while let Some(dead_letter) = dead_letters.message().await.with_context(|| arguments.address.clone())? {
        visit(dead_letter);
    }
    Ok(())
}

/// The node's explanation of this record, or else the general description of its reason.
fn explanation(dead_letter: &DeadLetter) -> &str {
    if dead_letter.explanation.is_empty() { explain(&dead_letter.reason).1 } else { &dead_letter.explanation }
}

fn as_json(dead_letter: &DeadLetter) -> serde_json::Value {
    let text = |bytes: &Option<Vec<u8>>| bytes.as_deref().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let headers = dead_letter.headers.iter().map(|header| json!({"name": header.name, "value": text(&header.value)}));
    json!({
        "source": dead_letter.source, "partition": dead_letter.partition, "offset": dead_letter.offset, "reason": dead_letter.reason,
        "timestamp": appended_at(dead_letter), "key": text(&dead_letter.key),
        "payload": text(&dead_letter.payload), "replayed": dead_letter.replayed,
        "headers": headers.collect::<Vec<_>>(), "explanation": explanation(dead_letter),
    })
}

/// The time at which the record was appended to its topic. `Timestamp::MAX` encodes a missing timestamp.
fn appended_at(dead_letter: &DeadLetter) -> Option<String> {
    let at = Timestamp(dead_letter.timestamp_micros);
    (at != Timestamp::MAX).then(|| at.to_string())
}

/// The beginning of the payload, on one line.
fn excerpt(dead_letter: &DeadLetter) -> String {
    let Some(payload) = &dead_letter.payload else { return "(only in the topic)".to_owned() };
    let text = String::from_utf8_lossy(&payload[..payload.len().min(EXCERPT)]);
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    if payload.len() > EXCERPT { format!("{text}... {} bytes", payload.len()) } else { text }
}
