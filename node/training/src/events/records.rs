//! Reads files of events as records that can be appended to a topic, each with its time and its entities.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::decode::{DecodedField, InputReport, RawRecord, RecordDecoder};
use featuregrid_actors::training::{EventOrder, TrainingMode};
use featuregrid_base::log::NewRecord;
use featuregrid_files::event_files::{EventFeed, FileRecord, InputPiece, RecordVisitor, RowOfBlock, SharedSchemas};
use featuregrid_files::input::TableNotation;
use featuregrid_files::schemas::{OfflineSchemas, RegistryClient};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::{EventInput, FileGroup};

#[derive(Clone, Debug)]
pub struct AppendableRecord {
    /// The record, with the timestamp [`Timestamp::MAX`] if the file has none.
    pub record: NewRecord,
    /// The newest event time in the record, or `None` if the record is unusable.
    pub event_time: Option<Timestamp>,
    /// The view index and entity key of each row that the record yields, even if it is late. Lookups are treated as
    /// null.
    pub rows: Vec<(usize, Vec<u8>)>,
}

/// Passes the records of `arguments`, each PATH or SOURCE=PATH, to `take` in file order. Returns messages about
/// unusable records. Blocks, and must not be called from an async task.
///
/// # Errors
/// A file cannot be read or has no payloads, or `take` fails.
pub fn read_records(
    plan: &Arc<Plan>,
    arguments: &[String],
    registry: Option<RegistryClient>,
    take: &mut dyn FnMut(AppendableRecord) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<String>> {
    let schemas = SharedSchemas::offline(OfflineSchemas::new(None, registry));
    let mut sampler = RecordSampler {
        plan,
        schemas: schemas.clone(),
        decoders: BTreeMap::new(),
        derived: plan.derivations().derived_sources().into_iter().map(|source| decoder_of(plan, source)).collect(),
        report: InputReport::default(),
        take,
    };

    let send = &mut |piece: InputPiece<'_>| match piece {
        InputPiece::Records(block) => block.read(0..block.row_count(), &mut sampler),
        _ => Ok(()),
    };
    let feed = &mut EventFeed {
        plan,
        mode: TrainingMode::AsKnown,
        reads_all_columns: false,
        order: Some(EventOrder::Arrival),
        notation: &TableNotation::default(),
        schemas,
        send,
    };

    for argument in arguments {
        FileGroup::of_path(/* input */ 0).read(&EventInput::File(argument.clone()), feed)?;
    }
    Ok(sampler.report.lines())
}

/// A decoder that treats all records of `source` as one partition, and yields rows only for the declared views.
fn decoder_of(plan: &Arc<Plan>, source: SourceId) -> RecordDecoder {
    // `of_table` is the first partition of any source.
    RecordDecoder::new(Arc::clone(plan), PartitionId::of_table(source), PartitionPosition::start(0)).without_row_view()
}

struct RecordSampler<'a> {
    plan: &'a Arc<Plan>,
    schemas: SharedSchemas,
    decoders: BTreeMap<SourceId, RecordDecoder>,
    /// A decoder for each derived source, which gets the records of its parent.
    derived: Vec<RecordDecoder>,
    report: InputReport,
    take: &'a mut dyn FnMut(AppendableRecord) -> anyhow::Result<()>,
}

impl RecordVisitor for RecordSampler<'_> {
    fn record(&mut self, default: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()> {
        let source = record.source(self.plan, default)?;
        let decoder = self.decoders.entry(source).or_insert_with(|| decoder_of(self.plan, source));
        let source_plan = decoder.source_plan();
        let expects_json = source_plan.format.is_json() || source_plan.files().is_some();
        if record.is_json && !expects_json {
            bail!("it is JSON, but the topic of `{}` has another format; use event history files", source_plan.name);
        }

        // The closure supplies a missing offset. Any number will do, because the offset is replaced below.
        let (_, raw) = record.to_raw(self.plan, source, |_| 0)?;
        // An erased record has no payload left, so in a topic it would act as a tombstone.
        if raw.is_erased() {
            return Ok(());
        }

        // Number the records consecutively, and skip the lateness check.
        let raw = RawRecord { offset: decoder.position().next, admit: true, ..raw };
        self.schemas.prepare(decoder, record, &raw)?;
        let mut newest = None;
        let outcome = decoder.record_and_inspect(&raw, |event| newest = newest.max(event.event_time));
        if let Some(outcome) = outcome {
            self.report.record(decoder, &raw, outcome, || row.at.to_string());
        }

        // Collect the rows of this source and of the sources that are derived from it. `cut` takes a decoder's new
        // rows.
        let mut chunks = Vec::from_iter(decoder.cut());
        for derived in
            self.derived.iter_mut().filter(|other| self.plan.sources.root_source(other.partition().source()) == source)
        {
            self.schemas.prepare(derived, record, &raw)?;
            derived.record(&raw);
            chunks.extend(derived.cut());
        }

        let is_accepted = outcome.is_some_and(|outcome| outcome.is_accepted());
        let rows =
            chunks.iter().flat_map(|chunk| chunk.rows.iter()).map(|row| (usize::from(row.head.view), row.key.to_vec()));
        (self.take)(AppendableRecord {
            record: NewRecord {
                source,
                key: raw.key.map(<[u8]>::to_vec),
                timestamp: raw.log_timestamp,
                admit: record.admit,
                payload: raw.payload.map(<[u8]>::to_vec),
                headers: record.headers.clone(),
                // Only a record with an offset has a partition of its own.
                partition: record.offset.map(|_| record.partition),
            },
            event_time: if is_accepted { newest } else { None },
            // Higher indexes belong to hidden views.
            rows: rows.filter(|(view, _)| *view < self.plan.views.len()).collect(),
        })
    }

    fn event(
        &mut self,
        _: SourceId,
        _: &FileRecord<'_>,
        _: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        bail!("it has columns, but no payload for a topic; use JSON lines or event history files")
    }
}
