//! Classifies failed S3 calls: the possible outcome of a conditional write, and whether a retry can help.

use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use featuregrid_actors::ports::{PutCondition, PutOutcome};
use thiserror::Error;
use tokio::time::error::Elapsed;

/// A call that did not succeed. Displayed as `404 NoSuchKey: message`, without the status or the code if it is missing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}{}{message}", .status.map(|status| format!("{status} ")).unwrap_or_default(), if .code.is_empty() { String::new() } else { format!("{}: ", .code) })]
pub(crate) struct S3Failure {
    /// Whether the request may have reached the server.
    pub(super) was_sent: bool,
    /// The HTTP status, if there was a response.
    pub(super) status: Option<u16>,
    /// The S3 error code, for example `NoSuchKey`; may be empty.
    pub(super) code: String,
    pub(super) message: String,
}

impl<E> From<SdkError<E, HttpResponse>> for S3Failure
where
    E: ProvideErrorMetadata + std::error::Error + Send + Sync + 'static,
{
    fn from(error: SdkError<E, HttpResponse>) -> Self {
        let was_sent = !matches!(error, SdkError::ConstructionFailure(_));
        let status = error.raw_response().map(|raw| raw.status().as_u16());
        let code = error.code().unwrap_or_default().to_owned();
        let message = error.message().map_or_else(|| causes(&error), str::to_owned);
        Self { was_sent, status, code, message }
    }
}

impl From<Elapsed> for S3Failure {
    fn from(_: Elapsed) -> Self {
        Self::transient("no answer in time")
    }
}

/// An error and its causes in one line. The SDK's own message is often just "dispatch failure".
pub(super) fn causes(error: &dyn std::error::Error) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !line.contains(&more) {
            line = format!("{line}: {more}");
        }
        cause = error.source();
    }
    line
}

impl S3Failure {
    /// A missing or unusable response, for example a truncated body.
    pub(super) fn transient(message: impl Into<String>) -> Self {
        Self { was_sent: true, status: None, code: String::new(), message: message.into() }
    }

    /// A failure that a retry cannot fix, such as an object that is too large.
    pub(super) fn permanent(message: impl Into<String>) -> Self {
        // The status is a placeholder, because a failure without one would be classified as transient.
        Self { was_sent: true, status: Some(200), code: "TooLarge".to_owned(), message: message.into() }
    }

    /// Whether the same call may succeed a moment later.
    pub(crate) fn is_transient(&self) -> bool {
        let known = ["RequestTimeout", "SlowDown", "ServiceUnavailable", "InternalError", "OperationAborted"];
        known.contains(&self.code.as_str()) || self.code.starts_with("Throttl") || self.is_busy()
    }

    /// Whether the store rejected the request because of a rate limit, so it had no effect. Any other 503 may come from
    /// a proxy after the write has succeeded.
    pub(super) fn is_throttled(&self) -> bool {
        self.status == Some(429) || self.code == "SlowDown"
    }

    /// Whether the server did not respond, or responded with the status of a temporary problem.
    fn is_busy(&self) -> bool {
        let Some(status) = self.status else { return true };
        // 501 is an unsupported operation, which is permanent.
        let is_server_error = status >= 500 && status != 501;
        // A timeout, a concurrent request and a rate limit.
        matches!(status, 408 | 409 | 429) || is_server_error
    }

    /// Whether the object does not exist, as opposed to its bucket or upload.
    pub(super) fn is_absent(&self) -> bool {
        self.status == Some(404) && !matches!(self.code.as_str(), "NoSuchBucket" | "NoSuchUpload")
    }

    /// Whether the requested range starts after the end of the object.
    pub(super) fn is_beyond_the_end(&self) -> bool {
        self.status == Some(416) || self.code == "InvalidRange"
    }

    /// The outcome of a conditional write that failed this way. Completing an upload can fail with status 200 and only
    /// an error code.
    ///
    /// `Retry` means that the write had no effect and may be sent again, and `Lost` that its condition did not hold.
    pub(super) fn write_outcome(&self, condition: &PutCondition) -> PutOutcome {
        if !self.was_sent || self.is_throttled() {
            return PutOutcome::Retry;
        }

        match (self.status, self.code.as_str()) {
            (Some(412), _) | (Some(200..300), "PreconditionFailed") => PutOutcome::Lost,
            // The condition requires a version, but the object does not exist.
            (Some(404), _) if self.is_absent() && matches!(condition, PutCondition::Matches(_)) => PutOutcome::Lost,
            (Some(409), _) | (Some(200..300), "ConditionalRequestConflict") => PutOutcome::Retry,
            _ => PutOutcome::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::ObjectEtag;

    use super::*;

    fn failure(status: u16, code: &str) -> S3Failure {
        S3Failure { was_sent: true, status: Some(status), code: code.to_owned(), message: String::new() }
    }

    #[test]
    fn write_is_lost_only_on_a_failed_precondition() {
        let matches = PutCondition::Matches(ObjectEtag("a".to_owned()));
        let cases = [
            (failure(412, "PreconditionFailed"), PutOutcome::Lost, PutOutcome::Lost),
            (failure(200, "PreconditionFailed"), PutOutcome::Lost, PutOutcome::Lost),
            (failure(404, "NoSuchKey"), PutOutcome::Unknown, PutOutcome::Lost),
            (failure(404, "NoSuchBucket"), PutOutcome::Unknown, PutOutcome::Unknown),
            (failure(404, "NoSuchUpload"), PutOutcome::Unknown, PutOutcome::Unknown),
            (failure(409, "ConditionalRequestConflict"), PutOutcome::Retry, PutOutcome::Retry),
            (failure(200, "InternalError"), PutOutcome::Unknown, PutOutcome::Unknown),
            (failure(500, "InternalError"), PutOutcome::Unknown, PutOutcome::Unknown),
            (failure(429, ""), PutOutcome::Retry, PutOutcome::Retry),
            (failure(503, "SlowDown"), PutOutcome::Retry, PutOutcome::Retry),
            (failure(503, ""), PutOutcome::Unknown, PutOutcome::Unknown),
            (failure(403, "AccessDenied"), PutOutcome::Unknown, PutOutcome::Unknown),
            (S3Failure::transient("broken pipe"), PutOutcome::Unknown, PutOutcome::Unknown),
            (S3Failure { was_sent: false, ..S3Failure::transient("no clock") }, PutOutcome::Retry, PutOutcome::Retry),
        ];
        for (failure, absent, over) in cases {
            assert_eq!(failure.write_outcome(&PutCondition::Absent), absent, "{failure}");
            assert_eq!(failure.write_outcome(&matches), over, "{failure}");
        }
    }

    #[test]
    fn permanent_failures_are_not_retried() {
        assert!(
            [
                failure(500, ""),
                failure(503, "SlowDown"),
                failure(409, "Other"),
                failure(429, ""),
                S3Failure::transient("x")
            ]
            .iter()
            .all(S3Failure::is_transient)
        );
        assert!(
            ![
                failure(403, "AccessDenied"),
                failure(404, "NoSuchBucket"),
                failure(501, "NotImplemented"),
                S3Failure::permanent("x")
            ]
            .iter()
            .any(S3Failure::is_transient)
        );
    }
}
