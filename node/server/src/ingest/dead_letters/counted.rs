//! Counts dead letters in the metrics after they are written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{DeadLetter, DeadLetterError, DeadLetterStore};
use crate::telemetry::NodeMetrics;

pub(crate) struct CountedLetters {
    inner: Arc<dyn DeadLetterStore>,
    metrics: Arc<NodeMetrics>,
}

impl CountedLetters {
    pub(crate) fn new(inner: Arc<dyn DeadLetterStore>, metrics: Arc<NodeMetrics>) -> Self {
        Self { inner, metrics }
    }
}

impl DeadLetterStore for CountedLetters {
    fn write(&self, dead_letters: &[DeadLetter]) -> Result<usize, DeadLetterError> {
        let entries = self.inner.write(dead_letters)?;
        self.metrics.dead_letter_entries.inc_by(entries as u64);
        let mut counts: BTreeMap<_, u64> = BTreeMap::new();
        for dead_letter in dead_letters {
            *counts.entry((dead_letter.partition, &*dead_letter.reason)).or_default() += 1;
        }
        for ((partition, reason), count) in counts {
            self.metrics.count_dead_letters(partition, reason, count);
        }
        Ok(entries)
    }

    fn for_each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError> {
        self.inner.for_each(take)
    }
}
