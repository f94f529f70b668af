//! Compares training sets with the served values, and with the reference implementation at past times.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::training::{TrainingHistory, TrainingMode, TrainingQueries, VisibilityCutoff};
use featuregrid_actors::window::LookupTime;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::EdgePrecision;

use super::checks::AnsweredRead;
use super::reference::{OrderVersions, ReferenceOrders};
use super::world::{ORDERS, OrderWorld, first_plan};
use crate::loaders::{LoaderWorld, records};
use crate::report::CheckResult;

/// The past times in one training set.
const TIMES: usize = 20;

#[derive(Clone, Copy, Debug)]
enum TrainingInput {
    SegmentLog,
    /// All records of the topic, which no loader has seen.
    File,
}

impl OrderWorld {
    pub(super) fn check_training(&mut self) -> CheckResult {
        let Some(first_load) = self.head(ORDERS).cursor.first_load else { return Ok(()) };
        let mut plan = Plan::clone(&self.plan);
        plan.sources[0].past.first_load_end = Some(first_load.end);
        let plan = Arc::new(plan);
        self.check_as_known(Arc::clone(&plan)).map_err(|found| self.run.violation("training_equals_served", found))?;
        self.check_as_happened(plan, TrainingInput::SegmentLog, first_load.time)
            .and_then(|()| self.check_as_happened(first_plan(&self.parts), TrainingInput::File, Timestamp::MIN))
            .map_err(|found| self.run.violation("training_equals_reference", found))
    }

    fn check_as_known(&mut self, plan: Arc<Plan>) -> Result<(), String> {
        let served = std::mem::take(&mut self.served);
        let mut queries = TrainingQueries::new(plan, TrainingMode::AsKnown);
        for AnsweredRead { query, end, .. } in &served {
            let token = OffsetVector([(PartitionId::of_table(ORDERS), *end)].into());
            queries.push(query.view, &query.key, query.as_of, &VisibilityCutoff::Token(token));
        }
        let found = self.evaluate(queries, TrainingInput::SegmentLog)?;
        served.iter().enumerate().try_for_each(|(number, read)| {
            self.compare_with_served(read, &found[&number]).map_err(|found| format!("offset {}: {found}", read.end))
        })
    }

    /// A page keeps the time of a retracted row, and rounds the reads up to it. If that row is erased, training does
    /// not know it, and has the exact value.
    fn compare_with_served(&mut self, served: &AnsweredRead, found: &ViewReading) -> Result<(), String> {
        let AnsweredRead { query, end, reading } = served;
        let is_more_exact = reading.edge == EdgePrecision::Rounded && found.edge == EdgePrecision::Exact;
        if !is_more_exact || self.newest_erased < Some(query.as_of) {
            return self.compare(query, found, reading.evaluation_time, &reading.readings);
        }
        self.run.mark("rounded_by_erased_row");
        let rows = self.versions.current(|it| it.record.offset < *end);
        let mut reference = ReferenceOrders::new(&self.reference_plan, rows);
        let wanted = reference.read(&self.plan.views[query.view].name, &query.key, query.as_of);
        self.compare(query, found, query.as_of, &wanted)
    }

    /// The input is complete from the time `start` on.
    fn check_as_happened(&mut self, plan: Arc<Plan>, input: TrainingInput, start: Timestamp) -> Result<(), String> {
        let versions = match input {
            TrainingInput::SegmentLog => self.versions.clone(),
            TrainingInput::File => OrderVersions::of_file(&self.database.sent),
        };
        let mut queries = TrainingQueries::new(plan, TrainingMode::AsHappened);
        let mut wanted = Vec::new();
        for _ in 0..TIMES {
            let cutoff = self.draw_time(&versions).max(start);
            let is_lookup = self.run.random.chance(400);
            let as_of = if is_lookup { cutoff - self.draw_delay() } else { cutoff };
            let mut reference = ReferenceOrders::new(&self.reference_plan, versions.current(|it| it.since <= cutoff));
            for query in self.draw_queries(as_of) {
                if is_lookup {
                    queries.push_lookup(query.view, &query.key, LookupTime { at: as_of, cutoff });
                } else {
                    queries.push(query.view, &query.key, as_of, &VisibilityCutoff::At(as_of));
                }
                wanted.push((reference.read(&self.plan.views[query.view].name, &query.key, as_of), query));
            }
        }
        let found = self.evaluate(queries, input)?;
        wanted.iter().enumerate().try_for_each(|(number, (readings, query))| {
            self.compare(query, &found[&number], query.as_of, readings).map_err(|found| format!("{input:?}: {found}"))
        })
    }

    /// The time of a change, or one near it.
    fn draw_time(&mut self, versions: &OrderVersions) -> Timestamp {
        let random = &mut self.run.random;
        let changed = random.pick(&versions.0).map_or(self.run.now, |version| version.since);
        let most = if random.chance(500) { Span::TICK } else { Span::seconds(60) };
        changed + Span(random.between(-most.0, most.0))
    }

    /// Returns the results by the numbers of their queries.
    fn evaluate(
        &mut self,
        queries: TrainingQueries,
        input: TrainingInput,
    ) -> Result<BTreeMap<usize, ViewReading>, String> {
        // With little memory, rows are spilled and sorted in windows.
        let memory = if self.run.random.chance(700) { usize::MAX } else { 8000 };
        let mut history = TrainingHistory::in_memory(&queries, memory);
        let mut add = |record: RawRecord<'_>, applied_at| {
            history.record(PartitionId::of_table(ORDERS), &record, applied_at).map(drop)
        };
        let added = match input {
            TrainingInput::SegmentLog => {
                records(&self.segments, 0..Offset::MAX).try_for_each(|record| add(record, Some(record.log_timestamp)))
            }
            TrainingInput::File => {
                (0..).zip(&self.database.sent).try_for_each(|(offset, sent)| add(sent.record.raw(offset), None))
            }
        };
        let mut found = BTreeMap::new();
        let take = |number, reading: ViewReading| _ = found.insert(number, reading);
        added.and_then(|()| history.evaluate(queries, take)).map_err(|error| error.to_string())?;
        Ok(found)
    }
}
