//! The first step: decodes a group of files, and sends the rows of queried keys to their buckets.

use std::sync::Arc;

use featuregrid_actors::training::{EventOrder, KeyBuckets, TrainingHistory};

use super::StepTask;
use super::messages::{StepInbox, StepMessage, StepOutbox, misrouted};
use crate::events::{self, EventSink, FileGroup};
use crate::progress::TrainingProgress;
use crate::report::TrainingTotals;
use crate::spill::TemporaryFile;

/// The records of a part of a frame are numbered from its number times this.
const FRAME_PART_RECORDS: u64 = 1 << 32;

impl StepTask<'_> {
    /// Without a group among the messages, the events are a part of a frame.
    pub(super) fn decode(&self, mut inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
        let mut next = || inbox.next().transpose();
        let (Some(StepMessage::Scope(scope)), Some(StepMessage::Filter(filter))) = (next()?, next()?) else {
            return Err(misrouted());
        };
        let file = Arc::new(TemporaryFile::default());
        let rows = file.buckets(KeyBuckets::distributed(self.buckets), self.options.memory, 0);
        let mut history = TrainingHistory::new(Arc::clone(&self.plan), &scope, Some(filter), rows);
        let mut options = self.options.clone();
        let group = match next()? {
            Some(StepMessage::Group(group)) => {
                group.starts.iter().try_for_each(|(partition, start)| history.start_partition(*partition, *start))?;
                Some(group)
            }
            None => {
                options.order = Some(EventOrder::Time);
                history.number_from(u64::from(self.number) * FRAME_PART_RECORDS);
                None
            }
            Some(_) => return Err(misrouted()),
        };
        let number = group.as_ref().map_or(self.number, |group| group.number);
        let files = group.as_ref().map_or(FileGroup::of_path(0), |group| group.files.clone());
        outbox.order_as_group(number);
        let progress = TrainingProgress::default();
        let mut sink = EventSink::new(history, &progress, |partition, advances| match group {
            Some(_) => outbox.send(("clocks", Some(number)), &StepMessage::Advances(partition, advances)),
            // As known, only a table can be a frame, and its rows count as they happened.
            None => Ok(()),
        });
        events::read(&self.plan, self.events, &[files], &options, &mut sink)?;
        let (rows, decoded) = sink.finish()?;
        for chunk in rows.chunks() {
            let (bucket, chunk) = chunk?;
            outbox.send(("replay", Some(bucket as u32)), &StepMessage::Rows(chunk))?;
        }
        let link = ("link", Some(0));
        outbox.send(link, &StepMessage::Decoded(group, Box::new(decoded)))?;
        let totals = TrainingTotals { spilled_bytes: file.len(), ..TrainingTotals::default() };
        outbox.send(link, &StepMessage::Totals(Box::new(totals)))
    }
}
