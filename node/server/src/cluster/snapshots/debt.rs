//! Counts and bounds the bytes of encoded parts that wait for upload.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_protocol::limits::PENDING_UPLOAD_BYTES_MAX;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes per semaphore permit, because permit counts are 32-bit.
const PIECE: usize = 4 << 10;

#[derive(Clone, Debug)]
pub(super) struct Debt {
    room: Arc<Semaphore>,
    bytes: Arc<AtomicU64>,
}

/// Capacity reserved for one part until it is committed or abandoned.
#[derive(Debug)]
pub(super) struct Room {
    permit: OwnedSemaphorePermit,
    bytes: Arc<AtomicU64>,
    taken: u64,
}

impl Default for Debt {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(PENDING_UPLOAD_BYTES_MAX / PIECE)), bytes: Arc::default() }
    }
}

impl Debt {
    /// Waits for capacity for a part of at most `bytes`. A part that may exceed the whole limit waits until no other is
    /// pending.
    pub(super) async fn room_for(&self, bytes: usize) -> Option<Room> {
        let pieces = pieces(bytes).min(PENDING_UPLOAD_BYTES_MAX / PIECE);
        let permit = Arc::clone(&self.room).acquire_many_owned(pieces as u32).await.ok()?;
        Some(Room { permit, bytes: Arc::clone(&self.bytes), taken: 0 })
    }

    #[must_use]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Room {
    /// Records the encoded size and releases the unused capacity.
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
    use super::*;

    #[tokio::test]
    async fn reservations_wait_for_capacity_and_release_it() {
        let debt = Debt::default();
        let mut half = debt.room_for(PENDING_UPLOAD_BYTES_MAX / 2).await.unwrap();
        tokio::select! {
            biased;
            _ = debt.room_for(PENDING_UPLOAD_BYTES_MAX + 1) => panic!("there is a half"),
            () = std::future::ready(()) => {}
        }
        half.fill(10);
        assert_eq!(debt.bytes(), 10);
        let mut most = debt.room_for(PENDING_UPLOAD_BYTES_MAX - PIECE).await.unwrap();
        most.fill(PENDING_UPLOAD_BYTES_MAX - PIECE);
        assert!(debt.bytes() <= PENDING_UPLOAD_BYTES_MAX as u64);
        drop((half, most));
        assert!(debt.room_for(usize::MAX).await.is_some());
        assert_eq!(debt.bytes(), 0);
    }
}
