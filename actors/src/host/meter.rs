//! Counts the memory of answers while they exist, because the size of texts and lists is not known before a read.

use std::fmt::Debug;
use std::sync::Arc;

/// A growing table is charged in such steps, because the shards of a read share its meter.
const STEP_BYTES: usize = 32 << 10;

/// The memory that one read may take.
pub trait AnswerMeter: Debug + Send + Sync {
    /// Returns false, and counts nothing, if the read cannot have these bytes.
    fn charge(&self, bytes: usize) -> bool;
    fn refund(&self, bytes: usize);
}

/// The bytes of one table of answers, until it is dropped.
#[derive(Debug, Default)]
pub struct AnswerCharge {
    meter: Option<Arc<dyn AnswerMeter>>,
    bytes: usize,
}

impl AnswerCharge {
    /// Without a meter, it has no limit.
    #[must_use]
    pub fn new(meter: Option<Arc<dyn AnswerMeter>>) -> Self {
        Self { meter, bytes: 0 }
    }

    /// Like [`Self::raise_to`], which must follow when the table is complete.
    #[inline]
    pub(super) fn follow(&mut self, bytes: usize) -> bool {
        bytes < self.bytes + STEP_BYTES || self.raise_to(bytes)
    }

    /// Returns false if the table cannot have this many bytes.
    #[inline]
    #[must_use]
    pub fn raise_to(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes || self.meter.as_ref().is_none_or(|meter| meter.charge(bytes - self.bytes));
        if fits {
            self.bytes = self.bytes.max(bytes);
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
        if let Some(meter) = self.meter.as_ref().filter(|_| self.bytes > 0) {
            meter.refund(self.bytes);
        }
    }
}
