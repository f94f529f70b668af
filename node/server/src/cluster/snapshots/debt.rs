//! Parts that are encoded and wait for the store: how many bytes, and never more than a bound. Knows no store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::limits::SNAPSHOT_DEBT_BYTES_MAX;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Room is handed out in pieces of so many bytes: a semaphore counts in 32 bits.
const PIECE: usize = 4 << 10;

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Debt {
    room: Arc<Semaphore>,
    bytes: Arc<AtomicU64>,
}

/// Room for one part, until it is durable or given up.
#[derive(Debug)]
pub(super) struct Room {
    permit: OwnedSemaphorePermit,
    bytes: Arc<AtomicU64>,
    taken: u64,
}

impl Default for Debt {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(SNAPSHOT_DEBT_BYTES_MAX / PIECE)), bytes: Arc::default() }
    }
}

impl Debt {
    /// Waits for room for a part that will have at most so many bytes; one that may need all of it waits until no other is there.
    pub(super) async fn room_for(&self, bytes: usize) -> Option<Room> {
        let pieces = pieces(bytes).min(SNAPSHOT_DEBT_BYTES_MAX / PIECE);
        let permit = Arc::clone(&self.room).acquire_many_owned(pieces as u32).await.ok()?;
        Some(Room { permit, bytes: Arc::clone(&self.bytes), taken: 0 })
    }

    /// Bytes that wait now.
    #[must_use]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Room {
    /// The part is encoded, in so many bytes: what it does not need is free again.
    pub(super) fn fill(&mut self, bytes: usize) {
        let spare = self.permit.num_permits().saturating_sub(pieces(bytes));
        drop(self.permit.split(spare));
        self.taken += bytes as u64;
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.bytes.fetch_sub(self.taken, Ordering::Relaxed);
    }
}

fn pieces(bytes: usize) -> usize {
    bytes.div_ceil(PIECE).max(1)
}

#[cfg(test)]
mod tests {
    //! What waits never exceeds the bound, and all room comes back.
    use super::*;

    #[tokio::test]
    async fn parts_wait_for_room_and_give_it_back() {
        let debt = Debt::default();
        let mut half = debt.room_for(SNAPSHOT_DEBT_BYTES_MAX / 2).await.unwrap();
        tokio::select! {
            biased;
            _ = debt.room_for(SNAPSHOT_DEBT_BYTES_MAX + 1) => panic!("there is a half"),
            () = std::future::ready(()) => {}
        }
        half.fill(10);
        assert_eq!(debt.bytes(), 10);
        let mut most = debt.room_for(SNAPSHOT_DEBT_BYTES_MAX - PIECE).await.unwrap();
        most.fill(SNAPSHOT_DEBT_BYTES_MAX - PIECE);
        assert!(debt.bytes() <= SNAPSHOT_DEBT_BYTES_MAX as u64);
        drop((half, most));
        assert!(debt.room_for(usize::MAX).await.is_some());
        assert_eq!(debt.bytes(), 0);
    }
}
