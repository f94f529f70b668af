//! Computes sink records from the state of a shard. `events` computes the record that an event triggers, `scan` those
//! of all entities of a range, `decisions` those of a call, and `values` fills the slots of a record.
//!
//! A *slot* is the place of one value in a record. This file fills the slots of the sink's *own views*, which are the
//! views of its entity.
//!
//! The state can answer only for recent times. With a `slack` of one hour and a newest event (`t_max`) at 12:00, any
//! time before 11:00 is *out of range*, and a record for that time is skipped.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

mod decisions;
mod events;
mod scan;
mod values;

use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::{EVALUATION_TIME_STEP, ROW_VERSIONS_MAX};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::position::{OffsetVector, offsets, t_max};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{SinkDeadLetter, SinkFailure, SinkPosition, SinkRecord};
use featuregrid_protocol::time::{Span, Timestamp};

pub use self::decisions::{CallKind, DecisionCall};
pub(super) use self::events::EventTrigger;
pub(super) use self::scan::EntityScan;
use super::RangeGrant;
use crate::expression::{CompiledFilter, ExpressionInputs};
use crate::shard::Shard;
use crate::window::AsOf;

/// A sink with its compiled conditions.
#[derive(Debug)]
pub struct SinkEvaluator {
    pub plan: Arc<Plan>,
    pub sink: Arc<SinkPlan>,
    conditions: Vec<(CompiledFilter, ExpressionInputs)>,
}

/// The work that a shard does for one sink in one range.
#[derive(Clone, Debug)]
pub struct RangeTask {
    /// The range, and this node's right to send its records.
    pub grant: RangeGrant,
    /// Orders the records of one owner. A *cache* (Redis) stores only the newest record of each key, and needs this
    /// order to reject outdated ones.
    pub(super) sequence: u64,
    /// The sink's position after this task. The range must have reached these offsets.
    pub(super) position: SinkPosition,
    pub(super) work: RangeWork,
}

#[derive(Clone, Debug)]
pub(super) enum RangeWork {
    Events(Vec<EventTrigger>),
    Scan(EntityScan),
}

impl RangeTask {
    /// Whether the task scans entities, which takes a whole turn of its shard.
    #[must_use]
    pub fn is_scan(&self) -> bool {
        matches!(self.work, RangeWork::Scan(_))
    }
}

#[derive(Debug)]
pub struct RangeEvaluation {
    pub(super) range: RangeId,
    /// The position after these outcomes.
    pub(super) position: SinkPosition,
    pub outcomes: Vec<TriggerOutcome>,
    /// Entities whose windows are empty at the end of the next interval, unless they get an event.
    pub(super) expiring: Vec<Vec<u8>>,
}

#[derive(Debug)]
pub enum TriggerOutcome {
    Record(SinkRecord),
    Filtered,
    Failed(SinkDeadLetter),
}

impl TriggerOutcome {
    #[must_use]
    pub fn skipped(record: &SinkRecord, explanation: &str) -> Self {
        Self::Failed(super::dead_letters::without_values(record, SinkFailure::Skipped, explanation))
    }
}

const BEHIND_SLACK: &str =
    "the state was more than the source's `slack` ahead; `featuregrid training-set` computes these values";

/// The first multiple of `EVALUATION_TIME_STEP` (5 s) after `at`.
///
/// A read that cannot be answered exactly is rounded down to such a multiple. For example, a read just after an event
/// at 12:00:07 may be evaluated at 12:00:05, and then lacks the event. A read at 12:00:10 includes it.
#[must_use]
pub fn including_time(at: Timestamp) -> Timestamp {
    at.floor(EVALUATION_TIME_STEP) + EVALUATION_TIME_STEP
}

/// The slots of a record that a read fills: the values at the record's time, or those just before it.
#[derive(Clone, Copy)]
enum SlotGroup {
    Current,
    Previous,
}

/// A range during one task.
struct RangeContext<'a> {
    shard: &'a mut Shard,
    task: &'a RangeTask,
    offsets: OffsetVector,
    t_max: Timestamp,
}

impl RangeContext<'_> {
    /// An evaluation time after all events, which never decreases (trace S11 in docs/internals/protocols.md).
    ///
    /// A sink with an *interval* sends a record per entity at the end of each interval. Such an end may be later than
    /// all events, so it counts too.
    fn newest_time(&self) -> Timestamp {
        let interval_end = match self.task.position.interval {
            // `closing` is set while the records of an interval are being sent. `closed` is the end of the last
            // interval that was sent completely.
            Some(progress) if let Some((end, _)) = progress.closing => end,
            Some(progress) => progress.closed,
            None => Timestamp::MIN,
        };
        interval_end.max(self.t_max + Span::TICK)
    }
}

impl SinkEvaluator {
    #[must_use]
    pub fn new(plan: Arc<Plan>, sink: Arc<SinkPlan>) -> Self {
        let conditions = sink.conditions.iter().map(|condition| {
            let mut inputs = ExpressionInputs::default();
            (CompiledFilter::new(&condition.expression, &mut inputs), inputs)
        });
        Self { conditions: conditions.collect(), plan, sink }
    }

    /// The entities that must be in memory for [`Self::evaluate`].
    #[must_use]
    pub fn entities(&self, shard: &Shard, task: &RangeTask) -> Vec<KeyHash> {
        match &task.work {
            RangeWork::Events(triggers) => triggers.iter().map(|trigger| trigger.row.head.hash).collect(),
            RangeWork::Scan(scan) => {
                let views: Vec<usize> = self.sink.own_views().map(|view| view.view).collect();
                // The extra hash tells where the next slice of the scan begins.
                shard.directory().hashes_from(task.grant.range, &views, scan.from, scan::SLICE_ENTITIES + 1)
            }
        }
    }

    /// Runs a task. Returns `None` if the range is absent, is behind the task's position, or has different definitions.
    pub fn evaluate(&self, shard: &mut Shard, task: &RangeTask, entities: &[KeyHash]) -> Option<RangeEvaluation> {
        let range = task.grant.range;
        let positions = shard.positions(range)?;
        if shard.index(range) != Some(self.plan.index) {
            return None;
        }
        let mut offsets = offsets(positions);
        offsets.0.retain(|partition, _| partition.source() == self.sink.source);

        // A cursor is the sink's position in one partition: `next` is its offset, and `max` the newest event time so
        // far. A partition is missing from the state until it has had input, so cursors without any event are ignored.
        let is_behind = task
            .position
            .cursors
            .iter()
            .any(|(id, cursor)| cursor.max > Timestamp::MIN && offsets.get(*id) < cursor.next);
        if is_behind {
            return None;
        }

        let mut context = RangeContext { t_max: t_max(positions, self.sink.source), shard, task, offsets };
        let mut evaluation =
            RangeEvaluation { range, position: task.position.clone(), outcomes: Vec::new(), expiring: Vec::new() };
        match &task.work {
            RangeWork::Events(triggers) => {
                for trigger in triggers {
                    evaluation.outcomes.extend(self.evaluate_event(&mut context, trigger));
                }
            }
            RangeWork::Scan(scan) => self.scan(&mut context, scan, entities, &mut evaluation),
        }
        Some(evaluation)
    }

    /// The outcome for a record with a value that is out of range. `view_index` is the view of that value, if known. A
    /// table has its own explanation, because its past is limited by `keep` rather than by `slack`.
    #[must_use]
    pub fn beyond_reach(&self, record: &SinkRecord, view_index: Option<usize>) -> TriggerOutcome {
        let view = view_index.and_then(|index| self.plan.views.get(index)).filter(|view| view.table.is_some());
        let table = view.and_then(|view| Some((&view.name, self.plan.source_of(view).table()?.keep)));
        let explanation = table.map(|(name, keep)| format!(
            "table `{name}` no longer has its rows for the time of the event, because `keep` is {keep} and a key has at most {ROW_VERSIONS_MAX} past versions; raise `keep`; `featuregrid training-set` computes these values"
        ));
        TriggerOutcome::skipped(record, explanation.as_deref().unwrap_or(BEHIND_SLACK))
    }

    pub(super) fn is_erased(&self, record: &SinkRecord) -> bool {
        self.plan.erasure_rules().erases_sink_record(&self.sink, record)
    }

    /// Whether an entity of the sink was erased after entry `since` of the control log.
    pub(super) fn is_entity_erased(&self, key: &[u8], since: ControlIndex) -> bool {
        self.plan.erasure_rules().erases_entity(&self.plan.views[self.sink.views[0].view], key, since)
    }

    /// Adds the features of the views of the sink's entity, at `record.at` and just before it.
    fn complete(&self, context: &mut RangeContext<'_>, mut record: SinkRecord) -> TriggerOutcome {
        record.offsets.clone_from(&context.offsets);
        record.epoch = context.task.grant.epoch;
        record.sequence = context.task.sequence;
        // A cache shows the entity's current values, so a late event must not write values of an earlier time.
        if self.sink.is_cache() && !enabled(Mutation::S11CacheAtEventTime) {
            record.at = context.newest_time();
        }

        match self.fill_features(context.shard, &mut record) {
            Some(()) => TriggerOutcome::Record(record),
            None => TriggerOutcome::skipped(&record, BEHIND_SLACK),
        }
    }

    /// Fills the current values, and the previous ones with which a sink detects changes. Returns `None` if a time is
    /// out of range.
    fn fill_features(&self, shard: &mut Shard, record: &mut SinkRecord) -> Option<()> {
        let at = record.at;
        let effective_time = self.read_own_views(shard, record, at, SlotGroup::Current)?;
        if effective_time < at {
            // The time was rounded down, so the values lack the triggering event.
            record.at = self.read_own_views(shard, record, including_time(at), SlotGroup::Current)?;
        }
        self.read_own_views(shard, record, at - Span::TICK, SlotGroup::Previous)?;
        Some(())
    }

    /// Fills one group of slots with the values at `at`. Returns the earliest effective evaluation time, or `None` if
    /// `at` is out of range.
    fn read_own_views(
        &self,
        shard: &mut Shard,
        record: &mut SinkRecord,
        at: Timestamp,
        group: SlotGroup,
    ) -> Option<Timestamp> {
        let mut earliest = at;
        for view in self.sink.own_views() {
            let wanted = match group {
                SlotGroup::Current => &view.current,
                SlotGroup::Previous => &view.previous,
            };
            if wanted.results.is_empty() {
                continue;
            }

            let sent = self.request_values(view, &[record]);
            let reading =
                shard.reader().read_results(view.view, &wanted.results, &record.key, AsOf::At(at), sent.row(0))?;
            earliest = earliest.min(reading.evaluation_time);
            self.fill(record, wanted, reading)?;
        }
        Some(earliest)
    }
}
