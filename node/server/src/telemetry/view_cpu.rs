//! The metric of the CPU time that each view takes.

use std::time::Duration;

use featuregrid_actors::view_cpu::{ViewCpuMeter, ViewWork};
use featuregrid_base::clock;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::{MetricLabels, SecondsCounter, family, of};
use super::names;

#[derive(Debug)]
pub(super) struct ViewCpuCounters(Family<MetricLabels, SecondsCounter, fn() -> SecondsCounter>);

impl ViewCpuCounters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self(family(registry, &names::VIEW_CPU, SecondsCounter::default))
    }

    /// Creates the series of a view at zero, so that its first sample shows as an increase.
    pub(super) fn show(&self, view: &str) {
        for work in [ViewWork::Ingest, ViewWork::Read] {
            self.add(view, work, Duration::ZERO);
        }
    }
}

impl ViewCpuMeter for ViewCpuCounters {
    fn thread_time(&self) -> Duration {
        clock::thread_cpu()
    }

    fn add(&self, view: &str, work: ViewWork, time: Duration) {
        let work = match work {
            ViewWork::Ingest => "ingest",
            ViewWork::Read => "read",
        };
        of(&self.0, &names::VIEW_CPU, &[view, work]).inc_by(time.as_secs_f64());
    }
}
