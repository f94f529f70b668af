//! POST requests with JSON, to a destination or a model.

use anyhow::Context;
use bytes::Bytes;
use featuregrid_actors::sinks::SinkError;
use featuregrid_actors::sinks::encode::revision;
use featuregrid_base::http_client::{HttpClient, HttpError};
use featuregrid_protocol::limits::SINK_RECORD_BYTES_MAX;
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Span;
use hyper::{Request, StatusCode, Uri};
use xxhash_rust::xxh3::xxh3_128;

use super::{SinkSettings, duration, excerpt, unavailable};

pub(super) struct HttpEndpoint {
    client: HttpClient,
    connection: String,
    uri: Uri,
    authorization: Option<String>,
    timeout: Span,
}

impl HttpEndpoint {
    pub(super) fn new(settings: &SinkSettings, name: &str, path: &str, timeout: Span) -> anyhow::Result<Self> {
        let connection = settings.connection(name, "http")?;
        let base = if path.is_empty() { &connection.url } else { connection.url.trim_end_matches('/') };
        Ok(Self {
            client: HttpClient::new(connection.ca.as_deref()).with_context(|| format!("connections.{name}.ca"))?,
            connection: name.to_owned(),
            uri: [base, path]
                .concat()
                .parse()
                .with_context(|| format!("connections.{name}.url with the path `{path}`"))?,
            authorization: connection.authorization(),
            timeout,
        })
    }

    pub(super) async fn post(
        &self,
        mut headers: Vec<(&'static str, String)>,
        body: Vec<u8>,
    ) -> Result<Bytes, SinkError> {
        headers.extend(self.authorization.clone().map(|value| ("authorization", value)));
        let request = Request::post(&self.uri).header("content-type", "application/json");
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let explain = |why: &dyn std::fmt::Display| excerpt(&format!("connection `{}`: {why}", self.connection));
        let request = request.body(body.into()).map_err(|error| unavailable(explain(&error)))?;
        let response = match self.client.send(request, duration(self.timeout), SINK_RECORD_BYTES_MAX).await {
            Ok(response) if response.status().is_success() => return Ok(response.into_body()),
            Ok(response) => response,
            Err(error @ HttpError::TooLarge(_)) => return Err(SinkError::refused(explain(&error))),
            Err(error) => return Err(unavailable(explain(&error))),
        };
        let status = response.status();
        // Only the body of a refusal is quoted: other pages often repeat the URL.
        Err(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                unavailable(explain(&format!("HTTP {status}; check its credentials")))
            }
            StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => {
                SinkError::refused(explain(&format!("HTTP {status}: {}", String::from_utf8_lossy(response.body()))))
            }
            _ if status.is_redirection() => {
                unavailable(explain(&format!("HTTP {status}; set the final URL, as redirects are not followed")))
            }
            _ if status.is_client_error()
                && !matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) =>
            {
                SinkError::refused(explain(&format!("HTTP {status}")))
            }
            _ => unavailable(explain(&format!("HTTP {status}"))),
        })
    }
}

/// The id of a single record with its revision, or a hash of those of several.
pub(super) fn idempotency_key<'r>(sink: &str, records: impl Iterator<Item = &'r SinkRecord>) -> (&'static str, String) {
    let id = |record: &SinkRecord| {
        [Some(sink.to_owned()), Some(record.id.clone()), revision(record)]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("/")
    };
    let ids = <[String; 1]>::try_from(records.map(id).collect::<Vec<_>>());
    (
        "idempotency-key",
        ids.map_or_else(|ids| format!("{sink}/{:032x}", xxh3_128(ids.join(" ").as_bytes())), |[only]| only),
    )
}
