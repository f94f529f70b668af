//! Estimates the CPU time of each view, by timing a small sample of its rows and reads. The caller supplies the clock,
//! and neither state nor values depend on it.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_protocol::plan::Plan;

/// On average, one step in this many is timed. A *step* handles one record, row or entity for one view.
const MEAN_GAP: u32 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewWork {
    /// Turning a record into the view's row, and applying that row.
    Ingest,
    Read,
}

pub trait ViewCpuMeter: Debug + Send + Sync {
    /// The CPU time that the calling thread has used.
    fn thread_time(&self) -> Duration;
    fn add(&self, view: &str, work: ViewWork, time: Duration);
}

/// The default sampler times nothing.
#[derive(Clone, Debug, Default)]
pub struct ViewSampler {
    meter: Option<Arc<dyn ViewCpuMeter>>,
    /// The steps that are skipped before the next sample.
    steps_left: u32,
    /// The state of a sequence of irregular gaps. With equal gaps, every sample could hit the same view.
    gap_state: u32,
}

/// A step that is being timed.
pub(crate) struct ViewSample<'a> {
    meter: &'a dyn ViewCpuMeter,
    begin: Duration,
}

impl ViewSampler {
    /// Samplers with the same `seed` would time the same views, and could all miss another.
    #[must_use]
    pub fn new(meter: Arc<dyn ViewCpuMeter>, seed: u32) -> Self {
        let mut sampler = Self { meter: Some(meter), steps_left: 0, gap_state: seed };
        sampler.choose_gap();
        sampler
    }

    /// Call this before each step. Returns a sample if the step is timed.
    #[inline(always)]
    pub(crate) fn begin(&mut self) -> Option<ViewSample<'_>> {
        if self.steps_left == 0 {
            return self.begin_sample();
        }
        self.steps_left -= 1;
        None
    }

    #[cold]
    fn begin_sample(&mut self) -> Option<ViewSample<'_>> {
        self.choose_gap();
        let meter = self.meter.as_deref()?;
        // Reading the clock can take longer than a step. So that cost is measured too, and is left out of the sample.
        let first = meter.thread_time();
        let second = meter.thread_time();
        Some(ViewSample { meter, begin: second + second.saturating_sub(first) })
    }

    fn choose_gap(&mut self) {
        self.gap_state = self.gap_state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        self.steps_left = (self.gap_state >> 16) % (2 * MEAN_GAP - 1);
    }
}

impl ViewSample<'_> {
    /// `view` is an index into the views of `plan`. The time of a hidden view is not recorded.
    #[cold]
    pub(crate) fn end(self, plan: &Plan, view: usize, work: ViewWork) {
        let time = self.meter.thread_time().saturating_sub(self.begin);
        if let Some(view) = plan.views.get(view) {
            self.meter.add(&view.name, work, time * MEAN_GAP);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    const DEFINITIONS: &str = "
project: test
entities: { user: { join_keys: [u] } }
sources: { events: { kafka: { topic: events }, format: json, event_timestamp: t, fields: { u: u } } }
feature_views:
  cheap: { entity: user, source: events, features: { n: { count: true, windows: [1h] } } }
  costly: { entity: user, source: events, features: { n: { count: true, windows: [1h] } } }
";

    /// Reading its clock takes 700 ns.
    #[derive(Debug, Default)]
    struct SlowClockMeter {
        nanos: AtomicU64,
        totals: Mutex<BTreeMap<String, Duration>>,
    }

    impl ViewCpuMeter for SlowClockMeter {
        fn thread_time(&self) -> Duration {
            Duration::from_nanos(self.nanos.fetch_add(700, Ordering::Relaxed))
        }

        fn add(&self, view: &str, _: ViewWork, time: Duration) {
            *self.totals.lock().unwrap().entry(view.to_owned()).or_default() += time;
        }
    }

    #[test]
    fn estimates_are_close_for_views_that_take_turns() {
        let plan = definition::compile(DEFINITIONS, "test.yaml", None, ControlIndex(0)).unwrap();
        let meter = Arc::new(SlowClockMeter::default());
        let mut sampler = ViewSampler::new(Arc::clone(&meter) as _, 0);
        let step_nanos = [100, 900];
        for view in (0..2_000_000).map(|step| step % 2) {
            let sample = sampler.begin();
            meter.nanos.fetch_add(step_nanos[view], Ordering::Relaxed);
            if let Some(sample) = sample {
                sample.end(&plan, view, ViewWork::Ingest);
            }
        }

        let totals = meter.totals.lock().unwrap();
        for (view, nanos) in plan.views.iter().zip(step_nanos) {
            let ratio = totals[&view.name].as_nanos() as f64 / (1_000_000 * nanos) as f64;
            assert!((0.9..1.1).contains(&ratio), "{}: {ratio}", view.name);
        }
    }
}
