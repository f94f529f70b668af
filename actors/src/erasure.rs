//! The decisions of an erasure outside of shards and decoders (PROTOCOLS X).
//!
//! `keys` checks a request, `state` tells which step is due and which erasure is complete, and `pacing` when to look or
//! try again.

mod keys;
mod pacing;
mod state;

pub use self::keys::{CheckedKeys, ErasureKeyError};
pub use self::pacing::{ErasureRetries, poll_pause};
pub use self::state::{ErasureMember, ErasureState, passed_by_parts};
