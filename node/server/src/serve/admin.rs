//! The `featuregrid.v1.Admin` service, for operators.
//!
//! A caller may have its roles only for some objects, and replies then hide the others. `CallerRights::of(.., SEEING)`
//! covers the objects for which the caller has `read`, `define` or `operate`.
//!
//! A *dead letter* is a record that ingest has refused. A *token* has the next offset of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use axum::http::Extensions;
use featuregrid_access::{AccessControl, AccessRole, CallerIdentity};
use featuregrid_actors::shard::PartitionCopies;
use featuregrid_base::convert::encode;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::{clock, obstacles};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_object_store::meter::ANSWERS;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::lifetime_limits::LifetimeLimit;
use featuregrid_protocol::limits::ID_OFFSETS_MAX;
use featuregrid_protocol::plan::{ObjectKind, Plan, SourceKind, SourcePlan};
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::admin_server::Admin;
use tokio::sync::Semaphore;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::reexamine::DeadLetterExaminer;
use super::replay::{DeadLetterSelection, DeadLetterUse, replay};
use super::replay_ledger::{ReplayLedger, ReplayState};
use super::rights::{CallerRights, SEEING};
use super::security::quotation_policy;
use super::service::{deadline, event_micros, read_status, unbounded_deadline};
use super::{actor, apply, backfill, erase, explain, health, import, members, sources, split, upgrade, usage};
use crate::cluster::snapshots::SnapshotStats;
use crate::history;
use crate::ingest::dead_letters::DeadLetter;
use crate::ingest::dead_letters::erasure::DeadLetterEraser;
use crate::ingest::start_offsets::skipped_records;
use crate::machine::pending_upload_bytes_max;
use crate::node::Node;
use crate::node::digest::digest;
use crate::node::memory::MemoryStatus;
use crate::node::status::{PartitionStatus, RecoveryStatus, StoreStatus, status};
use crate::routing::ReadError;
use crate::sinks::shared_plain_keys;
use crate::telemetry::names::MEMORY_USES;

/// The number of dead letters buffered for a slow client.
const STREAM_BUFFER: usize = 16;
/// The number of dead letters that are held in memory to be sorted.
const NEWEST_MAX: u64 = 10_000;

pub(super) struct AdminService {
    node: Arc<Node>,
    access: Option<Arc<AccessControl>>,
    /// Allows one explanation at a time to scan past events.
    scans: Semaphore,
}

impl AdminService {
    pub(super) fn new(node: Arc<Node>, access: Option<Arc<AccessControl>>) -> Self {
        Self { node, access, scans: Semaphore::new(1) }
    }

    fn warnings(
        &self,
        plan: &Plan,
        copies: &BTreeMap<SourceId, PartitionCopies>,
        ids_expired_early: &BTreeSet<PartitionId>,
    ) -> Vec<String> {
        let mut warnings = self.node.warnings.clone();
        warnings.extend(copies.iter().filter_map(|(source, copies)| Some(copies.warning(plan.source(*source)?))));
        warnings.extend(early_expiry_warnings(plan, ids_expired_early));
        warnings.extend(skipped_records(&self.node.plans, &self.node.progress));
        warnings.extend(shared_plain_keys(plan));
        warnings.extend(self.node.compaction.warning());
        if let Some(access) = &self.access {
            warnings.extend(access.unshared_places(&self.node.plans.places()));
        }
        warnings
    }
}

/// One warning for each source whose event ids were forgotten early in some of these partitions.
fn early_expiry_warnings(plan: &Plan, partitions: &BTreeSet<PartitionId>) -> impl Iterator<Item = String> {
    let sources = partitions.iter().filter_map(|partition| plan.source(partition.source()));
    let retentions: BTreeMap<_, _> = sources.map(|source| (source.root_name(), source.id_retention())).collect();
    retentions.into_iter().map(|(name, retention)| {
        format!(
            "a partition of `{name}` had more than {ID_OFFSETS_MAX} records within {retention} of event time, so event \
             ids expired early, and a delayed duplicate is counted twice; add partitions to the topic"
        )
    })
}

/// Encodes the usage and cost of the object store.
fn store(StoreStatus { location, usage }: StoreStatus, cluster: Option<v1::ClusterCosts>) -> v1::StoreStatus {
    // `ANSWERS` names the request and the outcome of each counter in `outcomes`.
    let counted = ANSWERS.iter().zip(usage.outcomes).filter(|(_, count)| *count > 0);
    let requests = counted.map(|((request, outcome), count)| v1::StoreRequests {
        request: (*request).to_owned(),
        outcome: (*outcome).to_owned(),
        count,
    });
    v1::StoreStatus {
        place: location,
        seconds: usage.total.time.as_secs_f64(),
        requests: requests.collect(),
        bytes_read: usage.bytes_read,
        bytes_written: usage.bytes_written,
        billed_writes: usage.total.billed_writes,
        billed_reads: usage.total.billed_reads,
        requests_per_minute: usage.recent.per_minute(usage.recent.requests),
        bytes_per_minute: usage.recent.per_minute(usage.recent.bytes),
        dollars: usage.prices.map(|prices| prices.dollars(&usage.total)),
        dollars_per_month: usage.prices.and_then(|prices| prices.monthly(&usage)),
        prices: usage.prices.map_or_else(String::new, |prices| prices.name().to_owned()),
        cluster,
    }
}

fn recovery(RecoveryStatus { from, ranges, bytes, rebuild }: RecoveryStatus) -> v1::RecoveryStatus {
    v1::RecoveryStatus {
        from: from.name().to_owned(),
        ranges,
        bytes,
        replayed_records: rebuild.records,
        millis: rebuild.took.0.unsigned_abs() / 1000,
        done: rebuild.is_done,
    }
}

fn memory(MemoryStatus { limit, needed, uses }: MemoryStatus) -> v1::MemoryStatus {
    let uses = MEMORY_USES.into_iter().zip(uses).map(|(name, bytes)| v1::MemoryUse { name: name.to_owned(), bytes });
    v1::MemoryStatus { limit_bytes: limit, needed_bytes: needed, uses: uses.collect() }
}

fn durability(node: &Node, facts: SnapshotStats) -> v1::DurabilityStatus {
    let largest_bytes = node.ownership.owned().snapshot_bytes().into_values().max().unwrap_or(0);
    let SnapshotStats { bases, deltas, quiet, failed, bytes, pending_bytes, oldest, alarm } = facts;
    v1::DurabilityStatus {
        oldest_micros: oldest.0,
        alarm,
        debt_bytes: pending_bytes,
        bases,
        deltas,
        quiet,
        failed,
        bytes,
        debt_bytes_max: pending_upload_bytes_max() as u64,
        largest_bytes,
        advised_ranges: split::advised_ranges(node.router.ranges(), largest_bytes),
    }
}

fn history(facts: &history::HistoryStats) -> v1::HistoryStatus {
    let history::HistoryStats { events, bytes, files, missing, lag } = facts;
    v1::HistoryStatus { events: *events, files: *files, bytes: *bytes, missing: *missing, lag: lag.values().sum() }
}

fn partition_status(node: &Node, plan: &Plan, state: PartitionStatus) -> v1::PartitionStatus {
    let PartitionStatus { partition, position, log_end, halted } = state;
    let counters = &position.counters;
    v1::PartitionStatus {
        id: partition.0,
        source: plan.source(partition.source()).map_or_else(String::new, |source| source.name.clone()),
        partition: partition.number(),
        next: position.next,
        log_end,
        max_event_micros: event_micros(position.max),
        records: counters.records,
        late: counters.late,
        dead_lettered: counters.dead_lettered,
        tombstones: counters.tombstones,
        unmatched: counters.unmatched,
        routed: counters.routed,
        behind_transaction: node.progress.behind_transaction(partition),
        halted: halted.unwrap_or_default(),
    }
}

/// Flushes the event history, and waits until it is complete up to now.
async fn write_history(node: &Node, deadline: std::time::Instant) -> Result<(), Status> {
    // Even if the event history is disabled, `table_history` writes the part that derived sources need.
    let for_lookups =
        node.table_history.as_ref().filter(|_| !node.plans.latest().derivations().derived_sources().is_empty());
    let Some(writer) = node.history_writer.as_ref().or(for_lookups) else {
        return Err(Status::failed_precondition(
            "the node does not write an event history; set --store and --history-every",
        ));
    };
    tokio::time::timeout_at(deadline.into(), writer.complete()).await.map_err(|_| {
        Status::deadline_exceeded(
            "the event history was not written in time; wait longer, or check `featuregrid status`",
        )
    })
}

/// The sources that still behave as in release 0.3, because their corrections need a higher format level.
fn sources_needing_upgrade(plan: &Plan) -> Vec<String> {
    let has_erasures = !plan.erasures.all().is_empty();
    let older =
        plan.sources.iter().filter(|source| !source.past.is_pending && source.level < FormatLevel::LOOKUP_CUTOFFS);
    let affected = older.filter(|source| {
        let may_evade_erasure = source.event_id.is_some() || !source.before_images().is_empty();
        source.files().is_none() && (source.has_segments() || (has_erasures && may_evade_erasure))
    });
    affected.map(|source| source.name.clone()).collect()
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        // Whether messages may quote the content of records to this caller.
        let policy = quotation_policy(&request);
        let state = status(&self.node).await;
        let plan = self.node.router.plan();
        let freshness_micros = |percent| self.node.freshness.percentile(percent).map(|age| age.0.unsigned_abs());

        let partitions = state.partitions.into_iter().map(|partition| partition_status(&self.node, &plan, partition));
        let views = state.views.into_iter().map(|view| {
            let crate::node::status::ViewStatus { name, rows, applied, duplicate, rejected } = view;
            v1::ViewStatus { name, rows, applied, duplicate, rejected }
        });

        let rights = CallerRights::of(request.extensions(), &plan, SEEING);
        let is_covered = |id| plan.source(id).is_some_and(|source| rights.covers(ObjectKind::Source, &source.name));
        let input_problems = self.node.metrics.input_problems.lines(state.index, is_covered);

        let stopped = plan.sources.iter().filter(|source| source.stop_offsets().is_some());
        let mut reply = v1::GetStatusResponse {
            project: state.project,
            control_index: state.index.0,
            format_level: self.node.plans.format_level().0,
            newest_format_level: FormatLevel::NEWEST.0,
            partial_features: apply::partial_features(&plan),
            backfill: backfill::notable(&self.node, &rights, policy).await,
            truncated_sources: plan
                .feature_coverage()
                .truncated_sources(clock::wall())
                .map(|source| source.name.clone())
                .collect(),
            sources_needing_upgrade: sources_needing_upgrade(&plan),
            stopped_sources: stopped.map(|source| source.name.clone()).collect(),
            warnings: self.warnings(&plan, &state.copies, &state.ids_expired_early),
            lifetime_limits: LifetimeLimit::ALL.map(|limit| lifetime_limit(&self.node, limit)).into(),
            imports: import::intervals(&plan),
            derived_sources: self
                .node
                .derived
                .known()
                .into_iter()
                .filter_map(|source| Some((source.name, source.derived?)))
                .collect(),
            partitions: partitions.collect(),
            views: views.collect(),
            ranges: state.ranges,
            held_ranges: state.held,
            keys: state.keys,
            passivated_keys: state.evicted,
            passivated_bytes: state.evicted_bytes,
            state_bytes: state.bytes,
            memory_budget_bytes: state.memory_budget,
            memory: Some(memory(state.memory)),
            paused: state.paused,
            input_problems: input_problems.into_iter().filter_map(|problem| problem.text_for(policy)).collect(),
            schema_conflicts: self.node.schemas.census().conflicts.iter().map(ToString::to_string).collect(),
            obstacles: obstacles::visible(policy),
            accounting_holds: state.accounting_holds,
            freshness_micros_p50: freshness_micros(50),
            freshness_micros_p99: freshness_micros(99),
            store: Some(store(state.store, self.node.costs.summary())),
            durability: Some(durability(&self.node, state.durability)),
            recovery: Some(recovery(state.recovery)),
            history: state.history.as_ref().map(history),
        };

        rights.restrict_status(&mut reply);
        Ok(Response::new(reply))
    }

    /// Returns a hash of the entity state, with the offsets at which it was computed.
    async fn get_digest(
        &self,
        request: Request<v1::GetDigestRequest>,
    ) -> Result<Response<v1::GetDigestResponse>, Status> {
        let deadline = unbounded_deadline(&request);
        if request.into_inner().at_log_end {
            let ends = self.node.readable_ends().await.map_err(ClassifiedError::from)?;
            let reached = self.node.reaches(&ends, deadline).await;
            // If the topic was re-created, the offsets that were reached are those of a different log.
            self.node.require_all_readable()?;
            if !reached {
                return Err(read_status(ReadError::Behind));
            }
        }

        let digest = digest(&self.node, deadline).await.map_err(ClassifiedError::unavailable)?;
        Ok(Response::new(v1::GetDigestResponse {
            sha256: digest.sha256,
            pages: digest.pages,
            token: Some(encode::token(&digest.v)),
            control_index: self.node.router.plan().index.0,
        }))
    }

    /// Waits until the snapshots, or with `history` the event history, cover the present end of the log. If a source
    /// cannot be read, the call completes the others. A wait for snapshots then fails with its name, whereas a training
    /// set checks the history of its own sources.
    async fn wait_durable(
        &self,
        request: Request<v1::WaitDurableRequest>,
    ) -> Result<Response<v1::WaitDurableResponse>, Status> {
        let deadline = unbounded_deadline(&request);
        let ends = self.node.readable_ends().await.map_err(ClassifiedError::from)?;
        // Wait until the offsets are applied: a range that is snapshotted earlier would need a second snapshot.
        let reached = self.node.reaches(&ends, deadline).await;
        let require_readable =
            || CallerRights::of(request.extensions(), &self.node.router.plan(), SEEING).require_readable(&self.node);
        if !reached {
            require_readable()?;
        }

        if request.get_ref().history {
            write_history(&self.node, deadline).await?;
            return Ok(Response::new(v1::WaitDurableResponse { token: Some(encode::token(&ends)) }));
        }

        if !reached {
            let plan = self.node.router.plan();
            let hidden = CallerRights::of(request.extensions(), &plan, SEEING).hidden_names();
            return Err(Status::deadline_exceeded(format!(
                "some snapshots were not written in time, because {}; wait longer, or see `featuregrid status`",
                hidden.redact(&self.node.services.describe_lag(&ends))
            )));
        }
        let durable = tokio::time::timeout_at(deadline.into(), self.node.make_durable(&ends));
        if durable.await.is_err() {
            let age = self.node.snapshots.durability().oldest.0 / 1_000_000;
            return Err(Status::deadline_exceeded(format!(
                "some snapshots were not written in time; the oldest is {age} s old; wait longer, or check the object store (`featuregrid status`)"
            )));
        }
        require_readable()?;
        Ok(Response::new(v1::WaitDurableResponse { token: Some(encode::token(&ends)) }))
    }

    async fn get_actor(&self, request: Request<v1::GetActorRequest>) -> Result<Response<v1::GetActorResponse>, Status> {
        actor::show(&self.node, CallerIdentity::of(request.extensions()), request.get_ref()).await.map(Response::new)
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Result<Response<v1::ExplainResponse>, Status> {
        explain::explain(
            &self.node,
            CallerIdentity::of(request.extensions()),
            &self.scans,
            request.get_ref(),
            deadline(&request),
        )
        .await
        .map(Response::new)
    }

    async fn get_feature_health(
        &self,
        request: Request<v1::GetFeatureHealthRequest>,
    ) -> Result<Response<v1::GetFeatureHealthResponse>, Status> {
        health::get(&self.node, CallerIdentity::of(request.extensions()), request.get_ref()).await.map(Response::new)
    }

    async fn set_health_reference(
        &self,
        request: Request<v1::SetHealthReferenceRequest>,
    ) -> Result<Response<v1::SetHealthReferenceResponse>, Status> {
        health::set_reference(&self.node, request.get_ref())
            .await
            .map(|()| Response::new(v1::SetHealthReferenceResponse {}))
    }

    type ListDeadLettersStream = Pin<Box<dyn Stream<Item = Result<v1::DeadLetter, Status>> + Send>>;

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Result<Response<Self::ListDeadLettersStream>, Status> {
        let (_, caller, v1::ListDeadLettersRequest { filter, limit, newest_first }) = request.into_parts();
        let filter = DeadLetterSelection::new(
            &self.node,
            CallerIdentity::of(&caller),
            filter.unwrap_or_default(),
            DeadLetterUse::List,
        )?;

        let node = Arc::clone(&self.node);
        let (sender, receiver) = tokio::sync::mpsc::channel(STREAM_BUFFER);
        tokio::task::spawn_blocking(move || stream_dead_letters(&node, &caller, &filter, limit, newest_first, &sender));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn replay_dead_letters(
        &self,
        request: Request<v1::ReplayDeadLettersRequest>,
    ) -> Result<Response<v1::ReplayDeadLettersResponse>, Status> {
        let (_, caller, v1::ReplayDeadLettersRequest { filter, dry_run }) = request.into_parts();
        if !dry_run {
            self.node.require_appendable()?;
        }
        let filter = filter.unwrap_or_default();
        let selection =
            DeadLetterSelection::new(&self.node, CallerIdentity::of(&caller), filter.clone(), DeadLetterUse::Replay)?;
        let node = Arc::clone(&self.node);
        let plan = node.plans.latest();

        let source = filter.source.as_ref().and_then(|name| plan.source(plan.sources.id_of(name)?));
        if let Some(source) = source {
            require_replayable(source)?;
        }

        let done = tokio::task::spawn_blocking(move || replay(&node, &selection, dry_run)).await;
        let replayed = done.map_err(|_| Status::internal("the replay panicked"))?;
        let mut reply = replayed.map_err(ClassifiedError::from)?;

        let hidden = CallerRights::of(&caller, &plan, SEEING).hidden_names();
        for warning in &mut reply.warnings {
            *warning = hidden.redact(warning);
        }
        Ok(Response::new(reply))
    }

    async fn get_members(&self, _: Request<v1::GetMembersRequest>) -> Result<Response<v1::GetMembersResponse>, Status> {
        Ok(Response::new(members::members(&self.node)))
    }

    async fn get_ranges(
        &self,
        request: Request<v1::GetRangesRequest>,
    ) -> Result<Response<v1::GetRangesResponse>, Status> {
        Ok(Response::new(members::ranges(&self.node, &request.into_inner()).await))
    }

    async fn split_ranges(
        &self,
        request: Request<v1::SplitRangesRequest>,
    ) -> Result<Response<v1::SplitRangesResponse>, Status> {
        split::split(&self.node, request.get_ref().ranges, unbounded_deadline(&request)).await.map(Response::new)
    }

    async fn list_sources(
        &self,
        request: Request<v1::ListSourcesRequest>,
    ) -> Result<Response<v1::ListSourcesResponse>, Status> {
        Ok(Response::new(sources::list(&self.node, CallerIdentity::of(request.extensions())).await))
    }

    async fn stop_sources(
        &self,
        request: Request<v1::StopSourcesRequest>,
    ) -> Result<Response<v1::StopSourcesResponse>, Status> {
        let (_, caller, request) = request.into_parts();
        Ok(Response::new(sources::stop(&self.node, CallerIdentity::of(&caller), request).await?))
    }

    async fn resume_sources(
        &self,
        request: Request<v1::ResumeSourcesRequest>,
    ) -> Result<Response<v1::ResumeSourcesResponse>, Status> {
        let (_, caller, request) = request.into_parts();
        Ok(Response::new(sources::resume(&self.node, CallerIdentity::of(&caller), request).await?))
    }

    async fn purge_source(
        &self,
        request: Request<v1::PurgeSourceRequest>,
    ) -> Result<Response<v1::PurgeSourceResponse>, Status> {
        Ok(Response::new(sources::purge(&self.node, request.into_inner()).await?))
    }

    async fn forget_member(
        &self,
        request: Request<v1::ForgetMemberRequest>,
    ) -> Result<Response<v1::ForgetMemberResponse>, Status> {
        Ok(Response::new(super::forget::forget(&self.node, &request.get_ref().node).await?))
    }

    async fn move_range(
        &self,
        request: Request<v1::MoveRangeRequest>,
    ) -> Result<Response<v1::MoveRangeResponse>, Status> {
        members::move_range(&self.node, &request.into_inner()).await.map(Response::new)
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Result<Response<v1::DrainResponse>, Status> {
        members::drain(&self.node, &request.into_inner()).map(Response::new)
    }

    async fn apply(&self, request: Request<v1::ApplyRequest>) -> Result<Response<v1::ApplyResponse>, Status> {
        let deadline = apply::activation_deadline(&request);
        let (_, caller, request) = request.into_parts();
        Ok(Response::new(apply::apply(&self.node, CallerIdentity::of(&caller), request, deadline).await?))
    }

    async fn get_backfill(
        &self,
        request: Request<v1::GetBackfillRequest>,
    ) -> Result<Response<v1::BackfillStatus>, Status> {
        let plan = self.node.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, SEEING);
        let status = backfill::status(
            &self.node,
            &rights,
            request.get_ref().control_index.map(ControlIndex),
            quotation_policy(&request),
        )
        .await;
        status.map(Response::new).ok_or_else(|| Status::not_found("this backfill is not known to this node"))
    }

    async fn import(&self, request: Request<v1::ImportRequest>) -> Result<Response<v1::ImportResponse>, Status> {
        let (_, caller, request) = request.into_parts();
        Ok(Response::new(import::import(&self.node, CallerIdentity::of(&caller), request).await?))
    }

    async fn put_import_file(
        &self,
        request: Request<v1::PutImportFileRequest>,
    ) -> Result<Response<v1::PutImportFileResponse>, Status> {
        let plan = self.node.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, &[AccessRole::Define]);
        rights.require(ObjectKind::Source, &request.get_ref().source)?;
        let erased_rows = import::put(&self.node, request.into_inner()).await?;
        Ok(Response::new(v1::PutImportFileResponse { erased_rows }))
    }

    async fn upgrade(&self, request: Request<v1::UpgradeRequest>) -> Result<Response<v1::UpgradeResponse>, Status> {
        upgrade::upgrade(&self.node, unbounded_deadline(&request)).await.map(Response::new)
    }

    async fn erase(&self, request: Request<v1::EraseRequest>) -> Result<Response<v1::EraseResponse>, Status> {
        let deadline = unbounded_deadline(&request);
        Ok(Response::new(erase::erase(&self.node, request.into_inner(), deadline).await?))
    }

    async fn get_erasures(
        &self,
        _: Request<v1::GetErasuresRequest>,
    ) -> Result<Response<v1::GetErasuresResponse>, Status> {
        Ok(Response::new(self.node.erasures.status().await?))
    }

    async fn verify_erasure(
        &self,
        request: Request<v1::VerifyErasureRequest>,
    ) -> Result<Response<v1::VerifyErasureResponse>, Status> {
        Ok(Response::new(erase::verify(&self.node, request.into_inner()).await?))
    }

    async fn get_definitions(
        &self,
        request: Request<v1::GetDefinitionsRequest>,
    ) -> Result<Response<v1::GetDefinitionsResponse>, Status> {
        let caller = CallerIdentity::of(request.extensions());
        Ok(Response::new(super::versions::definitions(&self.node, caller, request.get_ref().selection)?))
    }

    async fn get_usage(&self, request: Request<v1::GetUsageRequest>) -> Result<Response<v1::GetUsageResponse>, Status> {
        let plan = self.node.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, SEEING);
        Ok(Response::new(usage::get(&self.node, &rights, &plan).await))
    }
}

/// Fails unless the source has events of its own, because only these can be replayed.
fn require_replayable(source: &SourcePlan) -> Result<(), Status> {
    let advice =
        "An event whose looked-up key is null needs a default with coalesce(...), or a dated row and `apply --refill`";
    // Fails for a derived source, whose events come from its parent.
    source.require_own_events().map_err(|why| Status::failed_precondition(format!("{why}. {advice}")))?;

    let name = &source.name;
    match source.kind {
        SourceKind::ChangingRows(..) => Err(Status::failed_precondition(format!(
            "the records of a source with `row_key` are not replayed, because newer ones may exist; write the rows again, or correct the definitions and run `featuregrid tables sync {name} --compare`"
        ))),
        SourceKind::Table(_) => Err(Status::failed_precondition(
            "the rows of a table are not replayed, because newer ones may exist; correct the source or the definitions",
        )),
        SourceKind::Events | SourceKind::Derived(_) => Ok(()),
    }
}

/// Sends the selected dead letters to a client, each with an explanation. A `limit` of 0 means no limit. Blocks.
fn stream_dead_letters(
    node: &Node,
    caller: &Extensions,
    selection: &DeadLetterSelection,
    limit: u64,
    newest_first: bool,
    sender: &tokio::sync::mpsc::Sender<Result<v1::DeadLetter, Status>>,
) {
    let mut shown = 0;
    let schemas = OfflineSchemas::new(Some(Arc::clone(&node.objects)), None);
    let mut examiner = DeadLetterExaminer::new(node.router.plan(), schemas);
    let plan = node.router.plan();
    let hidden = CallerRights::of(caller, &plan, SEEING).hidden_names();

    let mut ledger = match ReplayLedger::open(node) {
        Ok(ledger) => ledger,
        Err(error) => {
            let _ = sender.blocking_send(Err(ClassifiedError::from(error).into()));
            return;
        }
    };

    // Returns whether the client wants more.
    let mut send = |dead_letter: DeadLetter| {
        shown += 1;
        let explanation = examiner.explain(&dead_letter).map(|text| hidden.redact(&text));
        let message = wire(node, &mut ledger, DeadLetter { explanation, ..dead_letter }).map_err(Status::from);
        let is_sent = sender.blocking_send(message).is_ok();
        is_sent && (limit == 0 || shown < limit)
    };

    // With `newest_first`, the scan only collects the newest dead letters, which are sent afterwards.
    let mut newest = BTreeMap::new();
    let listed = if newest_first {
        let newest_max = if limit == 0 { NEWEST_MAX } else { limit.min(NEWEST_MAX) };
        scan_dead_letters(node, selection, |dead_letter| {
            newest.insert((dead_letter.timestamp, dead_letter.partition, dead_letter.offset), dead_letter);
            if newest.len() as u64 > newest_max {
                newest.pop_first();
            }
            !sender.is_closed()
        })
    } else {
        scan_dead_letters(node, selection, &mut send)
    };
    if let Err(error) = listed {
        // The client may have disconnected.
        let _ = sender.blocking_send(Err(error.into()));
        return;
    }

    for dead_letter in newest.into_values().rev() {
        let wants_more = send(dead_letter);
        if !wants_more {
            break;
        }
    }
}

/// Visits the selected dead letters, except those of erased keys, for as long as `visit` returns true.
fn scan_dead_letters(
    node: &Node,
    selection: &DeadLetterSelection,
    mut visit: impl FnMut(DeadLetter) -> bool,
) -> Result<(), ClassifiedError> {
    let mut eraser = DeadLetterEraser::latest(&node.plans, &node.objects);
    // The callback can only return whether to continue, so it leaves its error in this variable.
    let mut erasure_check = Ok(());
    let listed = node.dead_letters.for_each(&mut |dead_letter| {
        if !selection.matches(&dead_letter) {
            return true;
        }
        match eraser.filter(dead_letter) {
            Ok(Some(dead_letter)) => visit(dead_letter),
            // The key was erased. Skip the dead letter, and continue unless an earlier check has failed.
            Ok(None) => erasure_check.is_ok(),
            Err(error) => {
                erasure_check = Err(error);
                false
            }
        }
    });
    listed.and(erasure_check).map_err(ClassifiedError::from)
}

fn lifetime_limit(node: &Node, limit: LifetimeLimit) -> v1::LifetimeLimitStatus {
    let usage = limit.usage(&node.router.plan(), node.plans.format_level());
    v1::LifetimeLimitStatus {
        name: limit.name().to_owned(),
        used: usage.used,
        limit: usage.allowed,
        warning: usage.warning().unwrap_or_default(),
    }
}

fn source_name(node: &Node, partition: PartitionId) -> String {
    node.router.plan().source(partition.source()).map_or_else(String::new, |source| source.name.clone())
}

fn wire(
    node: &Node,
    ledger: &mut ReplayLedger<'_>,
    dead_letter: DeadLetter,
) -> Result<v1::DeadLetter, ClassifiedError> {
    Ok(v1::DeadLetter {
        source: source_name(node, dead_letter.partition),
        partition: dead_letter.partition.number(),
        offset: dead_letter.offset,
        reason: dead_letter.reason.into_owned(),
        explanation: dead_letter.explanation.unwrap_or_default(),
        headers: dead_letter.headers.into_iter().map(|(name, value)| v1::Header { name, value }).collect(),
        timestamp_micros: dead_letter.timestamp.0,
        key: dead_letter.key,
        payload: dead_letter.payload,
        replayed: ledger.state(dead_letter.partition, dead_letter.offset)? == ReplayState::Replayed,
    })
}
