//! Connections from here to nodes, with certificates or without. Knows no call.

use std::io;
use std::sync::Arc;

use featuregrid_protocol::client::{Client, Patience};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint, Error};
use tower::service_fn;

use super::Tls;

/// How nodes are reached; without certificates by default.
#[derive(Clone, Default)]
pub struct Dial(Option<Arc<Tls>>);

impl Dial {
    /// With these certificates, if there are any.
    #[must_use]
    pub fn new(tls: Option<Arc<Tls>>) -> Self {
        Self(tls)
    }

    /// A channel that connects with the first call, and again when it broke. To be called within a tokio runtime.
    #[must_use]
    pub fn lazily(&self, endpoint: &Endpoint) -> Channel {
        match self.0.clone() {
            None => endpoint.connect_lazy(),
            Some(tls) => endpoint.connect_with_connector_lazy(service_fn(move |uri| connect(Arc::clone(&tls), uri))),
        }
    }

    /// A channel that is connected.
    ///
    /// # Errors
    /// When nobody answers, or the two do not believe each other.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, Error> {
        match self.0.clone() {
            None => endpoint.connect().await,
            Some(tls) => endpoint.connect_with_connector(service_fn(move |uri| connect(Arc::clone(&tls), uri))).await,
        }
    }

    /// The client that knows who has what, with connections made like this. To be called within a tokio runtime.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn client(&self, addresses: &[String], patience: Patience) -> Result<Client, Status> {
        let dial = self.clone();
        Client::connect_by(Box::new(move |endpoint| Ok(dial.lazily(&endpoint))), addresses, patience)
    }
}

async fn connect(tls: Arc<Tls>, uri: Uri) -> io::Result<TokioIo<BufReader<TlsStream<TcpStream>>>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let port = uri.port_u16().ok_or_else(|| io::Error::other("an address without a port"))?;
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(tls.sides().client);
    let mut stream = BufReader::new(connector.connect(tls.name.clone(), stream).await?);
    // Our side is done before the other has looked at our certificate. Its first words are its settings, or why it refuses us.
    stream.fill_buf().await?;
    Ok(TokioIo::new(stream))
}
