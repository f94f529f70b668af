//! Sends JSON POST requests to a sink's destination or model, and classifies the failures. `later` handles responses
//! that ask for a later retry.

mod later;

use std::time::{Instant, SystemTime};

use anyhow::Context;
use bytes::Bytes;
use featuregrid_actors::sinks::SinkError;
use featuregrid_actors::sinks::encode::revision;
use featuregrid_base::http_client::{HttpClient, HttpError};
use featuregrid_protocol::limits::SINK_RECORD_BYTES_MAX;
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Span;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Request, Response, StatusCode, Uri};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use self::later::EndpointPatience;
use super::connection::ConnectionSettings;
use super::{SinkSettings, excerpt, unavailable};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndpointRole {
    Destination,
    Model,
}

pub(super) struct HttpEndpoint {
    role: EndpointRole,
    client: HttpClient,
    connection: String,
    uri: Uri,
    settings: ConnectionSettings,
    /// The headers from the definitions.
    headers: HeaderMap,
    timeout: Span,
    /// Tracks the pauses and retries that the endpoint has requested.
    patience: Mutex<EndpointPatience>,
}

impl HttpEndpoint {
    pub(super) fn new(
        role: EndpointRole,
        settings: &SinkSettings,
        name: &str,
        path: &str,
        timeout: Span,
    ) -> anyhow::Result<Self> {
        let connection = settings.connection(name, "http")?;
        // Fail early if the headers are invalid. Each request builds them again.
        connection.http_headers().with_context(|| format!("connections.{name}"))?;
        let base = if path.is_empty() { &connection.url } else { connection.url.trim_end_matches('/') };
        Ok(Self {
            role,
            client: HttpClient::new(connection.ca.as_deref(), connection.proxy.clone())
                .with_context(|| format!("connections.{name}.ca"))?,
            connection: name.to_owned(),
            uri: [base, path]
                .concat()
                .parse()
                .with_context(|| format!("connections.{name}.url with the path `{path}`"))?,
            settings: connection.clone(),
            headers: HeaderMap::new(),
            timeout,
            patience: Mutex::default(),
        })
    }

    /// Adds the headers of the definitions. Those of the connection take precedence.
    pub(super) fn with_headers(mut self, headers: &[(String, String)]) -> anyhow::Result<Self> {
        for (name, value) in headers {
            self.headers.entry(name.parse::<HeaderName>()?).or_insert(value.parse()?);
        }
        Ok(self)
    }

    /// Posts a request, and returns the response body, or `None` if that is too large to read. The first of `headers`
    /// must be the idempotency key.
    pub(super) async fn post(
        &self,
        headers: Vec<(&'static str, String)>,
        body: Vec<u8>,
    ) -> Result<Option<Bytes>, SinkError> {
        if let Some(left) = self.patience.lock().pause(Instant::now()) {
            return Err(unavailable(
                self.explain(format_args!("it requested a pause with Retry-After; {}s are left", left.as_secs() + 1)),
            ));
        }

        let key = &headers[0].1;
        let request =
            headers.iter().fold(Request::post(&self.uri), |request, (name, value)| request.header(*name, value));
        let mut request = request.body(body.into()).map_err(|error| unavailable(self.explain(error)))?;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        request.headers_mut().extend(self.headers.clone());
        request.headers_mut().extend(self.settings.http_headers().map_err(|error| unavailable(self.explain(error)))?);

        let response = match self.client.send(request, self.timeout.to_duration(), SINK_RECORD_BYTES_MAX).await {
            Ok(response) => response.map(Some),
            Err(HttpError::TooLarge { head, .. }) => head.map(|()| None),
            Err(error) => {
                if matches!(error, HttpError::Timeout(_)) {
                    self.patience.lock().on_timeout();
                }
                return Err(unavailable(self.explain(error)));
            }
        };

        if !response.status().is_success() {
            return Err(self.judge(key, &response));
        }
        self.patience.lock().on_success(key);
        Ok(response.into_body())
    }

    /// Classifies an error response: `unavailable` is retried, and `refused` makes the records dead letters. Only the
    /// body of a 400 or 422 is quoted, because other error pages often repeat the URL.
    fn judge(&self, key: &str, response: &Response<Option<Bytes>>) -> SinkError {
        let status = response.status();
        let why = |advice: &str| self.explain(format_args!("HTTP {status}{advice}"));
        let is_model = self.role == EndpointRole::Model;
        match status {
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                if let Some(header) = response.headers().get(RETRY_AFTER).and_then(|header| header.to_str().ok()) {
                    self.patience.lock().on_retry_after(Instant::now(), SystemTime::now(), header);
                }
                unavailable(why(""))
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => unavailable(why("; check its credentials")),
            StatusCode::PROXY_AUTHENTICATION_REQUIRED => unavailable(why("; check the credentials in its `proxy`")),
            StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => SinkError::refused(why(&format!(
                ": {}",
                String::from_utf8_lossy(response.body().as_deref().unwrap_or_default())
            ))),
            StatusCode::CONFLICT => {
                let is_retried = self.patience.lock().on_conflict(Instant::now(), key);
                if is_retried { unavailable(why("")) } else { SinkError::refused(why("")) }
            }
            StatusCode::NOT_FOUND if is_model => unavailable(why("; check `path`, and that the model is loaded")),
            StatusCode::INTERNAL_SERVER_ERROR if is_model => SinkError::Internal(why("")),
            _ if status.is_redirection() => unavailable(why("; set the final URL, as redirects are not followed")),
            _ if status.is_client_error() && status != StatusCode::REQUEST_TIMEOUT => SinkError::refused(why("")),
            _ => unavailable(why("")),
        }
    }

    fn explain(&self, why: impl std::fmt::Display) -> String {
        excerpt(&format!("connection `{}`: {why}", self.connection))
    }
}

/// The idempotency header: the id of a single record, with its revision if it corrects an earlier one, or a hash of
/// these for several records.
pub(super) fn idempotency_key<'r>(sink: &str, records: impl Iterator<Item = &'r SinkRecord>) -> (&'static str, String) {
    let id = |record: &SinkRecord| match revision(record) {
        Some(revision) => [sink, record.id.as_str(), revision.as_str()].join("/"),
        None => [sink, record.id.as_str()].join("/"),
    };

    let mut ids: Vec<String> = records.map(id).collect();
    let key =
        if ids.len() == 1 { ids.remove(0) } else { format!("{sink}/{:032x}", xxh3_128(ids.join(" ").as_bytes())) };
    ("idempotency-key", key)
}
