//! Parameters of the anomaly operators: the baseline window and the threshold.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{AccumulatorSet, parameter};
use crate::plan::Window;
use crate::time::Span;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnomalyBaseline {
    /// The window that supplies mean and standard deviation; shifted like the feature's own window.
    pub window: Window,
    /// A number that lies further from the mean is an anomaly.
    pub sigmas: SigmaThreshold,
}

impl AnomalyBaseline {
    /// The accumulators that the baseline needs.
    #[must_use]
    pub fn accumulators(self) -> AccumulatorSet {
        match self.window {
            Window::Decay(_) => AccumulatorSet::WEIGHTED_MOMENTS,
            Window::LastN { n, .. } => AccumulatorSet::last_rows(n),
            _ => AccumulatorSet::MOMENTS,
        }
    }

    /// One hour and 2.5 standard deviations.
    pub(super) const EXAMPLE: Self = Self {
        window: Window::Rolling { span: Span::seconds(3600), hop: Span::seconds(60) },
        sigmas: SigmaThreshold(25_000),
    };
}

/// A number of standard deviations in (0, 1000], with four decimal places.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SigmaThreshold(u32);

impl SigmaThreshold {
    /// The fixed-point representation of 1.
    pub const ONE: u32 = parameter::PARTS;
    const MAX: u32 = 1000 * Self::ONE;

    /// Parses a threshold; `None` if it is invalid or out of range.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        parameter::parts(text).filter(|parts| (1..=Self::MAX).contains(parts)).map(Self)
    }

    /// The fixed-point value, scaled by [`SigmaThreshold::ONE`].
    #[must_use]
    pub fn parts(self) -> u32 {
        self.0
    }
}

impl fmt::Display for SigmaThreshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        parameter::show(self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sigmas_are_parsed_within_bounds() {
        for (text, shown) in [("3", "3"), ("2.5", "2.5"), ("0.0001", "0.0001"), ("1000", "1000"), ("2.50", "2.5")] {
            assert_eq!(SigmaThreshold::read(text).map(|sigmas| sigmas.to_string()).as_deref(), Some(shown), "{text}");
        }
        for text in ["0", "-1", "1000.0001", "2.00001", "x", "", "NaN"] {
            assert_eq!(SigmaThreshold::read(text), None, "{text}");
        }
    }
}
