//! The invariants of the table log and of the replicas.

use std::collections::BTreeMap;

use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::key;
use featuregrid_protocol::limits::EVALUATION_TIME_STEP;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, ValueStatus};
use serde_json::Value;

use super::database::{CUSTOMERS, SHOPS};
use super::reference::ReferenceOrders;
use super::world::{ORDERS, OrderWorld};
use crate::loaders::{LoaderWorld, RANGES};
use crate::report::CheckResult;

/// Reads are this near to the clock. It is below `slack` less `max_skew`, so none is out of range.
const READ_DISTANCE: Span = Span::seconds(80);

pub(super) struct EntityQuery {
    pub(super) view: usize,
    pub(super) key: Vec<u8>,
    pub(super) as_of: Timestamp,
}

pub(super) struct AnsweredRead {
    pub(super) query: EntityQuery,
    /// The offset that the replica had reached.
    pub(super) end: Offset,
    pub(super) reading: ViewReading,
}

impl OrderWorld {
    /// After a load, the table log has the rows of the database.
    pub(super) fn check_mirror(&self) -> CheckResult {
        let current = self.versions.current(|_| true);
        let rows = current.into_iter().filter_map(|(order, record)| Some((order, record.payload.as_ref()?)));
        let found: BTreeMap<u64, Value> =
            rows.map(|(order, row)| (order, serde_json::from_slice(row).unwrap_or_default())).collect();
        let wanted = &self.database.rows;
        let Some(order) = found.keys().chain(wanted.keys()).find(|it| found.get(it) != wanted.get(it)) else {
            return Ok(());
        };
        let found = format!("order {order}: {:?}, not {:?}", found.get(order), wanted.get(order));
        Err(self.run.violation("table_mirrors_source", found))
    }

    /// Lets a replica move on, and checks its answers.
    pub(super) fn exercise(&mut self, replica: usize) -> CheckResult {
        // A restore resets the counter.
        self.check_retractions()?;
        self.replicas[replica].snapshot_or_restore(120, &mut self.run)?;
        if self.run.random.chance(100) && self.replicas[replica].evict(self.run.random.below(20_000) as usize) {
            self.run.mark("evictions");
        }
        let head = self.head(ORDERS);
        let from = self.replicas[replica].position(ORDERS).next;
        let end = (from + self.run.random.below(2 * (head.end - from))).min(head.end);
        self.follow(replica, ORDERS, end);
        // A read folds its page, so many steps have none.
        if let Some(first_load) = head.cursor.first_load.filter(|load| load.end <= end)
            && self.run.random.chance(500)
        {
            self.check_reads(replica, end)?;
            if self.run.random.chance(300) {
                self.check_lookups(replica, end, first_load.time)?;
            }
        }
        if self.plan.backfill().is_none() && self.run.random.chance(30) { self.check_states() } else { Ok(()) }
    }

    /// One for each view.
    pub(super) fn draw_queries(&mut self, as_of: Timestamp) -> Vec<EntityQuery> {
        let query = |view: usize| {
            let plan = &self.plan.views[view];
            let entity = self.run.random.below(if plan.keys[0].0 == "shop" { SHOPS } else { CUSTOMERS }).to_string();
            EntityQuery {
                view,
                key: self.plan.key_encoder().encode_read_key(plan, [entity.as_str()].into_iter()),
                as_of,
            }
        };
        (0..self.plan.views.len()).map(query).collect()
    }

    fn check_reads(&mut self, replica: usize, end: Offset) -> CheckResult {
        let mut reference =
            ReferenceOrders::new(&self.reference_plan, self.versions.current(|it| it.record.offset < end));
        let as_of = self.run.now + Span(self.run.random.between(-READ_DISTANCE.0, READ_DISTANCE.0));
        let may_round = as_of <= self.replicas[replica].position(ORDERS).max;
        for query in self.draw_queries(as_of) {
            let reading = self.replicas[replica].read(query.view, &query.key, AsOf::At(as_of));
            let mut time = as_of;
            if may_round && reading.edge == EdgePrecision::Rounded {
                self.run.mark("rounded");
                time = as_of.floor(EVALUATION_TIME_STEP);
            }
            let wanted = reference.read(&self.plan.views[query.view].name, &query.key, time);
            self.compare(&query, &reading, time, &wanted).map_err(|found| {
                self.run.violation("reads_equal_oracle", format!("replica {replica} at offset {end}: {found}"))
            })?;
            self.served.push(AnsweredRead { query, end, reading });
        }
        Ok(())
    }

    /// The error describes the first difference from the `wanted` readings at `time`.
    pub(super) fn compare(
        &mut self,
        query: &EntityQuery,
        found: &ViewReading,
        time: Timestamp,
        wanted: &[FeatureReading],
    ) -> Result<(), String> {
        self.run.report.reads += 1;
        self.run.mark(if wanted[0].status == ValueStatus::NotFound { "not_found" } else { "found" });
        let view = &self.plan.views[query.view];
        let difference = match (0..wanted.len()).find(|at| found.readings[*at] != wanted[*at]) {
            _ if found.evaluation_time != time => format!("it is evaluated at {}, not {time}", found.evaluation_time),
            Some(at) => {
                let name = view.features.get(at).map_or("a derived feature", |feature| &feature.name);
                format!("{name} is {:?}, not {:?}", found.readings[at], wanted[at])
            }
            None => return Ok(()),
        };
        self.run.report.differing += 1;
        Err(format!("{} {:?} as of {}: {difference}", view.name, key::parts(&query.key), query.as_of))
    }

    fn check_retractions(&self) -> CheckResult {
        let Some(replica) = self.replicas.iter().position(|it| it.shard().statistics().unmatched_retractions() > 0)
        else {
            return Ok(());
        };
        Err(self.run.violation("retractions_match", format!("replica {replica} lacks a row that was retracted")))
    }

    /// At equal offsets, the replicas have equal digests.
    pub(super) fn check_states(&mut self) -> CheckResult {
        self.catch_up();
        self.check_retractions()?;
        let [one, other] = self.replicas.each_mut().map(|replica| replica.reloaded().digest());
        if one == other {
            return Ok(());
        }
        let [one, other] = self.replicas.each_mut().map(|replica| {
            let parts =
                RangeId::split_evenly(RANGES).into_iter().filter_map(|range| replica.reloaded().snapshot(range));
            parts.flat_map(|part| part.pages).collect::<Vec<_>>()
        });
        let pages = one.iter().zip(&other).find(|(one, other)| one != other);
        Err(self
            .run
            .violation("state_is_function_of_logs", format!("the digests differ, first in the pages {pages:?}")))
    }

    /// An idle run would pass all other checks.
    pub(super) fn check_activity(&self) -> CheckResult {
        let marks = &self.run.report.marks;
        if self.segments.len() >= 30 && marks.get("found") >= Some(&200) && marks.contains_key("backfills") {
            return Ok(());
        }
        Err(self.run.violation("liveness", format!("the run has done too little: {marks:?}")))
    }
}
