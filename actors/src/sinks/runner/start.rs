//! Resumes a sink for each key range at its stored *position*, which tells how far the range's records have been sent.
//! This is needed after a change of the owner, a restart of the shard, or a transaction with an unknown outcome.
//!
//! A *grant* is an uninterrupted period in which the node may send for a range.
//!
//! A newly granted range waits for `HANDOVER_WAIT`, and then for a fresh read of the stored positions. The range has
//! started when it has an entry in `cursors`.
//!
//! A sink with transactions also needs a producer session (trace S5 in docs/internals/protocols.md):
//!
//! 1. `Opening` *fences* the previous writers of the ranges, so that they can commit nothing more, and returns the
//!    positions that were committed.
//! 2. `Registering` stores this node as the writer, so that a successor knows whom to fence.
//! 3. `Open` starts the ranges.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{CommittedPositions, LogCursor, PositionTable, SinkPosition, SinkPositions};
use featuregrid_protocol::time::{Span, Timestamp};

use super::{RangeCursor, SinkRunner};
use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;
use crate::sinks::engine::TickContext;
use crate::sinks::pacing::PacingCredit;
use crate::sinks::position_store::{PositionStore, SinkCheckpoint};
use crate::sinks::{RangeGrant, SinkCommand, SinkTicket};

/// The time that the previous owner gets to finish its requests and to store its position (trace S5 in
/// docs/internals/protocols.md).
const HANDOVER_WAIT: Span = Span::millis(500);

/// The state of the transactional producer. The grants are those that start when it is open.
#[derive(Debug)]
pub(super) enum ProducerSession {
    Closed,
    Opening(SinkTicket, Vec<RangeGrant>),
    /// Waits until the change of the positions that names this node as the writer is stored. Changes are numbered, and
    /// the first field is the number of that change.
    Registering(u64, Vec<RangeGrant>),
    /// Open since this time.
    Open(MonotonicTime),
}

impl SinkRunner {
    /// Discards all progress beyond the recorded positions, so that it is evaluated again.
    pub(super) fn restart(&mut self) {
        self.cursors.clear();
        self.evaluation = None;
        self.outbox.clear();
        self.session = ProducerSession::Closed;
    }

    /// Updates the grants to the ranges that the node may send for, and drops the work of ended grants.
    pub(super) fn follow_rights(&mut self, context: &mut TickContext<'_>) {
        let rights = &context.view.rights;
        let before = self.grants.len();
        self.grants.retain(|range, grant| rights.epoch_if_leased(*range) == Some(grant.epoch));
        if self.grants.len() < before {
            self.cursors.retain(|range, _| self.grants.contains_key(range));
            self.outbox.retain(|grant| self.grants.contains_key(&grant.range));
            // Store the positions early, because the next owners are about to read them.
            context.positions.hurry();
        }

        for range in context.view.owned.iter() {
            if let Some(epoch) = rights.epoch_if_leased(range) {
                self.grants.entry(range).or_insert(RangeGrant { range, epoch, since: context.now });
            }
        }
        // Request a read of the stored positions if there has been none yet.
        context.positions.needs_load |= context.positions.loaded_from.is_none();
    }

    /// Starts the granted ranges whose positions were loaded after the handover wait. Returns whether records may be
    /// sent.
    pub(super) fn start_ranges(&mut self, context: &mut TickContext<'_>) -> bool {
        // When the last complete read of the stored positions began.
        let loaded_from = context.positions.loaded_from;
        let is_loaded = |grant: &RangeGrant| loaded_from.is_some_and(|began| began >= grant.since + HANDOVER_WAIT);
        let waiting = self.grants.values().filter(|grant| !self.cursors.contains_key(&grant.range));
        let (loaded, not_loaded): (Vec<RangeGrant>, Vec<_>) = waiting.copied().partition(is_loaded);
        // A range whose handover wait is over lacks only a new read of the positions.
        context.positions.needs_load |= not_loaded.iter().any(|grant| grant.since + HANDOVER_WAIT <= context.now);

        if !self.sink().is_transactional() {
            // A copy that another tool has made may have later positions than manifests.
            take_over(self.sink(), &loaded, context.positions);
            self.begin(&loaded, context);
            return true;
        }

        self.advance_session(loaded, &not_loaded, context);
        matches!(self.session, ProducerSession::Open(_))
    }

    /// Takes the next step of the producer session. Of the ranges that have not started, `loaded` have their positions,
    /// and `not_loaded` still wait for them.
    fn advance_session(&mut self, loaded: Vec<RangeGrant>, not_loaded: &[RangeGrant], context: &mut TickContext<'_>) {
        // While all new ranges still wait for their positions, a new session would soon have to be replaced.
        let awaits_positions = loaded.is_empty() && !not_loaded.is_empty();
        match &mut self.session {
            // New ranges need a new session, which fences their previous writers. A session lasts for at least
            // `HANDOVER_WAIT`, which limits the restarts while ranges arrive one by one.
            ProducerSession::Open(since) if !loaded.is_empty() && context.now - *since >= HANDOVER_WAIT => {
                self.restart()
            }
            ProducerSession::Closed if self.outbox.retry.is_due(context.now) && !awaits_positions => {
                let table = context.positions.table(&self.evaluator.sink);
                let writers =
                    loaded.iter().filter_map(|grant| table.get(grant.range)).map(|(version, _)| version.writer);
                let fence =
                    writers.filter(|writer| *writer != context.me && !enabled(Mutation::S16NoFencing)).collect();
                let ticket = context.tickets.next_id();
                context.commands.push(SinkCommand::Open { ticket, sink: Arc::clone(self.sink()), fence });
                self.session = ProducerSession::Opening(ticket, loaded);
            }
            ProducerSession::Registering(registration, grants) if *registration <= context.positions.stored => {
                grants.retain(|grant| loaded.contains(grant));
                if take_over(&self.evaluator.sink, grants, context.positions) {
                    let table = context.positions.table(&self.evaluator.sink);
                    if grants.iter().any(|grant| table.has_parts_of(grant.range)) {
                        let notice = "the cluster was restored to before a split, so records may be sent again";
                        self.outbox.dead_letters.last_error = Some(notice.to_owned());
                    }
                    // The first registration could not replace the versions of a lost cluster.
                    *registration = context.positions.changes;
                    return;
                }
                let still_granted = std::mem::take(grants);
                self.begin(&still_granted, context);
                self.session = ProducerSession::Open(context.now);
            }
            _ => {}
        }
    }

    /// Handles the reply to `SinkCommand::Open`. The ticket identifies the request, so an outdated reply is ignored.
    pub(in crate::sinks) fn on_opened(
        &mut self,
        now: MonotonicTime,
        ticket: SinkTicket,
        reply: &Result<Vec<CommittedPositions>, String>,
        history: &ActivationHistory,
        positions: &mut PositionStore,
    ) {
        let grants = match &mut self.session {
            ProducerSession::Opening(awaited, grants) if *awaited == ticket => std::mem::take(grants),
            _ => return,
        };

        let committed = reply.clone().and_then(|committed| self.merge_committed(committed, history));
        self.session = match committed {
            Ok(committed) => {
                positions.known.merge(committed);
                // Storing the same positions again records this node as their writer.
                let unchanged = stored_positions(self.sink(), &grants, positions);
                positions.record(self.sink(), &unchanged);
                positions.hurry();
                self.outbox.retry.error = None;
                self.outbox.session = Some(ticket);
                ProducerSession::Registering(positions.changes, grants)
            }
            Err(why) => {
                self.outbox.retry.fail(now, why);
                ProducerSession::Closed
            }
        };
    }

    /// Merges the committed positions, except those from after a resume that a restore has undone. Their offsets may
    /// belong to other records now, which the sink would skip.
    fn merge_committed(
        &mut self,
        committed: Vec<CommittedPositions>,
        history: &ActivationHistory,
    ) -> Result<SinkPositions, String> {
        let name = &self.evaluator.sink.name;
        let binding_in = |plan: &Plan| plan.binding_id(plan.sink(name)?.source);
        let known: BTreeSet<u64> = history.iter().filter_map(|activation| binding_in(&activation.plan)).collect();
        let plan = &history.latest().plan;
        let is_stopped = plan.sources[plan.sources.root_source(self.sink().source)].stop_offsets().is_some();

        let mut merged = SinkPositions::default();
        for CommittedPositions { binding, positions } in committed {
            if binding.is_none_or(|binding| known.contains(&binding)) || enabled(Mutation::S22AdoptsLostBinding) {
                merged.merge(positions);
            } else if is_stopped {
                // The previous owner may have learned of a resume before this node.
                return Err("its source is stopped; `featuregrid sources resume` resumes it".to_owned());
            } else {
                let notice = "the cluster was restored to before a resume of its source, so records may be sent again";
                self.outbox.dead_letters.last_error = Some(notice.to_owned());
            }
        }
        Ok(merged)
    }

    /// Starts these ranges at their stored positions.
    fn begin(&mut self, grants: &[RangeGrant], context: &mut TickContext<'_>) {
        for &grant in grants {
            let position = self.start_position(grant, context);
            // A sink may delay ingest for a limited time, its pacing credit, so that the range's state does not run too
            // far ahead of the sink. If the state is too far ahead already, a delay would not help.
            if self.is_overtaken(grant.range, &position, context.feed) {
                self.own_credit = PacingCredit::NONE;
            }
            // The intervals of a sink with `every` were closed up to this time before the grant began.
            let inherited = position.interval.map_or(Timestamp::MIN, |interval| interval.closed);
            let cursor = RangeCursor {
                grant,
                position,
                wants_resend: false,
                begun_resend: None,
                expired: Arc::default(),
                expiring: BTreeSet::new(),
                inherited,
            };
            self.cursors.insert(grant.range, cursor);
        }
    }

    /// The stored position of the range. All branches that change it are deliberate bugs.
    fn start_position(
        &self,
        RangeGrant { range, epoch, .. }: RangeGrant,
        context: &mut TickContext<'_>,
    ) -> Arc<SinkPosition> {
        let table = context.positions.table(self.sink());
        let mut position = position_of(self.sink(), table, range);
        if enabled(Mutation::S1StartsAtState) && table.0.get(&range).is_some_and(|(version, _)| version.epoch < epoch) {
            for (id, cursor) in &mut Arc::make_mut(&mut position).cursors {
                *cursor = context.feed.applied(range, *id);
            }
        } else if enabled(Mutation::S4PositionOfOtherRange) {
            position = table.0.values().map(|(_, other)| Arc::clone(other)).fold(position, Ord::max);
        } else if enabled(Mutation::S6StartsAtSnapshot) {
            for (id, cursor) in &mut Arc::make_mut(&mut position).cursors {
                *cursor = context.feed.applied(range, *id).min(*cursor);
            }
        }
        position
    }
}

fn stored_positions(sink: &SinkPlan, grants: &[RangeGrant], positions: &mut PositionStore) -> SinkCheckpoint {
    let table = positions.table(sink);
    grants.iter().map(|grant| (*grant, position_of(sink, table, grant.range))).collect()
}

/// Lets these ranges get past the versions of a lost cluster. The caller has just checked the lease.
fn take_over(sink: &SinkPlan, grants: &[RangeGrant], positions: &mut PositionStore) -> bool {
    let unchanged = stored_positions(sink, grants, positions);
    !enabled(Mutation::S21KeepsLostVersion) && positions.take_over(sink, &unchanged)
}

/// The stored position of a range. A range without one starts where the sink was added.
pub(super) fn position_of(sink: &SinkPlan, table: &PositionTable, range: RangeId) -> Arc<SinkPosition> {
    table.get(range).map(|(_, position)| position.in_source(sink.source)).unwrap_or_else(|| {
        let offsets = sink.start.offsets.0.iter().filter(|(partition, _)| partition.source() == sink.source);
        let max = |partition| sink.start.maxima.get(partition).copied().unwrap_or(Timestamp::MIN);
        let cursors = offsets.map(|(partition, next)| (*partition, LogCursor { next: *next, max: max(partition) }));
        Arc::new(SinkPosition { cursors: cursors.collect(), ..SinkPosition::default() })
    })
}
