//! A port that is served by a task of its own until it is told to stop. Knows no protocol.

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

/// Calls on one connection that clients gave up before they were begun: with more the connection is closed. Clients with short
/// deadlines give up many at once when a machine is busy; the usual 20 would then fail all others of the connection, too.
pub(crate) const GIVEN_UP_MAX: usize = 4096;

/// A bound port that nobody serves yet.
pub struct Bound {
    pub(crate) listener: TcpListener,
    pub(crate) address: SocketAddr,
}

impl Bound {
    /// Binds.
    ///
    /// # Errors
    /// When the address is taken or not ours.
    pub async fn to(listen: &str) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        Ok(Self { address: listener.local_addr()?, listener })
    }

    /// Serves calls here: to everybody, or only to whoever shows a certificate.
    pub fn serve(self, who: &'static str, router: Router, tls: Option<&Arc<Tls>>) -> Listening {
        let Self { listener, address } = self;
        match tls {
            // Without it each reply waits for the peer's delayed acknowledgement: 40 ms.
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

/// A port that is served.
pub struct Listening {
    pub address: SocketAddr,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Listening {
    /// Serves until it is told to stop: `serve` is given what says so. `who` begins the log line if it ends by itself.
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

    /// Takes nothing new and lets what runs end, for as long as `patience`.
    pub(crate) async fn stop(self, patience: Duration) {
        let Self { stop, mut task, .. } = self;
        drop(stop);
        if tokio::time::timeout(patience, &mut task).await.is_err() {
            task.abort();
        }
    }
}

/// When a server is to stop.
pub(crate) struct Told(oneshot::Receiver<()>);

impl Told {
    /// Ends when it is.
    pub(crate) async fn stop(self) {
        let _ = self.0.await; // dropped or told: both end it
    }
}
