//! `featuregrid selftest grid`: checks that all nodes of a running cluster respond and return the same values.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use featuregrid_base::{clock, say};
use featuregrid_protocol::definition;
use featuregrid_protocol::definition::DefinitionSet;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest, GetMembersRequest, GetStatusRequest, Token};
use featuregrid_server::client::{self, all_ranges};

use super::record::{key_of, record};
use crate::load::definitions::ServedDefinitions;

/// The evaluation time and minimum offsets of the read that is sent to every node.
struct ProbeRead {
    as_of: Timestamp,
    at_least: Option<Token>,
}

/// Runs the checks, and fails at the first that does not pass. With `push`, also appends a record to that source and
/// reads it back. With `files`, those definitions must be in force. `wait` limits the wait for a starting node.
pub async fn run(
    address: &str,
    push: Option<&str>,
    files: Option<&DefinitionSet>,
    wait: Duration,
) -> anyhow::Result<()> {
    let mut admin = client::admin(address, wait).await?;
    let members =
        admin.get_members(GetMembersRequest {}).await.context("cannot list the cluster members")?.into_inner().members;
    let alive = members.into_iter().filter(|member| member.state == "alive" && !member.address.is_empty());
    let mut nodes: Vec<(String, String)> = alive.map(|member| (member.name, member.address)).collect();
    if nodes.is_empty() {
        nodes.push(("the node".to_owned(), address.to_owned()));
    }

    let ranges = all_ranges(&mut admin, false).await?;
    if let Some(range) = ranges.iter().find(|range| range.owner.is_empty()) {
        bail!("range {} has no owner; `featuregrid ranges` lists all", range.range);
    }

    let served = ServedDefinitions::fetch(&mut admin).await.context("cannot read the definitions")?;
    if let Some(files) = files {
        check_definitions(&served, files)?;
    }
    let plan = served.plan;

    let probe = match push {
        None => ProbeRead { as_of: clock::wall(), at_least: None },
        Some(source) => append(address, &plan, source).await?,
    };

    // The name and the values of the first node, with which all other nodes must agree.
    let mut first = None::<(String, Vec<String>)>;
    for (name, address) in &nodes {
        check_status(name, address).await?;
        let begin = Instant::now();
        let values = read_features(address, &plan, &probe).await.with_context(|| format!("{name} at {address}"))?;
        let millis = begin.elapsed().as_secs_f64() * 1000.0;
        say!("{name} at {address}: {} features of {} views in {millis:.1} ms", values.len(), plan.views.len());
        match &first {
            None => first = Some((name.clone(), values)),
            Some((other, wanted)) => {
                if let Some((one, two)) = wanted.iter().zip(&values).find(|(one, two)| one != two) {
                    bail!("{other} returns {one}, but {name} returns {two}");
                }
            }
        }
    }

    say!("selftest: the cluster answers, nodes: {}, ranges: {}", nodes.len(), ranges.len());
    Ok(())
}

/// Checks that the definitions in `files` are in force, or are waiting for their backfill.
fn check_definitions(
    ServedDefinitions { plan: served, text, is_partial, .. }: &ServedDefinitions,
    files: &DefinitionSet,
) -> anyhow::Result<()> {
    let file = files.name();
    if files.is_in(text) {
        return Ok(());
    }
    if served.backfill().is_some_and(|backfill| files.is_in(&backfill.request.definitions)) {
        say!("the definitions of {file} will be served after their backfill; `featuregrid status` shows its progress");
        return Ok(());
    }

    let differ = || format!("the definitions in force differ from {file}");
    ensure!(!is_partial, "{}; apply the file, or wait for its backfill", differ());
    let wanted =
        files.applied_to(text).and_then(|all| all.plan_after(served, FormatLevel::NEWEST)).with_context(differ)?;
    let subjects: Vec<String> = definition::changes(served, &wanted).into_iter().map(|change| change.subject).collect();
    ensure!(subjects.is_empty(), "{}, in {}; apply the file, or correct it", differ(), subjects.join(", "));
    Ok(())
}

/// Checks that the node's accounting holds and that no partition is halted.
async fn check_status(name: &str, address: &str) -> anyhow::Result<()> {
    let mut admin = client::admin(address, Duration::ZERO).await?;
    let status = admin
        .get_status(GetStatusRequest {})
        .await
        .with_context(|| format!("cannot read the status of {name}"))?
        .into_inner();
    if !status.accounting_holds {
        bail!("the accounting of {name} does not hold; `featuregrid status --address {address}` shows it");
    }
    if let Some(partition) = status.partitions.iter().find(|partition| !partition.halted.is_empty()) {
        bail!("{name}: {} {} is halted: {}", partition.source, partition.partition, partition.halted);
    }
    Ok(())
}

/// Pushes a test record to the source `name`, and returns a read that must include the record.
async fn append(address: &str, plan: &Plan, name: &str) -> anyhow::Result<ProbeRead> {
    let has_name = |source: &&SourcePlan| source.name == name;
    plan.sources.iter().filter(has_name).try_for_each(SourcePlan::require_own_events).map_err(anyhow::Error::msg)?;
    ensure!(
        plan.sources.iter().filter(has_name).all(|source| !source.has_row_key()),
        "`{name}` has `row_key`, so a test record could replace a real row; name an event source, or omit --push"
    );
    let Some(source) = plan.sources.event_sources().find(has_name) else {
        bail!("the cluster has no source `{name}`; available: {}", plan.sources.names());
    };

    let request = record(source, clock::wall());
    let begin = Instant::now();
    let reply = client::connect(address, Duration::ZERO).await?.push(request).await;
    let reply = reply.map_err(|status| anyhow::anyhow!("appending to {name}: {}", status.message()))?.into_inner();
    say!("a record of {name} was visible after {:.1} ms", begin.elapsed().as_secs_f64() * 1000.0);
    Ok(ProbeRead { as_of: Timestamp(reply.event_micros + 1), at_least: reply.token })
}

/// Reads all features of the entity `selftest` and returns one line for each.
async fn read_features(address: &str, plan: &Plan, probe: &ProbeRead) -> anyhow::Result<Vec<String>> {
    let mut client = client::connect(address, Duration::ZERO).await?;
    let mut values = Vec::new();
    for view in &plan.views {
        let request = GetFeaturesRequest {
            entities: vec![EntityKey { parts: key_of(view, plan.source_of(view)), as_of_micros: None }],
            views: vec![view.name.clone()],
            as_of_micros: Some(probe.as_of.0),
            at_least: probe.at_least.clone(),
            is_probe: true,
            ..GetFeaturesRequest::default()
        };
        let reply = client.get_features(request).await;
        let reply = reply.map_err(|status| anyhow::anyhow!("{}: {}", view.name, status.message()))?.into_inner();
        for column in &reply.features {
            let status = column.status(0).as_str_name();
            values.push(format!("{}:{} = {} ({status})", view.name, column.feature, column.value(0)));
        }
    }
    Ok(values)
}
