//! Replays of the log for lagging ranges, each with its own consumer. The feed opens, pulls and closes them.
//!
//! Dead letters are not written again: the first pass wrote them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use featuregrid_actors::decode::DecodedChunk;
use featuregrid_actors::feed::ReplayId;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::PartitionPosition;

use super::surroundings::Surroundings;
use super::walk::Walk;
use super::{LogError, LogEvent, LogReader, part};

/// Poll timeout. Short, because the same thread also reads the live log.
const WAIT: Duration = Duration::from_millis(5);

struct Replay {
    reader: Box<dyn LogReader>,
    walk: Walk,
    until: Offset,
    ready: VecDeque<DecodedChunk>,
    wanted: bool,
}

/// A chunk, or the log's earliest offset if the required records were deleted.
pub(super) type Pulled = (PartitionId, ReplayId, Result<DecodedChunk, Offset>);

/// The replays of one thread.
#[derive(Default)]
pub(super) struct Replays {
    running: BTreeMap<(PartitionId, ReplayId), Replay>,
    lost: Vec<Pulled>,
}

impl Replays {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn open(
        &mut self,
        around: &Surroundings,
        partition: PartitionId,
        id: ReplayId,
        from: PartitionPosition,
        until: Offset,
    ) {
        tracing::info!(%partition, from = from.next, until, "replaying records for ranges that are behind");
        match around.log.open(&[(partition, from.next)]) {
            Ok(reader) => {
                let walk = Walk::new(around.plans.now(), partition, from);
                let replay = Replay { reader, walk, until, ready: VecDeque::new(), wanted: false };
                self.running.insert((partition, id), replay);
            }
            Err(error) => self.fail(around, partition, id, &error),
        }
    }

    pub(super) fn want(&mut self, partition: PartitionId, id: ReplayId) {
        if let Some(replay) = self.running.get_mut(&(partition, id)) {
            replay.wanted = true;
        }
    }

    pub(super) fn close(&mut self, partition: PartitionId, id: ReplayId) {
        if let Some(Replay { reader, .. }) = self.running.remove(&(partition, id)) {
            part(reader);
        }
    }

    /// Returns the requested chunks that are ready.
    pub(super) fn pull(&mut self, around: &Surroundings) -> Vec<Pulled> {
        let mut pulled = std::mem::take(&mut self.lost);
        let mut failed = Vec::new();
        for ((partition, id), replay) in self.running.iter_mut().filter(|(_, replay)| replay.wanted) {
            if replay.ready.is_empty()
                && let Err(error) = replay.decode()
            {
                failed.push((*partition, *id, error));
            }
            if let Some(chunk) = replay.ready.pop_front() {
                replay.wanted = false;
                pulled.push((*partition, *id, Ok(chunk)));
            }
        }
        for (partition, id, error) in failed {
            self.fail(around, partition, id, &error);
        }
        pulled
    }

    fn fail(&mut self, around: &Surroundings, partition: PartitionId, id: ReplayId, error: &LogError) {
        match error {
            LogError::Retention { earliest, .. } => {
                self.running.remove(&(partition, id));
                self.lost.push((partition, id, Err(*earliest)));
            }
            LogError::Truncated { .. } | LogError::Recreated { .. } => {
                around.progress.halt(partition, &error.to_string())
            }
            LogError::TooLarge { .. } | LogError::Unavailable { .. } => {
                tracing::warn!(%error, "a replay cannot read the log; trying again")
            }
        }
    }
}

impl Replay {
    fn decode(&mut self) -> Result<(), LogError> {
        let Self { reader, walk, until, ready, .. } = self;
        let until = *until;
        reader.poll(WAIT, &mut |event| match event {
            LogEvent::Record(_, record, _) if record.offset < until => {
                walk.record(&record);
            }
            // There are no records between the last one and `until`.
            LogEvent::Record(..) => walk.advance_to(until),
            LogEvent::End(_, end) => walk.advance_to(end.min(until)),
        })?;
        walk.cut();
        ready.extend(walk.take());
        Ok(())
    }
}
