//! The logic that coordinates an erasure, which removes the data of some keys from everything that a cluster stores
//! (`docs/internals/protocols.md`, section X). Shards and decoders do their part elsewhere.
//!
//! - `keys` validates a request.
//! - `state` determines which step is due and which erasures are complete.
//! - `pacing` decides when to poll or retry.
//! - `warnings` reports where an erasure removes more or less than a user may expect.

mod keys;
mod pacing;
mod state;
mod warnings;

pub use self::keys::{CheckedKeys, ErasureKeyError};
pub use self::pacing::{ErasureRetries, poll_pause};
pub use self::state::{ErasureMember, ErasureState, passed_by_parts};
pub use self::warnings::{
    before_image_warnings, copy_warnings, delayed_event_warnings, earlier_erasure_warning, lost_key_warning,
    shared_record_warnings,
};
