//! Helpers that parse the typed settings of a sink. An invalid value is reported and replaced by the default, so that
//! the other settings are still checked.

use std::ops::RangeInclusive;

use crate::definition::shape::{YamlSection, duration, reject};
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedValue;
use crate::time::Span;

impl YamlSection<'_> {
    /// Parses a key whose value is one of the names in `choices`. The first choice is the default.
    pub(super) fn choice<T: Copy>(&self, key: &str, choices: &[(&str, T)], errors: &mut ErrorCollector) -> T {
        let default = choices[0].1;
        let Some(word) = self.text(key, errors) else { return default };
        if let Some((_, chosen)) = choices.iter().find(|(name, _)| *name == word.value) {
            return *chosen;
        }

        let names = choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        errors.add(word.at, format!("{}: {} is unknown; write one of {names}", self.label(key), quoted(&word.value)));
        default
    }

    pub(super) fn span(
        &self,
        key: &str,
        allowed: RangeInclusive<Span>,
        errors: &mut ErrorCollector,
    ) -> Option<LocatedValue<Span>> {
        let word = self.text(key, errors)?;
        let value = duration(&word, &self.label(key), errors)?;
        if allowed.contains(&value) {
            return Some(LocatedValue { at: word.at, value });
        }
        let (least, most) = allowed.into_inner();
        reject(errors, word.at, format!("{}: write a duration from {least} to {most}", self.label(key)))
    }

    pub(super) fn timeout(&self, default: Span, errors: &mut ErrorCollector) -> Span {
        self.span("timeout", Span::millis(1)..=Span::seconds(60), errors).map_or(default, |span| span.value)
    }

    /// Parses the required `connection`. The name must be lower case, because it is part of environment variables.
    pub(super) fn connection(&self, errors: &mut ErrorCollector) -> Option<String> {
        self.require("connection", "connection: scorer", errors)?;
        let word = self.text("connection", errors)?;
        if word.value.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
            return Some(word.value);
        }
        let advice = "write a name of lower-case letters, digits and `_`, and set connections.NAME.url on the nodes";
        reject(errors, word.at, format!("{}: this is not the name of a connection; {advice}", self.label("connection")))
    }

    /// Parses `path`. The leading slash is required: without it, a path could change the host that it is appended to.
    pub(super) fn url_path(&self, errors: &mut ErrorCollector) -> String {
        let Some(word) = self.text("path", errors) else { return String::new() };
        if !word.value.starts_with('/') || !word.value.bytes().all(|byte| byte.is_ascii_graphic()) {
            errors.add(word.at, format!("{}: write a path that begins with `/` and has no spaces", self.label("path")));
        }
        word.value
    }
}

/// The advice for keys that would put an address into the definitions.
pub(super) const NO_ADDRESS: &[(&str, &str)] = &[("url", ADDRESS_ADVICE), ("brokers", ADDRESS_ADVICE)];
const ADDRESS_ADVICE: &str =
    "does not belong in definitions; write `connection: NAME`, and set connections.NAME.url on the nodes";
