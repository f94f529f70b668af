//! The log, its producers, and the shards that read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordHeaders};
use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::shard::Shard;
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{ActivationPoint, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;

use super::SCENARIO;
use super::changes::SourceSettings;
use crate::random::RandomStream;
use crate::report::{CheckResult, InvariantViolation, RunReport};

const START: Timestamp = Timestamp(1_767_225_600_000_000);
/// Beyond the allowed lateness.
const LATE_BY: Span = Span::seconds(60);

struct LoggedRecord {
    event: u64,
    time: Timestamp,
    is_replay: bool,
    content: TableRecord,
}

pub(super) struct ReplacementWorld {
    pub(super) random: RandomStream,
    pub(super) report: RunReport,
    pub(super) trace: String,
    pub(super) history: Arc<ActivationHistory>,
    /// The point of the last activation.
    pub(super) at: ActivationPoint,
    pub(super) served: SourceSettings,
    /// The settings after the running backfill.
    pub(super) target: SourceSettings,
    pub(super) shards: [Shard; 2],
    now: Timestamp,
    log: Vec<LoggedRecord>,
    /// The events that have an id, with the times at which they were first sent.
    retryable: BTreeMap<u64, Timestamp>,
    /// The offsets that each source has refused, and whether they were replayed.
    dead_letters: BTreeMap<(SourceId, Offset), bool>,
}

pub(super) fn only_range() -> RangeId {
    RangeId::split_evenly(1)[0]
}

impl ReplacementWorld {
    pub(super) fn new(seed: u64) -> Self {
        let served = SourceSettings::FIRST;
        let plan = served.genesis();
        let shards = std::array::from_fn(|_| {
            let mut shard = Shard::new(Arc::clone(&plan));
            shard.add_range(only_range(), [(PartitionId(0), PartitionPosition::start(0))].into());
            shard
        });
        Self {
            random: RandomStream::new(seed).fork(SCENARIO.name),
            report: RunReport::default(),
            trace: String::new(),
            history: Arc::new(ActivationHistory::new(plan)),
            at: ActivationPoint::default(),
            served,
            target: served,
            shards,
            now: START,
            log: Vec::new(),
            retryable: BTreeMap::new(),
            dead_letters: BTreeMap::new(),
        }
    }

    pub(super) fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.history.latest().plan)
    }

    pub(super) fn log_end(&self) -> Offset {
        self.log.len() as Offset
    }

    pub(super) fn positions(&self, node: usize) -> &PartitionPositions {
        self.shards[node].positions(only_range()).unwrap_or_else(|| unreachable!("the range is here"))
    }

    pub(super) fn note(&mut self, mark: &'static str) {
        *self.report.marks.entry(mark).or_default() += 1;
        let _ = writeln!(self.trace, "{} {mark}, at offset {}", self.now, self.log.len());
    }

    pub(super) fn violation(&self, invariant: &'static str, found: String) -> InvariantViolation {
        InvariantViolation { invariant, at_ms: self.report.simulated_ms as _, found }
    }

    pub(super) fn advance_clock(&mut self) {
        self.now = self.now + Span::seconds(1);
        self.report.simulated_ms += 1000;
    }

    /// An event has the two times `a` and `b`. It is either late by one of them, or has an id.
    pub(super) fn produce(&mut self) {
        let event = self.report.events;
        self.report.events += 1;
        let late = self.now - LATE_BY;
        match self.random.below(4) {
            0 => self.send(event, format!(r#""a":"{late}","b":"{}""#, self.now)),
            1 => self.send(event, format!(r#""a":"{}","b":"{late}""#, self.now)),
            _ => {
                self.retryable.insert(event, self.now);
                self.send_with_id(event);
            }
        }
    }

    /// A producer repeats an event, while the definitions promise to know its id.
    pub(super) fn retry(&mut self) {
        let oldest = self.now - self.served.dedup_window.min(self.target.dedup_window);
        let recent = Vec::from_iter(self.retryable.iter().filter(|(_, sent)| **sent > oldest).map(|(event, _)| *event));
        if let Some(&event) = self.random.pick(&recent) {
            self.note("retries");
            self.send_with_id(event);
        }
    }

    fn send_with_id(&mut self, event: u64) {
        self.send(event, format!(r#""id":"e{event}","a":"{0}","b":"{0}""#, self.now));
    }

    fn send(&mut self, event: u64, members: String) {
        let payload = format!(r#"{{"key":"e{event}",{members}}}"#).into_bytes();
        let content = TableRecord { payload: Some(payload), ..TableRecord::default() };
        self.log.push(LoggedRecord { event, time: self.now, is_replay: false, content });
    }

    /// As `dlq replay` does, this leaves out a source that is being replaced.
    pub(super) fn replay_dead_letters(&mut self) {
        let plan = self.plan();
        let source = plan.views[0].source;
        if plan.sources.is_being_replaced(source) {
            return;
        }

        let mut offsets = BTreeSet::new();
        for ((_, offset), is_replayed) in self.dead_letters.range_mut((source, 0)..(source, Offset::MAX)) {
            if !std::mem::replace(is_replayed, true) {
                offsets.insert(*offset);
            }
        }
        for offset in offsets {
            let LoggedRecord { event, time, ref content, .. } = self.log[offset as usize];
            let mut content = content.clone();
            content.add_header(RecordHeaders::FIRST_TIMESTAMP, time.to_string());
            self.log.push(LoggedRecord { event, time, is_replay: true, content });
            self.note("replays");
        }
    }

    pub(super) fn records(&self, offsets: Range<Offset>) -> impl Iterator<Item = RawRecord<'_>> {
        offsets.map(|offset| {
            let record = &self.log[offset as usize];
            RawRecord { offset, log_timestamp: record.time, admit: record.is_replay, ..(&record.content).into() }
        })
    }

    /// Lets a node read the log to its end, once for each source that shares it.
    pub(super) fn follow(&mut self, node: usize) {
        for (source, _) in self.plan().sources.followed() {
            let partition = PartitionId(0).in_source(source);
            let from = self.positions(node).get(&partition).cloned().unwrap_or(PartitionPosition::start(0));
            let mut decoder = PartitionDecoder::new(Arc::clone(&self.history), partition, from);
            let mut refused = Vec::new();
            for record in self.records(decoder.next()..self.log_end()) {
                if decoder.record(&record).is_some_and(|outcome| outcome.refusal().is_some()) {
                    refused.push(record.offset);
                }
            }
            decoder.cut();

            for offset in refused {
                self.dead_letters.entry((source, offset)).or_default();
            }
            for chunk in decoder.take() {
                let shard = &mut self.shards[node];
                shard.apply(&chunk.into_local_frame(partition), &shard.ranges().collect());
            }
        }
    }

    /// The node continues from a snapshot of the other one.
    pub(super) fn restart(&mut self, node: usize) -> CheckResult {
        self.note("restarts");
        let snapshot = self.shards[1 - node].snapshot(only_range());
        let history = &self.history;
        let mut shard = Shard::new(self.plan());
        history.iter().for_each(|activation| shard.register_plan(Arc::clone(&activation.plan)));
        let installed = shard.install(snapshot.as_slice(), |index| history.plan(index).cloned());
        self.shards[node] = shard;
        installed.map_err(|error| self.violation("snapshot_restorable", error.to_string()))
    }

    /// Checks how often a node has counted each event.
    pub(super) fn check(&mut self, node: usize, allowed: RangeInclusive<i128>) -> CheckResult {
        let plan = self.plan();
        for event in 0..self.report.events {
            let key = plan.key_encoder().encode_read_key(&plan.views[0], [format!("e{event}").as_str()].into_iter());
            let reading = self.shards[node].read(0, &key, AsOf::At(self.now + Span::seconds(5)));
            let value = reading.and_then(|reading| reading.readings.into_iter().next()).map(|found| found.value);
            self.report.reads += 1;
            if !allowed.clone().any(|count| value == Some(Value::Int(count))) {
                self.report.differing += 1;
                let offsets =
                    (0..).zip(&self.log).filter(|(_, record)| record.event == event).map(|(offset, _)| offset);
                let offsets: Vec<Offset> = offsets.collect();
                return Err(
                    self.violation("counted_once", format!("node {node} has {value:?} for offsets {offsets:?}"))
                );
            }
        }
        Ok(())
    }
}
