//! The reasons why admission control refuses a read, with their gRPC statuses and metric labels.

use featuregrid_protocol::wire::OVERLOADED_TRAILER;
use thiserror::Error;
use tonic::Status;
use tonic::metadata::MetadataValue;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ReadRefusal {
    #[error(
        "the node is overloaded: its reads in flight have reached serve.max_reads; try another node, or retry later"
    )]
    Full,
    #[error(
        "the node is overloaded: the read could not begin in time for its deadline; try another node, or retry later"
    )]
    Deadline,
    #[error(
        "the node is overloaded: other replies are using all of its reply memory; try another node, retry later, or \
         request fewer entities"
    )]
    Memory,
    #[error("the reply would take more than {} MiB, the limit of this node for one reply; {}", .bytes_max >> 20, advice(*.fitting))]
    TooLarge {
        bytes_max: usize,
        /// The number of entities that always fit into one reply, whatever their values are.
        fitting: usize,
    },
    #[error("the node has dropped the reply, because the client did not receive it in time")]
    SlowClient,
    #[error("the deadline had passed before the read could begin")]
    Expired,
}

fn advice(fitting: usize) -> String {
    if fitting == 0 {
        "request fewer features".to_owned()
    } else {
        format!("request at most {fitting} entities, which always fit in one reply")
    }
}

impl ReadRefusal {
    pub const REASONS: [&str; 6] = ["full", "deadline", "memory", "too_large", "slow_client", "expired"];

    /// The index of this refusal's metric label in [`Self::REASONS`].
    pub(crate) fn reason(self) -> usize {
        match self {
            Self::Full => 0,
            Self::Deadline => 1,
            Self::Memory => 2,
            Self::TooLarge { .. } => 3,
            Self::SlowClient => 4,
            Self::Expired => 5,
        }
    }

    /// The status of an overloaded node. Clients of all releases retry `UNAVAILABLE` on another node, and the trailer
    /// tells newer clients to stay within their retry budget.
    #[must_use]
    pub fn overloaded(message: String, reason: &'static str) -> Status {
        let mut status = Status::unavailable(message);
        status.metadata_mut().insert(OVERLOADED_TRAILER, MetadataValue::from_static(reason));
        status
    }
}

impl From<ReadRefusal> for Status {
    fn from(refusal: ReadRefusal) -> Self {
        match refusal {
            ReadRefusal::TooLarge { .. } => Self::resource_exhausted(refusal.to_string()),
            ReadRefusal::Expired => Self::deadline_exceeded(refusal.to_string()),
            _ => ReadRefusal::overloaded(refusal.to_string(), ReadRefusal::REASONS[refusal.reason()]),
        }
    }
}
