//! Compares live lookups of changing rows with the reference implementation, which has the rows as of each cutoff.

use featuregrid_actors::window::{AsOf, LookupTime};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, ValueStatus};

use super::reference::{OrderVersion, ReferenceOrders};
use super::world::OrderWorld;
use crate::report::CheckResult;

/// The most by which a lookup follows the arrival of its event, and that arrival the event.
const DELAY_MAX: Span = Span::seconds(30);

impl OrderWorld {
    pub(super) fn draw_delay(&mut self) -> Span {
        Span(self.run.random.between(0, DELAY_MAX.0))
    }

    /// `end` is the offset that the replica has reached.
    pub(super) fn check_lookups(&mut self, replica: usize, end: Offset, first_load: Timestamp) -> CheckResult {
        // The second lookup of an entity may continue the replay of the first.
        let mut lookups = [(); 2].map(|()| {
            let cutoff = (self.run.now - self.draw_delay()).max(first_load);
            let is_visible = |version: &OrderVersion| version.record.offset < end && version.since <= cutoff;
            let reference = ReferenceOrders::new(&self.reference_plan, self.versions.current(is_visible));
            (LookupTime { at: cutoff - self.draw_delay(), cutoff }, reference)
        });

        for query in self.draw_queries(self.run.now) {
            for (time, reference) in &mut lookups {
                let reading = self.replicas[replica].read(query.view, &query.key, AsOf::Lookup(*time));
                if reading.edge == EdgePrecision::Rounded || reading.readings[0].status == ValueStatus::OutOfRange {
                    self.run.mark("marked_lookups");
                    continue;
                }
                self.run.mark("exact_lookups");
                let wanted = reference.read(&self.plan.views[query.view].name, &query.key, time.at);
                self.compare(&query, &reading, time.at, &wanted).map_err(|found| {
                    self.run.violation("reads_equal_oracle", format!("replica {replica} at {end}, {time:?}: {found}"))
                })?;
            }
        }
        Ok(())
    }
}
