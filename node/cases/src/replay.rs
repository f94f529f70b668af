//! Decodes the records of a case in their order, and evaluates its reads as `featuregrid eval` does.
//!
//! A record is decoded into *rows*, which are its contributions to the views. A *joined view* computes its results from
//! other views, each of which is read by a *join*. `lookups` passes the records on to derived sources.

mod lookups;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{ChangedRow, FileRowValues, RawRecord, RecordDecoder};
use featuregrid_actors::expression::EvaluationTally;
use featuregrid_actors::joins::{JoinedEvaluator, JoinedRow};
use featuregrid_actors::tables::CurrentRows;
use featuregrid_actors::training::{
    QueryHandler, ResultBatch, TrainingHistory, TrainingHistoryError, TrainingMode, TrainingQueries,
};
use featuregrid_actors::window::LookupTime;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading};

use crate::document::CaseMistake;
use crate::read::CaseRead;
use crate::record::{ACCEPTED, CaseRecord, PARTLY_USED};

/// The memory limit for decoded rows, far above what one case file needs.
const ROW_BYTES_MAX: usize = 1 << 30;

pub(crate) struct CaseReplay<'c> {
    pub(crate) plan: &'c Arc<Plan>,
    pub(crate) records: Vec<ReplayedRecord<'c>>,
    /// The same records as decoded by derived sources, which add looked-up fields.
    derived: Vec<ReplayedRecord<'c>>,
}

pub(crate) struct ReplayedRecord<'c> {
    /// The record as written in the case file.
    pub(crate) written: &'c CaseRecord,
    pub(crate) partition: PartitionId,
    pub(crate) raw: RawRecord<'c>,
    pub(crate) outcome: &'static str,
    /// The explanation of what is wrong with the record, if anything.
    pub(crate) problem: Option<String>,
    pub(crate) rows: RowBatch,
    /// The row that the record replaces or deletes, if its source has a `row_key`.
    changed: Option<ChangedRow>,
    /// The encoded lookups, if the record belongs to a derived source.
    lookups: Option<Vec<u8>>,
}

impl<'c> ReplayedRecord<'c> {
    fn decode(
        decoder: &mut RecordDecoder,
        written: &'c CaseRecord,
        raw: RawRecord<'c>,
        rows: &mut FileRowValues,
        lookups: Option<Vec<u8>>,
    ) -> Self {
        let partition = decoder.partition();
        // `prepare` needs the record, so the fields that decoding determines start as placeholders.
        let record = Self {
            written,
            partition,
            raw,
            outcome: ACCEPTED,
            problem: None,
            rows: RowBatch::default(),
            changed: None,
            lookups,
        };

        record.prepare(decoder);
        let Some(outcome) = rows.record(decoder, &record.raw, |_| {}) else {
            unreachable!("the record has the next offset")
        };
        Self {
            problem: decoder.explainer().explain(&record.raw, outcome).map(|quotation| quotation.reveal()),
            outcome: outcome.refusal().unwrap_or(if decoder.faults().is_empty() { ACCEPTED } else { PARTLY_USED }),
            // `cut` takes the rows decoded since the last call, which are those of this record.
            rows: decoder.cut().map(|chunk| chunk.rows).unwrap_or_default(),
            changed: decoder.changed_row().cloned(),
            ..record
        }
    }

    /// Configures `decoder` for this record. Must be called before `raw` is decoded.
    pub(crate) fn prepare(&self, decoder: &mut RecordDecoder) {
        decoder.schemas().set_json_payloads(self.written.parts.is_json);
        decoder.set_filled_lookups(self.lookups.as_deref());
    }
}

/// All results of one entity of a feature view or a table.
pub(crate) struct EntityReadings {
    pub(crate) view: usize,
    pub(crate) key: Vec<u8>,
    pub(crate) as_of: Timestamp,
    /// The time of the last visible change of a source with `row_key`.
    cutoff: Timestamp,
    /// The request values of the read.
    pub(crate) sent: TypedRequestColumns,
    /// Whether the window edges of the read were exact.
    edge: EdgePrecision,
    pub(crate) readings: Vec<FeatureReading>,
}

/// All results of a view.
pub(crate) struct EvaluatedView {
    pub(crate) readings: Vec<FeatureReading>,
    /// The entities that were read to compute the results. The map key is the view's index or, in a joined view, the
    /// `read` number of each join. A join whose key is null has no entry.
    pub(crate) entities: BTreeMap<usize, EntityReadings>,
}

impl<'c> CaseReplay<'c> {
    pub(crate) fn new(plan: &'c Arc<Plan>, written: &'c [CaseRecord]) -> Result<Self, CaseMistake> {
        let mut decoders: BTreeMap<PartitionId, RecordDecoder> = BTreeMap::new();
        let mut rows = BTreeMap::new();
        let mut records = Vec::new();
        for record in written {
            let next_offset = |partition| decoders.get(&partition).map_or(0, |decoder| decoder.position().next);
            let (partition, raw) = record
                .parts
                .to_raw(plan, record.source, next_offset)
                .map_err(|error| CaseMistake::new(record.at, error))?;
            let new_decoder = || RecordDecoder::new(Arc::clone(plan), partition, PartitionPosition::start(0));
            let decoder = decoders.entry(partition).or_insert_with(new_decoder);
            records.push(ReplayedRecord::decode(decoder, record, raw, rows.entry(record.source).or_default(), None));
        }

        let mut replay = Self { plan, records, derived: Vec::new() };
        replay.refuse_ties()?;
        for source in plan.derivations().derived_sources() {
            replay.derive(source)?;
        }
        Ok(replay)
    }

    /// Rejects two rows with the same key and time in a table loaded from files. The real loader does not choose
    /// between them by their order alone.
    fn refuse_ties(&self) -> Result<(), CaseMistake> {
        let mut lines = BTreeMap::new();
        for ReplayedRecord { written, rows, .. } in &self.records {
            let has_files = self.plan.source(written.source).is_some_and(|source| source.files().is_some());
            if !has_files {
                continue;
            }
            for row in rows.iter() {
                if let Some(first) = lines.insert((written.source, row.key, row.head.ts), written.at.line) {
                    let message = format!("the row in line {first} has the same key and time; remove one");
                    return Err(CaseMistake::new(written.at, message));
                }
            }
        }
        Ok(())
    }

    /// The records of the source of a feature view or a table.
    pub(crate) fn records_of(&self, view: usize) -> impl Iterator<Item = &ReplayedRecord<'c>> {
        let source = self.plan.views[view].source;
        self.records.iter().chain(&self.derived).filter(move |record| record.partition.source() == source)
    }

    /// Like [`Self::records_of`]. For a source with a `row_key`, whose records replace or delete earlier ones, omits
    /// the changes that were made after `as_of`.
    pub(crate) fn records_until(&self, view: usize, as_of: Timestamp) -> impl Iterator<Item = &ReplayedRecord<'c>> {
        let mut current = CurrentRows::default();
        self.records_of(view).filter(move |ReplayedRecord { changed, raw, rows, .. }| {
            let Some(row) = changed else { return true };
            // `current` tracks the latest version of each row, to determine from when this change applies.
            let change = current.replace(row, raw.offset, rows);
            change.since <= as_of
        })
    }

    /// Computes all results of the readable view with index `view`.
    pub(crate) fn evaluate(&self, read: &CaseRead<'_>, view: usize) -> Result<EvaluatedView, CaseMistake> {
        let read_by_join_keys =
            |view: usize| self.read_entity(read, view, read.key(self.plan, &self.plan.views[view])?);
        let Some(joined) = self.plan.reads().joined_view(view) else {
            let entity = read_by_join_keys(view)?;
            return Ok(EvaluatedView { readings: entity.readings.clone(), entities: [(view, entity)].into() });
        };

        // Joins with a computed key are read in a second round, because the key may use the results of the others.
        let evaluator = JoinedEvaluator::new(self.plan, joined);
        let sent = read.request_values(self.plan, view)?;
        let mut entities = BTreeMap::new();
        for join in joined.joins.iter().filter(|join| join.key.is_none()) {
            entities.insert(join.read, read_by_join_keys(join.view)?);
        }
        for (at, join) in joined.keyed_joins() {
            if let Some(key) = with_row(read.as_of, &sent, &entities, |row| evaluator.key(at, row)) {
                entities.insert(join.read, self.read_entity(read, join.view, key)?);
            }
        }
        Ok(EvaluatedView { readings: with_row(read.as_of, &sent, &entities, |row| evaluator.results(row)), entities })
    }

    fn read_entity(&self, read: &CaseRead<'_>, view: usize, key: Vec<u8>) -> Result<EntityReadings, CaseMistake> {
        let sent = read.request_values(self.plan, view)?;
        let mut entity = EntityReadings {
            view,
            key,
            as_of: read.as_of,
            cutoff: read.as_of,
            sent,
            edge: EdgePrecision::Exact,
            readings: Vec::new(),
        };
        self.compute(&mut entity).map_err(|error| CaseMistake::new(read.at, error))?;
        Ok(entity)
    }

    /// Fills in the readings of `entity`, by computing a training set with a single query.
    fn compute(&self, entity: &mut EntityReadings) -> Result<(), TrainingHistoryError> {
        let mut queries = TrainingQueries::new(Arc::clone(self.plan), TrainingMode::AsHappened);
        queries.push_lookup(entity.view, &entity.key, LookupTime { at: entity.as_of, cutoff: entity.cutoff });

        let mut history = TrainingHistory::in_memory(&queries, ROW_BYTES_MAX);
        for record in self.records_of(entity.view) {
            history.register_partition(record.partition)?;
            if let Some(decoder) = history.decoder_mut(record.partition) {
                record.prepare(decoder);
            }
            history.record(record.partition, &record.raw, None)?;
        }
        history.evaluate(queries, SingleQuery(entity)).map(drop)
    }
}

struct SingleQuery<'e>(&'e mut EntityReadings);

impl QueryHandler for SingleQuery<'_> {
    fn request_values(&self, _: &[u32]) -> TypedRequestColumns {
        self.0.sent.clone()
    }

    fn on_results(&mut self, batch: &ResultBatch) {
        for result in batch.results() {
            self.0.edge = result.context.edge;
            self.0.readings.extend(result.to_reading().readings);
        }
    }
}

/// Calls `compute` with the inputs of a joined view, taken from the entities read so far.
fn with_row<T>(
    as_of: Timestamp,
    sent: &TypedRequestColumns,
    entities: &BTreeMap<usize, EntityReadings>,
    compute: impl FnOnce(JoinedRow<'_, '_>) -> T,
) -> T {
    let reading = |read: usize, result: usize| Some(entities.get(&read)?.readings[result].clone().map(Cow::Owned));
    compute(JoinedRow { as_of, sent: sent.row(0), reading: &reading, tally: &EvaluationTally::default() })
}
