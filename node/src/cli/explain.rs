//! `featuregrid explain`: why a feature of an entity has its value. `output` prints the answer.

mod output;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use featuregrid_base::convert::json::is_same_json;
use featuregrid_base::text_file;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use featuregrid_server::client;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::errors::needing;
use super::exit_code;
use super::get::request_values;
use super::output::OutputFormat;

/// The longest timeout that a node accepts.
const TIMEOUT: Duration = Duration::from_secs(600);

/// `featuregrid explain`
#[derive(Debug, clap::Args)]
pub(super) struct ExplainArguments {
    /// The feature.
    #[arg(value_name = "VIEW:FEATURE")]
    feature: String,
    /// The entity's key values, such as user_id=u1. Give one KEY=VALUE pair for each join key that the view has.
    keys: Vec<String>,
    /// Request value (an input to on-demand features), as NAME=VALUE; may be repeated.
    #[arg(long = "request", value_name = "NAME=VALUE")]
    request: Vec<String>,
    /// Evaluation time (RFC 3339) [default: now].
    #[arg(long, value_name = "TIME", value_parser = Timestamp::parse, conflicts_with = "reply")]
    as_of: Option<Timestamp>,
    /// List the events in the window (or the current rows, for a source with `row_key`), and check that they produce
    /// the same value.
    #[arg(long)]
    events: bool,
    /// List only the events in the tile (time slice) that contains this time.
    #[arg(long, value_name = "TIME", value_parser = Timestamp::parse)]
    tile: Option<Timestamp>,
    /// Maximum number of records to read, or `all` [default: 5000000].
    #[arg(long, value_name = "RECORDS", value_parser = scan_limit)]
    scan: Option<u64>,
    /// Explain a value that was served earlier. The file must contain the output of `get -o json`.
    #[arg(long, value_name = "FILE")]
    reply: Option<PathBuf>,
    /// Address of any node of the cluster.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

/// Parses `--scan`. The request encodes `all` as 0.
fn scan_limit(text: &str) -> Result<u64, &'static str> {
    if text == "all" {
        Ok(0)
    } else {
        text.parse().ok().filter(|records| *records > 0).ok_or("write a number above 0, or all")
    }
}

/// Exit code 1 if the check finds a difference.
pub(super) async fn run(arguments: ExplainArguments) -> anyhow::Result<ExitCode> {
    let name = arguments.feature.split_once(':').filter(|(_, feature)| !feature.is_empty());
    let (view, feature) = name.context("write the feature as VIEW:FEATURE, for example user_spend:spend_1h")?;
    let mut keys = HashMap::new();
    for pair in &arguments.keys {
        let (key, value) = pair.split_once('=').context("write the entity as KEY=VALUE, for example user_id=u1")?;
        keys.insert(key.to_owned(), value.to_owned());
    }
    ensure!(keys.len() == arguments.keys.len(), "a join key is named twice; remove one");

    let saved = arguments
        .reply
        .as_deref()
        .map(|path| SavedReply::read(path, view, feature).with_context(|| format!("--reply {}", path.display())))
        .transpose()?;

    let mut request = tonic::Request::new(v1::ExplainRequest {
        view: view.to_owned(),
        feature: feature.to_owned(),
        keys,
        as_of_micros: arguments.as_of.map(|time| time.0),
        request: request_values(&arguments.request)?,
        events: arguments.events || saved.is_some(),
        tile_micros: arguments.tile.map(|time| time.0),
        scan: arguments.scan,
        served: saved.as_ref().map(|saved| saved.read.clone()),
    });
    request.set_timeout(TIMEOUT);
    let reply = client::admin(&arguments.address, Duration::ZERO).await?.explain(request).await;
    let mut reply = reply.map_err(needing("`explain`"))?.into_inner();

    // For --reply, the node recomputes the saved value by replaying past records. An incomplete replay may yield a
    // value that was never served, so show the saved value instead. The check still reports the replayed value.
    let is_incomplete = reply.check.as_ref().is_some_and(|check| check.verdict == "incomplete");
    if is_incomplete
        && let Some(SavedReply { value: saved_value, .. }) = saved
        && let Some(shown) = &mut reply.value
        && !is_same_json(&shown.value, &saved_value.value)
    {
        *shown = saved_value;
    }

    match arguments.output {
        OutputFormat::Table => output::print_text(&reply, arguments.tile.is_some()),
        OutputFormat::Json => output::print_json(view, &reply)?,
    }
    let is_different = reply.check.is_some_and(|check| check.verdict == "different");
    Ok(exit_code(!is_different))
}

/// The output of `get -o json`.
struct SavedReply {
    /// What the node needs to reproduce the read.
    read: v1::ServedRead,
    value: v1::ExplainedValue,
}

impl SavedReply {
    fn read(path: &Path, view: &str, feature: &str) -> anyhow::Result<Self> {
        let advice = "save the output of `featuregrid get -o json`";
        let text = text_file::read(path)?;
        let text = text.trim_start_matches('\u{feff}');
        let reply: Json =
            serde_json::from_str(text).with_context(|| format!("this is not one JSON object; {advice}"))?;

        let no_offsets = || format!("it has no offsets (`tokens`, `control_index`); {advice}");
        let views = parse_positions(&reply["tokens"]).with_context(no_offsets)?;
        let control_index = reply["control_index"].as_u64().with_context(no_offsets)?;

        let found = if views.contains_key(view) { raw_feature_value(text, feature) } else { None };
        let raw_value = found.with_context(|| {
            format!("it has no value for `{view}:{feature}`, so it belongs to another view or feature")
        })?;

        let status = reply["status"][feature].as_str().and_then(v1::Status::from_str_name);
        let flags = reply["flags"][feature].as_array().into_iter().flatten().filter_map(Json::as_str);
        let value = v1::ExplainedValue {
            feature: feature.to_owned(),
            value: raw_value.get().to_owned(),
            status: status.unwrap_or_default().into(),
            flags: flags.map(str::to_owned).collect(),
        };
        Ok(Self { read: v1::ServedRead { control_index, views, value: value.value.clone() }, value })
    }
}

/// Parses the time and offsets at which each view was read. Returns `None` unless `tokens` has this form:
///
/// ```text
/// {VIEW: {"as_of": TIME, "offsets": {SOURCE: {PARTITION: NEXT_OFFSET}}}}
/// ```
fn parse_positions(tokens: &Json) -> Option<HashMap<String, v1::ServedPosition>> {
    let mut positions = HashMap::new();
    for (view, token) in tokens.as_object()? {
        let as_of_micros = Timestamp::parse(token["as_of"].as_str()?).ok()?.0;
        let mut position = v1::ServedPosition { as_of_micros, ..v1::ServedPosition::default() };
        for source in token["offsets"].as_object()?.values() {
            for (partition, next) in source.as_object()? {
                position.offsets.insert(partition.parse().ok()?, next.as_u64()?);
            }
        }
        positions.insert(view.clone(), position);
    }
    Some(positions)
}

/// Finds a feature's value in the text of a reply. The value stays raw JSON, so that numbers keep all their digits.
fn raw_feature_value<'t>(reply: &'t str, feature: &str) -> Option<&'t RawValue> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(reply).ok()?;
    let features_text = members.get("features").copied()?.get();
    let features: BTreeMap<String, &RawValue> = serde_json::from_str(features_text).ok()?;
    features.get(feature).copied()
}
