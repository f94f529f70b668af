//! `featuregrid push`: appends one event and prints its entity's features before and after it.

mod many;
mod tally;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use featuregrid_base::{remark, say};
use featuregrid_protocol::limits::RECORD_BYTES_MAX;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{FeatureColumn, Header, PushRequest};
use featuregrid_server::client;
use serde_json::json;
use tonic::{Code, Status};

use super::errors::at;
use super::get::request_values;
use super::output::{
    DisplayedFeature, FeatureOrder, OutputFormat, column_names, flags, named_first_entity, print_reply_warnings,
    statuses, table, with_values,
};

/// A script may push directly after `featuregrid serve &`, before the node listens.
const STARTUP_WAIT: Duration = Duration::from_secs(5);

/// `featuregrid push`
#[derive(Debug, clap::Args)]
pub(super) struct PushArguments {
    /// Name of a source or table in the definitions.
    source: String,
    /// The event, in the source's format. Use `-` to read the event from standard input.
    #[arg(required_unless_present_any = ["file", "delete", "events"])]
    event: Option<String>,
    /// Read the event's raw bytes from this file.
    #[arg(long, conflicts_with = "event")]
    file: Option<PathBuf>,
    /// Send a tombstone that deletes the row identified by --key. Applies to tables and to sources with `row_key`.
    #[arg(long, requires = "key", conflicts_with_all = ["event", "file"])]
    delete: bool,
    /// Feature views to show.
    #[arg(long, value_delimiter = ',', conflicts_with = "service")]
    features: Vec<String>,
    /// Feature service to show.
    #[arg(long)]
    service: Option<String>,
    /// Id under which this push is recorded in the feature service's decision log.
    #[arg(long, value_name = "ID", requires = "service", conflicts_with = "events")]
    decision_id: Option<String>,
    /// Show all requested views, even those that ignore the event, for example because of a `where` filter. Equivalent
    /// to `push_returns: all`.
    #[arg(long, conflicts_with = "events")]
    all_features: bool,
    /// Request value (an input to on-demand features), as NAME=VALUE; may be repeated [default: the event field with
    /// the same name].
    #[arg(long = "request", value_name = "NAME=VALUE")]
    request: Vec<String>,
    /// Record key [default: the row key, or the first join key].
    ///
    /// All changes to a row need the same key, so that they stay in order.
    #[arg(long)]
    key: Option<String>,
    /// Record header; may be repeated.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = parse_header)]
    headers: Vec<Header>,
    /// How long to wait for the features. For features of a derived source, allow enough time for the source's `every`
    /// interval and for each lookup's `wait` [default: 5s].
    #[arg(long, value_name = "TIME", value_parser = super::millis, conflicts_with = "events")]
    deadline: Option<Duration>,
    #[command(flatten)]
    many: many::ManyEventsArguments,
    /// Address of the node.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

fn parse_header(text: &str) -> Result<Header, &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("write NAME=VALUE")?;
    Ok(Header { name: name.to_owned(), value: Some(value.into()) })
}

/// Reads one event, up to the size limit of a record. Larger input is most likely a file of many events, which may not
/// fit into memory.
fn read_event(input: impl Read) -> anyhow::Result<Vec<u8>> {
    let mut payload = Vec::new();
    input.take(RECORD_BYTES_MAX as u64 + 1).read_to_end(&mut payload)?;
    if payload.len() > RECORD_BYTES_MAX {
        bail!(
            "the event was not appended: it is larger than {} MiB, the limit of a record. `push` takes one event; \
             append many events with --events, or compute their features with `featuregrid eval`",
            RECORD_BYTES_MAX >> 20
        );
    }
    Ok(payload)
}

/// Takes the event from `file` if there is one, and otherwise from the argument `event`. For both, `-` stands for
/// standard input.
fn read_payload(file: Option<&Path>, event: String) -> anyhow::Result<Vec<u8>> {
    let is_stdin = file.map_or(event == "-", |file| file.as_os_str() == "-");
    if is_stdin {
        return read_event(std::io::stdin()).context("standard input");
    }

    let Some(file) = file else { return Ok(event.into_bytes()) };
    let name = || file.display().to_string();
    read_event(File::open(file).with_context(name)?).with_context(name)
}

pub(super) async fn run(arguments: PushArguments) -> anyhow::Result<ExitCode> {
    if !arguments.many.events.is_empty() {
        return many::run(&arguments).await;
    }

    let payload = read_payload(arguments.file.as_deref(), arguments.event.unwrap_or_default())?;
    // Several lines, or the name of a file, suggest that --events was meant.
    let looks_like_many =
        str::from_utf8(&payload).is_ok_and(|text| text.trim().contains('\n') || Path::new(text).exists());

    let order = if arguments.service.is_some() { FeatureOrder::Reply } else { FeatureOrder::Name };
    let values = request_values(&arguments.request)?;
    let mut client = client::connect(&arguments.address, STARTUP_WAIT).await?;
    let request = PushRequest {
        source: arguments.source.clone(),
        payload,
        key: arguments.key.map(String::into_bytes),
        views: arguments.features,
        service: arguments.service.unwrap_or_default(),
        request: values,
        headers: arguments.headers,
        delete: arguments.delete,
        all_features: arguments.all_features,
        decision_id: arguments.decision_id.unwrap_or_default(),
        with_spine: false,
    };
    let mut request = tonic::Request::new(request);
    if let Some(deadline) = arguments.deadline {
        request.set_timeout(deadline);
    }

    let reply = client.push(request).await;
    let advised = |status: Status| match status.code() {
        Code::InvalidArgument if looks_like_many => {
            Status::invalid_argument(format!("{}\nfor a file of many events, use --events", status.message()))
        }
        _ => status,
    };
    let reply = reply.map_err(advised).map_err(at(&arguments.address))?.into_inner();
    if !reply.warning.is_empty() {
        remark!("warning: {}", reply.warning);
    }

    // A row of a table has no token, and no features.
    if arguments.all_features && reply.token.is_some() && !reply.all_features {
        bail!("the event was appended, but the node runs an earlier release, which ignores --all-features; upgrade it");
    }
    if !reply.omitted_views.is_empty() {
        remark!(
            "warning: these views do not accept the event, and are left out: {}; use --all-features, or `push_returns: all`",
            reply.omitted_views.join(", ")
        );
    }

    let read_before = reply.before.unwrap_or_default();
    let read_after = reply.after.unwrap_or_default();
    print_reply_warnings(reply.deprecations.into_iter().chain(read_before.warnings()));
    let names = column_names(&read_before);
    let before = named_first_entity(&read_before, &names);
    let after = named_first_entity(&read_after, &names);

    match arguments.output {
        OutputFormat::Json => {
            let event_time = Timestamp(reply.event_micros).to_string();
            let report = json!({
                "partition": reply.partition, "offset": reply.offset, "event_time": event_time, "late": reply.late,
                "status": {"before": statuses(&before), "after": statuses(&after)},
                "flags": {"before": flags(&before), "after": flags(&after)},
            });
            say!("{}", with_values(&report, &[("before", &before), ("after", &after)], order)?);
        }
        // Without a token (the offsets of a read), no features were read: rows of tables are only appended.
        OutputFormat::Table if reply.token.is_none() => {
            let advice = format!("`featuregrid tables sync {}` waits until it is served", arguments.source);
            say!("partition {} offset {}; {advice}", reply.partition, reply.offset);
        }
        OutputFormat::Table => {
            let at = Timestamp(reply.event_micros);
            let late = if reply.late { ", late" } else { "" };
            say!("partition {} offset {}, event time {at}{late}", reply.partition, reply.offset);
            let text = |shown: &DisplayedFeature<'_>| {
                let value = if shown.value == "null" { shown.status.as_str_name() } else { &shown.value };
                let flags: Vec<_> = FeatureColumn::flag_names(shown.flags).collect();
                if flags.is_empty() { value.to_owned() } else { format!("{value} ({})", flags.join(", ")) }
            };
            let both = before.iter().zip(&after);
            let rows = both.map(|(before, after)| vec![before.feature.to_owned(), text(before), text(after)]);
            table(&["feature", "before", "after"], &rows.collect::<Vec<_>>());
        }
    }
    Ok(ExitCode::SUCCESS)
}
