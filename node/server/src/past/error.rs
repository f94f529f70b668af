//! Why past records cannot be read.

use featuregrid_base::log::LogError;
use featuregrid_object_store::read::StoreTimeoutError;
use thiserror::Error;

use super::DamagedObject;

/// Reading changes nothing that is stored.
#[derive(Debug, Error)]
pub enum PastError {
    /// Another attempt may succeed.
    #[error(transparent)]
    StoreUnavailable(#[from] StoreTimeoutError),
    /// Another attempt may succeed.
    #[error(transparent)]
    LogUnavailable(LogError),
    #[error(transparent)]
    Damaged(#[from] DamagedObject),
    /// The log no longer has the records, or they cannot be decoded.
    #[error("{0}")]
    Unreadable(String),
    #[error("the caller has stopped the reading")]
    Cancelled,
}

impl PastError {
    /// Files of events, imports and schemas report their errors with `anyhow`. This recovers the kind.
    pub(crate) fn of(error: anyhow::Error) -> Self {
        let unreadable = Self::Unreadable(format!("{error:#}"));
        let known = error.downcast::<Self>();
        let known = known.or_else(|error| error.downcast().map(Self::StoreUnavailable));
        known.or_else(|error| error.downcast().map(Self::Damaged)).unwrap_or(unreadable)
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
        assert!(matches!(of(anyhow!("no payload")), PastError::Unreadable(why) if why == "row 3: no payload"));
    }
}
