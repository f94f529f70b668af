//! Where the records of a sink go. A connection is a name in the settings of the nodes.

use std::collections::BTreeMap;
use std::fmt;

use super::BodyTemplate;
use crate::time::Span;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkDestination {
    Kafka(KafkaDestination),
    Http(HttpDestination),
    Redis(RedisDestination),
    /// Each node writes one file to the cluster's object store per interval of `every`.
    Parquet {
        every: Span,
        /// Whether all lists are written as native Parquet lists rather than as JSON text.
        has_native_lists: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaDestination {
    pub topic: String,
    /// `None` selects the Kafka cluster of the sources.
    pub connection: Option<String>,
    pub format: SinkFormat,
    pub is_exactly_once: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkFormat {
    Json,
    Avro,
    Protobuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpDestination {
    pub connection: String,
    /// Appended to the URL of the connection.
    pub path: String,
    /// Records per request. Above 1, the body is always an array.
    pub batch: usize,
    /// The maximum number of concurrent requests.
    pub in_flight: usize,
    pub timeout: Span,
    /// The minimum time between two requests, over the whole cluster. Computed from the sink's rate `limit`.
    pub spacing: Option<Span>,
    pub headers: Vec<(String, String)>,
    /// The template of the request body. Without one, the record itself is sent.
    pub body: Option<BodyTemplate>,
}

impl HttpDestination {
    /// Checks a header that a user adds to requests. The error does not repeat the value, which may be a secret.
    pub fn check_header(name: &str, value: &str) -> Result<(), &'static str> {
        let name = name.to_ascii_lowercase();
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_token) {
            Err("this is not a valid header name; write letters, digits and `-`")
        } else if ["content-length", "host", "idempotency-key", "transfer-encoding"].contains(&name.as_str())
            || name.starts_with("featuregrid-")
        {
            Err("featuregrid sets this header itself; remove it")
        } else if !value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t')) {
            Err("a header value must be one line of ASCII characters")
        } else {
            Ok(())
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisDestination {
    pub connection: String,
    pub layout: RedisLayout,
    pub ttl: Option<Span>,
    /// The Feast type of each join key. Keys that are not listed are texts.
    pub entity_types: BTreeMap<String, EntityKeyType>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisLayout {
    /// The layout of Feast's Redis online store.
    Feast,
    /// One key per entity and feature.
    Plain,
}

/// The type of a join key in Feast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntityKeyType {
    Text,
    Int32,
    Int64,
}

impl fmt::Display for SinkDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kafka(kafka) => write!(f, "kafka {}", kafka.topic),
            Self::Http(http) => write!(f, "http {}", http.connection),
            Self::Redis(redis) => write!(f, "redis {}", redis.connection),
            Self::Parquet { .. } => f.write_str("parquet"),
        }
    }
}
