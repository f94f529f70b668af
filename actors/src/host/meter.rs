//! Accounts for the memory of a read's results while they are built and held. The size of texts and lists is not known
//! in advance, so the memory is charged as the result table grows.

use std::fmt::Debug;
use std::sync::Arc;

/// A growing table is charged in steps of at least this size, because the shards of a read share one meter.
const STEP_BYTES: usize = 32 << 10;

/// The memory that one read may take.
pub trait AnswerMeter: Debug + Send + Sync {
    /// Reserves `bytes`. Returns false, and reserves nothing, if that would exceed the limit.
    fn charge(&self, bytes: usize) -> bool;
    fn refund(&self, bytes: usize);
}

/// The bytes reserved for one table of answers. Dropping the charge refunds them.
#[derive(Debug, Default)]
pub struct AnswerCharge {
    meter: Option<Arc<dyn AnswerMeter>>,
    bytes: usize,
}

impl AnswerCharge {
    /// An empty charge. Without a meter, there is no limit.
    #[must_use]
    pub fn new(meter: Option<Arc<dyn AnswerMeter>>) -> Self {
        Self { meter, bytes: 0 }
    }

    /// Like [`Self::raise_to`], but ignores growth below `STEP_BYTES`. Call `raise_to` when the table is complete.
    #[inline]
    pub(super) fn follow(&mut self, bytes: usize) -> bool {
        bytes < self.bytes + STEP_BYTES || self.raise_to(bytes)
    }

    /// Raises the charge to `bytes`. Returns false if the meter refuses.
    #[inline]
    #[must_use]
    pub fn raise_to(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes {
            return true;
        }

        let fits = match &self.meter {
            Some(meter) => meter.charge(bytes - self.bytes),
            None => true,
        };
        if fits {
            self.bytes = bytes;
        }
        fits
    }
}

impl PartialEq for AnswerCharge {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Drop for AnswerCharge {
    fn drop(&mut self) {
        if let Some(meter) = &self.meter
            && self.bytes > 0
        {
            meter.refund(self.bytes);
        }
    }
}
