//! `featuregrid get`: the features of one entity, from a running node.
//!
//! The reply is columnar, with one element for each entity, so `.first()` selects the only entity. A *token* is the
//! next offset of each partition, and tells which records a value includes. A *spine* is the table of keys and times
//! for which a training set is computed.

mod target;

mod rust_client;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use featuregrid_base::say;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::QualifiedName;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{
    DescribeRequest, Description, FeatureColumn, GetFeaturesRequest, GetFeaturesResponse, RequestColumn, ViewColumn,
};
use featuregrid_server::client;
use featuregrid_server::telemetry::traceparent::HEADER;
use serde_json::json;

use self::target::ReadTarget;
use super::errors::at;
use super::output::{
    DisplayedFeature, FeatureOrder, OutputFormat, column_names, flags, named_first_entity, print_reply_warnings,
    statuses, table, with_values,
};
use super::selection::SelectionArguments;
use super::{duration, millis};

/// `featuregrid get`
#[derive(Debug, clap::Args)]
pub(super) struct GetArguments {
    /// Feature view, joined view, or VIEW:FEATURE. Omit this argument if you use --service or --features.
    #[arg(required_unless_present_any = ["service", "features"])]
    view: Option<String>,
    /// The entity's key values, such as user_id=u1. Give one KEY=VALUE pair for each join key that the view has.
    keys: Vec<String>,
    #[command(flatten)]
    selection: SelectionArguments,
    /// Request value (an input to on-demand features), as NAME=VALUE; may be repeated. Write a list or a vector as
    /// JSON.
    #[arg(long = "request", value_name = "NAME=VALUE")]
    request: Vec<String>,
    /// Id under which this read is recorded in the feature service's decision log.
    #[arg(long, value_name = "ID", requires = "service")]
    decision_id: Option<String>,
    /// Evaluation time (RFC 3339) [default: now].
    #[arg(long)]
    as_of: Option<String>,
    /// Fail the read if the node's state is out of date by more than this duration, for example 1s.
    ///
    /// With this flag, a node that is still rebuilding its state also answers, if the state is recent enough.
    #[arg(long, value_name = "AGE", value_parser = duration)]
    max_staleness: Option<Duration>,
    /// Deadline for the read [default: 5s].
    #[arg(long, value_name = "TIME", value_parser = millis)]
    deadline: Option<Duration>,
    /// W3C `traceparent` header that links the read to a trace, in the form 00-TRACE-PARENT-01.
    #[arg(long, value_name = "HEADER")]
    traceparent: Option<String>,
    /// Read through the Rust client library, without TLS, so that scenarios can compare it with the other clients.
    #[arg(long, hide = true)]
    rust_client: bool,
    /// Address of the node.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

/// Parses each `NAME=VALUE` into a single-value column. The node converts the text to the declared type.
pub(super) fn request_values(pairs: &[String]) -> anyhow::Result<Vec<RequestColumn>> {
    let mut columns = Vec::new();
    for pair in pairs {
        let Some((name, value)) = pair.split_once('=') else {
            bail!("--request {pair}: write NAME=VALUE, for example amount=12.50");
        };
        columns.push(RequestColumn::texts(name, [value.to_owned()]));
    }
    Ok(columns)
}

pub(super) async fn run(arguments: GetArguments) -> anyhow::Result<ExitCode> {
    let words: Vec<&str> = arguments.view.iter().chain(&arguments.keys).map(String::as_str).collect();
    let mut target = ReadTarget::parse(&words, &arguments.selection)?;
    let request_columns = request_values(&arguments.request)?;
    let as_of = arguments.as_of.as_deref().map(Timestamp::parse).transpose()?;

    let mut client = client::connect(&arguments.address, Duration::ZERO).await?;
    // Errors are ignored: the first release cannot describe itself, and any other failure recurs in the read.
    let description = client.describe(DescribeRequest {}).await.ok().and_then(|reply| reply.into_inner().description);
    let description = description.unwrap_or_default();
    target.match_keys(&description)?;

    let mut request = tonic::Request::new(GetFeaturesRequest {
        as_of_micros: as_of.map(|at| at.0),
        request: request_columns,
        max_staleness_micros: arguments.max_staleness.map(|max| max.as_micros() as i64),
        decision_id: arguments.decision_id.clone().unwrap_or_default(),
        ..target.request()
    });
    if arguments.rust_client {
        rust_client::print_read(&arguments.address, request.into_inner(), arguments.deadline).await?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(deadline) = arguments.deadline {
        request.set_timeout(deadline);
    }
    if let Some(caller) = &arguments.traceparent {
        request.metadata_mut().insert(HEADER, caller.parse().context("--traceparent")?);
    }
    let response = client.get_features(request).await.map_err(at(&arguments.address))?.into_inner();
    print_reply_warnings(response.warnings());
    print_reply(&arguments, &target, &description, &response)?;
    Ok(ExitCode::SUCCESS)
}

/// How recent the values of a reply are.
struct ReplyFreshness<'r> {
    /// The view with the latest evaluation time.
    latest_view: &'r ViewColumn,
    evaluation_time: Timestamp,
    /// The largest staleness of any view, if known.
    staleness_ms: Option<i64>,
}

/// Summarizes the requested views. The reply may also list views that were read only for a join.
fn freshness<'r>(
    target: &ReadTarget<'_>,
    names: &[QualifiedName<'_>],
    response: &'r GetFeaturesResponse,
) -> anyhow::Result<ReplyFreshness<'r>> {
    let is_requested =
        |column: &&ViewColumn| target.view() == Some(&column.view) || names.iter().any(|name| name.view == column.view);
    let views = response.views.iter().filter(is_requested);
    let latest_view =
        views.clone().max_by_key(|view| view.effective_instants_micros.first()).context("the reply is empty")?;
    let evaluation_time =
        Timestamp(*latest_view.effective_instants_micros.first().context("the reply has no evaluation time")?);

    let staleness = views.filter_map(|view| view.staleness_micros.first()).max();
    // `i64::MAX` means unknown.
    let staleness_ms = staleness.filter(|micros| **micros < i64::MAX).map(|micros| micros / 1000);
    Ok(ReplyFreshness { latest_view, evaluation_time, staleness_ms })
}

fn print_reply(
    arguments: &GetArguments,
    target: &ReadTarget<'_>,
    description: &Description,
    response: &GetFeaturesResponse,
) -> anyhow::Result<()> {
    let names: Vec<_> =
        response.features.iter().map(|column| QualifiedName { view: &column.view, feature: &column.feature }).collect();
    let ReplyFreshness { latest_view, evaluation_time, staleness_ms } = freshness(target, &names, response)?;

    refuse_duplicates(&names)?;
    let column_names = column_names(response);
    let features = named_first_entity(response, &column_names);

    match arguments.output {
        OutputFormat::Table => {
            let title = featuregrid_base::terminal::escaped(&target.title);
            let index = response.control_index;
            let age = staleness_ms.map_or_else(String::new, |ms| format!(", from state at most {ms} ms old"));
            say!("{title} at {evaluation_time}, control index {index}{age}");
            let row = |DisplayedFeature { feature, value, status, flags }: DisplayedFeature<'_>| {
                vec![feature.to_owned(), value, status.as_str_name().to_owned(), flags_text(flags)]
            };
            table(&["feature", "value", "status", ""], &features.into_iter().map(row).collect::<Vec<_>>());
        }
        OutputFormat::Json => {
            let mut report = json!({
                "status": statuses(&features), "flags": flags(&features), "effective_instant": evaluation_time.to_string(),
                "epoch": latest_view.epochs.first(), "control_index": response.control_index,
                "token": furthest_offsets(response), "tokens": spine_tokens(description, response),
                "staleness_ms": staleness_ms,
            });

            // Add the keys and the request values, so that the output can be used as a row of a training set's spine.
            let sent = arguments.request.iter().filter_map(|pair| pair.split_once('='));
            for (name, value) in target.keys.iter().map(|key| (&*key.name, key.value)).chain(sent) {
                if report.get(name).is_none() {
                    report[name] = value.into();
                }
            }
            let order = if target.view().is_some() { FeatureOrder::Name } else { FeatureOrder::Reply };
            say!("{}", with_values(&report, &[("features", &features)], order)?);
        }
    }
    Ok(())
}

fn refuse_duplicates(names: &[QualifiedName<'_>]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for name in names {
        let is_new = seen.insert((name.view, name.feature));
        if !is_new {
            bail!("`{}` is listed twice; remove one of them", name.feature);
        }
    }
    Ok(())
}

/// The highest next offset of each partition among all tokens of the reply.
fn furthest_offsets(response: &GetFeaturesResponse) -> BTreeMap<u32, u64> {
    let mut furthest = BTreeMap::new();
    for (partition, next) in response.tokens.iter().flat_map(|token| &token.offsets) {
        let highest = furthest.entry(*partition).or_insert(*next);
        *highest = (*next).max(*highest);
    }
    furthest
}

/// The evaluation time and offsets of each view. As the `tokens` cell of a spine row, these reproduce the read.
fn spine_tokens(description: &Description, response: &GetFeaturesResponse) -> Option<serde_json::Value> {
    let mut positions = serde_json::Map::new();
    for column in &response.views {
        positions.insert(column.view.clone(), view_position(description, response, column)?);
    }
    Some(serde_json::Value::Object(positions))
}

/// The entry of one view in `spine_tokens`, or `None` if the description or the reply lacks the information.
fn view_position(
    description: &Description,
    response: &GetFeaturesResponse,
    column: &ViewColumn,
) -> Option<serde_json::Value> {
    let as_of = Timestamp(*column.effective_instants_micros.first()?).to_string();
    // A joined view is computed from other views at the read, so it has no offsets of its own.
    if description.joined_views.iter().any(|view| view.name == column.view) {
        return Some(json!({"as_of": as_of, "offsets": {}}));
    }

    // A view that was read for a join may be listed under the join's name, `read`.
    let mut joins = description.joined_views.iter().flat_map(|view| &view.joins);
    let name = joins.find(|join| join.read == column.view).map_or(&column.view, |join| &join.view);
    let view = description.views.iter().find(|view| view.name == *name)?;
    let source = description.sources.iter().find(|source| source.name == view.source)?;

    let token_index = *column.tokens.first()? as usize;
    let mut offsets = BTreeMap::new();
    for (id, next) in &response.tokens.get(token_index)?.offsets {
        // A partition id combines a source and a partition number.
        let partition = PartitionId(*id);
        if u32::from(partition.source().0) == source.id {
            offsets.insert(partition.number(), *next);
        }
    }
    Some(json!({"as_of": as_of, "offsets": {&source.name: offsets}}))
}

/// The bits of `FeatureColumn.flags` as words.
fn flags_text(flags: u32) -> String {
    FeatureColumn::flag_names(flags).collect::<Vec<_>>().join(", ").replace('_', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_printed_by_name() {
        assert_eq!((flags_text(0), flags_text(5)), (String::new(), "rounded, partial coverage".to_owned()));
    }
}
