//! Connections from others, as soon as both sides believe each other. Whoever is refused is told why, and so is our log.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;

use super::{Tls, complaint};

/// Connections that have not shown yet who they are: more wait in the system's queue.
const UNKNOWN_MAX: usize = 256;
/// Who has not shown it after so long is not listened to.
const PATIENCE: Duration = Duration::from_secs(10);
/// Who was refused may read for so long why.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// A system without a free descriptor is asked again after so long.
const AGAIN: Duration = Duration::from_millis(100);

impl Tls {
    /// Who connects to a port, until the stream is dropped. To be called within a tokio runtime.
    pub(crate) fn incoming(self: &Arc<Self>, port: TcpListener) -> ReceiverStream<io::Result<TlsStream<TcpStream>>> {
        let (known, stream) = mpsc::channel(UNKNOWN_MAX);
        tokio::spawn(listen(Arc::clone(self), port, known));
        ReceiverStream::new(stream)
    }
}

type Known = mpsc::Sender<io::Result<TlsStream<TcpStream>>>;

async fn listen(tls: Arc<Tls>, port: TcpListener, known: Known) {
    let unknown = Arc::new(Semaphore::new(UNKNOWN_MAX));
    loop {
        let connected = async {
            let permit = Arc::clone(&unknown).acquire_owned().await;
            (permit, port.accept().await)
        };
        let (permit, connected) = tokio::select! {
            connected = connected => connected,
            () = known.closed() => return,
        };
        let Ok((stream, from)) = connected else {
            tokio::time::sleep(AGAIN).await;
            continue;
        };
        let (tls, known) = (Arc::clone(&tls), known.clone());
        tokio::spawn(async move {
            if let Ok(Some(stream)) = tokio::time::timeout(PATIENCE, greet(&tls, stream, from)).await {
                // Nobody takes it when the server has ended.
                let _ = known.send(Ok(stream)).await;
            }
            drop(permit);
        });
    }
}

async fn greet(tls: &Tls, stream: TcpStream, from: SocketAddr) -> Option<TlsStream<TcpStream>> {
    // Without it each reply waits for the peer's delayed acknowledgement: 40 ms.
    let _ = stream.set_nodelay(true);
    let acceptor = TlsAcceptor::from(tls.sides().server?);
    match acceptor.accept(stream).into_fallible().await {
        Ok(stream) => Some(stream),
        Err((error, mut stream)) => {
            let why = complaint(&error).unwrap_or_else(|| error.to_string());
            tracing::warn!(%from, why, "a connection was refused");
            // A connection that is closed with something unread in it takes our last words with it.
            let _ = stream.shutdown().await;
            let mut rest = [0; 1024];
            let reading = async { while stream.read(&mut rest).await.is_ok_and(|read| read > 0) {} };
            let _ = tokio::time::timeout(LAST_WORDS, reading).await;
            None
        }
    }
}
