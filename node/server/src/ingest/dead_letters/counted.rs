//! Counts dead letters in the metrics after they are written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{DeadLetter, DeadLetterError, Letters};
use crate::telemetry::Metrics;

pub(crate) struct CountedLetters {
    inner: Arc<dyn Letters>,
    metrics: Arc<Metrics>,
}

impl CountedLetters {
    pub(crate) fn new(inner: Arc<dyn Letters>, metrics: Arc<Metrics>) -> Self {
        Self { inner, metrics }
    }
}

impl Letters for CountedLetters {
    fn write(&self, letters: &[DeadLetter]) -> Result<(), DeadLetterError> {
        self.inner.write(letters)?;
        let mut counts: BTreeMap<_, u64> = BTreeMap::new();
        for letter in letters {
            *counts.entry((letter.partition, &*letter.reason)).or_default() += 1;
        }
        for ((partition, reason), count) in counts {
            self.metrics.count_dead_letters(partition, reason, count);
        }
        Ok(())
    }

    fn each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError> {
        self.inner.each(take)
    }
}
