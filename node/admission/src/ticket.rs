//! Tracks the resources that one read holds while it passes through admission control.
//!
//! A read needs three kinds of permits: *slots*, which bound the reads in flight, a *turn* to execute, and *memory* for
//! its reply. The size of the reply only becomes known while the read runs. An attempt that runs out of memory
//! therefore releases what it has, waits until enough is available, and starts over.
//!
//! Reads wait in the order of their *rank*: first by class, and then by due time. The classes are `Peer` (part of a
//! read that another node has admitted), `Client`, and last `Bulk` (such as a client's read with a large reply).

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::host::AnswerMeter;
use featuregrid_protocol::limits::REPLY_VECTOR_BYTES_MAX;
use parking_lot::Mutex;

use crate::limits::{ReadClass, SMALL_REPLY_BYTES};
use crate::pool::{HeldPermits, WaiterRank};
use crate::{ReadAdmission, ReadRefusal};

/// Waiting reads are served in the order of their `due` times, which are at most this long after their arrival. So a
/// read with a long timeout cannot be overtaken forever by reads with short ones.
const OVERTAKEN_MAX: Duration = Duration::from_secs(1);
/// If the needed size is known, a retry reserves exactly that.
const RETRY_EXACT: usize = 1;
/// While answers are arriving, more may follow, so a retry reserves twice the bytes seen so far.
const RETRY_DOUBLE: usize = 2;

/// The bytes that one entity adds to a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplySize {
    /// The bytes that are known from the definitions alone.
    pub fixed: usize,
    /// An upper bound on the additional bytes of texts and lists.
    pub variable_max: usize,
    /// An upper bound on the bytes that count towards [`REPLY_VECTOR_BYTES_MAX`].
    pub list_max: usize,
}

impl ReplySize {
    /// The number of such entities whose reply has at most `bytes`, and also keeps the limit on vectors and lists.
    #[must_use]
    pub fn fitting_rows(self, bytes: usize) -> usize {
        let by_memory = bytes / (self.fixed + self.variable_max).max(1);
        by_memory.min(REPLY_VECTOR_BYTES_MAX / self.list_max.max(1))
    }
}

#[derive(Debug)]
pub struct ReadTicket {
    admission: Arc<ReadAdmission>,
    rank: WaiterRank,
    /// The latest time to begin. The rest of the timeout is reserved for the work, or for a retry on another node.
    start_by: Instant,
    expires: Instant,
    state: Mutex<TicketState>,
}

#[derive(Debug)]
struct TicketState {
    slots: HeldPermits,
    turn: Option<HeldPermits>,
    memory: HeldPermits,
    request_bytes: usize,
    /// The number of entities in the reply.
    rows: usize,
    size: ReplySize,
    /// The bytes of the shards' answers, from which the reply is built, that are currently charged through
    /// `AnswerMeter`.
    charged: usize,
    /// The bytes to reserve for the next attempt, if the current attempt has run out of memory.
    wanted: Option<usize>,
}

impl ReadAdmission {
    /// Creates the ticket of a read that arrives now. The ticket holds no permits yet.
    #[must_use]
    pub fn ticket(self: &Arc<Self>, class: ReadClass, timeout: Duration) -> Arc<ReadTicket> {
        let now = Instant::now();
        let patience = timeout * 2 / 3;
        let state = TicketState {
            slots: self.slots.none(),
            turn: None,
            memory: self.memory.none(),
            request_bytes: 0,
            rows: 0,
            size: ReplySize::default(),
            charged: 0,
            wanted: None,
        };
        Arc::new(ReadTicket {
            admission: Arc::clone(self),
            rank: WaiterRank { class, due: now + patience.min(OVERTAKEN_MAX) },
            start_by: now + patience,
            expires: now + timeout,
            state: Mutex::new(state),
        })
    }
}

impl ReadTicket {
    #[must_use]
    pub fn expires(&self) -> Instant {
        self.expires
    }

    /// Accounts for further received bytes of the request, and takes the additional slots that they need.
    ///
    /// # Errors
    /// [`ReadRefusal::Full`] if too few slots are free. The ticket then releases all its slots.
    pub fn receive(&self, bytes: usize) -> Result<(), ReadRefusal> {
        let mut state = self.state.lock();
        state.request_bytes += bytes;
        let slots = self.admission.limits.slots(self.rank.class, state.request_bytes);
        if state.slots.try_raise(self.rank, slots) {
            return Ok(());
        }
        state.slots.set(0);
        Err(self.admission.count(ReadRefusal::Full))
    }

    /// Waits for a turn and runs `attempt`. An attempt that runs out of memory is repeated when enough is available.
    ///
    /// # Errors
    /// A refusal, or another error of the attempt.
    pub async fn run<T, E: From<ReadRefusal>, F: Future<Output = Result<T, E>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        let mut wanted = None;
        loop {
            self.begin(wanted).await.map_err(|refusal| self.admission.count(refusal))?;
            let result = attempt().await;

            let mut state = self.state.lock();
            state.turn = None;
            // `hold` sets `wanted` when it refuses memory. An attempt that has failed for another reason is final.
            wanted = state.wanted.take();
            if result.is_ok() || wanted.is_none() {
                return result;
            }
            state.memory.set(0);
        }
    }

    /// Waits for the `wanted` bytes of memory, if any, and then for a turn.
    async fn begin(&self, wanted: Option<usize>) -> Result<(), ReadRefusal> {
        let ReadAdmission { limits, turns, memory, .. } = &*self.admission;
        if let Some(bytes) = wanted {
            if bytes > limits.reply_bytes {
                return Err(ReadRefusal::TooLarge { bytes_max: limits.reply_bytes, fitting: self.fitting_rows() });
            }

            let rank = self.rank_for(bytes);
            let held = memory.take(rank, limits.memory(rank.class, bytes), self.start_by).await;
            self.state.lock().memory = held.ok_or(ReadRefusal::Memory)?;
        }

        // Classes are ordered `Peer < Client < Bulk`. `Bulk` matters only for memory, so it ranks as `Client` for a
        // turn.
        let rank = WaiterRank { class: self.rank.class.min(ReadClass::Client), ..self.rank };
        let request = limits.turn(self.state.lock().request_bytes);
        let turn = turns.take(rank, request, self.start_by).await.ok_or(ReadRefusal::Deadline)?;
        if Instant::now() >= self.expires {
            return Err(ReadRefusal::Expired);
        }
        self.state.lock().turn = Some(turn);
        Ok(())
    }

    /// How many entities a client should request, after its reply has turned out too large.
    fn fitting_rows(&self) -> usize {
        let TicketState { rows, size, .. } = *self.state.lock();
        let estimate = size.fitting_rows(self.admission.limits.reply_bytes);
        // `size` ignores numbers wider than 64 bits, so the estimate may wrongly suggest that all rows fit.
        if estimate < rows { estimate } else { rows / 4 }
    }

    /// Releases the turn, because the read now waits for another node.
    pub fn end_turn(&self) {
        self.state.lock().turn = None;
    }

    /// Releases the turn before a long wait, along with the memory reserved for answers that have not arrived yet.
    pub fn suspend(&self) {
        let TicketState { turn, memory, charged, .. } = &mut *self.state.lock();
        *turn = None;
        memory.set(*charged);
    }

    /// Reserves memory for the fixed-size part of the reply, which is known before the read.
    ///
    /// # Errors
    /// Too little memory is free. The attempt must then fail, and [`Self::run`] decides whether to repeat it.
    pub fn reserve(&self, rows: usize, size: ReplySize) -> Result<(), ReadRefusal> {
        let mut state = self.state.lock();
        state.rows = rows;
        state.size = size;
        self.hold(&mut state, rows * size.fixed, RETRY_EXACT)
    }

    /// Reserves memory for the whole reply: the fixed-size part, plus `bytes` for its texts and lists.
    ///
    /// # Errors
    /// As [`Self::reserve`].
    pub fn reserve_variable(&self, bytes: usize) -> Result<(), ReadRefusal> {
        let mut state = self.state.lock();
        let whole = state.rows * state.size.fixed + bytes;
        self.hold(&mut state, whole, RETRY_EXACT)
    }

    /// Raises the held memory to `bytes`. On failure, the next attempt reserves `factor` times as much.
    fn hold(&self, state: &mut TicketState, bytes: usize, factor: usize) -> Result<(), ReadRefusal> {
        let limits = &self.admission.limits;
        let rank = self.rank_for(bytes);
        if bytes <= limits.reply_bytes {
            let is_held = state.memory.try_raise(rank, limits.memory(rank.class, bytes));
            if is_held {
                return Ok(());
            }
        }

        let next_attempt_bytes = if bytes > limits.reply_bytes {
            // Pass on the real size, so that `begin` refuses the read as too large.
            bytes
        } else {
            (factor * bytes).min(limits.reply_bytes)
        };
        state.wanted = state.wanted.max(Some(next_attempt_bytes));
        Err(ReadRefusal::Memory)
    }

    /// The rank for a memory request. A client's read is demoted to the bulk class if its reply is large.
    fn rank_for(&self, bytes: usize) -> WaiterRank {
        let is_bulk = self.rank.class == ReadClass::Client && bytes > SMALL_REPLY_BYTES;
        WaiterRank { class: if is_bulk { ReadClass::Bulk } else { self.rank.class }, ..self.rank }
    }

    /// Releases the slots, and hands over the memory for a reply of this size.
    pub(crate) fn finish(&self, bytes: usize) -> HeldPermits {
        let mut state = self.state.lock();
        state.slots.set(0);
        state.memory.set(bytes);
        state.memory.take()
    }
}

impl AnswerMeter for ReadTicket {
    fn charge(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        let charged = state.charged + bytes;
        let is_held = self.hold(&mut state, charged, RETRY_DOUBLE).is_ok();
        if is_held {
            state.charged = charged;
        }
        is_held
    }

    fn refund(&self, bytes: usize) {
        self.state.lock().charged -= bytes;
    }
}
