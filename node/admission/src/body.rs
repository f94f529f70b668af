//! The body of a read's reply, which counts against the memory budget until the transport has written it.
//!
//! Data cannot be taken back from the transport. So a large reply is handed over in copied chunks, and the rest can be
//! dropped if the client is too slow.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::HeaderValue;
use tonic::Status;

use crate::limits::SMALL_REPLY_BYTES;
use crate::unsent::{LargeReply, UnsentReplies};
use crate::{ReadRefusal, ReadTicket};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyProtocol {
    /// The body ends with a status.
    Grpc,
    /// The body has a known length.
    Http,
}

#[derive(Debug)]
pub struct ReplyBody {
    content: ReplyContent,
    /// The bytes that the transport has not got yet.
    left: usize,
    /// Whether the gRPC trailers are still to be sent.
    owes_status: bool,
}

#[derive(Debug)]
enum ReplyContent {
    /// Sent in one chunk; `None` after that.
    Small(Option<Bytes>),
    Large(Arc<LargeReply>),
}

impl ReplyBody {
    /// Takes over the memory permits of the read's `ticket`. `unsent` tracks the pending replies of the read's
    /// connection.
    #[must_use]
    pub fn new(reply: Vec<u8>, protocol: ReplyProtocol, ticket: &ReadTicket, unsent: Arc<UnsentReplies>) -> Self {
        let left = reply.len();
        let content = match left <= SMALL_REPLY_BYTES {
            true => ReplyContent::Small(Some(unsent.chunk(ticket.finish(reply.capacity()), reply))),
            // Only the length is charged, because the spare capacity of a large buffer has never been touched.
            false => ReplyContent::Large(unsent.large(ticket.finish(left), reply, ticket.expires())),
        };
        Self { content, left, owes_status: protocol == ReplyProtocol::Grpc }
    }

    fn next_frame(&mut self) -> Option<Result<Frame<Bytes>, Status>> {
        let chunk = match &mut self.content {
            ReplyContent::Small(whole) => whole.take(),
            ReplyContent::Large(reply) => reply.next_chunk(),
        };
        if let Some(chunk) = chunk {
            self.left -= chunk.len();
            return Some(Ok(Frame::data(chunk)));
        }

        // If bytes are missing, the rest of the reply was dropped.
        let missing_bytes = std::mem::take(&mut self.left);
        let failure = (missing_bytes > 0).then(|| Status::from(ReadRefusal::SlowClient));
        if !self.owes_status {
            return failure.map(Err);
        }

        self.owes_status = false;
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert(Status::GRPC_STATUS, const { HeaderValue::from_static("0") });
        let written = match failure {
            Some(status) => status.add_header(&mut trailers),
            None => Ok(()),
        };
        Some(written.map(|()| Frame::trailers(trailers)))
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.get_mut().next_frame())
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0 && !self.owes_status
    }

    fn size_hint(&self) -> SizeHint {
        if self.owes_status { SizeHint::new() } else { SizeHint::with_exact(self.left as u64) }
    }
}
