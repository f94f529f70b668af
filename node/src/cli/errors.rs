//! Errors that a node returns to a command, and the exit codes of their kinds.

use std::process::ExitCode;

use featuregrid_base::error::ClassifiedError;
use tonic::{Code, Status};

/// The exit code for a refused request, with `--detailed-exit-code`.
const REFUSED: u8 = 4;

/// Returns a `map_err` adapter that prefixes the error of a call with the node's address.
pub(super) fn at(address: &str) -> impl FnOnce(Status) -> ClassifiedError {
    move |status| ClassifiedError::from(status).context(address)
}

/// Returns a `map_err` adapter that explains `Unimplemented`: the node runs an earlier release without `feature`.
pub(super) fn needing(feature: &str) -> impl FnOnce(Status) -> ClassifiedError {
    move |status| {
        let error = ClassifiedError::from(status);
        match error.code() {
            Code::Unimplemented => {
                error.map_message(|_| format!("the node runs a release without {feature}; restart it with this one"))
            }
            _ => error,
        }
    }
}

/// Whether the cluster has rejected the request itself, and would reject it again. Errors about credentials or an old
/// release are not refusals, because both change while a deployment rolls out.
pub(super) fn is_refusal(error: &ClassifiedError) -> bool {
    error.is_permanent()
        && !matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented)
}

pub(super) fn exit_code(error: &anyhow::Error, is_detailed: bool) -> ExitCode {
    if is_detailed && is_refusal(&ClassifiedError::of(error)) { ExitCode::from(REFUSED) } else { ExitCode::FAILURE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detailed_exit_code_tells_whether_a_repetition_can_succeed() {
        for (code, detailed) in [
            (Code::InvalidArgument, REFUSED),
            (Code::FailedPrecondition, REFUSED),
            (Code::DataLoss, REFUSED),
            (Code::Unavailable, 1),
            (Code::DeadlineExceeded, 1),
            (Code::Internal, 1),
            (Code::Unauthenticated, 1),
        ] {
            let error = anyhow::Error::new(at("node")(Status::new(code, "why"))).context("file");
            assert_eq!(
                [exit_code(&error, false), exit_code(&error, true)],
                [1, detailed].map(ExitCode::from),
                "{code}"
            );
        }
        assert_eq!(exit_code(&anyhow::anyhow!("refused"), true), ExitCode::FAILURE);
    }
}
