//! Runs both steps of a training set, decoding and replay, on one thread and without a disk, for simulations and
//! examples.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use super::{
    HistoryFacts, KeyBuckets, QueryHandler, ReplayCounts, RowBuckets, SpillFile, TrainingHistory, TrainingHistoryError,
    TrainingQueries, TrainingReplay,
};

#[derive(Debug, Default)]
pub struct MemorySpillFile(Mutex<Vec<u8>>);

impl SpillFile for MemorySpillFile {
    fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.extend_from_slice(bytes);
        Ok((all.len() - bytes.len()) as u64)
    }

    fn read(&self, position: u64, bytes: &mut [u8]) -> io::Result<()> {
        bytes.copy_from_slice(
            &self.0.lock().unwrap_or_else(PoisonError::into_inner)[position as usize..][..bytes.len()],
        );
        Ok(())
    }
}

impl TrainingHistory {
    /// An empty history for these queries. Rows beyond `memory` are spilled to an in-memory file.
    #[must_use]
    pub fn in_memory(queries: &TrainingQueries, memory: usize) -> Self {
        let rows = RowBuckets::new(KeyBuckets::LOCAL, memory, Arc::new(MemorySpillFile::default()));
        Self::new(Arc::clone(&queries.plan), queries.scope(), Some(queries.filter()), rows)
    }

    /// Ends the reading of records, and evaluates all queries.
    ///
    /// # Errors
    /// As [`QueryScope::check`](super::QueryScope::check), before any result is delivered.
    pub fn evaluate(
        mut self,
        mut queries: TrainingQueries,
        mut handler: impl QueryHandler,
    ) -> Result<(HistoryFacts, ReplayCounts), TrainingHistoryError> {
        // A query's *clock* is the newest event time that it can see. The clocks follow from the *advances*, the
        // records that have raised the maximum event time of their partition.
        let mut clocks = queries.clocks();
        for (partition, advances) in self.take_advances() {
            clocks.observe(partition, &advances);
        }
        let (rows, facts) = self.finish()?;
        queries.scope().check(&queries.plan, &facts)?;
        queries.resolve(clocks.finish(), &facts);

        let replay = TrainingReplay::new(&queries, &rows, /* threads */ 1);
        let mut shard = replay.new_shard();
        let mut counts = ReplayCounts::default();
        for part in replay.parts() {
            counts += part.evaluate(&mut shard, &mut handler)?;
        }
        Ok((facts, counts))
    }
}
