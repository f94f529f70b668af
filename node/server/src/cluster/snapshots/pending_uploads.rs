//! Counts and bounds the bytes of encoded snapshot parts that wait for upload.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::machine::pending_upload_bytes_max;

/// Bytes per semaphore permit, because permit counts are 32-bit.
const PERMIT_BYTES: usize = 4 << 10;

#[derive(Clone, Debug)]
pub(super) struct PendingUploads {
    capacity: Arc<Semaphore>,
    bytes: Arc<AtomicU64>,
}

/// Capacity reserved for one part until it is committed or abandoned.
#[derive(Debug)]
pub(super) struct UploadReservation {
    permit: OwnedSemaphorePermit,
    bytes: Arc<AtomicU64>,
    /// The amount that this reservation has added to the shared counter `bytes`.
    taken: u64,
}

impl Default for PendingUploads {
    fn default() -> Self {
        Self { capacity: Arc::new(Semaphore::new(pending_upload_bytes_max() / PERMIT_BYTES)), bytes: Arc::default() }
    }
}

impl PendingUploads {
    /// Waits for capacity for a part of at most `bytes`. A part that may exceed the whole limit waits until no other is
    /// pending.
    pub(super) async fn reserve(&self, bytes: usize) -> Option<UploadReservation> {
        let permits = permits(bytes).min(pending_upload_bytes_max() / PERMIT_BYTES);
        let permit = Arc::clone(&self.capacity).acquire_many_owned(permits as u32).await.ok()?;
        Some(UploadReservation { permit, bytes: Arc::clone(&self.bytes), taken: 0 })
    }

    #[must_use]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl UploadReservation {
    /// Records the encoded size and releases the unused capacity.
    pub(super) fn fill(&mut self, bytes: usize) {
        let spare = self.permit.num_permits().saturating_sub(permits(bytes));
        drop(self.permit.split(spare));
        self.taken += bytes as u64;
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for UploadReservation {
    fn drop(&mut self) {
        self.bytes.fetch_sub(self.taken, Ordering::Relaxed);
    }
}

fn permits(bytes: usize) -> usize {
    bytes.div_ceil(PERMIT_BYTES).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reservations_wait_for_capacity_and_release_it() {
        let pending = PendingUploads::default();
        let mut half = pending.reserve(pending_upload_bytes_max() / 2).await.unwrap();
        tokio::select! {
            biased;
            _ = pending.reserve(pending_upload_bytes_max() + 1) => panic!("there is a half"),
            () = std::future::ready(()) => {}
        }
        half.fill(10);
        assert_eq!(pending.bytes(), 10);
        let mut most = pending.reserve(pending_upload_bytes_max() - PERMIT_BYTES).await.unwrap();
        most.fill(pending_upload_bytes_max() - PERMIT_BYTES);
        assert!(pending.bytes() <= pending_upload_bytes_max() as u64);
        drop((half, most));
        assert!(pending.reserve(usize::MAX).await.is_some());
        assert_eq!(pending.bytes(), 0);
    }
}
