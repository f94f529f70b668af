//! Exports OpenTelemetry spans.
//!
//! The originator of a trace decides on sampling and sets the flag in the `traceparent` header of records and calls. A
//! node only adds spans to sampled traces and never starts one, so unsampled traffic costs nothing. The exporter is
//! configured by `OTEL_EXPORTER_OTLP_ENDPOINT` and the related standard variables.

mod exporter;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Timestamp;
use opentelemetry::global::{self, BoxedSpan};
use opentelemetry::trace::{Span as _, SpanBuilder, SpanContext, SpanKind, TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, KeyValue};
use parking_lot::Mutex;

pub use self::exporter::TraceExporter;
use super::traceparent::{HEADER, sampled};

/// The maximum number of traced records that have been read but are not visible yet. At the limit, the record with the
/// lowest partition and offset is dropped and gets no spans.
const PENDING_MAX: usize = 1024;

/// Starts a span in the caller's trace, if that is sampled. The span ends when dropped.
pub(crate) fn span(name: &'static str, traceparent: Option<&[u8]>) -> Option<BoxedSpan> {
    let caller = sampled(traceparent?)?;
    Some(begin(SpanBuilder::from_name(name).with_kind(SpanKind::Server), caller))
}

fn begin(span: SpanBuilder, caller: SpanContext) -> BoxedSpan {
    let context = Context::new().with_remote_span_context(caller);
    global::tracer("featuregrid").build_with_context(span, &context)
}

/// Tracks records of sampled traces from the log until they are visible to reads.
#[derive(Debug, Default)]
pub struct TracedRecords(Mutex<BTreeMap<(PartitionId, Offset), PendingRecord>>);

#[derive(Debug)]
struct PendingRecord {
    caller: SpanContext,
    /// When the record was appended to the log.
    appended: Timestamp,
}

impl TracedRecords {
    /// Returns `None` if no collector is configured.
    pub(super) fn if_enabled() -> Option<Self> {
        exporter::setting("ENDPOINT").map(|_| Self::default())
    }

    /// Starts tracking a record if its trace is sampled.
    pub(crate) fn read(
        &self,
        partition: PartitionId,
        offset: Offset,
        appended: Timestamp,
        headers: &[(String, Option<Vec<u8>>)],
    ) {
        let traceparent = headers.iter().find(|(name, _)| name == HEADER).and_then(|(_, value)| value.as_deref());
        let Some(caller) = traceparent.and_then(sampled) else { return };

        let mut pending = self.0.lock();
        if pending.len() >= PENDING_MAX {
            pending.pop_first();
        }
        pending.insert((partition, offset), PendingRecord { caller, appended });
    }

    /// Emits the spans of the records in `[from, to)`, which were sent to the shards at `handed` and are visible since
    /// `now`.
    pub(crate) fn visible(&self, partition: PartitionId, from: Offset, to: Offset, handed: Timestamp, now: Timestamp) {
        let mut pending = self.0.lock();
        let mut visible = pending.split_off(&(partition, from));
        let after = visible.split_off(&(partition, to));
        pending.extend(after);
        drop(pending);

        for ((_, offset), PendingRecord { caller, appended }) in visible {
            let attributes =
                [KeyValue::new("partition", partition.to_string()), KeyValue::new("offset", offset as i64)];
            for (name, since, until) in [("ingest", appended.min(handed), handed), ("apply", handed, now)] {
                let span =
                    SpanBuilder::from_name(name).with_start_time(system(since)).with_attributes(attributes.clone());
                begin(span, caller.clone()).end_with_timestamp(system(until));
            }
        }
    }
}

fn system(at: Timestamp) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(at.0.max(0).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use featuregrid_protocol::ids::SourceId;
    use opentelemetry::trace::TraceId;
    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};

    use super::*;

    #[derive(Clone, Debug, Default)]
    struct RecordingExporter(Arc<Mutex<Vec<SpanData>>>);

    impl SpanExporter for RecordingExporter {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            self.0.lock().extend(batch);
            Ok(())
        }
    }

    #[test]
    fn a_record_and_a_read_are_in_one_trace() {
        const SAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        const OTHER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
        let exporter = RecordingExporter::default();
        global::set_tracer_provider(SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build());
        let records = TracedRecords::default();
        let partition = PartitionId::of(SourceId(0), 3).unwrap();
        for (offset, header) in [(7, SAMPLED), (8, OTHER), (9, SAMPLED)] {
            let headers = [("other".to_owned(), None), (HEADER.to_owned(), Some(header.as_bytes().to_vec()))];
            records.read(partition, offset, Timestamp(1_000_000), &headers);
        }
        records.visible(partition, 5, 9, Timestamp(2_000_000), Timestamp(3_000_000));
        drop(span("read", Some(SAMPLED.as_bytes())));
        assert!(span("read", Some(OTHER.as_bytes())).is_none() && span("read", None).is_none());

        let spans = exporter.0.lock();
        let names: Vec<&str> = spans.iter().map(|span| span.name.as_ref()).collect();
        assert_eq!(names, ["ingest", "apply", "read"]);
        assert_eq!(spans[2].span_kind, SpanKind::Server);
        let trace = TraceId::from_hex("0af7651916cd43dd8448eb211c80319c").unwrap();
        assert!(spans.iter().all(|span| span.span_context.trace_id() == trace));
        assert_eq!(
            (spans[0].start_time, spans[0].end_time),
            (system(Timestamp(1_000_000)), system(Timestamp(2_000_000)))
        );
        assert_eq!(records.0.lock().len(), 1, "offset 9 is not visible yet");
    }
}
