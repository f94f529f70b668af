//! `featuregrid usage`: when features and services were last read. `plan` and `apply` print the same for a change.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use featuregrid_base::{clock, say};
use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{FeatureUsage, GetUsageRequest, GetUsageResponse, LastRead};
use featuregrid_server::client;
use serde_json::{Value, json};

use super::errors::needing;
use super::output::{OutputFormat, print_warnings, table};

/// `featuregrid usage`
#[derive(Debug, clap::Args)]
pub(super) struct UsageArguments {
    /// Show only this view or feature service.
    view: Option<String>,
    /// Show only the features and services that have not been read in the last seven days.
    #[arg(long)]
    unread: bool,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

pub(super) async fn run(UsageArguments { view, unread, address, output }: UsageArguments) -> anyhow::Result<ExitCode> {
    let reply = client::admin(&address, Duration::ZERO).await?.get_usage(GetUsageRequest {}).await;
    let GetUsageResponse { mut usage, warnings } = reply.map_err(needing("`featuregrid usage`"))?.into_inner();
    if let Some(name) = view {
        // An entry describes either a feature of a view or a service. The other name is empty.
        let known: BTreeSet<&str> =
            usage.iter().map(|entry| if entry.view.is_empty() { &*entry.service } else { &*entry.view }).collect();
        ensure!(known.contains(&*name), "there is no view or service `{name}`; {}", suggest::advice(&name, known));
        usage.retain(|entry| entry.view == name || entry.service == name);
    }

    if unread {
        usage.retain(|entry| entry.recent_readers(clock::wall()).is_empty());
    }

    match output {
        OutputFormat::Json => say!("{}", json!({ "usage": as_json(&usage), "warnings": warnings })),
        OutputFormat::Table => {
            show("feature or service", &usage);
            print_warnings(&warnings);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a table with one row for each reader of each feature or service.
pub(super) fn show(heading: &str, usage: &[FeatureUsage]) {
    let mut rows = Vec::new();
    for entry in usage {
        for read in &entry.reads {
            let time = Timestamp(read.time_micros).floor(Span::seconds(1));
            rows.push(vec![subject(entry), time.to_string(), read.identity.clone()]);
        }
        if entry.reads.is_empty() {
            rows.push(vec![subject(entry), "none recorded".to_owned(), "-".to_owned()]);
        }
    }
    table(&[heading, "last read", "by"], &rows);
}

pub(super) fn as_json(usage: &[FeatureUsage]) -> Value {
    let read = |read: &LastRead| json!({ "identity": read.identity, "time": Timestamp(read.time_micros).to_string() });
    usage
        .iter()
        .map(|entry| json!({ "subject": subject(entry), "reads": entry.reads.iter().map(read).collect::<Value>() }))
        .collect()
}

fn subject(FeatureUsage { view, feature, service, .. }: &FeatureUsage) -> String {
    if service.is_empty() { format!("{view}:{feature}") } else { format!("service {service}") }
}
