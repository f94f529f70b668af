//! The calls `ListSources`, `StopSources`, `ResumeSources` and `PurgeSource`.

use std::collections::BTreeSet;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::{ObjectKind, Plan, SourcePlan};
use featuregrid_protocol::position::{OffsetVector, common, offsets};
use featuregrid_protocol::wire::v1;

use super::rights::{CallerRights, SEEING};
use crate::node::Node;
use crate::sources::{ResumeOptions, ResumedSource, SourceCommands, StartChoice};

pub(super) async fn list(node: &Node, caller: &CallerIdentity) -> v1::ListSourcesResponse {
    let plan = node.plans.latest();
    let rights = CallerRights::new(caller, &plan, SEEING);
    // `featuregrid tables` lists the tables and derived sources that are in force.
    let listed = plan.sources.stored().filter(|(_, source)| !source.has_segments() || source.past.is_pending);
    let visible = listed.filter(|(_, source)| rights.covers(ObjectKind::Source, &source.name));
    v1::ListSourcesResponse { sources: states(node, &plan, visible.map(|(id, _)| id).collect()).await }
}

async fn states(node: &Node, plan: &Plan, sources: BTreeSet<SourceId>) -> Vec<v1::SourceState> {
    let replicas = node.router.replicas().view();
    let positions = node.router.positions(&replicas.fed(), &OffsetVector::default()).await;
    let reached = node.progress.with_starts(offsets(&common(positions.values())));

    let describe = |id: SourceId| {
        let source = &plan.sources[id];
        let partition_state = |partition: PartitionId| {
            let binding = source.binding_of(partition);
            let next = reached.get(partition);
            v1::SourcePartitionState { partition: partition.number(), next, kafka_offset: binding.kafka_offset(next) }
        };
        let partitions = if source.has_segments() { Vec::new() } else { node.progress.partitions_of(id) };
        let (state, problem) = state_of(node, id, source);
        v1::SourceState {
            name: source.name.clone(),
            state: state.to_owned(),
            problem,
            topic: source.bound_topic().to_owned(),
            next_topic: if source.topic == source.bound_topic() { String::new() } else { source.topic.clone() },
            partitions: partitions.into_iter().map(partition_state).collect(),
            gap_micros: source.stream().gaps.iter().map(|gap| gap.newest.0).collect(),
            stored_name: source.stored_name().to_owned(),
        }
    };
    sources.into_iter().map(describe).collect()
}

/// The state of a source, and the reason if it cannot be read.
fn state_of(node: &Node, id: SourceId, source: &SourcePlan) -> (&'static str, String) {
    let halted = node.progress.partitions_of(id).into_iter().find_map(|partition| node.progress.halted(partition));
    let is_removed = source.has_ended() || (source.past.is_pending && source.past.was_removed);
    match (halted, node.progress.faults.of(id)) {
        _ if is_removed => ("removed", String::new()),
        _ if source.stop_offsets().is_some() => ("stopped", String::new()),
        (Some(why), _) => ("halted", why),
        (None, Some(fault)) => ("waiting", fault.to_string()),
        (None, None) if source.past.is_pending => ("pending", String::new()),
        (None, None) => ("reading", String::new()),
    }
}

/// The sources of a request, all of which the caller must be allowed to operate.
fn select(
    commands: &SourceCommands,
    caller: &CallerIdentity,
    names: &[String],
    all: bool,
) -> Result<BTreeSet<SourceId>, ClassifiedError> {
    if all != names.is_empty() {
        return Err(ClassifiedError::invalid("specify either `sources` or `all`"));
    }
    let rights = CallerRights::new(caller, &commands.plan, &[AccessRole::Operate]);
    for name in names {
        rights.require(ObjectKind::Source, name)?;
    }
    commands.select(if all { None } else { Some(names) })
}

/// Hides the names of other teams' objects, such as their sinks.
fn redacted(node: &Node, caller: &CallerIdentity, mut warnings: Vec<String>) -> Vec<String> {
    let plan = node.plans.latest();
    let hidden = CallerRights::new(caller, &plan, SEEING);
    for warning in &mut warnings {
        *warning = hidden.hidden_names().redact(warning);
    }
    warnings
}

pub(super) async fn stop(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::StopSourcesRequest,
) -> Result<v1::StopSourcesResponse, ClassifiedError> {
    let mut commands = SourceCommands::new(&node.services, "`sources stop`").await?;
    let sources = select(&commands, caller, &request.sources, request.all)?;
    let warnings = redacted(node, caller, commands.stop(&sources).await?);
    Ok(v1::StopSourcesResponse { sources: states(node, &commands.plan, sources).await, warnings })
}

pub(super) async fn resume(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::ResumeSourcesRequest,
) -> Result<v1::ResumeSourcesResponse, ClassifiedError> {
    let options = resume_options(&request)?;
    let mut commands = SourceCommands::new(&node.services, "`sources resume`").await?;
    let sources = select(&commands, caller, &request.sources, request.all)?;
    let (resumed, warnings) = commands.resume(sources, &options).await?;
    let sources = resumed.iter().map(|source| describe_resumed(&commands.plan, source)).collect();
    Ok(v1::ResumeSourcesResponse { sources, warnings: redacted(node, caller, warnings) })
}

fn resume_options(request: &v1::ResumeSourcesRequest) -> Result<ResumeOptions, ClassifiedError> {
    let v1::ResumeSourcesRequest { sources, at_earliest, at, allow_gap, complete, trust_mirror, dry_run, .. } = request;
    if *allow_gap && *complete {
        return Err(ClassifiedError::invalid("`allow_gap` and `complete` contradict each other"));
    }
    let start = match (at_earliest, at.is_empty()) {
        (false, true) => StartChoice::ByContent,
        (true, true) => StartChoice::Earliest,
        (false, false) if sources.len() == 1 => StartChoice::Offsets(at.clone().into_iter().collect()),
        (_, false) => {
            return Err(ClassifiedError::invalid("offsets in `at` need exactly one source, and no `at_earliest`"));
        }
    };
    Ok(ResumeOptions {
        start,
        allow_gap: *allow_gap,
        is_complete: *complete,
        trusts_mirror: *trust_mirror,
        is_dry_run: *dry_run,
    })
}

fn describe_resumed(plan: &Plan, resumed: &ResumedSource) -> v1::ResumedSource {
    let SourcePlan { name, topic, .. } = &plan.sources[resumed.source];
    // If no partition explains the loss, the end of the old topic is unknown.
    let may_lack_end = resumed.newest_lost.is_some() && resumed.partitions.values().all(|it| !it.basis.has_gap());
    let partitions = resumed.partitions.iter().map(|(partition, decision)| v1::ResumedPartition {
        partition: *partition,
        basis: decision.basis.name().to_owned(),
        kafka_offset: decision.kafka_offset,
        has_gap: decision.basis.has_gap() || may_lack_end,
    });
    v1::ResumedSource {
        name: name.clone(),
        topic: topic.clone(),
        partitions: partitions.collect(),
        gap_micros: resumed.newest_lost.map(|time| time.0),
    }
}

pub(super) async fn purge(
    node: &Node,
    request: v1::PurgeSourceRequest,
) -> Result<v1::PurgeSourceResponse, ClassifiedError> {
    let mut commands = SourceCommands::new(&node.services, "`sources purge`").await?;
    let sources = commands.to_purge(&request.source)?;
    let purged = sources.iter().map(|source| commands.plan.sources[*source].stored_name().to_owned()).collect();
    if !request.dry_run && !sources.is_empty() {
        commands.purge(sources).await?;
    }
    Ok(v1::PurgeSourceResponse { purged })
}
