//! The metrics of sinks, which export features to external destinations. Each series is labelled with a sink's name.

use featuregrid_actors::sinks::{SinkCounts, SinkStatus};
use featuregrid_protocol::time::Span;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::histogram::{AtomicHistogram, FRESHNESS_EDGES};
use super::metrics::{IntCounter, IntGauge, MetricLabels, SecondsGauge, family, of, raise, seconds};
use super::names;

type BySink<M> = Family<MetricLabels, M, fn() -> M>;

#[derive(Debug)]
pub struct SinkMeters {
    records: BySink<IntCounter>,
    retries: BySink<IntCounter>,
    lag: BySink<SecondsGauge>,
    buffer: BySink<IntGauge>,
    stopped: BySink<IntGauge>,
    holds_ingest: BySink<IntGauge>,
    requests: BySink<AtomicHistogram>,
    model: BySink<AtomicHistogram>,
}

impl SinkMeters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let histogram = || AtomicHistogram::new(&FRESHNESS_EDGES);
        Self {
            records: family(registry, &names::SINK_RECORDS, IntCounter::default),
            retries: family(registry, &names::SINK_RETRIES, IntCounter::default),
            lag: family(registry, &names::SINK_LAG, SecondsGauge::default),
            buffer: family(registry, &names::SINK_BUFFER, IntGauge::default),
            stopped: family(registry, &names::SINK_STOPPED, IntGauge::default),
            holds_ingest: family(registry, &names::SINK_HOLDS_INGEST, IntGauge::default),
            requests: family(registry, &names::SINK_REQUEST, histogram),
            model: family(registry, &names::MODEL, histogram),
        }
    }

    pub fn record_request(&self, sink: &str, took: Span) {
        of(&self.requests, &names::SINK_REQUEST, &[sink]).observe(took);
    }

    pub fn record_model(&self, sink: &str, took: Span) {
        of(&self.model, &names::MODEL, &[sink]).observe(took);
    }

    /// Replaces the counters and gauges with `statuses`. The series of removed sinks disappear, so that their alerts
    /// end.
    pub fn set(&self, statuses: &[SinkStatus]) {
        self.records.clear();
        self.retries.clear();
        self.buffer.clear();
        self.stopped.clear();
        self.holds_ingest.clear();
        self.lag.clear();

        for status in statuses {
            let sink = status.name.as_str();
            let SinkCounts { sent, filtered, dead, skipped, .. } = status.counts;
            for (outcome, count) in [("sent", sent), ("filtered", filtered), ("dead", dead), ("skipped", skipped)] {
                raise(&of(&self.records, &names::SINK_RECORDS, &[sink, outcome]), count);
            }
            raise(&of(&self.retries, &names::SINK_RETRIES, &[sink]), status.retries);
            of(&self.lag, &names::SINK_LAG, &[sink]).set(seconds(status.lag));
            of(&self.buffer, &names::SINK_BUFFER, &[sink]).set(status.buffer_bytes);
            of(&self.stopped, &names::SINK_STOPPED, &[sink]).set(status.obstacle.is_some().into());
            of(&self.holds_ingest, &names::SINK_HOLDS_INGEST, &[sink]).set(status.holds_ingest.into());
        }
    }
}
