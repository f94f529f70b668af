//! Samples served feature values for the health monitor. The sampler takes every n-th row of each view and gives it the
//! weight n, where n adapts to the traffic so that the configured rows per second are sampled.

use std::iter::StepBy;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use featuregrid_actors::health::{MeasuredValue, SampledValue};
use featuregrid_actors::shard::{ResultSelection, ViewAnswer};
use featuregrid_actors::sinks::SinkBatch;
use featuregrid_base::convert::encode;
use featuregrid_base::{entropy, memory};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::{Plan, ServiceResult};
use featuregrid_protocol::value::{Value, ValueStatus};
use parking_lot::Mutex;

use crate::state::progress::IngestProgress;

/// Views beyond this number share a counter.
const COUNTERS: usize = 256;
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The memory overhead of a column, in addition to its values.
const COLUMN_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleRate {
    Off,
    /// This many rows of each view per second.
    PerSecond(u32),
    All,
}

impl SampleRate {
    /// # Errors
    /// The text is not a valid rate. The message shows the accepted forms.
    pub fn parse(text: &str) -> Result<Self, String> {
        match (text, text.strip_suffix("/s").and_then(|rows| rows.trim().parse().ok())) {
            ("off", _) => Ok(Self::Off),
            ("all", _) => Ok(Self::All),
            (_, Some(rows @ 1..)) => Ok(Self::PerSecond(rows)),
            _ => Err(format!("`{text}` is not a rate; use a value such as 100/s, all or off")),
        }
    }
}

/// Sampled rows of one view.
pub(super) struct SampleBatch {
    /// The version of the definitions to which the indexes of the view and its features refer.
    pub(super) index: ControlIndex,
    pub(super) view: usize,
    /// The number of served rows that each sampled row represents.
    pub(super) weight: u64,
    /// The sampled values with the index of their feature. The column with `None` holds the view's staleness.
    pub(super) columns: Vec<(Option<usize>, Vec<SampledValue>)>,
}

#[derive(Default)]
struct ViewCounter {
    /// The rows served in the current second.
    rows: AtomicU64,
    /// The rows served in the previous second.
    rows_before: AtomicU64,
}

pub struct ReadSampler {
    rate: SampleRate,
    counters: Box<[ViewCounter]>,
    /// A random offset that changes each second, so that requests of equal size do not always supply the same row.
    phase: AtomicU64,
    /// The queued batches and their total size in bytes.
    queue: Mutex<(Vec<SampleBatch>, usize)>,
    dropped: AtomicU64,
}

impl ReadSampler {
    pub(super) fn new(rate: SampleRate) -> Self {
        let counters = (0..COUNTERS).map(|_| ViewCounter::default()).collect();
        Self { rate, counters, phase: AtomicU64::default(), queue: Mutex::default(), dropped: AtomicU64::default() }
    }

    /// Sampled rows for which the queue had no room.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    pub(super) fn take(&self) -> Vec<SampleBatch> {
        std::mem::take(&mut *self.queue.lock()).0
    }

    pub(super) fn next_second(&self) {
        for counter in &self.counters {
            let rows = counter.rows.swap(0, Relaxed);
            counter.rows_before.store(rows, Relaxed);
        }
        // Halved, so that adding a row count cannot overflow.
        self.phase.store(entropy::number() >> 1, Relaxed);
    }

    /// Counts `rows` served rows of a view. Returns the indexes of the rows to sample and their weight, or `None` if
    /// there are none.
    fn pick(&self, view: usize, rows: usize) -> Option<(StepBy<Range<usize>>, u64)> {
        let (first, every) = match self.rate {
            SampleRate::Off => return None,
            SampleRate::All => (0, 1),
            SampleRate::PerSecond(rate) => {
                let counter = &self.counters[view % COUNTERS];
                let seen = counter.rows.fetch_add(rows as u64, Relaxed);
                // Including the current second thins out a burst immediately.
                let rows_per_second = counter.rows_before.load(Relaxed).max(seen + rows as u64);
                let every = rows_per_second.div_ceil(rate.into()).max(1);
                // The rows of a second are numbered from `phase` on, and the multiples of `every` are sampled. For
                // example, if `every` is 10 and these rows begin at number 27, their indexes 3, 13, ... are sampled.
                let since_last_sample = (seen + self.phase.load(Relaxed)) % every;
                ((every - since_last_sample) % every, every)
            }
        };
        (first < rows as u64).then(|| ((first as usize..rows).step_by(every as usize), every))
    }

    fn push(&self, batch: SampleBatch, rows: usize) {
        let heap_bytes = batch.columns.iter().flat_map(|(_, values)| values).map(|value| value.measured.heap_bytes());
        let bytes = batch.columns.len() * (COLUMN_BYTES + rows * size_of::<SampledValue>()) + heap_bytes.sum::<usize>();

        let mut queue = self.queue.lock();
        let (batches, queued_bytes) = &mut *queue;
        // The queue may use 1/64 of the memory limit, up to `QUEUE_BYTES_MAX`.
        if *queued_bytes + bytes > memory::share(64, QUEUE_BYTES_MAX) {
            self.dropped.fetch_add(rows as u64, Relaxed);
            return;
        }
        *queued_bytes += bytes;
        batches.push(batch);
    }

    /// Samples a read. Each of the `selections` names a view and some of its *results* (features), and has one list in
    /// `answers`. Only the `requested` results are sampled, because the client does not receive the others.
    pub(crate) fn sample_read(
        &self,
        plan: &Plan,
        progress: &IngestProgress,
        requested: &[ServiceResult],
        selections: &[ResultSelection],
        answers: &[Vec<ViewAnswer<'_>>],
    ) {
        for (selection, answers) in selections.iter().zip(answers) {
            let view = selection.view;
            if !requested.iter().any(|wanted| wanted.view == view) {
                continue;
            }
            let Some((rows, weight)) = self.pick(view, answers.len()) else { continue };

            let sampled = || rows.clone().map(|row| &answers[row]);
            let mut columns = Vec::new();
            // `place` is a feature's index in the selection and in each answer. `result` is its index in the view.
            for (place, &result) in selection.results.iter().enumerate() {
                if requested.contains(&ServiceResult { view, result }) {
                    let values = sampled().map(|answer| sampled_value(answer, place)).collect();
                    columns.push((Some(result), values));
                }
            }

            // A row's `token` has the log offsets at which it was read. All rows of a read have nearly the same
            // offsets, so the first row's staleness is used for all.
            let staleness = plan
                .views
                .get(view)
                .and_then(|view_plan| progress.served_staleness(plan, view_plan.source, sampled().next()?.token));
            if let Some(age) = staleness {
                let value = SampledValue {
                    measured: MeasuredValue::Number(age.0 as f64),
                    status: ValueStatus::Present,
                    flags: 0,
                };
                columns.push((None, vec![value; rows.len()]));
            }
            self.push(SampleBatch { index: plan.index, view, weight, columns }, rows.len());
        }
    }

    /// Samples the features that a sink sends to its model. A sink record does not show whether a value is a default,
    /// so the status is inferred from the value.
    pub(crate) fn sample_model_inputs(&self, plan: &Plan, batch: &SinkBatch) {
        let Some(model) = batch.sink.model.as_ref() else { return };
        // A batch from earlier definitions is skipped, because its indexes may not match `plan`.
        if !plan.sinks.contains(&batch.sink) {
            return;
        }

        for view in &batch.sink.views {
            // Pairs of a feature's index in the view and its slot among the values of a sink record.
            let inputs =
                || view.current.results.iter().zip(&view.current.slots).filter(|(_, slot)| model.inputs.contains(slot));
            if inputs().next().is_none() {
                continue;
            }
            let Some((rows, weight)) = self.pick(view.view, batch.records.len()) else { continue };

            let sample = |value: &Value| SampledValue {
                measured: MeasuredValue::of(value.compact()),
                status: if *value == Value::Null { ValueStatus::NullValue } else { ValueStatus::Present },
                flags: 0,
            };
            let columns = inputs().map(|(result, slot)| {
                (Some(*result), rows.clone().map(|row| sample(&batch.records[row].values[*slot])).collect())
            });
            self.push(
                SampleBatch { index: plan.index, view: view.view, weight, columns: columns.collect() },
                rows.len(),
            );
        }
    }
}

fn sampled_value(answer: &ViewAnswer<'_>, place: usize) -> SampledValue {
    let reading = answer.readings.at(place);
    let flags = encode::flags(reading, answer.context.edge) as u8;
    SampledValue { measured: MeasuredValue::of(reading.value), status: reading.status, flags }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_load_is_sampled_at_the_rate_with_its_weight() {
        let sampler = ReadSampler::new(SampleRate::PerSecond(100));
        let second = || {
            let picks = (0..500).filter_map(|_| sampler.pick(3, 20));
            let sums = picks.fold((0, 0), |(rows, weights), (picked, weight)| {
                (rows + picked.len(), weights + picked.len() as u64 * weight)
            });
            sampler.next_second();
            sums
        };
        assert!(second().0 < 700, "a burst is thinned out");
        assert_eq!(second(), (100, 10_000));
    }

    #[test]
    fn full_queue_drops_samples() {
        let sampler = ReadSampler::new(SampleRate::All);
        let batch = || SampleBatch { index: ControlIndex(0), view: 0, weight: 1, columns: vec![(None, Vec::new())] };
        sampler.push(batch(), 10);
        sampler.push(batch(), QUEUE_BYTES_MAX);
        assert_eq!((sampler.take().len(), sampler.dropped()), (1, QUEUE_BYTES_MAX as u64));
    }
}
