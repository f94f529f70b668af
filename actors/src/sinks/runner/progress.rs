//! How far a sink has evaluated, for pacing, and how far it has delivered, for its status.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{LogCursor, SinkPosition};
use featuregrid_protocol::time::{Span, Timestamp};

use super::start::position_of;
use super::{SinkRunner, cursor_in};
use crate::replicas::ReplicaState;
use crate::sinks::engine::TickContext;
use crate::sinks::pacing::{EvaluatedUpTo, PacingCredit};
use crate::sinks::position_store::PositionStore;
use crate::sinks::predictor::ModelPredictor;
use crate::sinks::{SinkFeed, SinkStatus};

impl SinkRunner {
    pub(super) fn pace(&mut self, context: &mut TickContext<'_>) -> Option<EvaluatedUpTo> {
        let sink = Arc::clone(self.sink());
        self.holds_ingest = false;
        // A cache has the newest values, which are always within reach.
        if sink.is_cache() {
            return None;
        }
        let mut positions: Vec<_> = self.cursors.values().map(|cursor| Arc::clone(&cursor.position)).collect();
        let loaded_from = context.positions.loaded_from;
        let table = context.positions.table(&sink);
        for (range, state) in context.view.states() {
            // After a start, any replica may be about to be claimed. Later, the positions of others are outdated here.
            let is_restarting = self.grants.get(&range).is_some_and(|grant| loaded_from > Some(grant.since));
            if (is_restarting || context.is_starting && state > ReplicaState::Absent)
                && !self.cursors.contains_key(&range)
            {
                let position = position_of(&sink, table, range);
                if loaded_from.is_some() {
                    self.stop_pacing_if_overtaken(range, &position, context.feed);
                }
                positions.push(position);
            }
        }
        positions.dedup_by(|one, other| Arc::ptr_eq(one, other));
        let ends = positions.iter().filter_map(|position| Some(position.interval?.closed + sink.interval?.every));
        let interval = ends.min().unwrap_or(Timestamp::MAX);
        let evaluated = EvaluatedUpTo {
            source: sink.source,
            slack: sink.slack,
            cursors: self.lowest(&positions, context.feed),
            interval,
        };
        let limit = context.feed.time_limit(&evaluated, context.wall);
        let newest = context.feed.sources.get(&sink.source).map_or(Timestamp::MIN, |pace| pace.newest());
        let elapsed = if context.is_starting { Span(0) } else { context.elapsed };
        let paces = self.credit.update(elapsed, limit, newest, sink.slack) || sink.pauses_ingest;
        self.holds_ingest = paces && limit < newest;
        paces.then_some(evaluated)
    }

    /// If the state has left a position behind already, its destination is too slow to wait for.
    pub(super) fn stop_pacing_if_overtaken(&mut self, range: RangeId, position: &SinkPosition, feed: &SinkFeed) {
        let sink = self.sink();
        let oldest = feed.sources.get(&sink.source).and_then(|pace| pace.admitted).map(|(oldest, _)| oldest);
        let reached = position.cursors.values().map(|at| at.max).max().filter(|max| *max > Timestamp::MIN).or(oldest);
        // The first frames after a pause of the topic are far ahead of the position, and have overtaken nothing.
        let pending = position
            .cursors
            .iter()
            .filter_map(|(id, at)| feed.chunks_after(*id, at.next).next().filter(|it| it.from <= at.next));
        let reached = reached.max(pending.map(|chunk| chunk.end.max).min());
        if reached.is_some_and(|reached| feed.applied_time(range, sink.source) - reached > sink.slack) {
            self.credit = PacingCredit::NONE;
        }
    }

    fn lowest(&self, positions: &[Arc<SinkPosition>], feed: &SinkFeed) -> BTreeMap<PartitionId, LogCursor> {
        let lowest =
            |(partition, _)| Some((partition, positions.iter().map(|it| cursor_in(it, partition, feed)).min()?));
        feed.of_source(self.sink().source).filter_map(lowest).collect()
    }

    pub(in crate::sinks) fn status(
        &mut self,
        store: &mut PositionStore,
        feed: &SinkFeed,
        model: Option<&ModelPredictor>,
    ) -> SinkStatus {
        let table = store.table(self.sink());
        let delivered: Vec<_> = self.cursors.keys().map(|range| position_of(self.sink(), table, *range)).collect();
        let resending = self.cursors.values().zip(&delivered);
        let resending =
            resending.filter(|(it, delivered)| it.wants_resend || it.position.resend.or(delivered.resend).is_some());
        let retries = [&store.retry, &self.outbox.retry].into_iter().chain(model.map(|model| &model.retry));
        let obstacle = retries.clone().find_map(|retry| retry.error.clone());
        if obstacle.is_some() {
            self.outbox.dead_letters.last_error.clone_from(&obstacle);
        }
        SinkStatus {
            name: self.sink().name.clone(),
            ranges: self.cursors.len() as u32,
            resending_ranges: resending.count() as u32,
            counts: self.outbox.counts(),
            retries: retries.map(|retry| retry.failures).sum(),
            buffer_bytes: self.outbox.bytes() as u64,
            lag: Span(0),
            offsets: OffsetVector(self.lowest(&delivered, feed).into_iter().map(|(id, at)| (id, at.next)).collect()),
            holds_ingest: self.holds_ingest,
            obstacle,
            last_error: self.outbox.dead_letters.last_error.clone(),
        }
    }
}
