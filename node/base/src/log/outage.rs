//! Retries the log requests without which a node cannot start.

use super::LogError;
use crate::obstacles::{ObstacleCause, ObstacleReporter};
use crate::retry::RetryPolicy;

/// How to react when a log request fails during startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutagePolicy {
    /// Return the error. Used by commands, whose user waits for the result.
    Fail,
    /// Retry forever, and report an obstacle meanwhile. Used by the server.
    Wait,
}

impl OutagePolicy {
    /// Runs a blocking request.
    pub fn request<T>(self, mut request: impl FnMut() -> Result<T, LogError>) -> Result<T, LogError> {
        let obstacle = ObstacleReporter::new(ObstacleCause::Log);
        let mut backoff = RetryPolicy::OUTAGE.backoff();
        loop {
            match request() {
                Err(error) if self == Self::Wait => error.report(&obstacle),
                result => {
                    obstacle.clear();
                    return result;
                }
            }
            backoff.pause_thread();
        }
    }

    /// Like [`Self::request`], on another thread, so that the caller can still handle signals.
    pub async fn spawn_request<T: Send + 'static>(
        self,
        request: impl FnMut() -> Result<T, LogError> + Send + 'static,
    ) -> Result<T, LogError> {
        tokio::task::spawn_blocking(move || self.request(request)).await.map_err(|error| LogError::Unavailable {
            what: "a request to the log".to_owned(),
            why: error.to_string(),
            help: "report this as a bug",
        })?
    }
}
