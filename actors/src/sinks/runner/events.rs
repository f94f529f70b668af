//! Plans the evaluation of events. Finds the trigger rows between each range's sink cursor and the offsets that the
//! range has applied: in the buffer of recent frames, or else by fetching them from the log again.
//!
//! A *trigger row* has the key and the fields of an event, and a *chunk* has those of an interval of offsets. A
//! `LogCursor` is the `next` offset and the `max` event time before it.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::sink::SinkTrigger;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{DeadLetterContent, LogCursor, SinkDeadLetter, SinkFailure, SinkPosition};
use featuregrid_protocol::time::Timestamp;

use super::{PlannedStep, SinkRunner, cursor_in};
use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;
use crate::sinks::engine::TickContext;
use crate::sinks::evaluator::{EventTrigger, RangeWork};
use crate::sinks::feed::TriggerRow;
use crate::sinks::{SinkCommand, SinkFeed, SinkTicket, TriggerChunk, TriggerOutcome};

/// An evaluation takes chunks until it has this many rows, but one of each partition at least.
const EVALUATION_ROWS: usize = 2048;
/// The limit on concurrent log fetches, each of which needs its own consumer.
const FETCHES_MAX: usize = 4;

/// A read of one partition's log, for rows that are not in the buffer of recent frames.
#[derive(Debug)]
pub(super) enum LogFetch {
    Pending { ticket: SinkTicket, from: LogCursor, until: LogCursor },
    Done(Vec<TriggerChunk>),
}

/// For each range, its new position and the triggers up to that position.
type RangeSteps = BTreeMap<RangeId, (SinkPosition, Vec<EventTrigger>)>;

/// A range, and how far it has applied the records of one partition.
type AppliedRange = (RangeId, LogCursor);

impl SinkRunner {
    /// Returns a step for each range that can advance: the grant under which the node sends for the range, the new
    /// position, and the events to evaluate. Also starts to fetch the rows that are not in memory.
    pub(super) fn plan_events(&mut self, context: &mut TickContext<'_>) -> Vec<PlannedStep> {
        let feed = context.feed;
        let mut steps = RangeSteps::new();
        let mut gaps = Vec::new();
        let rows_per_partition = EVALUATION_ROWS / feed.of_source(self.sink().source).count().max(1);
        for (partition, _) in feed.of_source(self.sink().source) {
            self.drop_unneeded_fetch(partition, feed);
            if let Some((from, until)) = self.collect(partition, rows_per_partition, context, &mut steps) {
                gaps.push((partition, from, until));
            }
        }
        self.start_fetches(gaps, context);

        let step = |(range, (position, triggers)): (RangeId, (_, Vec<_>))| {
            let work = if triggers.is_empty() { None } else { Some(RangeWork::Events(triggers)) };
            (self.cursors[&range].grant, position, work)
        };
        steps.into_iter().map(step).collect()
    }

    /// Drops the completed fetch of a partition if no range can use its chunks.
    fn drop_unneeded_fetch(&mut self, partition: PartitionId, feed: &SinkFeed) {
        let Some(LogFetch::Done(chunks)) = self.fetches.get(&partition) else { return };
        let is_needed = self.cursors.iter().any(|(range, cursor)| {
            let next = cursor_in(&cursor.position, partition, feed).next;
            chunks
                .iter()
                .any(|chunk| chunk.covers(*range, next) && chunk.end.next <= feed.applied(*range, partition).next)
        });
        if !is_needed {
            self.fetches.remove(&partition);
        }
    }

    /// Fetches gaps, each with its start and end, from the log. The gaps with the oldest events come first.
    fn start_fetches(&mut self, mut gaps: Vec<(PartitionId, LogCursor, LogCursor)>, context: &mut TickContext<'_>) {
        gaps.sort_by_key(|(_, from, _)| from.max);
        for (partition, from, until) in gaps {
            if self.fetches.len() < FETCHES_MAX && !self.fetches.contains_key(&partition) {
                let ticket = context.tickets.next_id();
                self.fetches.insert(partition, LogFetch::Pending { ticket, from, until });
                context.commands.push(SinkCommand::Fetch { ticket, partition, from, until: until.next });
            }
        }
    }

    /// Adds the triggers of one partition to `steps`. Returns the start and the end of the first gap that no chunk
    /// covers.
    ///
    /// For example, the sink's cursors in the ranges A and B are at 10 and 20, and both ranges have applied up to 30.
    /// The chunk `10..20` advances A, which then forms a group with B. One pass over the chunk `20..30` advances both.
    fn collect(
        &self,
        partition: PartitionId,
        most_rows: usize,
        context: &TickContext<'_>,
        steps: &mut RangeSteps,
    ) -> Option<(LogCursor, LogCursor)> {
        let TickContext { feed, history, .. } = *context;
        let first_with_triggers = history.first_with_triggers(partition);
        let has_triggers = |chunk: &&TriggerChunk| history.index_at(partition, chunk.from) >= first_with_triggers;
        let mut groups = self.group_by_cursor(partition, feed);

        let fetched = if let Some(LogFetch::Done(chunks)) = self.fetches.get(&partition) { &chunks[..] } else { &[] };
        let mut first_gap = None;
        let mut rows = 0;
        // Each round advances the group with the lowest cursor by one chunk.
        while rows <= most_rows
            && let Some((at, mut group)) = groups.pop_first()
        {
            // Ranges whose cursor has reached the applied offset are done.
            group.retain(|(_, applied)| applied.next > at.next);
            let Some(until) = group.iter().map(|(_, applied)| *applied).min() else { continue };
            // A chunk serves a range if it has the range's rows at the cursor, and the range has applied all of it.
            let serves = |chunk: &TriggerChunk, (range, applied): &AppliedRange| {
                chunk.covers(*range, at.next) && chunk.end.next <= applied.next
            };
            let mut chunks = fetched.iter().chain(feed.chunks_after(partition, at.next).filter(has_triggers));
            let Some(chunk) =
                chunks.find(|chunk| chunk.from <= at.next && group.iter().any(|member| serves(chunk, member)))
            else {
                first_gap.get_or_insert((at, until));
                continue;
            };

            let (mut served, rest): (Vec<_>, Vec<_>) = group.into_iter().partition(|member| serves(chunk, member));
            served.sort_unstable();
            self.advance_positions(&served, partition, chunk.end, steps);
            // A chunk counts as a row, so that empty chunks also end the loop.
            rows += 1;
            let new_rows = chunk.rows.iter().filter(|row| row.head.place.offset() >= at.next);
            rows += self.add_triggers(new_rows, &served, partition, feed, steps);

            // The served ranges join the group at the chunk's end, and the rest look for another chunk.
            groups.insert(at, rest);
            groups.entry(chunk.end).or_default().extend(served);
        }
        first_gap
    }

    /// Groups the ranges by the sink's cursor in `partition`. The ranges of a group need the same chunk next.
    fn group_by_cursor(&self, partition: PartitionId, feed: &SinkFeed) -> BTreeMap<LogCursor, Vec<AppliedRange>> {
        let mut groups: BTreeMap<LogCursor, Vec<AppliedRange>> = BTreeMap::new();
        for (range, cursor) in &self.cursors {
            let member = (*range, feed.applied(*range, partition));
            groups.entry(cursor_in(&cursor.position, partition, feed)).or_default().push(member);
        }
        groups
    }

    /// Moves the planned positions of `ranges` to `end`. A range without a step gets one.
    fn advance_positions(
        &self,
        ranges: &[AppliedRange],
        partition: PartitionId,
        end: LogCursor,
        steps: &mut RangeSteps,
    ) {
        for (range, _) in ranges {
            let (position, _) =
                steps.entry(*range).or_insert_with(|| (SinkPosition::clone(&self.cursors[range].position), Vec::new()));
            position.cursors.insert(partition, end);
        }
    }

    /// Adds the triggers of the rows that belong to this sink and to one of `ranges`, and returns the number of such
    /// rows. `ranges` must be sorted and not empty.
    fn add_triggers<'r>(
        &self,
        rows: impl Iterator<Item = &'r Arc<TriggerRow>>,
        ranges: &[AppliedRange],
        partition: PartitionId,
        feed: &SinkFeed,
        steps: &mut RangeSteps,
    ) -> usize {
        let mut added = 0;
        for row in rows.filter(|row| self.is_triggered_by(row)) {
            // A range is a prefix of the key hash, and all prefixes have the same length.
            let (any_range, _) = ranges[0];
            let range = RangeId::of(row.head.hash, any_range.bits);
            if ranges.binary_search_by_key(&range, |(range, _)| *range).is_ok()
                && let Some((_, triggers)) = steps.get_mut(&range)
            {
                let topic = feed.partitions[&partition].topic;
                triggers.extend(self.records_of(range, row).map(|corrects| EventTrigger {
                    row: Arc::clone(row),
                    topic,
                    corrects,
                }));
                added += 1;
            }
        }
        added
    }

    /// Whether the row is for this sink, possibly under earlier definitions. `since` differs if the sink was removed
    /// and added again.
    fn is_triggered_by(&self, row: &TriggerRow) -> bool {
        let sink = self.sink();
        Arc::ptr_eq(&row.sink, sink)
            || (row.sink.name == sink.name && row.sink.since == sink.since && !enabled(Mutation::S9OlderRowsIgnored))
    }

    /// One item for each record that a row triggers: `None` for the record of the event itself, and `Some(end)` for a
    /// correction of the event's interval, if that interval was already sent (trace S10 in
    /// docs/internals/protocols.md).
    fn records_of(&self, range: RangeId, row: &TriggerRow) -> impl Iterator<Item = Option<Timestamp>> {
        let sink = self.sink();
        let of_event = (sink.trigger != SinkTrigger::Interval).then_some(None);
        let correction = self.corrected_interval(range, row).map(Some);
        // A cache (Redis) always gets the newest values, so one record is enough.
        let records_max = if sink.is_cache() { 1 } else { 2 };
        of_event.into_iter().chain(correction).take(records_max)
    }

    /// The end of the row's interval, if the entity's record for that interval was already sent.
    fn corrected_interval(&self, range: RangeId, row: &TriggerRow) -> Option<Timestamp> {
        let cursor = &self.cursors[&range];
        let every = self.sink().interval?.every;
        let progress = cursor.position.interval?;
        let end = row.head.ts.floor(every) + every;

        // An interval that is still `closing` has been sent for the key hashes below `next_hash`.
        let is_sent = end <= progress.closed
            || progress.closing.is_some_and(|(closing_end, next_hash)| end <= closing_end && row.head.hash < next_hash);
        if !is_sent || (enabled(Mutation::S10NoCorrection) && end <= cursor.inherited) {
            return None;
        }
        Some(end)
    }

    /// Completes the fetch with the ticket `awaited`. An error in `reply` is the first offset that the log still has.
    pub(in crate::sinks) fn on_fetched(
        &mut self,
        now: MonotonicTime,
        awaited: SinkTicket,
        history: &Arc<ActivationHistory>,
        reply: &Result<Vec<DecodedChunk>, Offset>,
    ) {
        for (&partition, fetch) in &mut self.fetches {
            let (from, until) = match *fetch {
                LogFetch::Pending { ticket, from, until } if ticket == awaited => (from, until),
                _ => continue,
            };
            *fetch = LogFetch::Done(match reply {
                Ok(chunks) => {
                    let history = Arc::clone(history).for_sinks(partition);
                    chunks.iter().map(|chunk| TriggerChunk::new(&history, partition, chunk, None)).collect()
                }
                Err(earliest) => {
                    // Whether later records are late depends on the deleted ones, so skip all the way to `until`, which
                    // the ranges have applied (trace S13 in docs/internals/protocols.md). After a gap of the source,
                    // the position at which the ranges have continued is known too.
                    let after_gap = history.latest().plan.skips().find(|(skipped, skip)| {
                        **skipped == partition && (from.next + 1..=until.next).contains(&skip.next)
                    });
                    let (until, explanation) = match after_gap {
                        Some((_, skip)) => (
                            LogCursor { next: skip.next, max: skip.max },
                            "the source was resumed after a gap".to_owned(),
                        ),
                        None => (
                            until,
                            format!("the topic no longer has the offsets before {earliest}; raise its retention"),
                        ),
                    };
                    let content = DeadLetterContent::Events(partition, from.next..until.next);
                    let skipped = SinkDeadLetter { reason: SinkFailure::Skipped, explanation, content };
                    self.outbox.push(now, TriggerOutcome::Failed(skipped), None, None);
                    vec![TriggerChunk::gap(partition, from.next, until)]
                }
            });
        }
    }
}
