//! Computes the looked-up fields that derived sources add to the events of a test case. As in a training set from
//! files, lookups go by event time and ignore when records arrived.
//!
//! A derived source copies the events of its *parent* source. A *lookup* reads a table or a view for one such event.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{FileRowValues, RawRecord, RecordDecoder};
use featuregrid_actors::derived::{EventLookups, LookupEvaluator, LookupRead};
use featuregrid_actors::training::TrainingHistoryError;
use featuregrid_actors::window::LookupTime;
use featuregrid_protocol::derived::{LookupValue, RecordLookups};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::LOOKUP_WAIT_MAX;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::value::EdgePrecision;

use super::{CaseReplay, EntityReadings, ReplayedRecord};
use crate::document::CaseMistake;
use crate::record::ACCEPTED;

impl CaseReplay<'_> {
    /// Replays the parent's records in a derived source. If the derived source finds fault with a record that was
    /// accepted so far, that becomes the record's outcome.
    pub(super) fn derive(&mut self, source: SourceId) -> Result<(), CaseMistake> {
        let plan = self.plan;
        let Some(evaluator) = LookupEvaluator::of_past(plan, source) else { return Ok(()) };
        let mut decoders = BTreeMap::new();
        for at in 0..self.records.len() {
            let ReplayedRecord { written, partition, raw, .. } = self.records[at];
            if written.source != plan.sources.root_source(source) {
                continue;
            }

            let lookups =
                self.look_up(&evaluator, &self.records[at]).map_err(|error| CaseMistake::new(written.at, error))?;
            let new_decoder =
                || RecordDecoder::new(Arc::clone(plan), partition.in_source(source), PartitionPosition::start(0));
            let decoder = decoders.entry(partition).or_insert_with(new_decoder);
            let derived =
                ReplayedRecord::decode(decoder, written, raw, &mut FileRowValues::default(), Some(lookups.encode()));

            let original = &mut self.records[at];
            if original.outcome == ACCEPTED && derived.outcome != ACCEPTED {
                original.outcome = derived.outcome;
                original.problem =
                    derived.problem.as_ref().map(|why| format!("in `{}`: {why}", decoder.source_plan().name));
            }
            self.derived.push(derived);
        }
        Ok(())
    }

    /// Computes the lookups for each event in a record of the parent.
    fn look_up(
        &self,
        evaluator: &LookupEvaluator,
        record: &ReplayedRecord<'_>,
    ) -> Result<RecordLookups, TrainingHistoryError> {
        let mut decoder =
            RecordDecoder::without_views(Arc::clone(self.plan), record.partition, PartitionPosition::start(0));
        record.prepare(&mut decoder);

        let mut events = Vec::new();
        // `admit` bypasses the lateness check.
        decoder
            .record_and_inspect(&RawRecord { admit: true, ..record.raw }, |event| events.push(evaluator.begin(event)));
        events.into_iter().map(|event| self.complete(evaluator, event)).collect::<Result<_, _>>().map(RecordLookups)
    }

    /// Answers every read that the lookups of one event need, and returns their values.
    fn complete(
        &self,
        evaluator: &LookupEvaluator,
        mut event: EventLookups,
    ) -> Result<Vec<LookupValue>, TrainingHistoryError> {
        for lookup in evaluator.lookups() {
            // A lookup that finds nothing may read again after its `wait`. Passing the longest wait as the event's age
            // makes that read due immediately. `sent` has the request values of the read.
            while let Some(LookupRead { key, time, sent }) = evaluator.next_read(&mut event, lookup, LOOKUP_WAIT_MAX) {
                // `selection` names the view and the results to read.
                let Some(selection) = evaluator.selection(lookup) else { break };
                // The evaluator has its own plan, so the view is matched by name.
                let view_name = &evaluator.readable().views[selection.view].name;
                let Some(view) = self.plan.view_index(view_name) else { break };

                let LookupTime { at: as_of, cutoff } = time.unwrap_or(LookupTime::at(event.time()));
                let mut entity =
                    EntityReadings { view, key, as_of, cutoff, sent, edge: EdgePrecision::Exact, readings: Vec::new() };
                self.compute(&mut entity)?;

                let readings = selection.results.iter().map(|result| entity.readings[*result].clone());
                evaluator.accept(&mut event, lookup, entity.edge, readings.collect());
            }
        }
        Ok(event.into_values())
    }
}
