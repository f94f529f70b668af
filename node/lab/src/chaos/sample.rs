//! Prepares the input records of a chaos run: reads them from files, fixes the order in which they will be appended,
//! and computes the partition and offset that each will get.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use arrow_array::builder::{BinaryBuilder, ListBuilder, StringBuilder, StructBuilder};
use arrow_array::{ArrayRef, BinaryArray, BooleanArray, Int64Array, RecordBatch, TimestampMicrosecondArray};
use arrow_schema::{DataType, Field};
use featuregrid_actors::decode::RecordHeaders;
use featuregrid_base::log::NewRecord;
use featuregrid_base::{clock, output_file};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_server::machine::memory_budget;
use featuregrid_training::events::{AppendableRecord, read_records};
use parquet::arrow::ArrowWriter;

use crate::load::producer::new_record;
use crate::load::workload::{GeneratorSettings, SimulatedWorkload};

const DEMO_RECORDS: u64 = 12_000;
/// The mock cluster deletes the oldest records of a larger partition.
const MOCK_PARTITION_BYTES: usize = 5 << 20;
/// The bytes that Kafka adds to a record in a batch of its own, and to each header.
const RECORD_OVERHEAD: usize = 90;
const HEADER_OVERHEAD: usize = 6;
/// The earliest usable record timestamp, because librdkafka replaces 0 with the current time.
const EARLIEST: Timestamp = Timestamp(1_000);
const RECENT_ROW_AGE_MAX: Span = Span::seconds(3600);

pub struct PlacedRecord {
    pub(super) record: NewRecord,
    pub(super) partition: PartitionId,
    pub(super) offset: Offset,
    /// The newest event time of the sources up to this record.
    pub(super) newest: Timestamp,
    /// The view and the key of each row.
    pub(super) rows: Vec<(usize, Vec<u8>)>,
}

pub struct ChaosSample {
    pub(super) records: Vec<PlacedRecord>,
    /// The number of records that are loaded before the nodes start: all rows of file-backed tables, and half of each
    /// other table.
    pub(super) initial: usize,
    pub warnings: Vec<String>,
}

pub(super) fn has_topic(source: &SourcePlan) -> bool {
    source.has_topic()
}

/// The partition count of the source's topic. A table gets one partition, so that its records have a total order.
pub(super) fn partitions_of(source: &SourcePlan, partitions: u32) -> u32 {
    if source.has_table_log() { 1 } else { partitions }
}

impl ChaosSample {
    /// Reads the event files and orders their records. Does blocking I/O.
    ///
    /// # Errors
    /// A file is unusable, or a source has no event that a view accepts.
    pub fn read(
        plan: &Arc<Plan>,
        events: &[String],
        registry: Option<RegistryClient>,
        partitions: u32,
    ) -> anyhow::Result<Self> {
        let mut records = Vec::new();
        let mut bytes_left = memory_budget(None) / 4;
        let mut warnings = read_records(plan, events, registry, &mut |sampled| {
            bytes_left = bytes_left
                .checked_sub(stored_bytes(&sampled.record))
                .context("the events do not fit into memory; take a sample of them")?;
            records.push(sampled);
            Ok(())
        })?;

        for (id, source) in plan.sources.with_ids().filter(|(_, source)| !source.is_derived()) {
            let mut of_source = records.iter().filter(|sampled| sampled.record.source == id).peekable();
            ensure!(of_source.peek().is_some(), "`{0}` has no events; add --events {0}=FILE", source.name);
            if plan.views.iter().any(|view| view.source == id)
                && of_source.flat_map(|sampled| &sampled.rows).all(|(view, _)| plan.views[*view].source != id)
            {
                let advice = format!(
                    "no view accepts any event of `{}`; correct the definitions, or use different --events",
                    source.name
                );
                bail!([warnings, vec![advice]].concat().join("\n"));
            }

            if source.has_row_key() {
                let newest = records
                    .iter()
                    .filter(|sampled| sampled.record.source == id)
                    .filter_map(|sampled| sampled.event_time)
                    .max();
                if let Some(newest) = newest
                    && let Some(warning) = check_row_time(source, newest)?
                {
                    warnings.push(warning);
                }
            }
        }

        Self::arrange(plan, records, partitions, warnings)
    }

    /// Writes the records of the fraud demo, for [`Self::read`].
    pub fn write_demo(seed: u64, partitions: u32, path: &Path) -> anyhow::Result<()> {
        let generated = SimulatedWorkload::Payments.records_with_errors(GeneratorSettings::history(
            seed,
            DEMO_RECORDS,
            partitions,
            clock::wall(),
        ));
        let records = (0..).zip(generated).map(|(offset, generated_record)| PlacedRecord {
            partition: generated_record.partition,
            offset,
            newest: generated_record.log_timestamp,
            rows: Vec::new(),
            record: new_record(generated_record),
        });
        write_log(&records.collect::<Vec<_>>().iter().collect::<Vec<_>>(), path)
    }

    /// Merges the partitions of all sources by time, and spreads the records of tables between them.
    fn arrange(
        plan: &Plan,
        mut records: Vec<AppendableRecord>,
        partitions: u32,
        warnings: Vec<String>,
    ) -> anyhow::Result<Self> {
        // Group the records by table, with `None` for all event sources. Within a group, sort by the running maximum of
        // each partition's timestamps, which preserves the order inside a partition.
        let mut latest = BTreeMap::new();
        let mut order = Vec::new();
        let mut counts: BTreeMap<Option<SourceId>, usize> = BTreeMap::new();
        for (at, AppendableRecord { record, event_time, .. }) in records.iter_mut().enumerate() {
            let table = plan.sources.has_table_log(record.source).then_some(record.source);
            let latest: &mut Timestamp = latest.entry((record.source, record.partition)).or_insert(EARLIEST);
            if record.timestamp == Timestamp::MAX {
                record.timestamp = event_time.filter(|_| table.is_none()).unwrap_or(*latest);
            }
            record.timestamp = record.timestamp.floor(Span::millis(1)).max(EARLIEST);
            *latest = record.timestamp.max(*latest);
            order.push((table, *latest, at));
            *counts.entry(table).or_default() += 1;
        }
        order.sort_unstable();

        // Spread each group evenly over the run, where 0 is the start of the nodes and 1 is the end. Records with a
        // negative value are loaded before the start.
        let mut due = vec![0.0; records.len()];
        for group in order.chunk_by(|one, other| one.0 == other.0) {
            for (rank, (table, _, at)) in group.iter().enumerate() {
                let share = rank as f64 / counts[table] as f64;
                due[*at] = match table.and_then(|table| plan.source(table)) {
                    None => share,
                    Some(table) if has_topic(table) => 2.0 * share - 1.0,
                    Some(_) => share - 2.0,
                };
            }
        }
        let initial = due.iter().filter(|due| **due < 0.0).count();
        let mut records: Vec<(f64, AppendableRecord)> = due.into_iter().zip(records).collect();
        records.sort_by(|one, other| one.0.total_cmp(&other.0));

        // Assign partitions and offsets in the final order.
        let time_of = |sampled: &AppendableRecord| {
            sampled.event_time.filter(|_| !plan.sources.has_table_log(sampled.record.source))
        };
        let now = clock::wall();
        let mut newest = records.iter().find_map(|(_, sampled)| time_of(sampled)).unwrap_or(now);
        let mut ends = OffsetVector::default();
        let mut placed = Vec::with_capacity(records.len());
        for (_, sampled) in records {
            newest = newest.max(time_of(&sampled).unwrap_or(newest));
            let AppendableRecord { mut record, rows, .. } = sampled;
            let source = &plan.sources[record.source];
            if source.has_row_key() {
                // The replay uses this timestamp as the load time, against which `max_skew` is checked.
                record.timestamp = now.floor(Span::millis(1));
                // Records from history files carry these headers from another cluster's loader.
                record
                    .headers
                    .retain(|(name, _)| ![RecordHeaders::ROW_KEY, RecordHeaders::REPLACES].contains(&&**name));
            }

            let number = record.partition(partitions_of(source, partitions));
            record.partition = Some(number);
            let partition = PartitionId::of(record.source, number).context("there are too many partitions")?;
            let end = ends.0.entry(partition).or_default();
            placed.push(PlacedRecord { record, partition, offset: *end, newest, rows });
            *end += 1;
        }
        Ok(Self { records: placed, initial, warnings })
    }

    /// # Errors
    /// The mock cluster would delete records.
    pub fn check_fits_mock(&self, plan: &Plan) -> anyhow::Result<()> {
        let mut bytes: BTreeMap<PartitionId, usize> = BTreeMap::new();
        for placed in &self.records {
            *bytes.entry(placed.partition).or_default() += stored_bytes(&placed.record);
        }

        for (partition, bytes) in bytes {
            let source = &plan.sources[partition.source()];
            ensure!(
                bytes <= MOCK_PARTITION_BYTES || !has_topic(source),
                "a partition of `{}` would have {:.1} MiB, and the built-in brokers keep 5 MiB; use real ones with --brokers, or use fewer --events or more --partitions",
                source.name,
                bytes as f64 / f64::from(1 << 20)
            );
        }
        Ok(())
    }

    pub(super) fn of_source(&self, source: SourceId) -> Vec<&PlacedRecord> {
        self.records.iter().filter(|placed| placed.record.source == source).collect()
    }
}

/// Changing rows are read at the present time. Returns a warning if the newest one is too old for usual windows.
fn check_row_time(SourcePlan { name, .. }: &SourcePlan, newest: Timestamp) -> anyhow::Result<Option<String>> {
    let now = clock::wall();
    ensure!(
        newest < now,
        "a row of `{name}` has the future time {newest}, so its effect would depend on the length of the run; remove it from --events"
    );
    Ok((now - newest > RECENT_ROW_AGE_MAX).then(|| {
        format!("the newest row of `{name}` is from {newest}, and its views are read at the present time; to check short windows too, use newer --events")
    }))
}

fn stored_bytes(record: &NewRecord) -> usize {
    let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers: usize = record.headers.iter().map(|(name, value)| HEADER_OVERHEAD + name.len() + length(value)).sum();
    RECORD_OVERHEAD + length(&record.key) + length(&record.payload) + headers
}

/// Writes log records as Parquet, for `training-set`.
pub(super) fn write_log(records: &[&PlacedRecord], path: &Path) -> anyhow::Result<()> {
    let fields = vec![Field::new("name", DataType::Utf8, false), Field::new("value", DataType::Binary, true)];
    let mut headers = ListBuilder::new(StructBuilder::from_fields(fields, 0));
    for PlacedRecord { record, .. } in records {
        for (name, value) in &record.headers {
            let header = headers.values();
            header.field_builder::<StringBuilder>(0).context("a header has a name")?.append_value(name);
            header.field_builder::<BinaryBuilder>(1).context("a header has a value")?.append_option(value.as_ref());
            header.append(true);
        }
        headers.append(true);
    }

    let all = || records.iter();
    let columns: [(&str, ArrayRef); 7] = [
        ("partition", Arc::new(Int64Array::from_iter_values(all().map(|placed| placed.partition.number().into())))),
        ("offset", Arc::new(Int64Array::from_iter_values(all().map(|placed| placed.offset as i64)))),
        (
            "log_timestamp",
            Arc::new(TimestampMicrosecondArray::from_iter_values(all().map(|placed| placed.record.timestamp.0))),
        ),
        ("admit", Arc::new(all().map(|placed| Some(placed.record.admit)).collect::<BooleanArray>())),
        ("payload", Arc::new(all().map(|placed| placed.record.payload.as_deref()).collect::<BinaryArray>())),
        ("key", Arc::new(all().map(|placed| placed.record.key.as_deref()).collect::<BinaryArray>())),
        ("headers", Arc::new(headers.finish())),
    ];
    let batch = RecordBatch::try_from_iter(columns)?;

    output_file::write(path, |file| {
        let mut writer = ArrowWriter::try_new(file, batch.schema(), None)?;
        writer.write(&batch)?;
        Ok(writer.close().map(drop)?)
    })
}
