//! The sizes of the pools, and what each class of reads must leave in them for the classes before it.

use crate::queue::PermitRequest;

/// The default of `serve.max_reads`.
pub const MAX_READS: usize = 4096;
/// They keep the shards of a core busy, and are done within a few milliseconds.
const TURNS_PER_CORE: usize = 32;
/// A request takes a further turn for this many bytes, which are about 50 keys.
const REQUEST_BYTES_PER_TURN: usize = 512;
/// The length of a gRPC message must fit into 31 bits.
const REPLY_BYTES_MAX: usize = 1 << 30;
/// A read with a larger reply is in [`ReadClass::Bulk`].
pub(crate) const SMALL_REPLY_BYTES: usize = 256 << 10;

/// In order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadClass {
    /// Another node has admitted the read, and its work would be lost with this part.
    Peer,
    Client,
    /// The reply is large, or its client is behind with earlier ones. This matters only for memory.
    Bulk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionLimits {
    pub(crate) reads: usize,
    pub(crate) turns: usize,
    request_bytes_per_slot: usize,
    /// Of all large replies together, and so of one.
    pub(crate) reply_bytes: usize,
}

impl AdmissionLimits {
    /// Requests get an eighth of the `memory` limit, and large replies a quarter.
    #[must_use]
    pub fn new(max_reads: usize, cores: usize, memory: usize) -> Self {
        Self {
            reads: max_reads,
            turns: max_reads.min(cores * TURNS_PER_CORE),
            request_bytes_per_slot: (memory / 8).div_ceil(max_reads),
            reply_bytes: REPLY_BYTES_MAX.min(memory / 4),
        }
    }

    /// The second half is only for peers.
    pub(crate) fn all_slots(&self) -> usize {
        2 * self.reads
    }

    /// Beside the largest reply, there are three reserves: for the small ones in flight, for further ones, and for peers.
    pub(crate) fn all_bytes(&self) -> usize {
        self.reply_bytes + 3 * self.reserve()
    }

    fn reserve(&self) -> usize {
        self.reply_bytes / 8
    }

    pub(crate) fn slots(&self, class: ReadClass, request_bytes: usize) -> PermitRequest {
        let leaves = if class == ReadClass::Peer { 0 } else { self.reads };
        PermitRequest { amount: 1 + request_bytes / self.request_bytes_per_slot, leaves }
    }

    pub(crate) fn turn(&self, request_bytes: usize) -> PermitRequest {
        PermitRequest { amount: (1 + request_bytes / REQUEST_BYTES_PER_TURN).min(self.turns.div_ceil(4)), leaves: 0 }
    }

    pub(crate) fn memory(&self, class: ReadClass, bytes: usize) -> PermitRequest {
        PermitRequest { amount: bytes, leaves: class as usize * self.reserve() }
    }
}
