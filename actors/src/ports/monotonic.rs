//! A time on a node's monotonic clock. Times of different nodes are never compared, and their clock rates may differ by
//! 5 %.

use std::ops::{Add, Sub};

use featuregrid_protocol::time::Span;

/// Microseconds since an arbitrary start, which differs between processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MonotonicTime(pub i64);

impl MonotonicTime {
    /// The earliest time; as a due time it means "immediately".
    pub const MIN: Self = Self(i64::MIN);
}

impl Add<Span> for MonotonicTime {
    type Output = Self;
    fn add(self, span: Span) -> Self {
        Self(self.0.saturating_add(span.0))
    }
}

impl Sub for MonotonicTime {
    type Output = Span;
    fn sub(self, other: Self) -> Span {
        Span(self.0.saturating_sub(other.0))
    }
}
