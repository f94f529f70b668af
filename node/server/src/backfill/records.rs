//! Reads past records from a file of the event history or from the log. Everything here blocks.

use std::ops::Range;
use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use featuregrid_actors::decode::{DecodedField, RawRecord};
use featuregrid_actors::training::{EventOrder, TrainingMode};
use featuregrid_base::log::{LogError, LogEvent};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;

use crate::event_files::{EventFeed, EventFile, FileRecord, InputPiece, RecordVisitor, RowOfBlock, SharedSchemas};
use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::input::{InputFile, TableNotation};

const POLL_WAIT: Duration = Duration::from_millis(50);

pub(crate) type RecordFn<'a> = dyn FnMut(&RawRecord<'_>) -> anyhow::Result<()> + 'a;

/// Passes on the records of a file as admitted: it has only those that passed the time checks.
pub(super) fn read_history_file(
    plan: &Plan,
    source: SourceId,
    file: (String, Bytes),
    take: &mut RecordFn<'_>,
) -> anyhow::Result<()> {
    visit_history_file(plan, source, file, &mut HistoryVisitor { plan, take })
}

pub(crate) fn visit_history_file(
    plan: &Plan,
    source: SourceId,
    (location, content): (String, Bytes),
    visitor: &mut impl RecordVisitor,
) -> anyhow::Result<()> {
    let feed = &mut EventFeed {
        plan,
        mode: TrainingMode::AsKnown,
        reads_all_columns: false,
        order: Some(EventOrder::Arrival),
        notation: &TableNotation::default(),
        schemas: SharedSchemas::new(|_| bail!("the receiver of the records loads their schemas")),
        send: &mut |piece| match piece {
            InputPiece::Records(block) => block.read(0..block.len(), visitor),
            InputPiece::Order(_) | InputPiece::Partition(..) | InputPiece::Warning { .. } => Ok(()),
        },
    };
    EventFile::new(plan, source, InputFile { path: location.into(), constants: Vec::new() }).read_parquet(content, feed)
}

struct HistoryVisitor<'a, 'f> {
    plan: &'a Plan,
    take: &'a mut RecordFn<'f>,
}

impl RecordVisitor for HistoryVisitor<'_, '_> {
    fn record(&mut self, source: SourceId, record: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        let (_, raw) = record.to_raw(self.plan, source, |_| 0)?;
        (self.take)(&RawRecord { admit: true, ..raw })
    }

    fn event(
        &mut self,
        _: SourceId,
        _: &FileRecord<'_>,
        _: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        bail!("it has no payloads")
    }
}

/// Passes on the records of an interval. An outage lasts until `check` fails.
pub(crate) fn read_log(
    consumer: &mut RetryingConsumer,
    (partition, offsets): (PartitionId, Range<Offset>),
    check: impl Fn() -> anyhow::Result<()>,
    take: &mut RecordFn<'_>,
) -> anyhow::Result<()> {
    let mut next = offsets.start;
    let mut result = Ok(());
    if !offsets.is_empty() {
        consumer.assign(vec![(partition, next)]);
    }
    while next < offsets.end && result.is_ok() {
        check()?;
        let polled = consumer.poll(POLL_WAIT, &mut |event| match event {
            LogEvent::Record(of, record) if of == partition => {
                next = next.max(record.offset + 1);
                if record.offset < offsets.end && result.is_ok() {
                    result = take(&record);
                }
            }
            LogEvent::End(of, end) if of == partition => next = next.max(end),
            LogEvent::Record(..) | LogEvent::End(..) => {}
        });
        polled.map_err(|error| match error {
            LogError::Retention { topic, wanted, earliest, .. } => anyhow!(
                "{partition} of `{topic}`: offset {wanted} is needed, but retention has deleted the records before {earliest}; increase the retention, then try again"
            ),
            other => other.into(),
        })?;
    }
    result
}
