//! The body of a reply, whose memory counts until the transport has written it.
//!
//! The transport never returns what it was given. So it gets a large reply in copied chunks, and the rest can be dropped.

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
    owes_status: bool,
}

#[derive(Debug)]
enum ReplyContent {
    Small(Option<Bytes>),
    Large(Arc<LargeReply>),
}

impl ReplyBody {
    /// `unsent` belongs to the connection of the read.
    #[must_use]
    pub fn new(reply: Vec<u8>, protocol: ReplyProtocol, ticket: &ReadTicket, unsent: Arc<UnsentReplies>) -> Self {
        let left = reply.len();
        let content = match left <= SMALL_REPLY_BYTES {
            true => ReplyContent::Small(Some(unsent.chunk(ticket.finish(reply.capacity()), reply))),
            // The spare capacity of a large buffer has never been touched.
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
        let failure = (std::mem::take(&mut self.left) > 0).then(|| Status::from(ReadRefusal::SlowClient));
        if !std::mem::take(&mut self.owes_status) {
            return failure.map(Err);
        }
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert(Status::GRPC_STATUS, const { HeaderValue::from_static("0") });
        Some(failure.map_or(Ok(()), |status| status.add_header(&mut trailers)).map(|()| Frame::trailers(trailers)))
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
