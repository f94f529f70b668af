//! The setting `max_text_bytes`: the length of the longest text that a feature keeps.

use super::shape::{YamlSection, reject};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedValue;
use crate::format_level::FormatLevel;
use crate::limits::{TEXT_BYTES_DECLARED_MAX, TEXT_BYTES_MAX};
use crate::plan::{AccumulatorSet, ExactLimits};

const KEY: &str = "max_text_bytes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextLimit {
    /// The more texts a tile keeps, the shorter they must be.
    Auto,
    Bytes(u16),
}

impl TextLimit {
    pub(super) fn read(section: &YamlSection<'_>, errors: &mut ErrorCollector) -> Option<LocatedValue<Self>> {
        let word = section.text(KEY, errors)?;
        errors.require_level(FormatLevel::FIVE, word.at, quoted(KEY));
        let value = match word.value.parse::<u16>() {
            Ok(bytes) if (TEXT_BYTES_MAX..=TEXT_BYTES_DECLARED_MAX).contains(&bytes.into()) => Self::Bytes(bytes),
            _ if word.value == "auto" => Self::Auto,
            _ => {
                let advice = format!("write `auto`, or a number from {TEXT_BYTES_MAX} to {TEXT_BYTES_DECLARED_MAX}");
                let message = format!("{}: {} is not valid; {advice}", section.label(KEY), quoted(&word.value));
                return reject(errors, word.at, message);
            }
        };
        Some(LocatedValue { at: word.at, value })
    }

    /// The limit of a feature whose windows need these accumulators. `None` is the default, which keeps the feature's
    /// column id.
    pub(super) fn bytes(self, needs: impl Iterator<Item = AccumulatorSet>, limits: ExactLimits) -> Option<u16> {
        let texts_per_tile = |needs: AccumulatorSet| {
            let categories = if needs.has(AccumulatorSet::CATEGORIES) { limits.categories } else { 0 };
            needs.rows().iter().copied().fold(categories, u16::max)
        };
        // These numbers are part of stored column ids, and must not change.
        let bytes = match (self, needs.map(texts_per_tile).max().unwrap_or(0)) {
            (Self::Bytes(bytes), _) => bytes,
            (Self::Auto, 0..=1) => 2048,
            (Self::Auto, 2..=64) => 512,
            (Self::Auto, _) => return None,
        };
        (usize::from(bytes) != TEXT_BYTES_MAX).then_some(bytes)
    }
}
