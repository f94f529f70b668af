//! Outgoing connections to nodes, with or without TLS.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use featuregrid_protocol::client::{AuthorizedChannel, Client, ClientCredential, ClientTimeouts, TOKEN_WITHHELD};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint, Error};
use tower::service_fn;

use super::TlsContext;

/// Connects to nodes; without TLS and without a token by default.
#[derive(Clone, Default)]
pub struct NodeDialer {
    tls: Option<Arc<TlsContext>>,
    credential: ClientCredential,
}

impl NodeDialer {
    #[must_use]
    pub fn new(tls: Option<Arc<TlsContext>>) -> Self {
        Self { tls, credential: ClientCredential::default() }
    }

    #[must_use]
    pub fn with_credential(self, credential: ClientCredential) -> Self {
        Self { credential: if self.tls.is_some() { credential.over_tls() } else { credential }, ..self }
    }

    /// Adds the token to the calls on a channel of this dialer.
    #[must_use]
    pub fn authorize(&self, channel: Channel, endpoint: &Endpoint) -> AuthorizedChannel {
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        if self.credential.is_withheld_from(endpoint.uri()) && !HAS_WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!("{TOKEN_WITHHELD}; set tls.ca (FEATUREGRID_TLS__CA)");
        }
        self.credential.authorize(channel, endpoint.uri())
    }

    /// Like [`Self::connect_lazy`], with the token.
    #[must_use]
    pub fn authorized_lazy(&self, endpoint: &Endpoint) -> AuthorizedChannel {
        self.authorize(self.connect_lazy(endpoint), endpoint)
    }

    /// A channel that connects on first use and reconnects after failures. Must be called within a tokio runtime.
    #[must_use]
    pub fn connect_lazy(&self, endpoint: &Endpoint) -> Channel {
        match self.tls.clone() {
            None => endpoint.connect_lazy(),
            Some(tls) => endpoint.connect_with_connector_lazy(service_fn(move |uri| connect(Arc::clone(&tls), uri))),
        }
    }

    /// Connects immediately.
    ///
    /// # Errors
    /// The node is unreachable or the TLS handshake fails.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, Error> {
        match self.tls.clone() {
            None => endpoint.connect().await,
            Some(tls) => endpoint.connect_with_connector(service_fn(move |uri| connect(Arc::clone(&tls), uri))).await,
        }
    }

    /// A routing client that connects through this dialer. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn client(&self, addresses: &[String], timeouts: ClientTimeouts) -> Result<Client, Status> {
        let dialer = self.clone();
        let channels = Box::new(move |endpoint| Ok(dialer.connect_lazy(&endpoint)));
        Client::connect_as(self.credential.clone(), channels, addresses, timeouts)
    }
}

async fn connect(tls: Arc<TlsContext>, uri: Uri) -> io::Result<TokioIo<BufReader<TlsStream<TcpStream>>>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let port = uri.port_u16().ok_or_else(|| io::Error::other("an address without a port"))?;
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;

    let connector = TlsConnector::from(tls.configs().client);
    let mut stream = BufReader::new(connector.connect(tls.name.clone(), stream).await?);
    // The client's handshake ends before the server has verified its certificate. Wait for the server's first bytes:
    // HTTP/2 settings or an alert.
    stream.fill_buf().await?;
    Ok(TokioIo::new(stream))
}
