//! The way from what was durable to where the log ended when the node began: how many records were read on it, and how long it
//! took. Knows no log and no store: it is told.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_actors::ports::Monotonic;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;

/// See the module.
#[derive(Debug, Default)]
pub struct Rebuild {
    /// When the node began, and where the log ended then.
    begun: OnceLock<(Monotonic, OffsetVector)>,
    records: AtomicU64,
    took: OnceLock<Span>,
}

/// [`Rebuild`] at an instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RebuildFacts {
    /// Records of the log that were read.
    pub records: u64,
    /// How long it took, or has taken so far.
    pub took: Span,
    /// Whether everything that the log held is applied.
    pub is_done: bool,
}

impl Rebuild {
    /// The node began at this instant, and its log ended here.
    pub fn begin(&self, at: Monotonic, ends: OffsetVector) {
        // A node begins once.
        let _ = self.begun.set((at, ends));
    }

    /// Records of a partition before this offset are on the way.
    #[must_use]
    pub fn until(&self, partition: PartitionId) -> Offset {
        self.begun.get().map_or(0, |(_, ends)| ends.get(partition))
    }

    /// Whether the log held a record that belongs to the state, which begins here.
    #[must_use]
    pub fn had_records(&self, begin: impl Fn(PartitionId) -> Offset) -> bool {
        self.begun.get().is_some_and(|(_, ends)| ends.0.iter().any(|(partition, end)| *end > begin(*partition)))
    }

    /// So many records on the way were read. Whatever is read again after the end, for a shard that failed, is not of it.
    pub fn read(&self, records: u64) {
        if records > 0 && self.took.get().is_none() {
            self.records.fetch_add(records, Ordering::Relaxed);
        }
    }

    /// Everything is applied.
    pub fn end(&self, now: Monotonic) {
        if let Some((begun, _)) = self.begun.get() {
            // The first end counts.
            let _ = self.took.set(now - *begun);
        }
    }

    /// How it goes.
    #[must_use]
    pub fn facts(&self, now: Monotonic) -> RebuildFacts {
        let so_far = || self.begun.get().map_or(Span(0), |(begun, _)| now - *begun);
        RebuildFacts {
            records: self.records.load(Ordering::Relaxed),
            took: self.took.get().copied().unwrap_or_else(so_far),
            is_done: self.took.get().is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    //! Only what lies on the way counts, and only until its end.
    use super::*;

    #[test]
    fn what_is_read_after_the_end_is_not_of_it() {
        let rebuild = Rebuild::default();
        assert_eq!((rebuild.until(PartitionId(0)), rebuild.facts(Monotonic(9))), (0, RebuildFacts::default()));
        rebuild.begin(Monotonic(10), OffsetVector([(PartitionId(0), 70)].into()));
        assert_eq!((rebuild.until(PartitionId(0)), rebuild.until(PartitionId(1))), (70, 0));
        assert!(rebuild.had_records(|_| 69) && !rebuild.had_records(|_| 70));
        rebuild.read(30);
        assert_eq!(rebuild.facts(Monotonic(15)), RebuildFacts { records: 30, took: Span(5), is_done: false });
        rebuild.end(Monotonic(17));
        rebuild.read(30);
        rebuild.end(Monotonic(18));
        assert_eq!(rebuild.facts(Monotonic(99)), RebuildFacts { records: 30, took: Span(7), is_done: true });
    }
}
