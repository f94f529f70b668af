//! The flags of a reply to Feast, whose format has no place for them.
//!
//! A header names the flags that occur anywhere in the reply. On request, each column also lists the flags of its
//! values.

use axum::http::Uri;
use featuregrid_actors::shard::ViewAnswer;
use featuregrid_protocol::value::{EdgePrecision, ValueStatus};

/// Feast has no status for an overflow, so that counts as a flag.
const NAMES: [&str; 4] = ["rounded", "inexact_input", "partial_coverage", "overflow"];

/// A bit for each of [`NAMES`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FeastFlags(u8);

impl FeastFlags {
    /// The flags of the feature at `place` among the readings of a row.
    #[inline]
    pub(super) fn of(row: &ViewAnswer<'_>, place: usize) -> Self {
        let reading = row.readings.packed(place);
        let is_time_rounded = row.context.edge == EdgePrecision::Rounded;
        let has_overflowed = reading.status() == ValueStatus::Overflow;
        Self(reading.flags() & 0b111 | u8::from(is_time_rounded) | u8::from(has_overflowed) << 3)
    }

    pub(super) fn add(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub(super) fn names(self) -> impl Iterator<Item = &'static str> {
        (0..).zip(NAMES).filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, name)| name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlagDetail {
    Header,
    EachValue,
}

impl FlagDetail {
    /// `?flags=true` asks for the flags of each value. Python writes `True`.
    pub(super) fn of(uri: &Uri) -> Self {
        let mut parameters = uri.query().unwrap_or_default().split('&');
        let is_asked =
            parameters.any(|parameter| parameter.eq_ignore_ascii_case("flags=true") || parameter == "flags=1");
        if is_asked { Self::EachValue } else { Self::Header }
    }
}
