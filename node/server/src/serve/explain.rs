//! The `Explain` call: takes a value from the state or from a replay, and checks it against its events.
//!
//! A *replay* recomputes one entity from a *scan* of its past records. It is used if the live state cannot answer for
//! the requested time, to reproduce an earlier reply (`request.served`), and to list the events behind a value.
//!
//! The state consists of *tiles*, each the aggregate of one time slice. A *read index* (`read`) numbers views, joined
//! views and their joins. `request.scan` limits the records of a scan, where 0 means all.
//!
//! A call has three steps:
//!
//! 1. `entity` computes the *explained* value, from the live state or from a replay.
//! 2. If events are requested, `check_events` replays them, and compares the result with the explained value.
//! 3. If the request has an earlier reply, `check_served` compares that reply with the explained value.
//!
//! `joined` explains the results of joined views, and `reply` encodes the answer.

mod joined;
mod reply;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::backfill::needed_from;
use featuregrid_actors::explain::{EntityReplay, EventListing};
use featuregrid_actors::shard::{EntityExplanation, ExplainQuery, TileFacts};
use featuregrid_actors::window::AsOf;
use featuregrid_base::clock;
use featuregrid_base::convert::json::is_same_json;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::definition::WrittenDefinitions;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{ObjectKind, Plan, ReadableView};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::request::{RawRequestValue, TypedRequestColumns, of_key};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, ValueStatus};
use featuregrid_protocol::wire::v1;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::request_values::CallRequestValues;
use super::requested::find_with_advice;
use super::rights::CallerRights;
use super::service::read_status;
use crate::explain::{ScanBounds, ScanReport, scan};
use crate::node::Node;

/// The default limit on the records that one scan reads.
const SCAN_RECORDS: u64 = 5_000_000;

/// Answers the call, and retries if the definitions change meanwhile. `scans` lets one scan run at a time.
pub(super) async fn explain(
    node: &Node,
    caller: &CallerIdentity,
    scans: &Semaphore,
    request: &v1::ExplainRequest,
    deadline: Instant,
) -> Result<v1::ExplainResponse, Status> {
    if request.as_of_micros.is_none() && request.served.is_none() {
        node.clock.require_right()?;
    }

    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let plan = match &request.served {
            None => node.router.plan(),
            Some(v1::ServedRead { control_index, .. }) => {
                let unknown = || Status::invalid_argument(format!("this cluster has no control index {control_index}"));
                node.plans.history().plan(ControlIndex(*control_index)).cloned().ok_or_else(unknown)?
            }
        };
        let plan = plan.with_erasures_of(&node.plans.latest());

        // An earlier view of this name may have had another owner.
        require_view(caller, &node.router.plan(), &request.view)?;
        require_view(caller, &plan, &request.view)?;

        let (view, result) = find_with_advice(&plan, &request.view, &request.feature)?;
        let mut explainer =
            Explainer { node, scans, request, plan, result, deadline, clock: clock::wall(), report: None };
        match explainer.explain(view).await {
            Err(status) if status.code() == Code::Aborted && backoff.pause_before(deadline).await => {}
            answer => return answer.map(|reply| restrict_lookups(caller, &node.router.plan(), reply)),
        }
    }
}

/// Checks the caller's rights to a view. A joined view also needs rights to its joins, whose values the explanation
/// shows.
fn require_view(caller: &CallerIdentity, plan: &Plan, name: &str) -> Result<(), Status> {
    let rights = CallerRights::new(caller, plan, &[AccessRole::Operate]);
    rights.require(ObjectKind::View, name)?;
    let reading = CallerRights::new(caller, plan, &[AccessRole::Read, AccessRole::Operate]);
    let mut joins = plan.joined_views.iter().filter(|view| view.name == name).flat_map(|view| &view.joins);
    joins.try_for_each(|join| reading.require(ObjectKind::View, &plan.views[join.view].name))
}

/// Removes lookups and row keys unless the caller has rights to the source. Both are fields of the source, of which a
/// view may show only some.
fn restrict_lookups(caller: &CallerIdentity, plan: &Plan, mut reply: v1::ExplainResponse) -> v1::ExplainResponse {
    if !CallerRights::new(caller, plan, &[AccessRole::Operate]).covers(ObjectKind::Source, &reply.source) {
        for event in &mut reply.events {
            event.lookups.clear();
            event.row_key.clear();
        }
    }
    reply
}

struct Explainer<'a> {
    node: &'a Node,
    scans: &'a Semaphore,
    request: &'a v1::ExplainRequest,
    plan: Arc<Plan>,
    /// The index of the requested feature in its view, or `None` to explain the whole view.
    result: Option<usize>,
    deadline: Instant,
    clock: Timestamp,
    /// The combined report of all scans so far, or `None` if nothing was scanned.
    report: Option<ScanReport>,
}

/// How a replay compares with the explained state, for one tile or for the whole window.
struct ReplayComparison {
    has_equal_value: bool,
    replayed_value: Option<String>,
    tiled_events: u64,
    replayed_events: u64,
}

impl Explainer<'_> {
    fn check_join_keys(&self, view: usize) -> Result<(), Status> {
        let request = self.request;
        let names = self.plan.reads().readable(view).join_keys();
        if names.len() != request.keys.len() || !names.iter().all(|name| request.keys.contains_key(*name)) {
            return Err(Status::invalid_argument(format!(
                "the join keys of `{}` are: {}",
                request.view,
                names.join(", ")
            )));
        }
        if request.keys.values().any(|value| value.len() > KEY_PART_BYTES_MAX) {
            return Err(Status::invalid_argument(format!("a key has at most {KEY_PART_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    async fn explain(&mut self, view: usize) -> Result<v1::ExplainResponse, Status> {
        let plan = Arc::clone(&self.plan);
        let request = self.request;
        self.check_join_keys(view)?;
        let wants_events = request.events || request.tile_micros.is_some();
        let has_events = matches!(plan.reads().readable(view), ReadableView::Stored(view) if view.table.is_none());
        // Events can be listed only for a single feature. A table or a joined view has none, but a call that checks an
        // earlier reply is still answered, without events.
        let is_single_feature = self.result.is_some();
        let checks_earlier_reply = request.served.is_some();
        let may_request_events = is_single_feature && (has_events || checks_earlier_reply);
        if wants_events && !may_request_events {
            let why = "only the features of feature views have events; for a joined view, explain its inputs";
            return Err(Status::invalid_argument(why));
        }

        let mut reply = match plan.reads().readable(view) {
            ReadableView::Joined(_) => joined::explain(self, view).await?,
            ReadableView::Stored(_) => {
                let sent = self.request_values(vec![view])?.remove(0);
                let query = ExplainQuery { result: self.result, ..self.query(view, self.key_of(view), sent) };
                let explanation = self.entity(view, &query).await?;
                let mut reply = reply::of_entity(self, view, &explanation);
                if wants_events && has_events {
                    self.check_events(&query, &explanation, &mut reply).await?;
                }
                reply
            }
        };

        reply.control_index = plan.index.0;
        reply.value = self.result.and_then(|result| reply.values.get(result).cloned());
        reply.definition =
            WrittenDefinitions::parse(&self.node.plans.text(plan.index)).result(&request.view, &request.feature);
        self.check_served(&mut reply);
        if request.tile_micros.is_some() {
            reply.values.clear();
        }
        Ok(reply)
    }

    /// The request values of each of `views`, for the one entity.
    fn request_values(&self, views: Vec<usize>) -> Result<Vec<TypedRequestColumns>, Status> {
        let sent = CallRequestValues::sent(&self.plan, views, 1, &self.request.request)?;
        let filled = sent.fill(|view, declared| {
            let key = RawRequestValue::Text(self.request.keys.get(&declared.name)?.into());
            Some(vec![of_key(&self.plan, self.plan.reads().readable(view), &declared.name, key)])
        });
        Ok(filled.columns)
    }

    fn key_of(&self, view: usize) -> Vec<u8> {
        let view = &self.plan.views[view];
        let parts = view.keys.iter().filter_map(|(name, _)| self.request.keys.get(name));
        self.plan.key_encoder().encode_read_key(view, parts.map(String::as_str))
    }

    fn query(&self, view: usize, key: Vec<u8>, sent: TypedRequestColumns) -> ExplainQuery {
        let as_of = self.request.as_of_micros.map_or(AsOf::Now { clock: self.clock }, |at| AsOf::At(Timestamp(at)));
        ExplainQuery { view, result: None, key, as_of, sent, interval: None }
    }

    /// The time and offsets at which the earlier reply made this read, if the request includes such a reply.
    fn served(&self, read: usize) -> Result<Option<&v1::ServedPosition>, Status> {
        let name = self.plan.reads().read_name(read);
        let lacks =
            || Status::invalid_argument(format!("the reply has no offsets for `{name}`; it comes from another view"));
        self.request.served.as_ref().map(|served| served.views.get(&name).ok_or_else(lacks)).transpose()
    }

    /// Explains one entity from the live state, or from a replay if the state has moved on.
    async fn entity(&mut self, read: usize, query: &ExplainQuery) -> Result<EntityExplanation, Status> {
        let view = &self.plan.views[query.view];
        let partitions = self.node.partitions().into_iter().filter(|partition| partition.source() == view.source);
        let Some(served) = self.served(read)? else {
            let state = self.state(query).await?;
            let needs_replay = state.is_out_of_range && self.request.as_of_micros.is_some();
            if !needs_replay {
                return Ok(state);
            }
            // Replay what a read at the requested time would have seen.
            let ends = state.positions.iter().map(|(partition, at)| (*partition, LogCursor::start(at.next))).collect();
            let known_at = state.requested;
            drop(state);
            return self.replay_entity(query, known_at, ends, known_at).await;
        };

        let as_of = Timestamp(served.as_of_micros);
        // A table stores its earlier rows, so it needs no replay.
        if view.table.is_some() {
            return self.state(&ExplainQuery { as_of: AsOf::At(as_of), ..query.clone() }).await;
        }

        // The offsets of the earlier reply tell exactly which records it has seen, so no time limits the replay.
        let end =
            |partition: PartitionId| Some((partition, LogCursor::start(*served.offsets.get(&partition.number())?)));
        let ends: BTreeMap<_, _> = partitions.filter_map(end).collect();
        if ends.len() < served.offsets.len() {
            return Err(Status::invalid_argument(
                "the reply has offsets for partitions that do not exist in this cluster",
            ));
        }
        self.replay_entity(query, as_of, ends, Timestamp::MAX).await
    }

    /// Recomputes the entity at `as_of`, from the records that lie before the offsets `ends` and were visible at the
    /// time `known_at`.
    async fn replay_entity(
        &mut self,
        query: &ExplainQuery,
        as_of: Timestamp,
        ends: BTreeMap<PartitionId, LogCursor>,
        known_at: Timestamp,
    ) -> Result<EntityExplanation, Status> {
        let view = &self.plan.views[query.view];
        let from = needed_from(self.plan.source_of(view), view.ladders.iter(), as_of);
        let bounds = ScanBounds { known_at, ..self.bounds(query, ends.clone(), from, Timestamp::MAX) };
        let query = ExplainQuery { as_of: AsOf::At(as_of), ..query.clone() };
        // The interval `as_of..as_of` is empty, so no events are listed.
        let replay =
            self.scan(bounds, EntityReplay::new(&self.plan, &query, as_of..as_of, /* is_found */ false)).await?;
        // For an earlier reply, which has no bound `known_at`, advance to exactly its offsets before evaluating.
        let advance_to = if known_at == Timestamp::MAX { ends } else { BTreeMap::new() };
        let (explanation, _) = replay.finish(&advance_to);
        Ok(explanation)
    }

    /// Explains one entity from the live state, on whichever node holds it.
    async fn state(&self, query: &ExplainQuery) -> Result<EntityExplanation, Status> {
        // The live state is addressed by the view numbers of the latest definitions. With an earlier reply, only tables
        // are read from it, and a table may have another number now.
        let view = &self.plan.views[query.view];
        let latest = self.node.router.plan();
        let same_table = latest.view_index(&view.name).filter(|index| latest.views[*index].table == view.table);
        let view_now = match self.request.served {
            Some(_) => same_table.ok_or_else(|| {
                Status::failed_precondition(format!("table `{}` has changed since the reply", view.name))
            })?,
            None if latest.index == self.plan.index => query.view,
            None => return Err(Status::aborted("the definitions have changed; try again")),
        };

        self.require_reachable_holder(&query.key)?;
        let query = ExplainQuery { view: view_now, ..query.clone() };
        self.node.router.explain(latest.index, query, self.deadline).await.map_err(read_status)
    }

    /// Fails if another node holds the key, and the cluster's format level does not yet allow forwarding the call.
    fn require_reachable_holder(&self, key: &[u8]) -> Result<(), Status> {
        if let Some(holder) = self.node.router.remote_holder(key)
            && self.node.plans.format_level() < FormatLevel::REMOTE_EXPLAIN
            && let Some(members) = &self.node.cluster_members
        {
            let name = members
                .all()
                .into_iter()
                .find(|peer| peer.member.node() == holder)
                .map(|peer| peer.name)
                .unwrap_or_default();
            return Err(Status::failed_precondition(format!(
                "this node does not hold the key, and can forward the request only at format level 3; send it to {name} (`featuregrid members` has its address), or run `featuregrid upgrade`"
            )));
        }
        Ok(())
    }

    fn bounds(
        &self,
        query: &ExplainQuery,
        ends: BTreeMap<PartitionId, LogCursor>,
        from: Timestamp,
        to: Timestamp,
    ) -> ScanBounds {
        let is_all = self.request.scan == Some(0);
        ScanBounds {
            plan: Arc::clone(&self.plan),
            source: self.plan.views[query.view].source,
            ends,
            from,
            // A full scan has no end time, because a replayed dead letter is much older than the records next to it.
            to: if is_all { Timestamp::MAX } else { to },
            known_at: Timestamp::MAX,
            records_max: if is_all { u64::MAX } else { self.request.scan.unwrap_or(SCAN_RECORDS) },
        }
    }

    async fn scan(&mut self, bounds: ScanBounds, replay: EntityReplay) -> Result<EntityReplay, Status> {
        let scanning = async {
            let _permit = self.scans.acquire().await;
            scan(&self.node.services, bounds, replay).await
        };
        let timed_out =
            |_| Status::deadline_exceeded("the scan did not finish in time; lower --scan, or list one tile");
        let scanned = tokio::time::timeout_at(self.deadline.into(), scanning).await.map_err(timed_out)?;
        let (replay, report) = scanned.map_err(ClassifiedError::from)?;

        let sum = self.report.get_or_insert_default();
        sum.records += report.records;
        sum.erased += report.erased;
        sum.has_other_plans |= report.has_other_plans;
        sum.gap = sum.gap.take().or(report.gap);
        Ok(replay)
    }

    /// Replays the events of the windows or of one tile, and compares the result with `explained`.
    async fn check_events(
        &mut self,
        query: &ExplainQuery,
        explained: &EntityExplanation,
        reply: &mut v1::ExplainResponse,
    ) -> Result<(), Status> {
        let tile = self.request.tile_micros.map(|time| {
            let tile = explained.tiles.iter().find(|tile| tile.times.contains(&Timestamp(time)));
            tile.ok_or_else(|| Status::invalid_argument(format!("the entity has no tile at {}", Timestamp(time))))
        });
        let tile = tile.transpose()?;

        // The reply lists the events of the times `listed`, while the scan reads those of the times `scanned`.
        let listed = tile.map_or_else(|| times_of_windows(explained), |tile| tile.times.clone());
        let scanned = tile.map_or_else(|| times_behind_value(explained), |tile| tile.times.clone());

        // Scan only the partitions that have events of the entity. If all its events were filtered out, none is
        // recorded, and all partitions are scanned.
        let mut ends = explained.positions.clone();
        ends.retain(|partition, _| explained.partitions.is_empty() || explained.partitions.contains(partition));

        // Tell the replay whether the entity exists, because the scanned interval may contain none of its events.
        let features = &explained.reading.readings[..self.plan.views[query.view].features.len()];
        let is_found =
            features.iter().any(|feature| ![ValueStatus::NotFound, ValueStatus::OutOfRange].contains(&feature.status));
        let query = ExplainQuery {
            as_of: AsOf::At(explained.requested),
            interval: tile.map(|_| listed.clone()),
            ..query.clone()
        };
        let replay = EntityReplay::new(&self.plan, &query, listed, is_found);
        let bounds = self.bounds(&query, ends, scanned.start, scanned.end);
        let (replayed, listing) = self.scan(bounds, replay).await?.finish(&explained.positions);

        reply.check = Some(self.compare(explained, tile, &replayed, &listing));
        if tile.is_none() {
            reply.inexact_reason = reply::why_inexact(self, &self.plan.views[query.view], explained, Some(&listing));
        }
        reply.events = reply::events(listing);
        Ok(())
    }

    /// Compares the explained value and event count with those of the replay, for one tile or for the whole window.
    fn compare(
        &self,
        explained: &EntityExplanation,
        tile: Option<&TileFacts>,
        replayed: &EntityExplanation,
        listing: &EventListing,
    ) -> v1::ExplainCheck {
        let reading =
            |explanation: &EntityExplanation| explanation.reading.readings[self.result.unwrap_or_default()].clone();
        let in_window = |explanation: &EntityExplanation| {
            explanation.tiles.iter().filter(|tile| tile.in_window).map(|tile| tile.events).sum()
        };
        let FeatureReading { value: explained_value, partial_coverage, .. } = reading(explained);
        // The replay of a tile yields at most one tile.
        let comparison = match (tile, replayed.tiles.first()) {
            (None, _) => {
                let value = reading(replayed).value;
                ReplayComparison {
                    has_equal_value: explained_value == value,
                    replayed_value: Some(value.to_string()),
                    tiled_events: in_window(explained),
                    replayed_events: in_window(replayed),
                }
            }
            (Some(tile), Some(replayed_tile)) => ReplayComparison {
                has_equal_value: tile.value == replayed_tile.value,
                replayed_value: replayed_tile.value.as_ref().map(ToString::to_string),
                tiled_events: tile.events,
                replayed_events: replayed_tile.events,
            },
            (Some(tile), None) => ReplayComparison {
                has_equal_value: tile.events == 0,
                replayed_value: None,
                tiled_events: tile.events,
                replayed_events: 0,
            },
        };

        let ReplayComparison { has_equal_value, replayed_value, tiled_events: tiled, replayed_events: found } =
            comparison;
        let fewer = (found < tiled).then(|| {
            let advice =
                if self.request.scan == Some(0) { "" } else { "; after `dlq replay`, --scan all finds the others" };
            format!("the tiles contain {tiled} events, but only {found} were found{advice}")
        });
        let difference = (!has_equal_value || found != tiled)
            .then(|| format!("the tiles contain {tiled} events, but the replay found {found}"));
        let value = replayed_value.unwrap_or_default();
        v1::ExplainCheck { value, events: listing.count, ..self.verdict(partial_coverage, fewer, difference) }
    }

    /// Decides whether a check is `equal`, `different`, or `incomplete` because data is known to be missing. `lack`
    /// describes missing events, and `difference` a mismatch.
    fn verdict(&self, is_partial: bool, lack: Option<String>, difference: Option<String>) -> v1::ExplainCheck {
        let report = self.report.as_ref();
        let has_erased_records = report.is_some_and(|report| report.erased > 0);
        let has_other_plans = report.is_some_and(|report| report.has_other_plans);
        let lacks_events = lack.is_some();

        let (verdict, reason) = if let Some(gap) = report.and_then(|report| report.gap.clone()) {
            ("incomplete", gap)
        } else if is_partial {
            ("incomplete", "the feature has partial_coverage: it lacks older events".to_owned())
        } else if let Some(why) = lack.or(difference) {
            // A mismatch counts as `different` only if no known cause accounts for it.
            if has_erased_records {
                (
                    "incomplete",
                    format!("{why}; some records were erased, and a served value keeps them until a rebuild"),
                )
            } else if lacks_events {
                ("incomplete", why)
            } else if has_other_plans {
                ("incomplete", format!("{why}; some events were counted under earlier definitions"))
            } else {
                ("different", why)
            }
        } else {
            ("equal", String::new())
        };
        v1::ExplainCheck {
            verdict: verdict.to_owned(),
            reason,
            records_read: report.map_or(0, |report| report.records),
            ..Default::default()
        }
    }

    /// Compares the value with that of an earlier reply. Without such a reply, a replayed value gets the verdict
    /// `replayed`.
    fn check_served(&self, reply: &mut v1::ExplainResponse) {
        if self.request.served.is_none() && !reply.is_replayed {
            return;
        }

        let explained = reply.value.clone().unwrap_or_default();
        // The earlier reply can be compared only if a single feature is explained.
        let served = if reply.value.is_some() { self.request.served.as_ref() } else { None };
        let difference = served.filter(|served| !is_same_json(&served.value, &explained.value)).map(|served| {
            format!("the reply has the value {}, which differs from the explained {}", served.value, explained.value)
        });

        let is_partial = explained.flags.iter().any(|flag| flag == "partial_coverage");
        // A failed check of the events takes precedence. Otherwise the verdict depends on the earlier reply's value.
        let mut check = match reply.check.take() {
            Some(of_events) if of_events.verdict != "equal" => of_events,
            of_events => {
                // A table may have dropped the row that the earlier reply saw, which would account for a difference.
                let has_table = self.view_reads_table();
                let lack = (has_table && difference.is_some())
                    .then(|| "a table retains its old rows only for the `keep` period".to_owned());
                let (value, events) = of_events.map_or((explained.value, 0), |check| (check.value, check.events));
                v1::ExplainCheck { value, events, ..self.verdict(is_partial, lack, difference.clone()) }
            }
        };

        if let Some(difference) = difference {
            // Mention the difference first, unless the verdict has already done so.
            if !check.reason.starts_with(&difference) {
                check.reason = format!("{difference}; {}", check.reason);
            }
        } else if served.is_none() {
            // There was no served value to compare with.
            if check.verdict == "equal" {
                "replayed".clone_into(&mut check.verdict);
            } else if is_partial {
                check.reason.push_str("; the replay may include more events than a read at that time did");
            }
        }
        reply.check = Some(check);
    }

    /// Whether the requested view is a table or joins one.
    fn view_reads_table(&self) -> bool {
        let view = self.plan.reads().readable_index(&self.request.view);
        view.is_some_and(|view| self.plan.reads().stored_views(view).any(|stored| stored.table.is_some()))
    }
}

/// The interval that spans all windows of the value, including their baselines.
fn times_of_windows(explained: &EntityExplanation) -> Range<Timestamp> {
    let windows = || explained.windows.iter().flat_map(|window| [&window.own].into_iter().chain(&window.baseline));
    let time = explained.reading.evaluation_time;
    let start = windows().map(|window| window.start).min().unwrap_or(time);
    let end = windows().map(|window| window.end).max().unwrap_or(time);
    start..end
}

/// The interval of all events on which the value can depend, which may be wider than its windows.
fn times_behind_value(explained: &EntityExplanation) -> Range<Timestamp> {
    let time = explained.reading.evaluation_time;
    let start = explained.windows.iter().map(|window| window.needed_from).min().unwrap_or(time);
    // A rounded evaluation time depends on later events, so the interval then has no end.
    let is_rounded = explained.reading.edge == EdgePrecision::Rounded || explained.windows.is_empty();
    let end = if is_rounded { Timestamp::MAX } else { explained.requested + Span::TICK };
    start..end
}
