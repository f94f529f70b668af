//! Why past records cannot be read.

use featuregrid_base::error::{ClassifiedError, StoreTimeoutError};
use featuregrid_base::log::LogError;
use thiserror::Error;

use featuregrid_files::stored::DamagedObject;

/// A failure to read past records. A failed read leaves all stored data unchanged.
#[derive(Debug, Error)]
pub enum PastError {
    /// A transient failure of the object store.
    #[error(transparent)]
    StoreUnavailable(#[from] StoreTimeoutError),
    /// A transient failure of the event log.
    #[error(transparent)]
    LogUnavailable(LogError),
    #[error(transparent)]
    Damaged(#[from] DamagedObject),
    /// The log no longer has the records.
    #[error("{0}")]
    Unreadable(String),
    /// Any other failure, such as a record that cannot be decoded, or a panic.
    #[error(transparent)]
    Other(#[from] ClassifiedError),
    #[error("the caller stopped reading")]
    Cancelled,
}

impl PastError {
    /// Recovers the variant from an `anyhow` error, which the readers of event files, imports and schemas return.
    pub fn of(error: anyhow::Error) -> Self {
        let other = Self::Other(ClassifiedError::of(&error));
        let known = error.downcast::<Self>();
        let known = known.or_else(|error| error.downcast().map(Self::StoreUnavailable));
        known.or_else(|error| error.downcast().map(Self::Damaged)).unwrap_or(other)
    }
}

impl From<PastError> for ClassifiedError {
    fn from(error: PastError) -> Self {
        match error {
            PastError::StoreUnavailable(_) | PastError::LogUnavailable(_) | PastError::Cancelled => {
                Self::unavailable(error)
            }
            PastError::Damaged(_) | PastError::Unreadable(_) => Self::damaged(error),
            PastError::Other(error) => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn kind_survives_added_context() {
        let of = |error: anyhow::Error| PastError::of(error.context("row 3"));
        let gone = DamagedObject { store: "s".into(), object: "o".into(), problem: "is gone".into(), remedy: "r" };
        assert!(matches!(of(gone.clone().into()), PastError::Damaged(found) if found == gone));
        assert!(matches!(of(PastError::Cancelled.into()), PastError::Cancelled));
        assert_eq!(ClassifiedError::from(of(anyhow!("no payload"))), ClassifiedError::internal("row 3: no payload"));
    }
}
