//! The retry of log requests without which a node cannot start.

use super::LogError;
use crate::obstacles::{ObstacleCause, ObstacleReporter};
use crate::retry::RetryPolicy;

/// What a start does when the log fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutagePolicy {
    /// For a command whose user waits for the result.
    Fail,
    /// For a server: retry for ever, and list an obstacle meanwhile.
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
