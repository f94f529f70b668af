//! The gRPC channel from a command to its node. The channel replaces gRPC's generic "transport error" with a message
//! that explains the failure.

use std::error::Error;
use std::sync::Arc;
use std::task::{Context, Poll};

use featuregrid_protocol::client::AuthorizedChannel;
use futures_util::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::Request;
use tonic::{ConnectError, Status, TimeoutExpired};

#[derive(Clone)]
pub struct NodeChannel {
    channel: AuthorizedChannel,
    address: Arc<str>,
}

impl NodeChannel {
    pub(super) fn new(channel: AuthorizedChannel, address: &str) -> Self {
        Self { channel, address: address.into() }
    }
}

impl Service<Request<Body>> for NodeChannel {
    type Response = <AuthorizedChannel as Service<Request<Body>>>::Response;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let ready = Service::<Request<Body>>::poll_ready(&mut self.channel, context);
        ready.map_err(|error| explain(&self.address, error))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let address = Arc::clone(&self.address);
        let response = self.channel.call(request);
        Box::pin(async move { response.await.map_err(|error| explain(&address, error)) })
    }
}

fn explain(address: &str, error: tonic::transport::Error) -> Status {
    let outermost: &(dyn Error + 'static) = &error;
    let causes: Vec<_> = std::iter::successors(Some(outermost), |&cause| cause.source()).collect();
    let why = causes.last().map(ToString::to_string).unwrap_or_default();
    if causes.iter().any(|cause| cause.is::<TimeoutExpired>()) {
        // Preserve the status code, by which commands recognize their own timeouts.
        return Status::from_error(Box::new(error));
    }

    let failed_to_connect = causes.iter().any(|cause| cause.is::<ConnectError>());
    Status::unavailable(match failed_to_connect {
        true => {
            format!(
                "the node at {address} no longer responds ({why}); start it again, or set --address to another node"
            )
        }
        false => format!(
            "the connection to the node at {address} was lost ({why}), so the request may or may not have taken effect; see the log of that node, and check the result at a running node before you repeat the command"
        ),
    })
}
