//! Binds a port and runs a server on it in a separate task, with graceful shutdown.

use std::fmt::Display;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::transport::server::{Router, TcpIncoming};

use crate::tls::Tls;

/// Maximum streams per connection that the client resets before they are accepted; more close the connection. Under
/// load, clients with short deadlines cancel many calls at once, and the default of 20 would fail all their other calls
/// too.
pub(crate) const GIVEN_UP_MAX: usize = 4096;

/// A bound port that is not served yet.
pub struct Bound {
    pub(crate) listener: TcpListener,
    pub(crate) address: SocketAddr,
}

impl Bound {
    /// # Errors
    /// The address is in use or not local.
    pub async fn to(listen: &str) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        Ok(Self { address: listener.local_addr()?, listener })
    }

    /// Serves gRPC. With `tls`, clients must present a certificate.
    pub fn serve(self, who: &'static str, router: Router, tls: Option<&Arc<Tls>>) -> Listening {
        let Self { listener, address } = self;
        match tls {
            // Without `TCP_NODELAY`, each reply waits 40 ms for the peer's delayed acknowledgement.
            None => {
                let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
                Listening::start(who, address, |told| router.serve_with_incoming_shutdown(incoming, told.stop()))
            }
            Some(tls) => {
                let incoming = tls.incoming(listener);
                Listening::start(who, address, |told| router.serve_with_incoming_shutdown(incoming, told.stop()))
            }
        }
    }
}

pub struct Listening {
    pub address: SocketAddr,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Listening {
    /// Spawns `serve` with a shutdown signal. `who` names the server in the log if it fails.
    pub(crate) fn start<S, E>(who: &'static str, address: SocketAddr, serve: impl FnOnce(Told) -> S) -> Self
    where
        S: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + Send,
    {
        let (stop, told) = oneshot::channel();
        let serving = serve(Told(told));
        let task = tokio::spawn(async move {
            if let Err(error) = serving.await {
                tracing::error!(%error, "{who} ended");
            }
        });
        Self { address, stop, task }
    }

    /// Stops accepting calls and waits up to `patience` for running ones.
    pub(crate) async fn stop(self, patience: Duration) {
        let Self { stop, mut task, .. } = self;
        drop(stop);
        if tokio::time::timeout(patience, &mut task).await.is_err() {
            task.abort();
        }
    }
}

pub(crate) struct Told(oneshot::Receiver<()>);

impl Told {
    /// Resolves when shutdown is requested.
    pub(crate) async fn stop(self) {
        let _ = self.0.await; // dropping the sender also signals shutdown
    }
}
