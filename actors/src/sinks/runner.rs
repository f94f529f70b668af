//! Runs one sink on one node. The runner has a cursor for each range that the node owns, and repeats three steps:
//!
//! 1. Plan the next work: either new events, or the next part of a *scan* of all entities.
//! 2. Let the shards compute the records. Only one such *evaluation* is in flight, for all ranges together.
//! 3. Queue the records in the outbox, followed by a *checkpoint* with the positions after them.
//!
//! A scan runs at the end of each interval of the sink, after which that interval is *closed*. A scan also runs for a
//! *resend*, a request to send the values of all entities again.
//!
//! A *grant* is an uninterrupted period in which the node may send the records of a range.
//!
//! A sink with intervals sends one last record when the windows of an entity have become empty. The scan of interval n
//! foresees this for interval n + 1, and collects such entities in `expiring`. When n closes, that set becomes
//! `expired`, whose entities the scan of n + 1 includes although they have no events left.
//!
//! `start` begins ranges at their positions, `events` and `intervals` plan the next tasks, and `progress` reports how
//! far they are.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

mod events;
mod intervals;
mod progress;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::sink::{ConditionStage, SinkPlan};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::sinks::{LogCursor, SinkPosition};
use featuregrid_protocol::time::{Span, Timestamp};

use self::events::LogFetch;
use self::start::ProducerSession;
use super::engine::TickContext;
use super::evaluator::RangeWork;
use super::outbox::SinkOutbox;
use super::pacing::{EvaluatedUpTo, PacingCredit};
use super::position_store::{PositionStore, SinkCheckpoint};
use super::predictor::ModelPredictor;
use super::{
    DeliveryOutcome, RangeEvaluation, RangeGrant, RangeTask, SinkCommand, SinkEvaluator, SinkFeed, SinkTicket,
    TriggerOutcome,
};
use crate::ports::MonotonicTime;

/// The interval between evaluations. Batching the events of a quiet stream avoids waking the shards for each one.
const EVALUATE_EVERY: Span = Span::millis(10);

#[derive(Debug)]
struct RangeCursor {
    grant: RangeGrant,
    /// How far the range is evaluated. The stored position follows when the records are delivered.
    position: Arc<SinkPosition>,
    /// Whether a resend was requested and its scan has yet to start.
    wants_resend: bool,
    /// The number of the last resend that `follow_resend` has started for this range. A new cursor has none, and so
    /// starts an unfinished resend again.
    begun_resend: Option<u64>,
    /// The entities that get their last record in the next interval.
    expired: Arc<BTreeSet<(KeyHash, Vec<u8>)>>,
    /// The entities that get their last record in the interval after the next.
    expiring: BTreeSet<(KeyHash, Vec<u8>)>,
    /// The intervals up to here were closed before this grant.
    inherited: Timestamp,
}

impl RangeCursor {
    /// If moving to `next` closes an interval, the entities in `expiring` become due in the following one.
    fn expire_if_interval_closes(&mut self, next: &SinkPosition) {
        let closed_before = self.position.interval.map(|progress| progress.closed);
        let closed_now = next.interval.map(|progress| progress.closed);
        if closed_now != closed_before {
            self.expired = Arc::new(std::mem::take(&mut self.expiring));
        }
    }
}

#[derive(Debug)]
struct PendingEvaluation {
    ticket: SinkTicket,
    began: MonotonicTime,
    /// Identifies the definitions with which the evaluation began.
    index: ControlIndex,
    /// Ranges that advance without a task.
    unchanged: Vec<RangeEvaluation>,
}

#[derive(Debug)]
pub(super) struct SinkRunner {
    evaluator: Arc<SinkEvaluator>,
    grants: BTreeMap<RangeId, RangeGrant>,
    /// The cursors of the granted ranges whose position has been loaded.
    cursors: BTreeMap<RangeId, RangeCursor>,
    /// The state of the Kafka producer, if the sink uses transactions.
    session: ProducerSession,
    fetches: BTreeMap<PartitionId, LogFetch>,
    evaluation: Option<PendingEvaluation>,
    next_evaluation: MonotonicTime,
    /// Whether the next evaluation prefers entity scans to events. The two take turns.
    scans_next: bool,
    pub(super) outbox: SinkOutbox,
    /// How long the sink may still delay ingest for this node's own granted ranges.
    own_credit: PacingCredit,
    /// How long the sink may still delay ingest for all replicas, while the node recovers.
    replica_credit: PacingCredit,
    holds_ingest: bool,
}

/// A range, its position after the step, and the work that its shard must do for the step, if any.
type PlannedStep = (RangeGrant, SinkPosition, Option<RangeWork>);

impl SinkRunner {
    pub(super) fn new(evaluator: Arc<SinkEvaluator>) -> Self {
        Self {
            evaluator,
            grants: BTreeMap::new(),
            cursors: BTreeMap::new(),
            session: ProducerSession::Closed,
            fetches: BTreeMap::new(),
            evaluation: None,
            next_evaluation: MonotonicTime::MIN,
            scans_next: false,
            outbox: SinkOutbox::default(),
            own_credit: PacingCredit::FULL,
            replica_credit: PacingCredit::FULL,
            holds_ingest: false,
        }
    }

    pub(super) fn sink(&self) -> &Arc<SinkPlan> {
        &self.evaluator.sink
    }

    /// Switches to new definitions. Waiting records go to the new destination if the sink still has the same source,
    /// `slots` (the columns of a record), model and kind of delivery. Otherwise they are evaluated again.
    pub(super) fn redefine(&mut self, evaluator: Arc<SinkEvaluator>) {
        let shape = |sink: &SinkPlan| {
            (sink.source, sink.slots.clone(), sink.model.clone(), sink.is_transactional(), sink.is_cache())
        };
        if shape(self.sink()) != shape(&evaluator.sink) {
            // Only records from the event log can be evaluated again. Logged reads are lost.
            let lost = if self.sink().follows_log() { 0 } else { self.outbox.counts().waiting };
            self.restart();
            self.fetches.retain(|partition, _| partition.source() == evaluator.sink.source);
            self.outbox.count_dropped(lost);
        }

        // Forget the entities that the new definitions erase.
        let since = self.evaluator.plan.index;
        if evaluator.plan.erasures.last_index() > since {
            for cursor in self.cursors.values_mut() {
                for entities in [Arc::make_mut(&mut cursor.expired), &mut cursor.expiring] {
                    entities.retain(|(_, key)| !evaluator.is_entity_erased(key, since));
                }
            }
        }
        self.evaluator = evaluator;
    }

    pub(super) fn resend(&mut self) {
        for cursor in self.cursors.values_mut() {
            cursor.wants_resend = true;
        }
    }

    /// Starts the stored resend `number` in its remaining ranges, `left`. Returns the ranges that have completed it.
    pub(super) fn follow_resend(&mut self, number: u64, left: &RangeSet, store: &mut PositionStore) -> RangeSet {
        for cursor in self.cursors.values_mut().filter(|cursor| left.contains(cursor.grant.range)) {
            if cursor.begun_resend != Some(number) {
                cursor.begun_resend = Some(number);
                cursor.wants_resend = true;
            }
        }
        let resending =
            if enabled(Mutation::S19ResendEndsEarly) { RangeSet::default() } else { self.resending_ranges(store) };
        self.cursors.keys().copied().filter(|range| left.contains(*range) && !resending.contains(*range)).collect()
    }

    /// Sends and evaluates what is due. If ingest must wait for the sink, returns how far the sink has evaluated.
    pub(super) fn tick(&mut self, context: &mut TickContext<'_>) -> Option<EvaluatedUpTo> {
        // A sink that logs reads has no ranges or positions, and only drains its outbox.
        if !self.sink().follows_log() {
            self.outbox.advance(&self.evaluator, context);
            self.outbox.send(&self.evaluator, context);
            return None;
        }

        // Update the grants first, which drops the waiting records of ranges that the node has lost.
        self.follow_rights(context);
        self.outbox.advance(&self.evaluator, context);
        let may_send = context.view.rights.is_leased(context.now) && self.start_ranges(context);
        if may_send {
            self.outbox.send(&self.evaluator, context);
            let has_room = self.outbox.bytes() < context.buffer_bytes && !context.is_stopping;
            // Skip the pause while ingest waits for the sinks, because no more events would arrive during it.
            let is_due = self.next_evaluation <= context.now || context.feed.is_holding();
            if has_room && self.evaluation.is_none() && is_due {
                self.evaluate(context);
            }
        }
        self.pace(context)
    }

    /// Plans scans or events, whichever has its turn, and passes the turn to the other.
    fn plan_turn(&mut self, context: &mut TickContext<'_>) -> Vec<PlannedStep> {
        let steps = if self.scans_next { self.plan_scans(context) } else { self.plan_events(context) };
        self.scans_next = !self.scans_next;
        steps
    }

    fn evaluate(&mut self, context: &mut TickContext<'_>) {
        // `plan_scans` must choose a range's first interval before any event is evaluated. Otherwise a late event would
        // trigger no correction, and ingest would not wait for that interval.
        if self.sink().interval.is_some() && self.cursors.values().any(|cursor| cursor.position.interval.is_none()) {
            self.scans_next = true;
        }

        let mut steps = self.plan_turn(context);
        if steps.is_empty() {
            // Try the other kind of work.
            steps = self.plan_turn(context);
        }

        // The monotonic time serves as a sequence number, with which a cache rejects outdated records of this owner.
        let sequence = context.now.0.unsigned_abs();
        let mut tasks = Vec::new();
        let mut unchanged = Vec::new();
        for (grant, position, work) in steps {
            match work {
                Some(work) => tasks.push(RangeTask { grant, sequence, position, work }),
                None => unchanged.push(RangeEvaluation {
                    range: grant.range,
                    position,
                    outcomes: Vec::new(),
                    expiring: Vec::new(),
                }),
            }
        }

        let ticket = context.tickets.next_id();
        self.evaluation =
            Some(PendingEvaluation { ticket, began: context.now, index: self.evaluator.plan.index, unchanged });
        if tasks.is_empty() {
            self.on_evaluated(context.now, Vec::new(), None);
        } else {
            context.commands.push(SinkCommand::Evaluate { ticket, evaluator: Arc::clone(&self.evaluator), tasks });
        }
    }

    pub(super) fn awaits_evaluation(&self, ticket: SinkTicket) -> bool {
        self.evaluation.as_ref().is_some_and(|pending| pending.ticket == ticket)
    }

    /// Completes the pending evaluation: queues its records, advances the cursors, and queues their checkpoint.
    pub(super) fn on_evaluated(
        &mut self,
        now: MonotonicTime,
        evaluations: Vec<RangeEvaluation>,
        mut model: Option<&mut ModelPredictor>,
    ) {
        let Some(PendingEvaluation { began, index, unchanged, .. }) = self.evaluation.take() else { return };
        // `plan_turn` has flipped `scans_next`, so false means that this was a scan. Scans continue without a pause.
        let has_scanned = !self.scans_next && !evaluations.is_empty();
        self.next_evaluation = if has_scanned { now } else { began + EVALUATE_EVERY };

        let mut checkpoint = SinkCheckpoint::new();
        for RangeEvaluation { range, position, outcomes, expiring } in evaluations.into_iter().chain(unchanged) {
            // Discard the result if the range was lost, or granted anew, during the evaluation.
            let Some(cursor) = self.cursors.get_mut(&range).filter(|cursor| cursor.grant.since <= began) else {
                continue;
            };
            for outcome in outcomes {
                let is_dropped = match &outcome {
                    TriggerOutcome::Record(record) => !self.evaluator.passes(record, ConditionStage::Features),
                    _ => false,
                };
                let outcome = if is_dropped { TriggerOutcome::Filtered } else { outcome };
                self.outbox.push(now, outcome, Some(cursor.grant), model.as_deref_mut());
            }

            // Leave out the entities that were erased while the evaluation ran.
            let expiring = expiring.into_iter().filter(|key| !self.evaluator.is_entity_erased(key, index));
            cursor.expiring.extend(expiring.map(|key| (KeyHash::of(&key), key)));
            cursor.expire_if_interval_closes(&position);

            // Adjacent ranges with equal positions share one allocation.
            cursor.position = match checkpoint.last() {
                Some((_, last)) if **last == position => Arc::clone(last),
                _ => Arc::new(position),
            };
            checkpoint.push((cursor.grant, Arc::clone(&cursor.position)));
        }
        if !checkpoint.is_empty() {
            self.outbox.push_checkpoint(checkpoint, None);
        }
    }

    pub(super) fn on_sent(&mut self, now: MonotonicTime, reply: Result<Vec<DeliveryOutcome>, String>) {
        // If a transaction's outcome is unknown, only the committed positions tell where to continue.
        let is_undecided = reply.is_err() && self.sink().is_transactional();
        let must_retry_batch = self.outbox.on_sent(now, &self.evaluator.sink, reply);
        if must_retry_batch {
            // Grants may have ended while the batch was in flight, and their records must not be sent again.
            self.outbox.retain(|grant| self.grants.get(&grant.range) == Some(grant));
        }
        if is_undecided {
            self.restart();
        }
    }
}

/// The cursor of `position` in a partition, or the partition's start if it has none.
fn cursor_in(position: &SinkPosition, partition: PartitionId, feed: &SinkFeed) -> LogCursor {
    let start = || LogCursor { next: feed.partitions.get(&partition).map_or(0, |log| log.start), max: Timestamp::MIN };
    position.cursors.get(&partition).copied().unwrap_or_else(start)
}
