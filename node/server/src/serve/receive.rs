//! Receives the body of a read under its ticket.

use axum::body::{Body, HttpBody as _};
use featuregrid_admission::{ReadRefusal, ReadTicket};
use futures_util::StreamExt as _;

pub(super) enum ReceiveError {
    Refused(ReadRefusal),
    TooLarge,
    /// The ticket has expired before the end of the body.
    Slow,
    Broken(axum::Error),
}

/// The body of a refused read is received too, but not stored. Otherwise, its connection could not be used again.
pub(super) async fn receive(body: Body, bytes_max: usize, ticket: &ReadTicket) -> Result<Vec<u8>, ReceiveError> {
    let all = async {
        let mut chunks = body.into_data_stream();
        let mut received = Ok(Vec::new());
        let mut length = 0;
        while !chunks.is_end_stream()
            && let Some(chunk) = chunks.next().await
        {
            let chunk = chunk.map_err(ReceiveError::Broken)?;
            length += chunk.len();
            if length > bytes_max {
                return Err(ReceiveError::TooLarge);
            }
            received = received.and_then(|mut bytes| {
                ticket.receive(chunk.len())?;
                bytes.extend_from_slice(&chunk);
                Ok(bytes)
            });
        }
        received.map_err(ReceiveError::Refused)
    };
    tokio::time::timeout_at(ticket.expires().into(), all).await.unwrap_or(Err(ReceiveError::Slow))
}
