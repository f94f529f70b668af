//! Delays between attempts, and the retry of log requests without which a node cannot start.

use std::time::Duration;

use super::LogError;
use crate::obstacles::{ObstacleCause, ObstacleReporter};

const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(5);

/// Delays that double from 0.1 s to 5 s.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetryBackoff(Duration);

impl RetryBackoff {
    pub fn next_delay(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(DELAY_MIN, DELAY_MAX);
        self.0
    }

    pub fn reset(&mut self) {
        *self = Self::default();
    }
}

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
        let mut backoff = RetryBackoff::default();
        loop {
            match request() {
                Err(error) if self == Self::Wait => error.report(&obstacle),
                result => {
                    obstacle.clear();
                    return result;
                }
            }
            std::thread::park_timeout(backoff.next_delay());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_five_seconds() {
        let mut backoff = RetryBackoff::default();
        assert_eq!([(); 8].map(|()| backoff.next_delay().as_millis()), [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), DELAY_MIN);
    }
}
