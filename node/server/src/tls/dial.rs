//! Outgoing connections to nodes, with or without TLS.

use std::io;
use std::sync::Arc;

use featuregrid_protocol::client::{Client, ClientTimeouts};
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

/// Connects to nodes; without TLS by default.
#[derive(Clone, Default)]
pub struct NodeDialer(Option<Arc<TlsContext>>);

impl NodeDialer {
    #[must_use]
    pub fn new(tls: Option<Arc<TlsContext>>) -> Self {
        Self(tls)
    }

    /// A channel that connects on first use and reconnects after failures. Must be called within a tokio runtime.
    #[must_use]
    pub fn connect_lazy(&self, endpoint: &Endpoint) -> Channel {
        match self.0.clone() {
            None => endpoint.connect_lazy(),
            Some(tls) => endpoint.connect_with_connector_lazy(service_fn(move |uri| connect(Arc::clone(&tls), uri))),
        }
    }

    /// Connects immediately.
    ///
    /// # Errors
    /// The node is unreachable or the TLS handshake fails.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, Error> {
        match self.0.clone() {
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
        Client::connect_with(Box::new(move |endpoint| Ok(dialer.connect_lazy(&endpoint))), addresses, timeouts)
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
