//! What is known about one metric, and shorthands that declare one of each type.

/// Type of a metric, as in OpenMetrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Starts at 0 with the process and never falls.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Number of observations per bucket.
    Histogram,
    /// Constant; its labels hold the information.
    Info,
}

impl MetricKind {
    /// The type in OpenMetrics text.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Info => "info",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricDescriptor {
    /// Full name, with unit and suffix.
    pub name: &'static str,
    pub kind: MetricKind,
    /// The unit, if the name ends with one.
    pub unit: Option<&'static str>,
    /// Label names.
    pub labels: &'static [&'static str],
    /// One sentence without the final full stop.
    pub help: &'static str,
}

impl MetricDescriptor {
    /// The name without the suffixes that OpenMetrics appends: unit and type.
    #[must_use]
    pub fn stem(&self) -> &'static str {
        let suffix = match self.kind {
            MetricKind::Counter => "_total",
            MetricKind::Info => "_info",
            MetricKind::Gauge | MetricKind::Histogram => "",
        };
        let stem = self.name.strip_suffix(suffix).unwrap_or(self.name);
        let without_unit = self.unit.and_then(|unit| stem.strip_suffix(unit)?.strip_suffix('_'));
        without_unit.unwrap_or(stem)
    }
}

pub(super) const SECONDS: Option<&str> = Some("seconds");
pub(super) const BYTES: Option<&str> = Some("bytes");

pub(super) const fn counter(
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
) -> MetricDescriptor {
    MetricDescriptor { name, kind: MetricKind::Counter, unit: None, labels, help }
}

pub(super) const fn gauge(name: &'static str, labels: &'static [&'static str], help: &'static str) -> MetricDescriptor {
    MetricDescriptor { name, kind: MetricKind::Gauge, unit: None, labels, help }
}

/// A histogram of durations.
pub(super) const fn seconds(
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
) -> MetricDescriptor {
    MetricDescriptor { name, kind: MetricKind::Histogram, unit: SECONDS, labels, help }
}
