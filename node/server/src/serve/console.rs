//! The port of the web console, and its connections to nodes. The pages are in `featuregrid_console`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Request, Response};
use bytes::Bytes;
use featuregrid_console::{ConsoleChannel, ConsoleSettings};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::{BoxError, Service, ServiceExt as _};

use super::{PortSecurity, ServeError};
use crate::listening::{BoundPort, RunningServer};
use crate::tls::NodeDialer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The default roles on a loopback address, where a client can already run commands on the machine. On other addresses,
/// the default is only the first role.
const LOOPBACK_ROLES: [&str; 3] = ["read", "define", "operate"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsoleOptions {
    /// The setting `console.roles`. If `None`, the roles depend on the listening address.
    pub roles: Option<Vec<String>>,
    /// The setting `console.hosts`.
    pub hosts: Vec<String>,
}

pub struct ConsoleServer(RunningServer);

impl ConsoleServer {
    /// Starts the server. `node` answers all calls except those for the status of other members, to which `dial`
    /// connects.
    ///
    /// # Errors
    /// [`ServeError::Console`] if the address is in use or not local.
    pub async fn start(
        listen: &str,
        options: ConsoleOptions,
        node: ConsoleChannel,
        dial: NodeDialer,
        security: &PortSecurity,
    ) -> Result<Self, ServeError> {
        let port = BoundPort::bind(listen).await.map_err(|error| ServeError::Console(listen.to_owned(), error))?;
        let default = if port.address.ip().is_loopback() { &LOOPBACK_ROLES[..] } else { &LOOPBACK_ROLES[..1] };
        let routes = featuregrid_console::router(ConsoleSettings {
            node,
            dial: Arc::new(move |address| Self::channel_to(&dial, address)),
            roles: options.roles.unwrap_or_else(|| default.iter().map(|role| (*role).to_owned()).collect()),
            hosts: options.hosts,
        });

        let listening = security.serve_console(port, routes);
        tracing::info!(address = %listening.address, "listening for the console");
        Ok(Self(listening))
    }

    /// Creates a channel to a node. The channel connects on first use.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn channel_to(dial: &NodeDialer, address: &str) -> Result<ConsoleChannel, Status> {
        let uri = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
        let invalid = |_| Status::invalid_argument(format!("`{address}` is not an address; write HOST:PORT"));
        Ok(boxed(dial.authorized_lazy(&Endpoint::from_shared(uri).map_err(invalid)?.connect_timeout(CONNECT_TIMEOUT))))
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Stops accepting requests and waits briefly for those in flight.
    pub async fn stop(self) {
        self.0.stop(super::SHUTDOWN_TIMEOUT).await;
    }
}

pub(super) fn boxed<S, B>(service: S) -> ConsoleChannel
where
    S: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>
        + Clone
        + Send
        + Sync
        + 'static,
    B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let service = service.map_response(|response| response.map(Body::new));
    ConsoleChannel::new(service.map_err(|error: S::Error| Status::from_error(error.into())))
}
