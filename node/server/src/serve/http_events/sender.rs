//! The kinds of senders, with their limits.
//!
//! The URL and the headers identify the sender. The body never does, because an event may have the fields of an
//! envelope.

use std::time::Duration;

use axum::http::{HeaderMap, Uri};
use featuregrid_protocol::limits::GRPC_REQUEST_BYTES_MAX;
use featuregrid_protocol::time::Span;

use crate::serve::push::{DELAY_MAX, memory};

const FIREHOSE_REQUEST_ID: &str = "x-amz-firehose-request-id";
/// The largest body that Firehose sends, before compression.
const FIREHOSE_BYTES_MAX: usize = 64 << 20;
/// Firehose's ids are GUIDs. The id is copied into every record of the request.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// The record headers with an id that is the same in each delivery of an event.
pub(super) const PUBSUB_ID_HEADER: &str = "pubsub-message-id";
pub(super) const FIREHOSE_ID_HEADER: &str = "firehose-record-id";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EventSender {
    /// A program that sends JSON events, and reads the reply.
    Batch,
    /// A push subscription of Google Cloud Pub/Sub.
    PubSub,
    /// An HTTP endpoint destination of Amazon Data Firehose.
    Firehose { request_id: String },
}

impl EventSender {
    pub(super) fn of(uri: &Uri, headers: &HeaderMap) -> Result<Self, String> {
        if let Some(id) = headers.get(FIREHOSE_REQUEST_ID) {
            return match id.to_str() {
                Ok(id) if (1..=REQUEST_ID_BYTES_MAX).contains(&id.len()) => {
                    Ok(Self::Firehose { request_id: id.into() })
                }
                _ => Err(format!(
                    "the header {FIREHOSE_REQUEST_ID} must have 1 to {REQUEST_ID_BYTES_MAX} ASCII characters"
                )),
            };
        }

        let mut parameters = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        match parameters.find(|(name, _)| name == "envelope").as_ref().map(|(_, value)| &**value) {
            None => Ok(Self::Batch),
            Some("pubsub") => Ok(Self::PubSub),
            Some(other) => Err(format!(
                "there is no `envelope={other:.40}`; write `envelope=pubsub`. Firehose is recognized by its header {FIREHOSE_REQUEST_ID}"
            )),
        }
    }

    /// The label in metrics.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Batch => "batch",
            Self::PubSub => "pubsub",
            Self::Firehose { .. } => "firehose",
        }
    }

    pub(super) fn request_id(&self) -> Option<&str> {
        if let Self::Firehose { request_id } = self { Some(request_id) } else { None }
    }

    /// Whether the sender repeats requests on its own, whatever became of their events.
    pub(super) fn redelivers(&self) -> bool {
        *self != Self::Batch
    }

    /// The longest time that can pass between two deliveries of an event.
    pub(super) fn redelivery_period(&self) -> Span {
        const HOUR: i64 = 3600;
        match self {
            // For a program that retries at once.
            Self::Batch => DELAY_MAX,
            // The longest retention of a subscription.
            Self::PubSub => Span::seconds(31 * 24 * HOUR),
            // Firehose retries for at most two hours, plus the time in which it waits for replies.
            Self::Firehose { .. } => Span::seconds(6 * HOUR),
        }
    }

    pub(super) fn id_header(&self) -> Option<&'static str> {
        match self {
            Self::Batch => None,
            Self::PubSub => Some(PUBSUB_ID_HEADER),
            Self::Firehose { .. } => Some(FIREHOSE_ID_HEADER),
        }
    }

    /// The limit for a body, both as sent and decompressed.
    pub(super) fn body_bytes_max(&self) -> usize {
        match self {
            // A Pub/Sub message has at most 10 MB, or 13.4 MB in base64.
            Self::Batch | Self::PubSub => GRPC_REQUEST_BYTES_MAX,
            // The budget must have room for both forms of the body, or the request would be repeated in vain.
            Self::Firehose { .. } => FIREHOSE_BYTES_MAX.min(memory::budget_bytes() / 2),
        }
    }

    /// The time from the end of the request to the reply.
    pub(super) fn timeout(&self) -> Duration {
        match self {
            // A subscription waits for its acknowledgement deadline, which is at least 10 s.
            Self::PubSub => Duration::from_secs(8),
            // Firehose waits for three minutes, but load balancers often only for one.
            Self::Batch | Self::Firehose { .. } => Duration::from_secs(50),
        }
    }
}
