//! Counters through which another thread can follow the building of a training set.
//!
//! A round reads the events and then evaluates queries. A join whose key is a feature needs a second round.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use featuregrid_archive::PastError;

#[derive(Debug, Default)]
pub struct TrainingProgress {
    /// When set, the work ends with an error before the next block of records.
    pub is_cancelled: Arc<AtomicBool>,
    /// Rows of the event files that were read, over all rounds.
    pub records: ProgressCounter,
    /// Queries of the current round. A query is one view of one row.
    pub queries: ProgressCounter,
    /// The number of these queries that have been evaluated.
    pub evaluated: ProgressCounter,
}

/// A counter with one writer at a time, which therefore needs no atomic addition.
#[derive(Debug, Default)]
pub struct ProgressCounter(AtomicU64);

impl ProgressCounter {
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, count: u64) {
        self.0.store(count, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, count: u64) {
        self.set(self.get() + count);
    }
}

impl TrainingProgress {
    pub(crate) fn check(&self) -> Result<(), PastError> {
        if self.is_cancelled.load(Ordering::Relaxed) { Err(PastError::Cancelled) } else { Ok(()) }
    }
}
