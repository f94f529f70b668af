//! Parsing and formatting of operator parameters: `n`, `k`, `p` and `sigmas`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{AnomalyBaseline, Operator, SigmaThreshold};
use crate::limits::{CATEGORIES_DECLARED_MAX, CATEGORIES_MAX, LIST_ITEMS_MAX};
use crate::number::{NumericDomain, ParsedNumber};

/// A percentage strictly between 0 and 100, with four decimal places.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PercentileLevel(u32);

impl PercentileLevel {
    /// 100 percent, in fixed-point units.
    const ALL: u32 = 100 * PARTS;

    #[must_use]
    pub(crate) const fn whole(percent: u32) -> Self {
        Self(percent * (Self::ALL / 100))
    }

    /// Parses a percentage; `None` if it is out of range or has more than four decimal places.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        parts(text).filter(|parts| (1..Self::ALL).contains(parts)).map(Self)
    }

    /// The percentage that was probably meant, if this one looks like a fraction of 1, as in `p: 0.95`.
    #[must_use]
    pub(crate) fn as_fraction(self) -> Option<Self> {
        (PARTS / 2..PARTS).contains(&self.0).then(|| Self(self.0 * 100))
    }

    /// The 1-based nearest rank of the percentile among `n` sorted values.
    #[must_use]
    pub fn rank(self, n: u64) -> u64 {
        let rank = (u128::from(n) * u128::from(self.0)).div_ceil(u128::from(Self::ALL));
        // At most `n`, so the cast is lossless.
        rank as u64
    }
}

impl fmt::Display for PercentileLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        show(self.0, f)
    }
}

/// The fixed-point scale: parameters have four decimal places.
pub(super) const PARTS: u32 = 10_000;

/// Parses a number scaled by [`PARTS`]; `None` if it is invalid, negative, too precise or too large.
pub(super) fn parts(text: &str) -> Option<u32> {
    let fraction = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    match NumericDomain::Decimal(4).parse(text) {
        ParsedNumber::Unscaled(parts) if fraction <= 4 => u32::try_from(parts).ok(),
        ParsedNumber::Unscaled(_) | ParsedNumber::Bad | ParsedNumber::NotANumber => None,
    }
}

/// Formats a fixed-point number without trailing zeros.
pub(super) fn show(parts: u32, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let whole = parts / PARTS;
    let rest = parts % PARTS;
    let digits = format!("{rest:04}");
    match digits.trim_end_matches('0') {
        "" => write!(f, "{whole}"),
        digits => write!(f, "{whole}.{digits}"),
    }
}

impl Operator {
    /// The percentage of [`Operator::Median`].
    pub const HALF: PercentileLevel = PercentileLevel::whole(50);

    /// The key and the formatted value of the operator's parameter, if it has one.
    #[must_use]
    pub fn parameter(self) -> Option<(&'static str, String)> {
        match self {
            Self::FirstN(n) | Self::LastN(n) | Self::LastNDistinct(n) | Self::MinByN(n) | Self::MaxByN(n) => {
                Some(("n", n.to_string()))
            }
            Self::TopK(k) | Self::TopKShare(k) => Some(("k", k.to_string())),
            Self::Percentile(p) => Some(("p", p.to_string())),
            Self::AnomalyCount(baseline) | Self::AnomalyRate(baseline) => Some(("sigmas", baseline.sigmas.to_string())),
            _ => None,
        }
    }

    /// The YAML entries that an example definition needs besides the operator, such as `n: 3, ` or `sigmas: 2.5,
    /// baseline: 1h, `. `by` is the ranking expression for `min_by` and `max_by`.
    #[must_use]
    pub fn example_options(self, by: &str) -> String {
        let ranking = self.is_ranked().then(|| ("by", by.to_owned()));
        let baseline = self.baseline().map(|_| ("baseline", "1h".to_owned()));
        let all = self.parameter().into_iter().chain(ranking).chain(baseline);
        all.map(|(key, written)| format!("{key}: {written}, ")).collect()
    }

    /// Describes the valid parameter values, for messages.
    #[must_use]
    pub fn describe_parameter(self) -> String {
        match self {
            Self::Percentile(_) => "a number above 0 and below 100 with at most four digits after the point".to_owned(),
            Self::AnomalyCount(_) | Self::AnomalyRate(_) => {
                "a number above 0 and not above 1000 with at most four digits after the point".to_owned()
            }
            Self::TopK(_) | Self::TopKShare(_) => {
                format!("a whole number from 1 to {CATEGORIES_MAX}, or to `exact_up_to`")
            }
            _ => format!("a whole number from 1 to {LIST_ITEMS_MAX}"),
        }
    }

    /// Replaces the parameter; `None` if the value is invalid or the operator has no parameter.
    #[must_use]
    pub fn with_parameter(self, written: &str) -> Option<Self> {
        let up_to = |most: u16| written.parse().ok().filter(|n| (1..=most).contains(n));
        let list_length = || up_to(LIST_ITEMS_MAX);
        match self {
            Self::FirstN(_) => list_length().map(Self::FirstN),
            Self::LastN(_) => list_length().map(Self::LastN),
            Self::LastNDistinct(_) => list_length().map(Self::LastNDistinct),
            Self::MinByN(_) => list_length().map(Self::MinByN),
            Self::MaxByN(_) => list_length().map(Self::MaxByN),
            Self::TopK(_) => up_to(CATEGORIES_DECLARED_MAX).map(Self::TopK),
            Self::TopKShare(_) => up_to(CATEGORIES_DECLARED_MAX).map(Self::TopKShare),
            Self::Percentile(_) => PercentileLevel::read(written).map(Self::Percentile),
            Self::AnomalyCount(baseline) => {
                SigmaThreshold::read(written).map(|sigmas| Self::AnomalyCount(AnomalyBaseline { sigmas, ..baseline }))
            }
            Self::AnomalyRate(baseline) => {
                SigmaThreshold::read(written).map(|sigmas| Self::AnomalyRate(AnomalyBaseline { sigmas, ..baseline }))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentage_is_parsed_within_bounds() {
        for (text, shown) in [("95", "95"), ("99.9", "99.9"), ("0.0001", "0.0001"), ("50.00", "50"), (".5", "0.5")] {
            assert_eq!(
                PercentileLevel::read(text).map(|percent| percent.to_string()).as_deref(),
                Some(shown),
                "{text}"
            );
        }
        for text in ["0", "100", "-1", "99.99999", "x", "", "NaN"] {
            assert_eq!(PercentileLevel::read(text), None, "{text}");
        }
    }

    #[test]
    fn a_rank_covers_its_percentage() {
        let rank = |percent: &str, n| PercentileLevel::read(percent).unwrap().rank(n);
        assert_eq!([rank("50", 1), rank("50", 2), rank("50", 3), rank("50", 4)], [1, 1, 2, 2]);
        assert_eq!([rank("95", 20), rank("95", 21), rank("0.0001", 5), rank("99.9999", 5)], [19, 20, 1, 5]);
        assert_eq!(rank("99.9999", u64::MAX), u64::MAX - u64::MAX / 1_000_000);
    }

    #[test]
    fn parameters_round_trip() {
        for operator in Operator::ALL {
            if let Some((_, written)) = operator.parameter() {
                assert_eq!(operator.with_parameter(&written), Some(operator));
                assert_eq!(operator.with_parameter("0"), None);
            }
        }
        assert_eq!(Operator::LastN(3).with_parameter("1025"), None);
    }
}
