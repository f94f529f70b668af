//! A share of the rows of a table, as in `max_missing` and `max_rejected`.

use std::fmt;

const WHOLE: u32 = 1_000_000_000;

/// A fraction between 0 and 1, in billionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowShare(u32);

impl RowShare {
    pub const HALF: Self = Self(WHOLE / 2);

    /// Reads `0.1` or `10%`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let share = match text.strip_suffix('%') {
            Some(percent) => percent.trim_end().parse::<f64>().ok()? / 100.0,
            None => text.parse().ok()?,
        };
        (0.0..=1.0).contains(&share).then(|| Self((share * f64::from(WHOLE)).round() as u32))
    }

    /// Whether `rows` is at most this share of the total `of`.
    #[must_use]
    pub fn allows(self, rows: u64, of: u64) -> bool {
        u128::from(rows) * u128::from(WHOLE) <= u128::from(of) * u128::from(self.0)
    }
}

impl fmt::Display for RowShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f64::from(self.0) / f64::from(WHOLE)).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_allows_its_own_size_and_no_more() {
        for text in ["0.3", "30%", "30 %"] {
            let share = RowShare::parse(text).unwrap();
            assert!(share.allows(3, 10) && share.allows(0, 0) && !share.allows(301, 1000));
            assert_eq!(share.to_string(), "0.3");
        }
        assert_eq!(["30", "-0.1", "NaN", "half", ""].map(RowShare::parse), [None; 5]);
    }
}
