//! The messages between the steps of a distributed training set, as Arrow streams with the columns `step`, `target`,
//! `order` and `data`.
//!
//! The engine (Spark) passes a task the messages for the step `all`, then the broadcasts for its step (target -1), then
//! the messages for its own number in ascending `order`. The engine never looks into `data`, which only the same
//! release can read.
//!
//! Tasks work on a *part* of the spine (the requested keys and times), a *group* of event files, or a *bucket* of keys.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use arrow_array::cast::AsArray as _;
use arrow_array::{ArrayRef, BinaryArray, Int64Array, RecordBatch, StringArray};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::training::{
    ClockAdvance, EventChunk, HistoryFacts, KeyFilter, PartitionCutoff, PartitionStart, QueryScope, VisibilityCutoff,
};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::clocks::ProgressIndex;
use super::lookups::ReadId;
use crate::StoredPast;
use crate::checks::HistoryFindings;
use crate::derived::{LookedUpFacts, PastAnswer, PastRead};
use crate::events::{EventTotals, FileGroup};
use crate::report::TrainingTotals;

const MESSAGE: &str = "message between the steps of a training set";
/// A batch of the stream ends at about this size.
const BATCH_BYTES: usize = 4 << 20;
/// The number of items that an `ItemSender` collects before it sends them.
const PENDING_MAX: usize = 1 << 16;

/// A hash of all that determines the result of a query.
pub(super) type QueryId = u128;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum StepMessage {
    /// The cluster's imports and erasures, and the value of [`StepInbox::lookups_of`].
    Past(StoredPast, Option<SourceId>),
    /// The [`KeyFilter::hash`] of some queried entities.
    Keys(Vec<u64>),
    /// The sources and times that the queries need.
    Scope(QueryScope),
    /// The result of checking the spine against the event history.
    Findings(HistoryFindings),
    /// The queried keys, whose rows `decode` retains.
    Filter(KeyFilter),
    /// The files for one `decode` task.
    Group(GroupTask),
    /// Decoded events, for the bucket of their keys.
    Rows(EventChunk),
    /// The records that have raised the maximum event time of a partition.
    Advances(PartitionId, Vec<ClockAdvance>),
    /// The result of a `decode` task. The group is `None` for a part of a data frame.
    Decoded(Option<GroupTask>, Box<EventTotals>),
    /// The maximum event time before and after each group.
    Progress(ProgressIndex),
    /// Statistics of all decoded events.
    Facts(HistoryFacts),
    Queries(Vec<SentQuery>),
    Cutoffs(Vec<SentCutoff>),
    /// Lower bounds for the clocks of queries. A query's clock is the newest event time that it can see.
    Clocks(Vec<(QueryId, Timestamp)>),
    Results(Vec<(QueryId, ViewReading)>),
    Totals(Box<TrainingTotals>),
    /// The time of the oldest event of a derived source that has sent reads.
    Oldest(SourceId, Timestamp),
    /// What is known about the events that a derived source looks up.
    LookedUp(Box<LookedUpFacts>),
    /// The reads that the lookups of a derived source need. `Answers` has their results.
    Reads(Vec<(ReadId, PastRead)>),
    Answers(Vec<(ReadId, PastAnswer)>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct GroupTask {
    pub(super) number: u32,
    pub(super) files: FileGroup,
    /// Where the preceding groups ended, if that differs from what the files state.
    pub(super) starts: BTreeMap<PartitionId, PartitionStart>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SentQuery {
    pub(super) id: QueryId,
    /// The part of the spine that gets the result.
    pub(super) part: u32,
    /// Identifies the results. Equal to `view`, except for a join with its own key.
    pub(super) read: usize,
    pub(super) view: usize,
    pub(super) key: Vec<u8>,
    pub(super) as_of: Timestamp,
    pub(super) cutoff: VisibilityCutoff,
    /// The request values, for on-demand features.
    pub(super) sent: TypedRequestColumns,
    /// A lower bound for the query's clock.
    pub(super) clock: Timestamp,
}

/// Asks for the newest event time that a query can see in one partition. `cutoff` is the offset or time up to which the
/// query sees records, and `bucket` gets the reply.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SentCutoff {
    pub(super) id: QueryId,
    pub(super) bucket: u32,
    pub(super) partition: PartitionId,
    pub(super) cutoff: PartitionCutoff,
}

/// A step, and the number of one of its tasks; `None` for all of them.
pub(super) type StepRecipient = (&'static str, Option<u32>);

/// The messages of a task.
pub(super) struct StepInbox {
    pub(super) past: Option<StoredPast>,
    /// The derived source for whose lookups the task runs, instead of for the spine.
    pub(super) lookups_of: Option<SourceId>,
    messages: Box<dyn Iterator<Item = anyhow::Result<StepMessage>>>,
}

impl StepInbox {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| path.display().to_string())?;
        let decode = |batch: Result<RecordBatch, _>| {
            let batch = batch?;
            let data = batch.column_by_name("data").and_then(|column| column.as_binary_opt::<i32>());
            let data = data.context("the messages have no binary column `data`")?.clone();
            let rows = 0..batch.num_rows();
            anyhow::Ok(rows.map(move |row| Ok(codec::decode_unbounded(data.value(row), MESSAGE)?)))
        };
        let batches = StreamReader::try_new(BufReader::new(file), None)?.map(decode);

        // Flatten the batches. A batch that cannot be read yields a single error.
        let mut messages = batches.flat_map(|batch| {
            let (messages, error) = match batch {
                Ok(messages) => (Some(messages), None),
                Err(error) => (None, Some(Err(error))),
            };
            messages.into_iter().flatten().chain(error)
        });

        // A leading `Past` is stored in the fields. Any other first message is put back.
        Ok(match messages.next().transpose()? {
            Some(StepMessage::Past(past, lookups_of)) => {
                Self { past: Some(past), lookups_of, messages: Box::new(messages) }
            }
            other => {
                Self { past: None, lookups_of: None, messages: Box::new(other.map(Ok).into_iter().chain(messages)) }
            }
        })
    }
}

impl Iterator for StepInbox {
    type Item = anyhow::Result<StepMessage>;

    fn next(&mut self) -> Option<Self::Item> {
        self.messages.next()
    }
}

/// The error for a message that the step does not take, or for one that is missing.
pub(super) fn misrouted() -> anyhow::Error {
    anyhow::anyhow!("the messages are not those of this step; run the steps through `featuregrid.spark`")
}

pub(super) struct StepOutbox {
    writer: StreamWriter<BufWriter<File>>,
    pending: Vec<PendingMessage>,
    pending_bytes: usize,
    order: i64,
}

/// An encoded message that is not written yet.
struct PendingMessage {
    step: &'static str,
    task: Option<u32>,
    order: i64,
    data: Vec<u8>,
}

impl StepOutbox {
    pub(super) fn create(path: &Path) -> anyhow::Result<Self> {
        let file = File::create(path).with_context(|| path.display().to_string())?;
        let writer = StreamWriter::try_new(BufWriter::new(file), &batch(&[])?.schema())?;
        Ok(Self { writer, pending: Vec::new(), pending_bytes: 0, order: 0 })
    }

    /// Orders the following messages after those of lower-numbered groups, and after all messages from other steps.
    pub(super) fn order_as_group(&mut self, group: u32) {
        // The low 32 bits count the messages. The high bits are 0 for other steps.
        self.order = (i64::from(group) + 1) << 32;
    }

    pub(super) fn send(&mut self, to: StepRecipient, message: &StepMessage) -> anyhow::Result<()> {
        let data = codec::encode_unbounded(message, MESSAGE)?;
        self.pending_bytes += data.len();
        let (step, task) = to;
        self.pending.push(PendingMessage { step, task, order: self.order, data });
        self.order += 1;
        if self.pending_bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    pub(super) fn send_totals(&mut self, totals: TrainingTotals) -> anyhow::Result<()> {
        self.send(("finish", Some(0)), &StepMessage::Totals(Box::new(totals)))
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        self.pending_bytes = 0;
        self.writer.write(&batch(&std::mem::take(&mut self.pending))?).context(NO_SPACE)
    }

    pub(super) fn close(mut self) -> anyhow::Result<()> {
        self.flush()?;
        self.writer.into_inner().context(NO_SPACE)?.into_inner().map(drop).context(NO_SPACE)
    }
}

const NO_SPACE: &str = "cannot write the messages of a step; set TMPDIR to a folder with space";

fn batch(messages: &[PendingMessage]) -> anyhow::Result<RecordBatch> {
    let targets = messages.iter().map(|message| message.task.map_or(-1, i64::from));
    let columns: [(&str, ArrayRef, bool); 4] = [
        ("step", Arc::new(StringArray::from_iter_values(messages.iter().map(|message| message.step))), true),
        ("target", Arc::new(Int64Array::from_iter_values(targets)), true),
        ("order", Arc::new(Int64Array::from_iter_values(messages.iter().map(|message| message.order))), true),
        ("data", Arc::new(BinaryArray::from_iter_values(messages.iter().map(|message| &message.data))), true),
    ];
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

/// Collects small items for the tasks of one step, and sends them in lists.
pub(super) struct ItemSender<T> {
    step: &'static str,
    message: fn(Vec<T>) -> StepMessage,
    lists: BTreeMap<u32, Vec<T>>,
    len: usize,
}

impl<T> ItemSender<T> {
    pub(super) fn new(step: &'static str, message: fn(Vec<T>) -> StepMessage) -> Self {
        Self { step, message, lists: BTreeMap::new(), len: 0 }
    }

    pub(super) fn push(&mut self, outbox: &mut StepOutbox, target: u32, item: T) -> anyhow::Result<()> {
        self.lists.entry(target).or_default().push(item);
        self.len += 1;
        if self.len == PENDING_MAX { self.flush(outbox) } else { Ok(()) }
    }

    pub(super) fn flush(&mut self, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        self.len = 0;
        for (target, items) in std::mem::take(&mut self.lists) {
            outbox.send((self.step, Some(target)), &(self.message)(items))?;
        }
        Ok(())
    }
}
