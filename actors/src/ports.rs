//! The object store interface of the state machines: requests and replies. The caller, real or simulated, executes the
//! requests. Parts: [`key`] (paths), [`mod@write`] (a conditional write with a certain outcome), [`batch_get`] (many
//! reads), [`objects`] (an in-memory store) and [`MonotonicTime`].
//!
//! **The caller's contract.** Every request gets exactly one reply within [`StoreRequest::deadline`]. On timeout the
//! reply is [`PutOutcome::Unknown`], [`GetOutcome::Unavailable`], [`ListOutcome::Unavailable`] or
//! [`DeleteOutcome::Unknown`]. A store client must not retry a conditional write itself, because that would turn its
//! own success into a 412. Reads see every write that was acknowledged before they began.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

pub mod batch_get;
pub mod key;
mod monotonic;
pub mod objects;
pub mod write;

use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::limits::{PART_DEADLINE, STORE_DEADLINE};
use featuregrid_protocol::time::Span;

pub use key::{ObjectKey, ObjectPrefix};
pub use monotonic::MonotonicTime;

/// Identifies a version of an object. Two versions with equal bodies may have the same etag, so writers put a nonce in
/// the body.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectEtag(pub String);

/// Identifies a request, so that its reply reaches the right state machine and late replies are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// Random per ownership engine, so that replies to a previous engine in the same process are dropped.
    pub engine_id: u64,
    /// Identifies the state machine.
    pub machine_id: u32,
    /// The sequence number within the state machine.
    pub count: u64,
}

/// Allocates the request ids of one state machine.
#[derive(Clone, Debug)]
pub struct RequestIdAllocator {
    next: RequestId,
}

impl RequestIdAllocator {
    /// Each state machine of an engine needs a distinct `machine_id`.
    #[must_use]
    pub fn new(engine_id: u64, machine_id: u32) -> Self {
        Self { next: RequestId { engine_id, machine_id, count: 0 } }
    }

    pub fn next_id(&mut self) -> RequestId {
        let id = self.next;
        self.next.count += 1;
        id
    }
}

/// Derives nonces deterministically from a seed that the caller draws at random for each incarnation.
#[derive(Clone, Debug)]
pub struct NonceGenerator {
    state: u64,
}

impl NonceGenerator {
    /// Nonces from different seeds collide with a probability of one in 2^64.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// SplitMix64: every state yields a different number.
    pub fn next_nonce(&mut self) -> Nonce {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        Nonce(mixed ^ (mixed >> 31))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutCondition {
    /// `If-None-Match: *`: only if no object of the name exists.
    Absent,
    /// `If-Match`: only over this version. A missing object counts as another version.
    Matches(ObjectEtag),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    /// Reads one object.
    Get {
        id: RequestId,
        key: ObjectKey,
        /// The byte range, clamped to the object's length; `None` reads the whole object.
        bytes: Option<Range<u64>>,
    },
    /// Lists the names under a prefix, in ascending order of their paths.
    List { id: RequestId, prefix: ObjectPrefix },
    /// Writes one object as a whole, if the condition holds at the moment it lands.
    Put { id: RequestId, key: ObjectKey, body: Arc<[u8]>, condition: PutCondition },
    /// Deletes an object unconditionally. Use it only for objects that will never be read again.
    Delete { id: RequestId, key: ObjectKey },
}

impl StoreRequest {
    /// The deadline of a listing applies to each of its pages, because their number grows with the store.
    #[must_use]
    pub fn deadline(&self) -> Span {
        match self {
            Self::Put { key, body, .. } => key.write_deadline(body.len()),
            Self::Get { key, .. } | Self::Delete { key, .. } => key.deadline(),
            // These listings have thousands of entries, and no lease depends on them, so they get the longer deadline
            // of snapshot parts.
            Self::List {
                prefix:
                    ObjectPrefix::All
                    | ObjectPrefix::Control
                    | ObjectPrefix::Manifests
                    | ObjectPrefix::Parts
                    | ObjectPrefix::History
                    | ObjectPrefix::Imports
                    | ObjectPrefix::Health
                    | ObjectPrefix::Segments(_)
                    | ObjectPrefix::DerivedSegments(_)
                    | ObjectPrefix::Lookups
                    | ObjectPrefix::Bookmarks
                    | ObjectPrefix::SinkFiles
                    | ObjectPrefix::Path(_)
                    | ObjectPrefix::SinkDeadLetters,
                ..
            } => PART_DEADLINE,
            Self::List { .. } => STORE_DEADLINE,
        }
    }

    #[must_use]
    pub fn id(&self) -> RequestId {
        match self {
            Self::Get { id, .. } | Self::List { id, .. } | Self::Put { id, .. } | Self::Delete { id, .. } => *id,
        }
    }

    /// The reply to use when the outcome is unknown.
    #[must_use]
    pub fn unanswered(&self) -> StoreReply {
        let id = self.id();
        match self {
            Self::Get { .. } => StoreReply::Get { id, outcome: GetOutcome::Unavailable },
            Self::List { .. } => StoreReply::List { id, outcome: ListOutcome::Unavailable },
            Self::Put { .. } => StoreReply::Put { id, outcome: PutOutcome::Unknown },
            Self::Delete { .. } => StoreReply::Delete { id, outcome: DeleteOutcome::Unknown },
        }
    }
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredObject {
    pub bytes: Arc<[u8]>,
    pub etag: ObjectEtag,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GetOutcome {
    /// The newest version.
    Found(StoredObject),
    /// There is no such object.
    Absent,
    /// Nothing is known: timeout, 5xx, no connection.
    Unavailable,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    pub key: ObjectKey,
    /// The size of the object.
    pub bytes: u64,
    /// The time since the object was written, measured by the store's clock alone.
    pub age: Span,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListOutcome {
    /// All objects under the prefix, except those that [`ObjectKey::parse`] rejects.
    Objects(Vec<ListedObject>),
    Unavailable,
}

/// The four distinct outcomes of a conditional write (PROTOCOLS C2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutOutcome {
    /// The write succeeded and created this version.
    Done(ObjectEtag),
    /// 412: the condition did not hold when this request arrived (also 404 where a version was asked for).
    Lost,
    /// 409: a concurrent write is in progress. This request was not applied and may be retried unchanged.
    Retry,
    /// Timeout, 5xx or broken connection: the write may have been applied, or may still be applied later.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteOutcome {
    /// The object is not there any more, or never was.
    Done,
    /// The outcome is unknown; a retry is safe.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReply {
    Get { id: RequestId, outcome: GetOutcome },
    List { id: RequestId, outcome: ListOutcome },
    Put { id: RequestId, outcome: PutOutcome },
    Delete { id: RequestId, outcome: DeleteOutcome },
}

impl StoreReply {
    /// Whether this is the result of a read or a listing that the store has answered.
    #[must_use]
    pub fn is_completed_read(&self) -> bool {
        matches!(
            self,
            Self::Get { outcome: GetOutcome::Found(_) | GetOutcome::Absent, .. }
                | Self::List { outcome: ListOutcome::Objects(_), .. }
        )
    }

    #[must_use]
    pub fn id(&self) -> RequestId {
        match self {
            Self::Get { id, .. } | Self::List { id, .. } | Self::Put { id, .. } | Self::Delete { id, .. } => *id,
        }
    }
}
