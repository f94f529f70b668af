//! The positions of sinks in the object store. Each node writes one object, and reads all before it starts a range.

use std::sync::Arc;

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::sinks::{PositionTable, PositionVersion, SinkPosition, SinkPositions};
use featuregrid_protocol::time::Span;

use super::RangeGrant;
use super::retry::RetryState;
use crate::ports::batch_get::BatchGet;
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    MonotonicTime, ObjectKey, ObjectPrefix, PutCondition, RequestIdAllocator, StoreReply, StoreRequest, StoredObject,
};

/// About this much is sent again after a crash.
const WRITE_EVERY: Span = Span::seconds(1);
/// The least time between two reads, or two writes.
const REQUEST_SPACING: Span = Span::millis(100);

/// The positions that ranges have reached when all before it is delivered.
pub(super) type SinkCheckpoint = Vec<(RangeGrant, Arc<SinkPosition>)>;

#[derive(Debug)]
pub(super) struct PositionStore {
    me: NodeId,
    pub(super) known: SinkPositions,
    /// When the last complete read of all objects began.
    pub(super) loaded_from: Option<MonotonicTime>,
    pub(super) needs_load: bool,
    loading: Option<(BatchGet, MonotonicTime)>,
    /// Counts own changes, and those of them that are in the store.
    pub(super) changes: u64,
    pub(super) stored: u64,
    writing: Option<(ConditionalWrite, u64)>,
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

    pub(super) fn table(&mut self, sink: &SinkPlan) -> &mut PositionTable {
        self.known.0.entry((sink.name.clone(), sink.since)).or_default()
    }

    pub(super) fn record(&mut self, sink: &SinkPlan, checkpoint: &SinkCheckpoint) {
        advance(self.me, self.table(sink), checkpoint);
        self.changes += 1;
    }

    /// What the positions of a sink will be after these checkpoints.
    pub(super) fn preview<'c>(
        &mut self,
        sink: &SinkPlan,
        checkpoints: impl Iterator<Item = &'c SinkCheckpoint>,
    ) -> SinkPositions {
        let mut table = self.table(sink).clone();
        checkpoints.for_each(|checkpoint| advance(self.me, &mut table, checkpoint));
        SinkPositions([((sink.name.clone(), sink.since), table)].into())
    }

    /// Lets the next write begin early.
    pub(super) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    pub(super) fn poll(&mut self, now: MonotonicTime, plan: &Plan, ids: &mut RequestIdAllocator) -> Vec<StoreRequest> {
        if std::mem::take(&mut self.needs_load)
            && self.retry.is_due(now)
            && self.loaded_from.is_none_or(|last| now - last >= REQUEST_SPACING)
        {
            self.loading.get_or_insert_with(|| (BatchGet::prefix(ObjectPrefix::SinkPositions), now));
        }
        if self.writing.is_none()
            && self.stored < self.changes
            && now - self.last_write >= if self.is_urgent { REQUEST_SPACING } else { WRITE_EVERY }
        {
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
        let mut requests = self.loading.as_mut().map(|(load, _)| load.poll(now, ids)).unwrap_or_default();
        requests.extend(self.writing.as_mut().and_then(|(write, _)| write.poll(now, ids)));
        requests
    }

    pub(super) fn on_store(&mut self, now: MonotonicTime, reply: &StoreReply) {
        if let Some((load, began)) = self.loading.take_if(|(load, _)| load.accept(now, reply) && load.done().is_some())
        {
            let mut objects = load.done().into_iter().flatten();
            if objects.all(|(key, object)| object.as_ref().is_none_or(|object| self.merge(now, key, object))) {
                self.loaded_from = Some(began);
                self.retry.succeed();
            }
        }
        let Some((write, changes)) =
            self.writing.take_if(|(write, _)| write.accept(now, reply) && write.verdict().is_some())
        else {
            return;
        };
        match write.verdict() {
            Some(WriteVerdict::Done { etag, .. }) => {
                self.condition = PutCondition::Matches(etag.clone());
                self.stored = changes;
                self.retry.succeed();
            }
            // Another incarnation of this node has written it.
            Some(WriteVerdict::Lost { found: Some(object) }) => {
                self.merge(now, &ObjectKey::SinkPositions(self.me), object);
                self.condition = PutCondition::Matches(object.etag.clone());
                self.hurry();
            }
            Some(WriteVerdict::Lost { found: None }) | None => self.condition = PutCondition::Absent,
        }
    }

    fn merge(&mut self, now: MonotonicTime, key: &ObjectKey, object: &StoredObject) -> bool {
        let merged = codec::decode(&object.bytes).map(|positions| self.known.merge(positions));
        let advice = "delete this object to continue from older positions";
        merged.map_err(|error| self.retry.fail(now, format!("{key}: {error}; {advice}"))).is_ok()
    }
}

fn advance(writer: NodeId, table: &mut PositionTable, checkpoint: &SinkCheckpoint) {
    for (RangeGrant { range, epoch, .. }, position) in checkpoint {
        let before = table.0.get(range).map(|(version, _)| *version);
        let version = PositionVersion { epoch: *epoch, sequence: before.map_or(0, |it| it.sequence + 1), writer };
        if before < Some(version) {
            table.0.insert(*range, (version, Arc::clone(position)));
        }
    }
}
