//! Computes a sink record for each entity of a range, at the end of an interval or for `sinks resend`. A scan proceeds
//! in slices, in order of key hash. An interval includes the entities with an event in their windows, and one last time
//! those whose windows have just become empty.
//!
//! For example, a sink has hourly intervals and a window of two hours, and an entity's only event is at 09:30:
//!
//! ```text
//! 10:00   active      a record with the event
//! 11:00   active      a record with the event; the entity is noted as expiring
//! 12:00   inactive    a last record with an empty window, even if the entity's state is gone by then
//! ```

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::sink::{ConditionStage, SinkView};
use featuregrid_protocol::plan::{FormulaInput, ViewPlan};
use featuregrid_protocol::sinks::{DeadLetterContent, IntervalProgress, SinkDeadLetter, SinkFailure};
use featuregrid_protocol::time::{Span, Timestamp};

use super::{BEHIND_SLACK, RangeContext, RangeEvaluation, SinkEvaluator, TriggerOutcome};
use crate::sinks::encode::interval_id;

/// The number of entities per slice, which takes about a millisecond of the shard's time.
pub(super) const SLICE_ENTITIES: usize = 256;

#[derive(Clone, Debug)]
pub(in crate::sinks) struct EntityScan {
    /// The key hash at which this slice starts.
    pub(in crate::sinks) from: KeyHash,
    /// From the end of the last closed interval to that of this one; `None` for a resend.
    pub(in crate::sinks) interval: Option<Range<Timestamp>>,
    /// Entities that are due for their last record, although their state may have expired.
    pub(in crate::sinks) expired: Arc<BTreeSet<(KeyHash, Vec<u8>)>>,
}

/// The entities of one slice of a scan.
struct ScanSlice {
    keys: BTreeSet<(KeyHash, Vec<u8>)>,
    /// The hash at which the next slice starts, or `None` if this is the last one.
    next: Option<KeyHash>,
}

impl SinkEvaluator {
    /// Merges the entities with `hashes` and the scan's expired entities into one slice.
    fn next_slice(&self, context: &RangeContext<'_>, scan: &EntityScan, hashes: &[KeyHash]) -> ScanSlice {
        let expired = scan.expired.range((scan.from, Vec::new())..).take(SLICE_ENTITIES + 1);
        // The slice ends as soon as either list has contributed `SLICE_ENTITIES` entities.
        let next_expired = expired.clone().nth(SLICE_ENTITIES).map(|(hash, _)| *hash);
        let next_live = hashes.get(SLICE_ENTITIES).copied();
        let next = [next_live, next_expired].into_iter().flatten().min();

        let mut keys: BTreeSet<_> = expired.cloned().collect();
        for &hash in hashes {
            for view in self.sink.own_views() {
                keys.extend(context.shard.directory().keys_of(view.view, hash).into_iter().map(|key| (hash, key)));
            }
        }
        if let Some(next) = next {
            keys.retain(|(hash, _)| *hash < next);
        }
        ScanSlice { keys, next }
    }

    /// Evaluates one slice. `hashes` are the next key hashes in ascending order, with one more than a slice if the scan
    /// continues.
    pub(super) fn scan(
        &self,
        context: &mut RangeContext<'_>,
        scan: &EntityScan,
        hashes: &[KeyHash],
        out: &mut RangeEvaluation,
    ) {
        let ScanSlice { keys, next } = self.next_slice(context, scan, hashes);

        let Some((Range { start, end }, interval)) = scan.interval.clone().zip(self.sink.interval) else {
            // A resend includes every entity, with its newest values.
            out.position.resend = next;
            let at = context.newest_time();
            out.outcomes.extend(keys.into_iter().map(|(_, key)| self.entity_record(context, key, at)));
            return;
        };

        // Intervals that ended more than `slack` before the newest event can no longer be evaluated, and are skipped. A
        // cache (Redis) is exempt, because it always gets the newest values.
        let oldest = context.t_max - self.sink.slack;
        if end <= oldest && !self.sink.is_cache() {
            let closed = oldest.floor(interval.every).max(end);
            out.position.interval = Some(IntervalProgress { closed, closing: None });
            let content = DeadLetterContent::Intervals(start..closed);
            let skipped =
                SinkDeadLetter { reason: SinkFailure::Skipped, explanation: BEHIND_SLACK.to_owned(), content };
            out.outcomes.push(TriggerOutcome::Failed(skipped));
            return;
        }

        // The interval stays `closing` until its last slice, and only then becomes `closed`.
        out.position.interval = Some(match next {
            Some(next) => IntervalProgress { closed: start, closing: Some((end, next)) },
            None => IntervalProgress { closed: end, closing: None },
        });

        self.evaluate_interval(context, scan, keys, start..end, end + interval.every, out);
    }

    /// Adds a record for each of `keys` that the interval includes, and notes the expiring ones. `next_end` is the end
    /// of the following interval.
    fn evaluate_interval(
        &self,
        context: &mut RangeContext<'_>,
        scan: &EntityScan,
        keys: BTreeSet<(KeyHash, Vec<u8>)>,
        interval: Range<Timestamp>,
        next_end: Timestamp,
        out: &mut RangeEvaluation,
    ) {
        let Range { start, end } = interval;
        // For each view, the times from the start of its longest window at `at`, up to `until`.
        let windows = |at, until| {
            self.sink.own_views().map(|view| (view.view, self.window_start(view, at)..until)).collect::<Vec<_>>()
        };
        // The events that were in the previous record. A cache has also received the values of all events since then.
        let previous_windows = windows(start, if self.sink.is_cache() { Timestamp::MAX } else { start });
        // The events that are in this interval's record, and those that will be in a later one.
        let current_windows = windows(end, end);
        let later_windows = windows(next_end, Timestamp::MAX);

        for entity in keys {
            let (_, key) = &entity;
            let mut has_event = |windows: &[(usize, Range<Timestamp>)]| {
                windows.iter().any(|(view, times)| context.shard.reader().has_event_in(*view, key, times))
            };
            let is_active = has_event(&current_windows);
            if is_active && !has_event(&later_windows) {
                out.expiring.push(key.clone());
            }
            // An inactive entity gets one last record, with empty windows.
            if is_active || has_event(&previous_windows) || scan.expired.contains(&entity) {
                out.outcomes.push(self.entity_record(context, entity.1, end));
            }
        }
    }

    fn entity_record(&self, context: &mut RangeContext<'_>, key: Vec<u8>, at: Timestamp) -> TriggerOutcome {
        let record = self.new_record(interval_id(&key, at), key, at);
        if self.passes(&record, ConditionStage::Event) {
            self.complete(context, record)
        } else {
            TriggerOutcome::Filtered
        }
    }

    /// Where the longest listed window of a view begins.
    #[must_use]
    pub fn window_start(&self, view: &SinkView, at: Timestamp) -> Timestamp {
        view.current
            .results
            .iter()
            .map(|result| start_of(&self.plan.views[view.view], *result, at))
            .fold(at, Timestamp::min)
    }
}

/// The start of a result's window at `at`. For a derived result, the earliest start among its inputs.
fn start_of(view: &ViewPlan, result: usize, at: Timestamp) -> Timestamp {
    let Some(feature) = view.features.get(result) else {
        let inputs = view.derived[result - view.features.len()].formula.inputs().into_iter();
        let start = |(input, _)| match view.formula_input(input) {
            FormulaInput::Result(used) => start_of(view, used, at),
            FormulaInput::Request(_) => at,
        };
        return inputs.map(start).fold(at, Timestamp::min);
    };

    // The tail is the window's old end, which moves in steps of `hop`. A lifetime window has none.
    let Some(tail) = feature.window.tail() else { return Timestamp::MIN };
    let lookback = feature.shift.reach(tail.span).max(Span::TICK);
    (at - lookback).floor(tail.hop)
}
