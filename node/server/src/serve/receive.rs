//! Receives the body of a read request, within the deadline and the memory allowance of its admission ticket.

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

/// Receives the whole body. If the ticket refuses it, the rest is still read and discarded, so that the connection can
/// be reused.
pub(super) async fn receive(body: Body, bytes_max: usize, ticket: &ReadTicket) -> Result<Vec<u8>, ReceiveError> {
    let all = async {
        let mut chunks = body.into_data_stream();
        let mut received: Result<Vec<u8>, ReadRefusal> = Ok(Vec::new());
        let mut length = 0;
        while !chunks.is_end_stream()
            && let Some(chunk) = chunks.next().await
        {
            let chunk = chunk.map_err(ReceiveError::Broken)?;
            length += chunk.len();
            if length > bytes_max {
                return Err(ReceiveError::TooLarge);
            }

            if let Ok(bytes) = &mut received {
                match ticket.receive(chunk.len()) {
                    Ok(()) => bytes.extend_from_slice(&chunk),
                    Err(refusal) => received = Err(refusal),
                }
            }
        }
        received.map_err(ReceiveError::Refused)
    };
    tokio::time::timeout_at(ticket.expires().into(), all).await.unwrap_or(Err(ReceiveError::Slow))
}
