//! The step `decode` of a distributed training set: decodes a group of files or a part of a data frame, and sends the
//! rows of queried keys to their buckets.
//!
//! A derived source extends its events with *lookups*: values that it reads from other views. Other tasks answer these
//! reads. If answers are missing, this task only sends the reads, and is run again later.
//!
//! A bucket is the task that evaluates a share of the keys. Messages are addressed by step name and task number.

use std::sync::Arc;

use featuregrid_actors::training::{EventOrder, KeyBuckets, KeyFilter, QueryScope, TrainingHistory};

use super::StepTask;
use super::lookups::{ReadSender, ReceivedAnswers};
use super::messages::{GroupTask, StepInbox, StepMessage, StepOutbox, misrouted};
use crate::TrainingOptions;
use crate::derived::{LookedUpFacts, LookupSources};
use crate::events::{self, EventSink, FileGroup};
use crate::progress::TrainingProgress;
use crate::report::TrainingTotals;
use crate::spill::TemporaryFile;

/// The number of offsets reserved for each part of a frame, so that the records of different parts never collide.
const FRAME_PART_RECORDS: u64 = 1 << 32;

struct DecodeMessages {
    /// The sources and times that the queries need.
    scope: QueryScope,
    /// The queried keys. Without a filter, the rows of all keys are sent.
    filter: Option<KeyFilter>,
    /// The files to decode, or `None` if the events are a part of a frame.
    group: Option<GroupTask>,
    /// For each derived source, what the decoding of its looked-up sources has found: their totals, and the table rows
    /// that had expired before they were loaded.
    looked_up: Vec<LookedUpFacts>,
    /// The answers to the reads that earlier runs of this task have sent.
    answers: ReceivedAnswers,
}

impl DecodeMessages {
    fn read(mut inbox: StepInbox) -> anyhow::Result<Self> {
        let Some(StepMessage::Scope(scope)) = inbox.next().transpose()? else { return Err(misrouted()) };
        let mut all =
            Self { scope, filter: None, group: None, looked_up: Vec::new(), answers: ReceivedAnswers::default() };
        for message in inbox {
            match message? {
                StepMessage::Filter(filter) => all.filter = Some(filter),
                StepMessage::Group(group) => all.group = Some(group),
                StepMessage::LookedUp(facts) => all.looked_up.push(*facts),
                StepMessage::Answers(answers) => all.answers.add(&answers)?,
                _ => return Err(misrouted()),
            }
        }
        Ok(all)
    }
}

impl StepTask<'_> {
    pub(super) fn decode(&self, inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        // A task that runs for the lookups of a derived source decodes only the views that this source looks up.
        let readable = match inbox.lookups_of {
            Some(source) => Arc::clone(self.evaluator(source)?.readable()),
            None => Arc::clone(&self.plan),
        };
        let DecodeMessages { scope, filter, group, looked_up, mut answers } = DecodeMessages::read(inbox)?;

        let spill_file = Arc::new(TemporaryFile::default());
        let buckets = KeyBuckets::distributed(self.buckets);
        // This step holds no queries, so the rows may use all of the memory.
        let query_bytes = 0;
        let row_buckets = spill_file.buckets(buckets, self.options.memory, query_bytes);
        let mut history = TrainingHistory::new(readable, &scope, filter, row_buckets);
        let mut options = self.options.clone();
        self.set_start(group.as_ref(), &mut history, &mut options)?;

        // A part of a frame acts as a group that has the number of this task.
        let number = group.as_ref().map_or(self.number, |group| group.number);
        let files = group.as_ref().map_or(FileGroup::of_path(0), |group| group.files.clone());
        outbox.order_as_group(number);
        let progress = TrainingProgress::default();

        // Apply the answers received so far to the lookups, and send the reads that are still open.
        let first_offset = |partition| history.next(partition);
        let lookup_sources =
            LookupSources { plan: &self.plan, inputs: self.events, options: &options, progress: &progress };
        let mut are_lookups_answered = true;
        // The outer callback runs for each derived source (`pass.id`), and the inner one for each batch of its events.
        let mut lookups =
            lookup_sources.prepare_with(&scope, std::slice::from_ref(&files), |mut pass, groups, prepared| {
                let mut sender = ReadSender::new(pass.id, number, buckets);
                let facts = looked_up.iter().find(|facts| facts.source == pass.id);
                pass.first_offset = &first_offset;
                pass.run_with(groups, prepared, &mut |evaluator, events, _| {
                    for event in events.iter_mut() {
                        sender.advance(evaluator, event, &mut answers, outbox)?;
                    }
                    if let Some(facts) = facts {
                        // A value from an approximate view is marked to be computed again. `settle` withdraws that
                        // request if the view can never become more exact.
                        facts.settle(events);
                    }
                    Ok(())
                })?;
                are_lookups_answered &= sender.finish(outbox)?;
                Ok(())
            })?;
        if !are_lookups_answered {
            return Ok(());
        }
        for facts in looked_up {
            // Pass on the missing events and the warnings of the looked-up sources.
            facts.report(&mut lookups);
        }

        // Advances are the records that raise a partition's maximum event time. From them, the step `clocks` finds the
        // newest event time that each query can see.
        let mut sink = EventSink::new(history, lookups, &progress, |partition, advances| match group {
            Some(_) => outbox.send(("clocks", Some(number)), &StepMessage::Advances(partition, advances)),
            // A frame needs no clocks. Clocks matter only if each query sees just the events that had arrived by its
            // time. In that mode only a table can be a frame, and its rows count from their event times.
            None => Ok(()),
        });
        events::read(&self.plan, self.events, &[files], &options, &mut sink)?;
        let (rows, decoded) = sink.finish()?;

        for chunk in rows.chunks() {
            let (bucket, chunk) = chunk?;
            outbox.send(("replay", Some(bucket as u32)), &StepMessage::Rows(chunk))?;
        }
        // The step `link` checks that consecutive groups fit together.
        let link = ("link", Some(0));
        outbox.send(link, &StepMessage::Decoded(group, Box::new(decoded)))?;
        let totals = TrainingTotals { spilled_bytes: spill_file.len(), ..TrainingTotals::default() };
        outbox.send(link, &StepMessage::Totals(Box::new(totals)))
    }

    /// Tells `history` at which offsets the events of this task begin. Without a `group`, they are a part of a frame.
    fn set_start(
        &self,
        group: Option<&GroupTask>,
        history: &mut TrainingHistory,
        options: &mut TrainingOptions,
    ) -> anyhow::Result<()> {
        if let Some(group) = group {
            for (partition, start) in &group.starts {
                history.start_partition(*partition, *start)?;
            }
        } else {
            // The rows of a frame have no offsets, so they are ordered by event time, and numbered by this task.
            options.order = Some(EventOrder::Time);
            history.number_from(u64::from(self.number) * FRAME_PART_RECORDS);
        }
        Ok(())
    }
}
