//! The `Apply` call. New definitions are validated here and activated by the ownership task.
//!
//! A *plan* is a compiled version of the definitions. `served` is the plan in force, and `target` the plan after the
//! change.
//!
//! An *owner* is a team with its own objects. With `request.only`, the files replace only the objects of their owner.
//!
//! A *backfill* computes features from past events before a change takes effect. A backfill that the cluster starts by
//! itself is a *repair*, and any other is *requested*.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::erasure::lost_key_warning;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::backfill::{BackfillEnd, FillRequest};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition;
use featuregrid_protocol::definition::{ChangeRights, DefinitionFile, DefinitionSet, check_places, is_backfill_within};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::sink::SinkDestination;
use featuregrid_protocol::plan::{BackfillPlan, ObjectKind, ObjectScope, Plan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1;
use tonic::{Code, Request, Status};

use super::rights::{CallerRights, SEEING};
use super::service::unbounded_deadline;
use crate::cluster::ownership::{ActivationDeadline, AppliedDefinitions};
use crate::node::Node;
use crate::planning::{ChangePlanner, ChangeRequest, PlannedChange};
use crate::services::DEFAULT_ACTIVATION;

const LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a dry run waits to learn of the changes that other nodes have made.
const DRY_RUN_PATIENCE: Duration = Duration::from_secs(3);
/// The longest wait for a competing change before a retry. The competing entry may be aborted, in which case no new
/// definitions arrive to end the wait.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The time limits of a change: `end` for the total time, and `stall` for the time without progress. A
/// `stall_timeout_millis` of 0 means that the request sets none.
///
/// Only the caller limits the total time, because planning takes longer with more past events, and an activation with
/// more ranges.
pub(super) fn activation_deadline(request: &Request<v1::ApplyRequest>) -> ActivationDeadline {
    let end = request.metadata().contains_key("grpc-timeout").then(|| unbounded_deadline(request));
    match request.get_ref().stall_timeout_millis {
        0 => end.map_or(DEFAULT_ACTIVATION, ActivationDeadline::from),
        millis => ActivationDeadline { end, stall: Duration::from_millis(millis) },
    }
}

pub(super) async fn apply(
    node: &Node,
    caller: &CallerIdentity,
    request: v1::ApplyRequest,
    deadline: ActivationDeadline,
) -> Result<v1::ApplyResponse, ClassifiedError> {
    // Wait for the brokers. A starting node begins to rebuild its state as soon as they have answered. This is
    // unrelated to `request.rebuild`, which names views to compute again.
    let waited = tokio::time::timeout(LOG_TIMEOUT, node.progress.rebuild.begun()).await;
    waited.map_err(|_| {
        ClassifiedError::unavailable("the node started without its brokers; try again when they are reachable")
    })?;

    let has_backfill_options = request.allow_gap || !request.rebuild.is_empty() || !request.refill.is_empty();
    if has_backfill_options && !request.backfill && !request.cancel {
        return Err(ClassifiedError::invalid("`refill`, `rebuild` and `allow_gap` need `backfill`"));
    }

    if !request.replace_sources.is_empty() && !request.backfill {
        return Err(ClassifiedError::invalid("`replace_sources` needs `backfill`"));
    }

    if request.dry_run {
        // A dry run changes nothing, so it also works while the object store is down.
        let _ = node.services.catch_up_with_changes(DRY_RUN_PATIENCE).await;
    } else {
        node.services.catch_up_with_changes(deadline.remaining()).await?;
    }

    // Retries stop after half of the time, which leaves the other half for the last attempt.
    let patience = deadline.remaining() / 2;
    let began = Instant::now();
    loop {
        let served = &node.plans.latest();
        let rights = &CallerRights::new(caller, served, SEEING);
        let attempt = ApplyAttempt {
            node,
            caller,
            rights,
            request: &request,
            served,
            text: &node.plans.text(served.index),
            deadline,
        };

        let error = match attempt.run().await {
            Ok(mut reply) => {
                rights.restrict_change(&mut reply);
                return Ok(reply);
            }
            Err(error) => error,
        };

        // `Aborted` means that a competing change came first.
        let may_retry = error.code() == Code::Aborted && began.elapsed() < patience;
        if !may_retry {
            return Err(redacted(error, rights));
        }
        if request.only {
            // The files of one owner can be merged into the newer definitions.
            let left = patience.saturating_sub(began.elapsed());
            let _ = tokio::time::timeout(RETRY_DELAY.min(left), node.plans.wait_for_change(served)).await;
        } else if !has_repaired_since(node, served) {
            // Files that replace all definitions are retried only after a repair, which changes no definitions.
            return Err(redacted(error, rights));
        }
    }
}

/// Whether repairs explain why `served` is outdated: a newer plan exists, the text of the definitions is the same, and
/// there have been backfills since, all of which are repairs.
pub(super) fn has_repaired_since(node: &Node, served: &Plan) -> bool {
    let history = node.plans.history();
    let latest = &history.latest().plan;
    let mut backfills = history.since(served.index).filter_map(|activation| activation.plan.backfill()).peekable();
    latest.index > served.index
        && node.plans.text(latest.index) == node.plans.text(served.index)
        && backfills.peek().is_some()
        && backfills.all(BackfillPlan::is_repair)
}

/// Removes the names that the caller may not see from an error. A denial is left as it is, because it names only what
/// the caller has sent.
pub(super) fn redacted(error: ClassifiedError, rights: &CallerRights<'_>) -> ClassifiedError {
    if error.code() == Code::PermissionDenied {
        error
    } else {
        error.map_message(|message| rights.hidden_names().redact(message))
    }
}

/// One attempt to apply a request, based on one version of the definitions.
#[derive(Clone, Copy)]
struct ApplyAttempt<'a> {
    node: &'a Node,
    caller: &'a CallerIdentity,
    /// What the caller may see.
    rights: &'a CallerRights<'a>,
    request: &'a v1::ApplyRequest,
    served: &'a Arc<Plan>,
    /// The text of the served definitions.
    text: &'a str,
    deadline: ActivationDeadline,
}

impl ApplyAttempt<'_> {
    async fn run(self) -> Result<v1::ApplyResponse, ClassifiedError> {
        let Self { node, rights, request, served, text, deadline, .. } = self;
        if request.cancel {
            return self.cancel().await;
        }

        let files = self.files()?;
        self.check_rights(|limits| {
            limits.check(text, &files)?;
            check_places(self.caller.place_rights(limits.define, &node.plans.places()), text, &files)
        })?;
        let define_rights = CallerRights::new(self.caller, served, &[AccessRole::Define]);
        self.check_recomputed_objects(&define_rights)?;

        let change = ChangeRequest {
            definitions: files.applied_to(text)?,
            rebuild: request.rebuild.iter().cloned().collect(),
            allow_gap: request.allow_gap,
            import: None,
            fill: FillRequest { refill: request.refill.iter().cloned().collect(), ..FillRequest::default() },
            replace: request.replace_sources.iter().cloned().collect(),
        };

        let must_wait = self.has_foreign_backfill(&files, &define_rights);
        // When a foreign backfill ends, its definitions replace the served ones. If these lack the files, the request
        // has work to do even though the files are served now.
        let will_be_undone =
            must_wait && served.backfill().is_none_or(|backfill| !files.is_in(&backfill.request.definitions));
        if !will_be_undone && let Some(reply) = self.reply_if_repeated(&change, must_wait) {
            return Ok(reply);
        }
        if must_wait && !request.dry_run {
            return Err(ClassifiedError::aborted(
                "a backfill or an import of another owner is running, and nothing was applied; try again when it has finished",
            ));
        }

        let mut planned = if request.backfill {
            ChangePlanner::new(&node.services).plan(Arc::clone(served), &change).await?
        } else {
            ChangePlanner::new(&node.services).plan_from_now(Arc::clone(served), &change).await?
        };
        self.check_target(&planned.target)?;

        self.add_warnings(&mut planned, must_wait);
        let ends_sources = !request.remove_sources.is_empty() || !request.replace_sources.is_empty();
        if !request.dry_run && ends_sources {
            self.complete_history().await;
        }
        carry_out(node, rights, planned, request.dry_run, deadline).await
    }

    /// Writes the event history before a source is removed or replaced, because nothing is added to it afterwards.
    async fn complete_history(self) {
        if let Some(writer) = &self.node.history_writer {
            // The record of the history's end tells training sets if this has not succeeded.
            let _ = tokio::time::timeout(self.deadline.remaining() / 2, writer.complete()).await;
        }
    }

    /// Whether a *foreign* backfill is running: one with objects outside the scope of the files' owner or of the
    /// caller. A change would cancel the running backfill, so it must wait for a foreign one.
    fn has_foreign_backfill(self, files: &DefinitionSet, define_rights: &CallerRights<'_>) -> bool {
        let Self { served, text, .. } = self;
        let owner_scope = files.owner().map(ObjectScope::of_owner);
        served.requested_backfill().is_some()
            && owner_scope.iter().chain(define_rights.scope()).any(|scope| !is_backfill_within(served, text, scope))
    }

    /// Checks that the caller may define each view that the request rebuilds, and each source that it refills or replaces.
    fn check_recomputed_objects(self, define_rights: &CallerRights<'_>) -> Result<(), Status> {
        for view in &self.request.rebuild {
            define_rights.require(ObjectKind::View, view)?;
        }
        for source in self.request.refill.iter().chain(&self.request.replace_sources) {
            define_rights.require(ObjectKind::Source, source)?;
        }
        Ok(())
    }

    /// Makes the checks of a limited caller's rights that need the compiled plan, and not only the files.
    fn check_target(self, target: &Plan) -> Result<(), Status> {
        self.check_rights(|limits| {
            limits.check_effects(self.served, target)?;
            self.check_reserved_topics(target)?;
            limits.check_former_names(
                &Vec::from_iter(self.node.plans.history().iter().map(|activation| &*activation.plan)),
                target,
            )
        })
    }

    /// Adds to the change's `warnings`, which only inform, and to its `losses`, which a person should confirm.
    fn add_warnings(self, planned: &mut PlannedChange, must_wait: bool) {
        let Self { request, served, .. } = self;
        planned.warnings.extend(definition::change_warnings(Some(served), &planned.target));
        if !request.only {
            for owner in definition::removed_owners(served, &planned.target) {
                planned
                    .losses
                    .push(format!("this change removes all objects of owner `{owner}`; --only would keep them"));
            }
        }
        // Join keys that earlier erasures refer to, and that this change removes.
        let lost_keys = &planned.target.erasure_rules().lost_join_keys() - &served.erasure_rules().lost_join_keys();
        planned.losses.extend(lost_keys.into_iter().map(lost_key_warning));
        planned.losses.extend(self.node.plans.seniority().key_warnings(served, &planned.target));
        if must_wait {
            planned.warnings.push("this change has to wait for a backfill or an import of another owner".to_owned());
        } else {
            planned.losses.extend(self.ended_backfill());
        }
    }

    /// A warning if this change cancels a running import or an owner's backfill. Replacing one's own backfill needs
    /// none.
    fn ended_backfill(self) -> Option<String> {
        if let Some(source) = self.served.imports().running_import() {
            return Some(format!(
                "this change cancels the running import of `{}`, so its events will not be included; wait until it has ended (`featuregrid status`), or repeat the import afterwards",
                source.name
            ));
        }

        // With `only`, a backfill of others would have made the change wait, so any running one is the owner's.
        if self.request.only {
            return None;
        }
        let owners = self.served.requested_backfill()?.target.metadata.owners();
        let owner =
            owners.iter().find(|owner| is_backfill_within(self.served, self.text, &ObjectScope::of_owner(owner)))?;
        Some(format!(
            "this change cancels the running backfill of owner `{owner}`, whose change is lost unless these files include it; wait until it has ended (`featuregrid status`)"
        ))
    }

    async fn cancel(self) -> Result<v1::ApplyResponse, ClassifiedError> {
        let Self { node, rights, served, text, deadline, .. } = self;
        served.backfill().ok_or_else(|| ClassifiedError::refused("no backfill is running"))?;
        if self.caller.scope(&[AccessRole::Define]).is_some_and(|scope| !is_backfill_within(served, text, &scope)) {
            return Err(rights.denial("cancel another owner's backfill").into());
        }

        let change = ControlChange::EndBackfill { definitions: text.to_owned(), end: BackfillEnd::Cancelled };
        carry_out(node, rights, PlannedChange::new(Arc::clone(served), Plan::clone(served), change), false, deadline)
            .await
    }

    fn files(self) -> Result<DefinitionSet, ClassifiedError> {
        let v1::ApplyRequest { definitions, file, files, variables, only, remove_sources, .. } = self.request.clone();
        if only {
            self.node.plans.format_level().require(FormatLevel::DEFINITION_FOLDERS, "--only")?;
        }

        // A request has either a list of `files`, or one text in `definitions`.
        let single = files.is_empty().then(|| DefinitionFile { name: file.clone(), text: definitions });
        let files = files.into_iter().map(|v1::DefinitionFile { name, text }| DefinitionFile { name, text });
        let set = DefinitionSet::merge(&file, &files.chain(single).collect::<Vec<_>>(), &variables, only)?;
        let set = set.removing(&remove_sources);
        for name in variables.keys() {
            set.require_variable(name).map_err(ClassifiedError::invalid)?;
        }
        Ok(if self.rights.is_limited() { set.concealing_others() } else { set })
    }

    /// Runs `check` if the caller may define only some objects. An error of `check` names the action to deny.
    fn check_rights(self, check: impl FnOnce(ChangeRights<'_>) -> Result<(), String>) -> Result<(), Status> {
        let Some(define) = self.caller.scope(&[AccessRole::Define]) else { return Ok(()) };
        let read = self.caller.scope(&[AccessRole::Read]);
        check(ChangeRights { define: &define, read: read.as_deref() }).map_err(|action| self.rights.denial(action))
    }

    /// Refuses new sources and sinks on a topic that the nodes use for the objects of all teams.
    fn check_reserved_topics(self, target: &Plan) -> Result<(), String> {
        let uses = |plan: &Plan| -> BTreeSet<(String, String)> {
            let sinks = plan.sinks.iter().filter_map(|sink| match &sink.destination {
                SinkDestination::Kafka(kafka) => Some((sink.name.clone(), kafka.topic.clone())),
                _ => None,
            });
            // A derived source does not read the topic itself, and a pending one is not in force.
            let sources = plan.sources.iter().filter(|source| !source.is_derived() && !source.past.is_pending);
            sources.map(|source| (source.name.clone(), source.topic.clone())).chain(sinks).collect()
        };

        for (name, topic) in uses(target).difference(&uses(self.served)) {
            let contents = if self.node.dead_letter_topic.as_ref() == Some(topic) {
                "the dead letters of all sources"
            } else if Plan::is_positions_topic(topic) {
                "the positions of all exactly-once sinks"
            } else {
                continue;
            };
            return Err(format!("use topic `{topic}` for `{name}`, because it has {contents}"));
        }
        Ok(())
    }

    /// Returns the reply if the change is already served or being backfilled, so that a repeated deployment neither
    /// pauses ingest nor restarts its backfill.
    ///
    /// With `must_wait`, the running backfill belongs to others, and is not compared with the change.
    fn reply_if_repeated(self, change: &ChangeRequest, must_wait: bool) -> Option<v1::ApplyResponse> {
        let Self { node, served, .. } = self;
        let text = change.definitions.text();
        // Planning explains why a named source is not removed.
        let is_removed = |name: &String| served.sources.id_of(name).is_some_and(|id| served.sources[id].has_ended());
        let asks_for_more = !(change.rebuild.is_empty()
            && change.fill.is_empty()
            && change.replace.is_empty()
            && self.request.remove_sources.iter().all(is_removed));
        let is_served = self.text == text && !asks_for_more;
        let own_backfill = if must_wait { None } else { served.requested_backfill() };
        let Some(running) = own_backfill else {
            return is_served.then(|| v1::ApplyResponse {
                warnings: definition::deprecated_uses(served),
                ..in_force(node, served, served)
            });
        };

        let is_running = *running.request.definitions == *text
            && change.rebuild.is_subset(&running.request.rebuild)
            && change.replace.is_subset(&running.request.replace)
            && change.fill.refill.is_subset(&running.request.fill.refill);
        // Without `backfill`, a request for definitions that are not served yet asks to activate them immediately.
        let is_repeated = is_running && (self.request.backfill || is_served);
        is_repeated.then(|| v1::ApplyResponse { backfills: true, ..in_force(node, served, &running.target) })
    }
}

/// Activates a change, unless this is a dry run, and describes it.
pub(super) async fn carry_out(
    node: &Node,
    rights: &CallerRights<'_>,
    PlannedChange { served, target, change, mut warnings, mut losses }: PlannedChange,
    dry_run: bool,
    deadline: ActivationDeadline,
) -> Result<v1::ApplyResponse, ClassifiedError> {
    let backfills = change.starts_backfill();
    let v1::GetUsageResponse { usage, warnings: in_use } =
        super::usage::of_change(node, rights, &served, &target).await;
    losses.extend(in_use);
    let needs_confirmation = !losses.is_empty();
    warnings.extend(definition::side_effects(&served, &target));
    warnings.extend(losses);

    let response =
        v1::ApplyResponse { backfills, warnings, needs_confirmation, usage, ..in_force(node, &served, &target) };
    if dry_run {
        return Ok(response);
    }

    let AppliedDefinitions { index, at, paused } = node.activate(&change, served.revision(), deadline).await?;
    Ok(v1::ApplyResponse { control_index: index.0, at: offsets(node, &at), paused_micros: paused.0, ..response })
}

/// Builds a reply that names the version in force, and lists the changes from there to `target`.
pub(super) fn in_force(node: &Node, served: &Plan, target: &Plan) -> v1::ApplyResponse {
    let history = node.plans.history();
    let changes = if target == served { Vec::new() } else { definition::changes(served, target) };
    v1::ApplyResponse {
        control_index: served.index.0,
        at: history
            .iter()
            .rfind(|activation| activation.index == served.index)
            .map(|activation| offsets(node, &activation.at))
            .unwrap_or_default(),
        changes: changes.iter().map(Into::into).collect(),
        partial_features: partial_features(target),
        ..v1::ApplyResponse::default()
    }
}

/// The features that have partial coverage if they are read now.
pub(super) fn partial_features(plan: &Plan) -> Vec<v1::PartialFeature> {
    let now = clock::wall();
    let features = plan.views.iter().flat_map(|view| view.features.iter().map(move |feature| (view, feature)));
    let partial = features.filter_map(|(view, feature)| {
        // The time from which the feature's window is complete, or `Timestamp::MAX` if it never will be.
        let whole_from = plan.feature_coverage().whole_from(view, feature);
        (now < whole_from).then(|| v1::PartialFeature {
            view: view.name.clone(),
            feature: feature.name.clone(),
            whole_from_micros: (whole_from < Timestamp::MAX).then_some(whole_from.0),
        })
    });
    partial.collect()
}

/// The activation offset of each partition.
pub(super) fn offsets(node: &Node, at: &OffsetVector) -> Vec<v1::ActivationOffset> {
    let plan = node.plans.latest();
    let offset = |partition: PartitionId| v1::ActivationOffset {
        source: plan.source(partition.source()).map_or_else(String::new, |source| source.name.clone()),
        partition: partition.number(),
        offset: at.get(partition),
    };
    node.partitions().into_iter().map(offset).collect()
}
