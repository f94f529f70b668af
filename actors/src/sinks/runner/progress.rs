//! Reports the progress of a sink: how far it has evaluated, for pacing, and how far it has delivered, for its status.
//!
//! A sink evaluates features at the time of each event. This works only while the event is *within reach*: no more than
//! the source's `slack` behind the newest applied event.
//!
//! *Pacing* therefore sets a *limit* on the event times that ingest may apply. For example, if a sink is at 12:00 and
//! the slack is 10 minutes, the limit is about 12:05. Ingest *holds* the frames (batches of rows) that exceed the
//! limit. A sink may delay ingest only while it has *credit*, a time budget that its progress refills.
//!
//! A *position* is how far the sink is in one key range, with a *cursor* for each partition. A cursor has the `next`
//! offset and the `max` event time before that offset, which is `Timestamp::MIN` without events.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::sinks::{LogCursor, SinkPosition};
use featuregrid_protocol::time::{Span, Timestamp};

use super::start::position_of;
use super::{SinkRunner, cursor_in};
use crate::replicas::ReplicaState;
use crate::sinks::engine::TickContext;
use crate::sinks::pacing::{EvaluatedUpTo, PacingCredit, SourcePace, UnreachedPosition};
use crate::sinks::position_store::PositionStore;
use crate::sinks::predictor::ModelPredictor;
use crate::sinks::{SinkFeed, SinkStatus};

const RELOAD_EVERY: Span = Span::seconds(2);

impl SinkRunner {
    /// Returns how far the sink has evaluated, if frames must wait for it.
    ///
    /// Normally, only the ranges that this node sends for are paced. A recovering node paces all its replicas by their
    /// stored positions, because it may come to own any of them. A sink with `behind: pause` always paces all replicas.
    pub(super) fn pace(&mut self, context: &mut TickContext<'_>) -> Option<EvaluatedUpTo> {
        self.holds_ingest = false;
        // A sink that reads a source derived from its own must not delay ingest, because that source waits for it.
        if self.evaluator.reads_derived_copy() {
            return None;
        }
        // A cache (Redis) gets the newest values, which are always within reach.
        if self.sink().is_cache() {
            return None;
        }

        let pace = context.feed.sources.get(&self.sink().source)?;
        // No credit is spent while the node starts.
        let elapsed = if context.is_starting { Span(0) } else { context.elapsed };
        if (context.is_recovering || self.sink().pauses_ingest)
            && let Some(evaluated) = self.pace_all_replicas(context, pace, elapsed)
        {
            return Some(evaluated);
        }
        self.pace_own_ranges(context, pace, elapsed)
    }

    /// Paces every range of which this node has a replica, on a separate credit. Returns `None` if that credit is used
    /// up, unless the sink has `behind: pause`.
    fn pace_all_replicas(
        &mut self,
        context: &mut TickContext<'_>,
        pace: &SourcePace,
        elapsed: Span,
    ) -> Option<EvaluatedUpTo> {
        // When the stored positions were last read, if ever.
        let loaded_from = context.positions.loaded_from;
        let replicas = context.view.ranges_where(|state| state > ReplicaState::Absent);
        let positions = self.positions(replicas.iter(), context.positions);
        // Waiting is futile if the pending events of a range are already out of reach.
        if loaded_from.is_some()
            && replicas.iter().zip(&positions).any(|(range, position)| self.is_overtaken(range, position, context.feed))
        {
            self.replica_credit = PacingCredit::NONE;
        }

        let evaluated = self.evaluated(positions, context.feed);
        let limit = context.feed.time_limit(&evaluated, context.wall);
        let has_credit = self.replica_credit.update(elapsed, limit, pace, evaluated.slack);
        if !has_credit && !self.sink().pauses_ingest {
            return None;
        }

        self.holds_ingest = pace.waits_for(limit);
        // The progress of other nodes shows only in the stored positions. Reload these early enough that no frame waits
        // for the store, but rarely while nothing moves.
        let is_stale = loaded_from.is_none_or(|last| context.now - last >= RELOAD_EVERY);
        let is_blocking = self.holds_ingest && self.replica_credit.is_left();
        if is_blocking || (is_stale && pace.is_near(limit, evaluated.slack)) {
            context.positions.needs_load = true;
        }
        Some(evaluated)
    }

    /// Paces the ranges for which this node has a *grant*, the right to send. Returns `None` without credit.
    fn pace_own_ranges(
        &mut self,
        context: &mut TickContext<'_>,
        pace: &SourcePace,
        elapsed: Span,
    ) -> Option<EvaluatedUpTo> {
        // A range's position is known only if the store was read after its grant began.
        let loaded_from = context.positions.loaded_from;
        let known = self
            .grants
            .values()
            .filter(|grant| loaded_from.is_some_and(|loaded| loaded > grant.since))
            .map(|grant| grant.range);
        let evaluated = self.evaluated(self.positions(known, context.positions), context.feed);
        let limit = context.feed.time_limit(&evaluated, context.wall);
        let has_credit = self.own_credit.update(elapsed, limit, pace, evaluated.slack);
        self.holds_ingest = has_credit && pace.waits_for(limit);
        has_credit.then_some(evaluated)
    }

    /// The oldest positions that ranges may continue from. A transactional sink uses the committed positions, to which
    /// it returns after a failed transaction.
    fn positions(&self, ranges: impl Iterator<Item = RangeId>, store: &mut PositionStore) -> Vec<Arc<SinkPosition>> {
        let table = store.table(self.sink());
        let position = |range: RangeId| match self.cursors.get(&range) {
            Some(cursor) if !self.sink().is_transactional() => Arc::clone(&cursor.position),
            _ => position_of(self.sink(), table, range),
        };
        ranges.map(position).collect()
    }

    /// Combines the positions of several ranges into the lowest one, for pacing.
    ///
    /// A position can be ahead of this node's state, as when the node replays the log after a restart. If frames before
    /// such a position are held, the position is *unreached*: these frames must be applied before the sink can
    /// continue. The result then also has the earliest unreached position, and the lowest of the reached ones
    /// (`others`).
    fn evaluated(&self, mut positions: Vec<Arc<SinkPosition>>, feed: &SinkFeed) -> EvaluatedUpTo {
        positions.dedup_by(|one, other| Arc::ptr_eq(one, other));
        let all = self.least_of(&positions, feed);
        // Remove the unreached positions, so that `positions` has only the others.
        let earliest = positions
            .extract_if(.., |position| feed.held_before(position).is_some())
            .min_by_key(|position| position.cursors.values().map(|cursor| cursor.max).max());
        let unreached =
            earliest.map(|position| Box::new(UnreachedPosition { position, others: self.least_of(&positions, feed) }));
        EvaluatedUpTo { unreached, ..all }
    }

    /// The lowest cursors and the end of the earliest unsent interval, which is `Timestamp::MAX` if there is none.
    fn least_of(&self, positions: &[Arc<SinkPosition>], feed: &SinkFeed) -> EvaluatedUpTo {
        let sink = self.sink();
        let ends = positions.iter().filter_map(|position| Some(position.interval?.closed + sink.interval?.every));
        let interval = ends.min().unwrap_or(Timestamp::MAX);
        EvaluatedUpTo {
            source: sink.source,
            slack: sink.slack,
            cursors: self.lowest(positions, feed),
            interval,
            unreached: None,
        }
    }

    /// Whether the range's state is already more than `slack` ahead of `position`. The destination is then too slow to
    /// wait for.
    pub(super) fn is_overtaken(&self, range: RangeId, position: &SinkPosition, feed: &SinkFeed) -> bool {
        let sink = self.sink();
        let position_time = match position.cursors.values().map(|at| at.max).max() {
            Some(time) if time > Timestamp::MIN => Some(time),
            // The position has no event yet, so use the time of the oldest applied frame.
            _ => feed.sources.get(&sink.source).and_then(|pace| pace.admitted).map(|(oldest, _)| oldest),
        };

        // After a pause of the topic, the very next events are far ahead of the position, so measure from them instead.
        let pending = position
            .cursors
            .iter()
            .filter_map(|(id, at)| feed.chunks_after(*id, at.next).next().filter(|chunk| chunk.from <= at.next));
        let pending_time = pending.map(|chunk| chunk.end.max).min();
        let Some(reached) = position_time.max(pending_time) else { return false };
        feed.applied_time(range, sink.source) - reached > sink.slack
    }

    /// For each partition, the lowest cursor among `positions`.
    fn lowest(&self, positions: &[Arc<SinkPosition>], feed: &SinkFeed) -> BTreeMap<PartitionId, LogCursor> {
        let lowest = |(partition, _)| {
            Some((partition, positions.iter().map(|position| cursor_in(position, partition, feed)).min()?))
        };
        feed.of_source(self.sink().source).filter_map(lowest).collect()
    }

    /// The ranges with a resend (a record for every entity) that is requested, running or not yet fully delivered.
    pub(super) fn resending_ranges(&self, store: &mut PositionStore) -> RangeSet {
        let table = store.table(self.sink());
        let waiting = self.outbox.resending_ranges();
        let resending = self.cursors.iter().filter(|(range, cursor)| {
            cursor.wants_resend || waiting.contains(range) || position_of(self.sink(), table, **range).resend.is_some()
        });
        resending.map(|(range, _)| *range).collect()
    }

    pub(in crate::sinks) fn status(
        &mut self,
        store: &mut PositionStore,
        feed: &SinkFeed,
        model: Option<&ModelPredictor>,
    ) -> SinkStatus {
        let table = store.table(self.sink());
        let delivered: Vec<_> = self.cursors.keys().map(|range| position_of(self.sink(), table, *range)).collect();
        let resending = self.resending_ranges(store);

        let retries = [&store.retry, &self.outbox.retry].into_iter().chain(model.map(|model| &model.retry));
        let obstacle = retries.clone().find_map(|retry| retry.error.clone());
        if obstacle.is_some() {
            self.outbox.dead_letters.last_error.clone_from(&obstacle);
        }

        SinkStatus {
            name: self.sink().name.clone(),
            ranges: self.cursors.len() as u32,
            resending_ranges: resending.len() as u32,
            counts: self.outbox.counts(),
            retries: retries.map(|retry| retry.failures).sum(),
            buffer_bytes: self.outbox.bytes() as u64,
            // The node fills this in, because it has the history of the log's end offsets.
            lag: Span(0),
            offsets: OffsetVector(self.lowest(&delivered, feed).into_iter().map(|(id, at)| (id, at.next)).collect()),
            holds_ingest: self.holds_ingest,
            obstacle: obstacle.map(Into::into),
            last_error: self.outbox.dead_letters.last_error.clone().map(Into::into),
        }
    }
}
