//! The decisions of an erasure outside of shards and decoders (PROTOCOLS X).
//!
//! `keys` checks a request, `state` tells which step is due and which erasure is complete, and `pacing` when to look or
//! try again. `warnings` tells where an erasure removes more or less than a user may expect.

mod keys;
mod pacing;
mod state;
mod warnings;

pub use self::keys::{CheckedKeys, ErasureKeyError};
pub use self::pacing::{ErasureRetries, poll_pause};
pub use self::state::{ErasureMember, ErasureState, passed_by_parts};
pub use self::warnings::{lost_key_warning, shared_record_warnings};
