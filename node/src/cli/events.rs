//! `featuregrid events`: the newest records of a source, beside their decoded fields.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use featuregrid_base::terminal::escaped_line;
use featuregrid_base::{remark, say};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use featuregrid_server::client;
use serde::Serialize;
use serde_json::value::RawValue;

use super::errors::needing;
use super::output::OutputFormat;

/// The node reads the records at low priority.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// `featuregrid events`
#[derive(Debug, clap::Args)]
pub(super) struct EventsArguments {
    /// Name of the source or table.
    source: String,
    /// Number of records, at most 100.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

#[derive(Serialize)]
struct PrintedRecord<'r> {
    /// `None` for a record that was imported from files. `offset` is then its row number.
    partition: Option<u32>,
    offset: u64,
    timestamp: Option<String>,
    outcome: &'r str,
    explanation: &'r str,
    payload: Option<String>,
    /// The full size. `payload` may be truncated.
    payload_bytes: u64,
    /// The decoded fields of each event, as raw JSON so that numbers keep all their digits. Missing fields are omitted.
    events: Vec<BTreeMap<&'r str, &'r RawValue>>,
    /// The number of events in the record. `events` may list fewer.
    event_count: u32,
}

pub(super) async fn run(arguments: EventsArguments) -> anyhow::Result<ExitCode> {
    let EventsArguments { source, limit, address, output } = arguments;
    let mut request = tonic::Request::new(v1::ListEventsRequest { source: source.clone(), limit });
    request.set_timeout(CALL_TIMEOUT);
    let reply = client::activity(&address).await?.list_events(request).await.map_err(needing("this command"))?;

    let records = reply.into_inner().records;
    if records.is_empty() {
        remark!("the log of `{source}` has no records; none has arrived yet, or its retention has deleted them");
    }
    for record in &records {
        match output {
            OutputFormat::Table => print(record),
            OutputFormat::Json => say!("{}", json_of(record)?),
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print(record: &v1::RecentRecord) {
    let place =
        record.partition.map_or_else(|| "import, row".to_owned(), |partition| format!("partition {partition}, offset"));
    let time = record.timestamp_micros.map(|micros| format!(", {}", Timestamp(micros))).unwrap_or_default();
    say!("{place} {}{time}: {}", record.offset, record.outcome);

    let line = |label: &str, text: &str| say!("  {label:<8} {}", escaped_line(text));
    if let Some(payload) = &record.payload {
        let rest = if record.payload_bytes > payload.len() as u64 { "…" } else { "" };
        line("payload", &format!("{}{rest}", String::from_utf8_lossy(payload)));
    } else if record.payload_bytes > 0 {
        line("payload", "(hidden, because your grants do not cover the raw records)");
    }
    for event in &record.events {
        let fields =
            event.fields.iter().map(|field| format!("{}={}", field.name, field.value.as_deref().unwrap_or("missing")));
        line("fields", &fields.collect::<Vec<_>>().join("  "));
    }
    if record.event_count as usize > record.events.len() {
        line("", &format!("({} events in all)", record.event_count));
    }
    if !record.explanation.is_empty() {
        line("problem", &record.explanation);
    }
}

fn json_of(record: &v1::RecentRecord) -> serde_json::Result<String> {
    let mut events = Vec::with_capacity(record.events.len());
    for event in &record.events {
        let mut fields: BTreeMap<&str, &RawValue> = BTreeMap::new();
        for field in &event.fields {
            if let Some(value) = &field.value {
                fields.insert(field.name.as_str(), serde_json::from_str(value)?);
            }
        }
        events.push(fields);
    }

    serde_json::to_string(&PrintedRecord {
        partition: record.partition,
        offset: record.offset,
        timestamp: record.timestamp_micros.map(|micros| Timestamp(micros).to_string()),
        outcome: &record.outcome,
        explanation: &record.explanation,
        payload: record.payload.as_deref().map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
        payload_bytes: record.payload_bytes,
        events,
        event_count: record.event_count,
    })
}
