//! Computes the lookups of derived sources in a distributed training set, if no cluster has recorded them.
//!
//! A derived source extends events with values that it looks up in other views. A lookup makes one or more *reads*,
//! each for one key, and waits for the answer to each before it makes the next.
//!
//! Keys are divided into *buckets* by their hash. The engine (Spark) runs the tasks and moves their messages.
//!
//! The looked-up rows may be in any group of files or data frame, so a `decode` task cannot answer its own lookups:
//!
//! 1. A `decode` task that lacks answers sends only its reads, each to the bucket of its key.
//! 2. The engine runs `lookups`, `decode` and `link` for the looked-up sources, which may need lookups in turn.
//! 3. The engine runs `answer` for each bucket.
//! 4. The engine repeats the task with all answers so far, until the task sends no more reads.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use featuregrid_actors::derived::{EventLookups, LookupEvaluator};
use featuregrid_actors::training::{KeyBuckets, RowBuckets, SpillFile as _};
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::StepTask;
use super::messages::{ItemSender, StepInbox, StepMessage, StepOutbox, misrouted};
use crate::derived::{LookedUpFacts, PastAnswer, PastRead};
use crate::spill::TemporaryFile;

/// A task holds the answers for this many events at a time.
const PAGE_EVENTS: u64 = 1 << 15;
/// The approximate memory of a read with its query and its answer.
const READ_BYTES: usize = 512;
/// The name of the spilled data in error messages.
const ANSWERS: &str = "answers to lookups";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ReadId {
    source: SourceId,
    /// The number of the group, or of the part of a frame.
    task: u32,
    /// The number of the event within the task.
    event: u64,
    /// A hash of the read. If the rows of a frame are reordered between runs, no row gets the answer of another.
    hash: u64,
}

/// A page: `PAGE_EVENTS` consecutive events of one source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PageId {
    source: SourceId,
    number: u64,
}

impl ReadId {
    fn page(self) -> PageId {
        PageId { source: self.source, number: self.event / PAGE_EVENTS }
    }
}

/// The answers that a task has received. Answers arrive in bucket order but are needed in event order, so they are
/// spilled to disk and loaded one page of consecutive events at a time.
#[derive(Default)]
pub(super) struct ReceivedAnswers {
    file: TemporaryFile,
    pages: BTreeMap<PageId, Vec<SpilledList>>,
    open_page: Option<PageId>,
    /// The unused answers of `open_page`.
    open: BTreeMap<ReadId, PastAnswer>,
}

/// The location of an encoded list of answers in the temporary file.
struct SpilledList {
    position: u64,
    length: usize,
}

impl ReceivedAnswers {
    pub(super) fn add(&mut self, answers: &[(ReadId, PastAnswer)]) -> anyhow::Result<()> {
        for list in answers.chunk_by(|(one, _), (other, _)| one.page() == other.page()) {
            let bytes = codec::encode_unbounded(&list, ANSWERS)?;
            let spilled = SpilledList { position: self.file.append(&bytes)?, length: bytes.len() };
            self.pages.entry(list[0].0.page()).or_default().push(spilled);
        }
        Ok(())
    }

    fn take(&mut self, id: ReadId) -> anyhow::Result<Option<PastAnswer>> {
        if self.open_page != Some(id.page()) {
            self.open_page = Some(id.page());
            self.open.clear();
            for SpilledList { position, length } in self.pages.remove(&id.page()).unwrap_or_default() {
                let mut bytes = vec![0; length];
                self.file.read(position, &mut bytes)?;
                let list: Vec<(ReadId, PastAnswer)> = codec::decode_unbounded(&bytes, ANSWERS)?;
                self.open.extend(list);
            }
        }
        Ok(self.open.remove(&id))
    }
}

/// Gives the events of one derived source in a task their answers, and sends the reads that have none.
pub(super) struct ReadSender {
    /// The id for the reads of the next event, still without a hash.
    next: ReadId,
    buckets: KeyBuckets,
    reads: ItemSender<(ReadId, PastRead)>,
    /// The oldest time among the events that lack an answer.
    oldest: Option<Timestamp>,
}

impl ReadSender {
    pub(super) fn new(source: SourceId, task: u32, buckets: KeyBuckets) -> Self {
        let next = ReadId { source, task, event: 0, hash: 0 };
        Self { next, buckets, reads: ItemSender::new("answer", StepMessage::Reads), oldest: None }
    }

    /// Applies the known answers to the next event. For each lookup, sends the first read that has no answer.
    pub(super) fn advance(
        &mut self,
        evaluator: &LookupEvaluator,
        event: &mut EventLookups,
        answers: &mut ReceivedAnswers,
        outbox: &mut StepOutbox,
    ) -> anyhow::Result<()> {
        for lookup in evaluator.lookups() {
            while let Some(read) = PastRead::next(evaluator, event, lookup) {
                let id = ReadId { hash: xxh3_64(&codec::encode_unbounded(&read, "read of a lookup")?), ..self.next };
                let Some(PastAnswer { edge, readings }) = answers.take(id)? else {
                    self.oldest = Some(self.oldest.unwrap_or(Timestamp::MAX).min(event.time()));
                    let bucket = self.buckets.of(KeyHash::of(&read.key)) as u32;
                    self.reads.push(outbox, bucket, (id, read))?;
                    break;
                };
                evaluator.accept(event, lookup, edge, readings);
            }
        }
        self.next.event += 1;
        Ok(())
    }

    /// Returns whether all lookups are complete.
    pub(super) fn finish(mut self, outbox: &mut StepOutbox) -> anyhow::Result<bool> {
        let Some(oldest) = self.oldest else { return Ok(true) };
        self.reads.flush(outbox)?;
        // The step `lookups` has one task for each derived source, numbered by the source's id.
        outbox.send(("lookups", Some(self.next.source.0.into())), &StepMessage::Oldest(self.next.source, oldest))?;
        Ok(false)
    }
}

impl StepTask<'_> {
    pub(super) fn evaluator(&self, source: SourceId) -> anyhow::Result<LookupEvaluator> {
        LookupEvaluator::of_past(&self.plan, source).ok_or_else(misrouted)
    }

    /// The step `answer`: receives the rows of a bucket and then its reads, and answers these in batches that fit in
    /// memory.
    pub(super) fn answer(&self, mut inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        let (Some(source), Some(StepMessage::LookedUp(facts))) = (inbox.lookups_of, inbox.next().transpose()?) else {
            return Err(misrouted());
        };
        let evaluator = self.evaluator(source)?;

        let mut rows = Arc::new(TemporaryFile::default()).buckets(KeyBuckets::LOCAL, self.options.memory / 2, 0);
        let mut batch = Vec::new();
        let mut has_reads = false;
        for message in inbox {
            match message? {
                StepMessage::Rows(chunk) if !has_reads => rows.add(&chunk)?,
                StepMessage::Reads(reads) => {
                    has_reads = true;
                    batch.extend(reads.into_iter().filter(|(id, _)| id.source == source));
                }
                _ => return Err(misrouted()),
            }
            if batch.len() * READ_BYTES >= self.options.memory / 2 {
                self.send_answers(&evaluator, &facts, &rows, std::mem::take(&mut batch), outbox)?;
            }
        }
        self.send_answers(&evaluator, &facts, &rows, batch, outbox)
    }

    fn send_answers(
        &self,
        evaluator: &LookupEvaluator,
        facts: &LookedUpFacts,
        rows: &RowBuckets,
        batch: Vec<(ReadId, PastRead)>,
        outbox: &mut StepOutbox,
    ) -> anyhow::Result<()> {
        let (ids, reads): (Vec<ReadId>, Vec<PastRead>) = batch.into_iter().unzip();
        // Store the answers by index, because a repeated task must send the same bytes regardless of thread timing.
        let answers: Vec<OnceLock<PastAnswer>> = ids.iter().map(|_| OnceLock::new()).collect();
        facts.answer(evaluator, rows, &reads, self.options.threads, &|found| {
            for (read, answer) in found {
                let _ = answers[read].set(answer);
            }
        })?;

        let mut sender = ItemSender::new("decode", StepMessage::Answers);
        for (id, answer) in ids.into_iter().zip(answers) {
            let Some(answer) = answer.into_inner() else { unreachable!("a replay answers each of its queries") };
            sender.push(outbox, id.task, (id, answer))?;
        }
        sender.flush(outbox)
    }
}
