//! The sizes of the admission pools, and the reserve that each class of reads must leave for higher classes. *Slots*
//! limit the reads in flight, *turns* those that run at the same time, and *memory* the bytes of their replies.

use crate::queue::PermitRequest;

/// The default of `serve.max_reads`.
pub const MAX_READS: usize = 4096;
/// This many reads keep the shards of a core busy, and still finish within a few milliseconds.
const TURNS_PER_CORE: usize = 32;
/// A request takes a further turn for this many bytes, which are about 50 keys.
const REQUEST_BYTES_PER_TURN: usize = 512;
/// The length of a gRPC message must fit into 31 bits.
const REPLY_BYTES_MAX: usize = 1 << 30;
/// A read with a larger reply is in [`ReadClass::Bulk`].
pub(crate) const SMALL_REPLY_BYTES: usize = 256 << 10;

/// The priority of a read, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadClass {
    /// A part of a read that another node has admitted. Refusing it would waste that node's work.
    Peer,
    Client,
    /// The reply is large, or its client is behind with earlier ones. This matters only for memory.
    Bulk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionLimits {
    /// The slots that clients may use, `serve.max_reads`.
    pub(crate) reads: usize,
    pub(crate) turns: usize,
    request_bytes_per_slot: usize,
    /// The memory limit for all large replies together, and therefore also for a single one.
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

    /// The total number of slots, half of which are reserved for peers.
    pub(crate) fn all_slots(&self) -> usize {
        2 * self.reads
    }

    /// The total memory for replies: room for the largest reply, plus three reserves. The first reserve lets the
    /// largest reply fit while small replies are in flight. `Bulk` reads cannot use the second, and only `Peer` reads
    /// can use the third.
    pub(crate) fn all_bytes(&self) -> usize {
        self.reply_bytes + 3 * self.reserve()
    }

    fn reserve(&self) -> usize {
        self.reply_bytes / 8
    }

    /// The slots for a request. `leaves` is the number of permits that must stay free afterwards.
    pub(crate) fn slots(&self, class: ReadClass, request_bytes: usize) -> PermitRequest {
        let leaves = if class == ReadClass::Peer { 0 } else { self.reads };
        PermitRequest { amount: 1 + request_bytes / self.request_bytes_per_slot, leaves }
    }

    /// The turns for a request, which takes at most a quarter of all turns.
    pub(crate) fn turn(&self, request_bytes: usize) -> PermitRequest {
        PermitRequest { amount: (1 + request_bytes / REQUEST_BYTES_PER_TURN).min(self.turns.div_ceil(4)), leaves: 0 }
    }

    /// The memory for a reply. Each class leaves one reserve free per higher class: `Peer` none, `Client` one, `Bulk`
    /// two.
    pub(crate) fn memory(&self, class: ReadClass, bytes: usize) -> PermitRequest {
        PermitRequest { amount: bytes, leaves: class as usize * self.reserve() }
    }
}
