//! An HTTP/1.1 client for the services that a node calls. Redirects are not followed, so credentials reach only the
//! configured host.

mod proxy;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::{Request, Response};
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use self::proxy::ProxyConnector;
pub use self::proxy::{HttpProxy, ProxyRoutes};

/// Returns the cryptography of TLS connections.
#[must_use]
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but the alternative is a second large C build")]
pub fn tls_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The `User-Agent` header. Web application firewalls block requests that have none.
pub const AGENT: &str = concat!("featuregrid/", env!("CARGO_PKG_VERSION"));

/// How long an unused connection is kept, unless the caller chooses.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("{}: {why}; it must be a PEM file with CA certificates", path.display())]
    Authorities { path: PathBuf, why: String },
    #[error("{0}")]
    Connection(String),
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("the response is larger than {max_bytes} bytes")]
    TooLarge { max_bytes: usize, head: Box<Response<()>> },
}

#[derive(Clone, Debug)]
pub struct HttpClient {
    client: Client<HttpsConnector<ProxyConnector>, Full<Bytes>>,
    routes: ProxyRoutes,
}

impl HttpClient {
    /// Trusts the authorities in `ca_file`, or else those of the system.
    pub fn new(ca_file: Option<&Path>, proxy: Option<HttpProxy>) -> Result<Self, HttpError> {
        Self::with_routes(ca_file, proxy.map_or(ProxyRoutes::Direct, ProxyRoutes::Through), IDLE_TIMEOUT)
    }

    /// Like [`Self::new`]. A connection that is unused for `idle_timeout` is closed.
    pub fn with_routes(ca_file: Option<&Path>, routes: ProxyRoutes, idle_timeout: Duration) -> Result<Self, HttpError> {
        let tls = ClientConfig::builder_with_provider(tls_provider());
        let tls = tls.with_safe_default_protocol_versions().map_err(|error| connection_error(&error))?;
        let tls = match ca_file {
            Some(path) => tls.with_root_certificates(read_authorities(path)?.roots),
            // A system without authorities can still use `http`.
            None => {
                tls.clone().with_native_roots().unwrap_or_else(|_| tls.with_root_certificates(RootCertStore::empty()))
            }
        };

        let connector = HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth());
        let connector = connector.https_or_http().enable_http1().wrap_connector(ProxyConnector(routes.clone()));
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(idle_timeout);
        Ok(Self { client: client.build(connector), routes })
    }

    /// Sends the request one time, and returns as soon as the head of the response has arrived. The caller must limit
    /// the time and the size of the body.
    pub async fn begin(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>, HttpError> {
        request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        // Only plain HTTP carries the proxy's credentials. Inside a tunnel, the header would reach the target host.
        if proxy::is_plain(request.uri())
            && let Some(HttpProxy { authorization: Some(credentials), .. }) = self.routes.proxy_for(request.uri())
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials);
        }
        self.client.request(request.map(Full::new)).await.map_err(|error| connection_error(&error))
    }

    /// Sends the request one time. Any status is a success; `timeout` includes connecting and the whole body.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let exchange = async {
            let response = self.begin(request).await?;
            let (head, body) = response.into_parts();
            match Limited::new(body, max_bytes).collect().await {
                Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
                Err(error) if error.is::<LengthLimitError>() => {
                    Err(HttpError::TooLarge { max_bytes, head: Box::new(Response::from_parts(head, ())) })
                }
                Err(error) => Err(connection_error(&*error)),
            }
        };
        tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(HttpError::Timeout(timeout)))
    }
}

/// Reads a PEM file that must contain at least one valid certificate.
pub fn read_authorities(path: &Path) -> Result<TrustedAuthorities, HttpError> {
    authorities(path).map_err(|error| HttpError::Authorities { path: path.to_owned(), why: error.to_string() })
}

/// Valid certificates of authorities, as read from a file and as parsed.
pub struct TrustedAuthorities {
    pub pem: Vec<u8>,
    roots: RootCertStore,
}

fn authorities(path: &Path) -> anyhow::Result<TrustedAuthorities> {
    let pem = std::fs::read(path)?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate?)?;
    }
    anyhow::ensure!(!roots.is_empty(), "no certificate");
    Ok(TrustedAuthorities { pem, roots })
}

/// The innermost error names the cause; the outer ones only name hyper's layers.
fn connection_error(mut error: &(dyn Error + 'static)) -> HttpError {
    while let Some(source) = error.source() {
        error = source;
    }
    HttpError::Connection(error.to_string())
}

#[cfg(test)]
mod tests {
    use axum::response::Redirect;
    use axum::routing::get;

    use super::*;

    #[tokio::test]
    async fn calls_are_bounded_and_redirects_are_not_followed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let routes = axum::Router::new()
            .route("/five", get(async || "12345"))
            .route("/moved", get(async || Redirect::to("/five")))
            .route("/never", get(std::future::pending::<()>));
        #[expect(clippy::disallowed_methods, reason = "a mock")]
        tokio::spawn(axum::serve(listener, routes).into_future());
        let client = HttpClient::new(None, None).unwrap();
        let call = |path: &str, millis, max_bytes| {
            let request = Request::get(format!("http://{address}/{path}")).body(Bytes::new()).unwrap();
            client.send(request, Duration::from_millis(millis), max_bytes)
        };
        assert_eq!(call("five", 60_000, 5).await.unwrap().body(), "12345");
        assert!(matches!(call("five", 60_000, 4).await, Err(HttpError::TooLarge { max_bytes: 4, .. })));
        assert_eq!(call("moved", 60_000, 5).await.unwrap().status(), 303);
        assert!(matches!(call("never", 10, 5).await, Err(HttpError::Timeout(_))));
    }

    #[test]
    fn a_file_without_certificates_is_named() {
        let error = HttpClient::new(Some(Path::new("Cargo.toml")), None).unwrap_err().to_string();
        assert!(error.starts_with("Cargo.toml: no certificate"), "{error}");
    }
}
