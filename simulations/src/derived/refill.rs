//! Ends a run with a burst on one key and a refill, which must reproduce every unflagged lookup.

use std::collections::BTreeMap;

use featuregrid_protocol::derived::{LookupId, LookupMark, LookupValue, RecordLookups};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Span;

use super::reference::WAIT;
use super::world::{DerivedWorld, partitions};
use crate::report::CheckResult;

impl DerivedWorld {
    /// A burst in a healthy cluster needs no repair.
    pub(super) fn check_burst(&mut self) -> CheckResult {
        self.produce_burst();
        self.now = self.now + WAIT + Span::seconds(1);
        // A chained source waits for the one that it looks up.
        for _ in 0..2 {
            self.follow_logs(self.owner);
            self.load_derived_sources()?;
        }
        if !self.due_repairs().is_empty() {
            return Err(self.violation("flags_are_repaired", "a burst has caused marks".to_owned()));
        }
        self.settle()
    }

    pub(super) fn check_refill(&mut self) -> CheckResult {
        let before = self.stored_lookups();
        self.refill_all()?;
        self.settle()?;

        for (place, refilled) in self.stored_lookups() {
            let Some(earlier) = before.get(&place).filter(|value| !value.mark.is_some_and(LookupMark::is_flagged))
            else {
                continue;
            };
            if earlier.value != refilled.value {
                let found = format!("{place:?} had {earlier:?}, and has {refilled:?} after a refill");
                return Err(self.violation("reads_equal_oracle", found));
            }
            self.mark("refilled_lookups");
        }
        Ok(())
    }

    /// Each value from the last fill of its record, or else from the loader.
    fn stored_lookups(&self) -> BTreeMap<(PartitionId, Offset, LookupId), LookupValue> {
        let plan = self.plan();
        let mut all = BTreeMap::new();
        for partition in plan.derivations().derived_sources().into_iter().flat_map(partitions) {
            for record in self.history_records(&plan, partition, 0..Offset::MAX) {
                let encoded =
                    self.filled(&plan, partition, record.offset).or(record.headers.last(RecordLookups::HEADER));
                let lookups = encoded.and_then(|bytes| RecordLookups::decode(bytes).ok()).unwrap_or_default();
                all.extend(lookups.0.into_iter().flatten().map(|value| ((partition, record.offset, value.id), value)));
            }
        }
        all
    }
}
