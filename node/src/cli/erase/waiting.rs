//! Timeouts and progress output for the long-running gRPC calls of `featuregrid erase`.

use std::pin::pin;
use std::time::{Duration, Instant};

use featuregrid_base::error::ClassifiedError;
use tonic::{Request, Response, Status};

use crate::cli::errors::needing;
use crate::cli::progress::ProgressLine;

pub(super) fn timed<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

pub(super) async fn with_progress<T>(
    activity: &str,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ClassifiedError> {
    let began = Instant::now();
    let mut progress = ProgressLine::default();
    let mut call = pin!(call);
    loop {
        match tokio::time::timeout(Duration::from_secs(1), &mut call).await {
            Ok(reply) => return reply.map(Response::into_inner).map_err(needing("erasure")),
            Err(_) => progress.show(|| format!("{activity}: {}s", began.elapsed().as_secs())),
        }
    }
}
