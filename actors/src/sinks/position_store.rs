//! Stores the positions of sinks, which tell how far each range has delivered its records. Each node writes one object
//! to the object store, and reads the objects of all nodes before it starts to send for a range.

use std::sync::Arc;

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::sinks::{PositionTable, SinkPosition, SinkPositions};
use featuregrid_protocol::time::Span;

use super::RangeGrant;
use super::retry::RetryState;
use crate::ports::batch_get::BatchGet;
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    MonotonicTime, ObjectKey, ObjectPrefix, PutCondition, RequestIdAllocator, StoreReply, StoreRequest, StoredObject,
};

/// The usual interval between writes. After a crash, the records of about this much time are sent again.
const WRITE_EVERY: Span = Span::seconds(1);
/// The least time between two reads, or two writes.
const REQUEST_SPACING: Span = Span::millis(100);

/// New positions for some ranges, to be recorded when the records before them are delivered. Each grant names a range,
/// and the epoch in which this node owns it.
pub(super) type SinkCheckpoint = Vec<(RangeGrant, Arc<SinkPosition>)>;

#[derive(Debug)]
pub(super) struct PositionStore {
    me: NodeId,
    /// The positions from all objects that were read, merged with this node's changes.
    pub(super) known: SinkPositions,
    /// When the last complete read of all objects began.
    pub(super) loaded_from: Option<MonotonicTime>,
    /// Asks the next `poll` to read all objects. Each `poll` clears the request, even if it is too early for a read.
    pub(super) needs_load: bool,
    /// The running read of all objects, and when it began.
    loading: Option<(BatchGet, MonotonicTime)>,
    /// The number of changes that this node has made.
    pub(super) changes: u64,
    /// The number of these changes that are in the store.
    pub(super) stored: u64,
    /// The running write, and the value of `changes` that it stores.
    writing: Option<(ConditionalWrite, u64)>,
    /// The version of this node's object that the next write expects.
    condition: PutCondition,
    last_write: MonotonicTime,
    is_urgent: bool,
    pub(super) retry: RetryState,
}

impl PositionStore {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            me,
            known: SinkPositions::default(),
            loaded_from: None,
            needs_load: false,
            loading: None,
            changes: 0,
            stored: 0,
            writing: None,
            condition: PutCondition::Absent,
            last_write: MonotonicTime::MIN,
            is_urgent: false,
            retry: RetryState::default(),
        }
    }

    /// The positions of one sink, by range. `since` distinguishes a sink that was removed and added again.
    pub(super) fn table(&mut self, sink: &SinkPlan) -> &mut PositionTable {
        self.known.0.entry((sink.name.clone(), sink.since)).or_default()
    }

    pub(super) fn record(&mut self, sink: &SinkPlan, checkpoint: &SinkCheckpoint) {
        advance(self.me, self.table(sink), checkpoint);
        self.changes += 1;
    }

    /// Applies [`PositionTable::take_over`] to each range, and returns whether anything has changed.
    pub(super) fn take_over(&mut self, sink: &SinkPlan, checkpoint: &SinkCheckpoint) -> bool {
        let me = self.me;
        let table = self.table(sink);
        let mut has_changed = false;
        for (RangeGrant { range, epoch, .. }, position) in checkpoint {
            has_changed |= table.take_over(*range, *epoch, me, position);
        }
        self.changes += u64::from(has_changed);
        self.is_urgent |= has_changed;
        has_changed
    }

    /// What the positions of a sink will be after these checkpoints.
    pub(super) fn preview<'c>(
        &mut self,
        sink: &SinkPlan,
        checkpoints: impl Iterator<Item = &'c SinkCheckpoint>,
    ) -> SinkPositions {
        let mut table = self.table(sink).clone();
        for checkpoint in checkpoints {
            advance(self.me, &mut table, checkpoint);
        }
        SinkPositions([((sink.name.clone(), sink.since), table)].into())
    }

    /// Lets the next write begin early.
    pub(super) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Starts a read or a write if one is due, and returns the requests to send to the store.
    pub(super) fn poll(&mut self, now: MonotonicTime, plan: &Plan, ids: &mut RequestIdAllocator) -> Vec<StoreRequest> {
        self.start_load_if_due(now);
        self.start_write_if_due(now, plan);

        let mut requests = self.loading.as_mut().map(|(load, _)| load.poll(now, ids)).unwrap_or_default();
        requests.extend(self.writing.as_mut().and_then(|(write, _)| write.poll(now, ids)));
        requests
    }

    fn start_load_if_due(&mut self, now: MonotonicTime) {
        let needs_load = std::mem::take(&mut self.needs_load);
        if needs_load && self.retry.is_due(now) && self.loaded_from.is_none_or(|last| now - last >= REQUEST_SPACING) {
            self.loading.get_or_insert_with(|| (BatchGet::prefix(ObjectPrefix::SinkPositions), now));
        }
    }

    fn start_write_if_due(&mut self, now: MonotonicTime, plan: &Plan) {
        let write_interval = if self.is_urgent { REQUEST_SPACING } else { WRITE_EVERY };
        if self.writing.is_none() && self.stored < self.changes && now - self.last_write >= write_interval {
            self.last_write = now;
            self.is_urgent = false;
            self.known.retain_sinks_of(plan);
            match codec::encode(&self.known) {
                Ok(body) => {
                    let write =
                        ConditionalWrite::new(ObjectKey::SinkPositions(self.me), body.into(), self.condition.clone());
                    self.writing = Some((write, self.changes));
                }
                Err(_) => self.retry.fail(now, "the positions of all sinks exceed 4 MiB; remove some sinks".to_owned()),
            }
        }
    }

    pub(super) fn on_store(&mut self, now: MonotonicTime, reply: &StoreReply) {
        self.on_load_reply(now, reply);
        self.on_write_reply(now, reply);
    }

    fn on_load_reply(&mut self, now: MonotonicTime, reply: &StoreReply) {
        let Some((load, _)) = &mut self.loading else { return };
        let is_accepted = load.accept(now, reply);
        if !is_accepted || load.done().is_none() {
            return;
        }
        let Some((load, began)) = self.loading.take() else { return };

        for (key, object) in load.done().into_iter().flatten() {
            let Some(object) = object else { continue };
            let is_merged = self.merge(now, key, object);
            if !is_merged {
                return;
            }
        }
        self.loaded_from = Some(began);
        self.retry.succeed();
    }

    fn on_write_reply(&mut self, now: MonotonicTime, reply: &StoreReply) {
        let Some((write, _)) = &mut self.writing else { return };
        let is_accepted = write.accept(now, reply);
        if !is_accepted || write.verdict().is_none() {
            return;
        }
        let Some((write, changes)) = self.writing.take() else { return };

        match write.verdict() {
            Some(WriteVerdict::Done { etag, .. }) => {
                self.condition = PutCondition::Matches(etag.clone());
                self.stored = changes;
                self.retry.succeed();
            }
            // Another process of this node, such as the one before a restart, has written the object. Merge it and
            // retry.
            Some(WriteVerdict::Lost { found: Some(object) }) => {
                self.merge(now, &ObjectKey::SinkPositions(self.me), object);
                self.condition = PutCondition::Matches(object.etag.clone());
                self.hurry();
            }
            Some(WriteVerdict::Lost { found: None }) | None => self.condition = PutCondition::Absent,
        }
    }

    /// Merges a stored object into the known positions. Returns `false` and records the error if it is damaged.
    fn merge(&mut self, now: MonotonicTime, key: &ObjectKey, object: &StoredObject) -> bool {
        match codec::decode(&object.bytes) {
            Ok(positions) => {
                self.known.merge(positions);
                true
            }
            Err(error) => {
                let advice = "delete this object to continue from older positions";
                self.retry.fail(now, format!("{key}: {error}; {advice}"));
                false
            }
        }
    }
}

fn advance(writer: NodeId, table: &mut PositionTable, checkpoint: &SinkCheckpoint) {
    for (RangeGrant { range, epoch, .. }, position) in checkpoint {
        table.advance(*range, *epoch, writer, position);
    }
}
