//! Feast's HTTP read API, for unmodified Feast clients (`online_store: remote`). It uses the same read path as gRPC.
//!
//! Parts: routes, the read with its limits, request parsing, the resolved names, reply encoding, flags, and errors in
//! Feast's format.

mod http;
mod error;
mod flags;
mod names;
mod read;
mod reply;
mod request;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::IntoResponse as _;
use featuregrid_access::ClientApi;

use self::error::FeastError;
use super::{HttpEvents, PortSecurity, ServeError, http_events};
use crate::listening::{BoundPort, RunningServer};
use crate::node::Node;

pub struct FeastServer {
    serving: Arc<AtomicBool>,
    listening: RunningServer,
}

impl FeastServer {
    /// Starts the server. `/health` returns 503 until [`Self::set_serving`].
    ///
    /// # Errors
    /// [`ServeError::Feast`] if the address is in use or not local.
    pub async fn start(
        node: Arc<Node>,
        listen: &str,
        events: HttpEvents,
        security: &PortSecurity,
    ) -> Result<Self, ServeError> {
        let refused = |error| ServeError::Feast(listen.to_owned(), error);
        let port = BoundPort::bind(listen).await.map_err(refused)?;

        let serving = Arc::new(AtomicBool::new(false));
        let read = read::handler(Arc::clone(&node));
        let router = http::router(Arc::clone(&read), Arc::clone(&serving));
        let router = security.guard(ClientApi::Feast, router, |refusal| FeastError::from(refusal).into_response());
        let router = router.merge(http_events::router(Arc::clone(&node), events, security));
        if events == HttpEvents::On && security.is_open(ClientApi::Feast) && !port.address.ip().is_loopback() {
            tracing::warn!(
                address = %port.address,
                "anyone who can reach this port can push events; set access.file, and do not list `feast` under `open`"
            );
        }

        let listening = security.serve_reads(ClientApi::Feast, port, router, http::READ_PATH, read, &node);
        tracing::info!(address = %listening.address, tls = security.tls(ClientApi::Feast).is_some(), "listening for Feast clients");
        Ok(Self { serving, listening })
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listening.address
    }

    /// Makes `/health` return 200, after state has been recovered.
    pub fn set_serving(&self) {
        self.serving.store(true, Ordering::Relaxed);
    }

    /// `/health` of a leaving node returns 503. Requests are still answered.
    pub fn set_leaving(&self, is_leaving: bool) {
        self.serving.store(!is_leaving, Ordering::Relaxed);
    }

    /// Stops accepting requests and waits briefly for those in flight.
    pub async fn stop(self) {
        self.listening.stop(super::SHUTDOWN_TIMEOUT).await;
    }
}

#[cfg(test)]
pub(super) mod tests;
