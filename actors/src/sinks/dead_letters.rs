//! Writes the dead letters of a sink to the object store, where every node finds them. A *dead letter* describes a
//! record that could not be computed or delivered.

use std::collections::VecDeque;
use std::ops::Range;

use featuregrid_protocol::codec;
use featuregrid_protocol::limits::SINK_RECORD_BYTES_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::sinks::{DeadLetterContent, SinkDeadLetter, SinkDeadLetters, SinkFailure, SinkRecord};
use featuregrid_protocol::time::{Span, Timestamp};

use super::SinkCommand;
use super::encode::memory_bytes;
use super::engine::TickContext;
use crate::ownership::control::ActivationHistory;
use crate::ports::write::ConditionalWrite;
use crate::ports::{MonotonicTime, ObjectKey, PutCondition, StoreReply};

/// The interval between writes, which bounds the number of objects while a model is down.
const WRITE_EVERY: Span = Span::seconds(1);
/// The size at which an object ends. With one more record it is still far below the limit of the codec.
const OBJECT_BYTES: usize = 1 << 20;

/// A dead letter that only names the trigger of a record: the offset of its event, or else the last tick of its
/// interval.
pub(super) fn without_values(record: &SinkRecord, reason: SinkFailure, explanation: &str) -> SinkDeadLetter {
    let content = match record.event {
        Some(event) => DeadLetterContent::Events(event.partition, event.offset..event.offset + 1),
        None => DeadLetterContent::Intervals(record.at - Span::TICK..record.at),
    };
    SinkDeadLetter { reason, explanation: explanation.to_owned(), content }
}

/// Whether an erasure of `plan` concerns a dead letter of a sink, which may have been changed or removed since.
#[must_use]
pub fn is_erased_dead_letter(plan: &Plan, history: &ActivationHistory, sink: &str, dead: &SinkDeadLetter) -> bool {
    let DeadLetterContent::Record(record) = &dead.content else { return false };
    let Some(record_plan) = history.plan(record.index) else { return false };
    record_plan.sink(sink).is_some_and(|sink_plan| plan.erasure_rules().erases_sink_record(sink_plan, record))
}

pub(super) fn of_record(record: &SinkRecord, reason: SinkFailure, explanation: String) -> SinkDeadLetter {
    if memory_bytes(record) > SINK_RECORD_BYTES_MAX {
        return without_values(record, reason, &explanation);
    }
    SinkDeadLetter { reason, explanation, content: DeadLetterContent::Record(Box::new(record.clone())) }
}

#[derive(Debug, Default)]
pub(super) struct DeadLetterQueue {
    waiting: VecDeque<SinkDeadLetter>,
    /// The write, and the number of dead letters in it.
    writing: Option<(ConditionalWrite, u64)>,
    last_write: Option<MonotonicTime>,
    pub(super) bytes: usize,
    /// The number of dead letters ever added. A sink may record its progress only when the dead letters up to that
    /// point are written. So the sink notes `added`, and waits until `stored` has reached that number.
    pub(super) added: u64,
    /// The number of added dead letters whose write has completed.
    pub(super) stored: u64,
    pub(super) last_error: Option<String>,
}

impl DeadLetterQueue {
    /// Queues a dead letter. Skipped events are merged into one dead letter per partition and object.
    pub(super) fn push(&mut self, new: SinkDeadLetter) {
        self.last_error = Some(new.explanation.clone());
        if new.reason == SinkFailure::Skipped {
            let alike = self
                .waiting
                .iter_mut()
                .filter(|known| known.reason == new.reason && known.explanation == new.explanation);
            for known in alike {
                let is_merged = widen(&mut known.content, &new.content);
                if is_merged {
                    return;
                }
            }
        }

        self.added += 1;
        self.bytes += bytes(&new);
        self.waiting.push_back(new);
    }

    pub(super) fn tick(&mut self, sink: &str, context: &mut TickContext<'_>) {
        let is_due = self.bytes >= OBJECT_BYTES || self.last_write.is_none_or(|last| context.now - last >= WRITE_EVERY);
        if self.writing.is_none() && !self.waiting.is_empty() && is_due {
            self.begin_write(sink, context);
        }

        if let Some((write, _)) = &mut self.writing {
            context.commands.extend(write.poll(context.now, context.tickets).map(SinkCommand::Store));
        }
    }

    fn begin_write(&mut self, sink: &str, context: &mut TickContext<'_>) {
        // Take about `OBJECT_BYTES` from the front of the queue.
        let mut object = SinkDeadLetters::default();
        let bytes_to_leave = self.bytes.saturating_sub(OBJECT_BYTES);
        while self.bytes > bytes_to_leave
            && let Some(next) = self.waiting.pop_front()
        {
            self.bytes -= bytes(&next);
            object.0.push(next);
        }

        // Erased dead letters are not written, but still count, so that `stored` can reach `added`.
        let count = object.0.len() as u64;
        object.0.retain(|dead| !is_erased_dead_letter(&context.history.latest().plan, context.history, sink, dead));
        let Ok(body) = codec::encode(&object) else { unreachable!("an encoding is smaller than the value in memory") };

        let id = context.tickets.next_id();
        let name = format!("{:020}-{:016x}-{}", context.wall.max(Timestamp(0)).0, id.engine_id, id.count);
        let key = ObjectKey::SinkDeadLetters(sink.to_owned(), name);
        self.writing = Some((ConditionalWrite::new(key, body.into(), PutCondition::Absent), count));
        self.last_write = Some(context.now);
    }

    /// Handles a store reply. The object's name is unique, so even a conflict means that this write has stored it.
    pub(super) fn on_store(&mut self, now: MonotonicTime, reply: &StoreReply) {
        let Some((write, count)) = &mut self.writing else { return };
        let is_accepted = write.accept(now, reply);
        if is_accepted && write.verdict().is_some() {
            self.stored += *count;
            self.writing = None;
        }
    }
}

/// Extends the offsets or times of `known` to cover `new`. Returns `false` if the two cannot be merged.
fn widen(known: &mut DeadLetterContent, new: &DeadLetterContent) -> bool {
    fn union<T: Copy + Ord>(one: &Range<T>, other: &Range<T>) -> Range<T> {
        one.start.min(other.start)..one.end.max(other.end)
    }
    match (known, new) {
        (DeadLetterContent::Events(partition, offsets), DeadLetterContent::Events(new_partition, new_offsets))
            if partition == new_partition =>
        {
            *offsets = union(offsets, new_offsets);
        }
        (DeadLetterContent::Intervals(times), DeadLetterContent::Intervals(new_times)) => {
            *times = union(times, new_times)
        }
        _ => return false,
    }
    true
}

fn bytes(dead: &SinkDeadLetter) -> usize {
    let record = if let DeadLetterContent::Record(record) = &dead.content { memory_bytes(record) } else { 0 };
    size_of::<SinkDeadLetter>() + dead.explanation.len() + record
}
