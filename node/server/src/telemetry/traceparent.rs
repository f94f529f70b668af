//! Parses the W3C Trace Context header `traceparent`, for log fields and for the parent of exported spans.

use opentelemetry::trace::{SpanContext, SpanId, TraceFlags, TraceId, TraceState};
use tracing::{Span, field};

pub const HEADER: &str = "traceparent";

/// `00-TRACE_ID-PARENT_ID-FLAGS`, in lower-case hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Traceparent<'h> {
    trace_id: &'h str,
    parent_id: &'h str,
    is_sampled: bool,
}

/// The log span of a read, with the caller's trace ids. The handler records `entities` after parsing the request.
pub(crate) fn read_span(api: &'static str, header: Option<&[u8]>) -> Span {
    let span =
        tracing::debug_span!("read", api, entities = field::Empty, trace_id = field::Empty, parent_id = field::Empty);
    record_ids(&span, header);
    span
}

/// Sets the fields `trace_id` and `parent_id`, which `span` must have declared. A malformed header is ignored.
pub(crate) fn record_ids(span: &Span, header: Option<&[u8]>) {
    if let Some(Traceparent { trace_id, parent_id, .. }) = header.and_then(parse) {
        span.record("trace_id", trace_id).record("parent_id", parent_id);
    }
}

/// The caller's span context, if its trace is sampled.
pub(super) fn sampled(header: &[u8]) -> Option<SpanContext> {
    let Traceparent { trace_id, parent_id, .. } = parse(header).filter(|parsed| parsed.is_sampled)?;
    let trace = TraceId::from_hex(trace_id).ok()?;
    let parent = SpanId::from_hex(parent_id).ok()?;
    Some(SpanContext::new(trace, parent, TraceFlags::SAMPLED, /* is_remote */ true, TraceState::default()))
}

fn parse(header: &[u8]) -> Option<Traceparent<'_>> {
    let mut parts = std::str::from_utf8(header).ok()?.split('-');
    let mut part = |digits: usize| {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        parts.next().filter(|part| part.len() == digits && part.bytes().all(is_digit))
    };
    let version = part(2)?;
    let trace_id = part(32)?;
    let parent_id = part(16)?;
    let flags = part(2)?;

    // Later versions may append fields, version `00` may not, and `ff` is invalid.
    let is_well_formed = match version {
        "ff" => false,
        "00" => parts.next().is_none(),
        _ => true,
    };
    let is_nonzero = |id: &str| id.bytes().any(|byte| byte != b'0');
    // Only the lowest bit means "sampled".
    let is_sampled = u8::from_str_radix(flags, 16).is_ok_and(|flags| flags & 1 == 1);
    (is_well_formed && is_nonzero(trace_id) && is_nonzero(parent_id)).then_some(Traceparent {
        trace_id,
        parent_id,
        is_sampled,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    const PARENT: &str = "b7ad6b7169203331";

    #[test]
    fn well_formed_headers_are_parsed() {
        let taken = |is_sampled| Some(Traceparent { trace_id: TRACE, parent_id: PARENT, is_sampled });
        assert_eq!(parse(format!("00-{TRACE}-{PARENT}-03").as_bytes()), taken(true));
        assert_eq!(parse(format!("00-{TRACE}-{PARENT}-02").as_bytes()), taken(false));
        assert_eq!(parse(format!("cc-{TRACE}-{PARENT}-01-what-comes").as_bytes()), taken(true));
    }

    #[test]
    fn malformed_headers_are_none() {
        let no_trace = "0".repeat(32);
        let no_parent = "0".repeat(16);
        for header in [
            String::new(),
            format!("ff-{TRACE}-{PARENT}-01"),
            format!("00-{TRACE}-{PARENT}-01-more"),
            format!("00-{TRACE}-{PARENT}"),
            format!("00-{TRACE}-{PARENT}-1"),
            format!("00-{no_trace}-{PARENT}-01"),
            format!("00-{TRACE}-{no_parent}-01"),
            format!("00-{}-{PARENT}-01", TRACE.to_uppercase()),
            format!("00-{}-{PARENT}-01", &TRACE[1..]),
            format!("0g-{TRACE}-{PARENT}-01"),
        ] {
            assert_eq!(parse(header.as_bytes()), None, "{header}");
        }
        assert_eq!(parse(b"\xff\xfe"), None);
    }
}
