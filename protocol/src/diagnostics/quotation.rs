//! Error texts that may quote sensitive input, such as keys, cells or payloads. `Display` and `Debug` hide the
//! quotation, so it cannot reach a log by mistake. A reply includes it only if a [`QuotationPolicy`] allows that.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Separates the public part of a message from its quotation. The character is invisible, because release 0.2.0 prints
/// the messages of peers verbatim.
const SEPARATOR: char = '\u{2063}';
const HIDDEN: &str = "(the rest may quote input, and needs the role `operate`)";

/// Whether the receiver of a message may see input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotationPolicy {
    /// The receiver has the role `operate`, or has supplied the input itself.
    Show,
    Hide,
}

impl QuotationPolicy {
    /// A request header that hides quotations regardless of the caller's roles. Meant for callers that forward replies.
    pub const HIDE_HEADER: &str = "featuregrid-hide-input";
}

/// A text that is derived from input, or from another system's response to input.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InputQuotation(String);

impl InputQuotation {
    /// Returns the text unconditionally. Use only for the sender of the input, and for dead letters, which contain the
    /// whole record anyway.
    #[must_use]
    pub fn reveal(self) -> String {
        self.0
    }

    #[must_use]
    pub fn text_for(self, policy: QuotationPolicy) -> Option<String> {
        (policy == QuotationPolicy::Show).then_some(self.0)
    }

    #[must_use]
    pub fn after(&self, prefix: &str) -> Self {
        Self(format!("{prefix}{}", self.0))
    }
}

impl From<String> for InputQuotation {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for InputQuotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// A public message, optionally followed by an [`InputQuotation`]. Both parts are encoded as one text.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QuotingMessage(String);

impl QuotingMessage {
    /// `quotation` follows `public` directly, so it begins with its own punctuation.
    #[must_use]
    pub fn new(public: &str, quotation: &InputQuotation) -> Self {
        Self(format!("{public}{SEPARATOR}{}", quotation.0))
    }

    /// Prefixes the message with `context` and a colon.
    #[must_use]
    pub fn context(&self, context: impl fmt::Display) -> Self {
        Self(format!("{context}: {}", self.0))
    }

    /// Appends `text`. If the message has a quotation, `text` is hidden together with it.
    #[must_use]
    pub fn followed_by(&self, text: &str) -> Self {
        Self(format!("{}{text}", self.0))
    }

    #[must_use]
    pub fn text_for(&self, policy: QuotationPolicy) -> String {
        match (self.0.split_once(SEPARATOR), policy) {
            (None, _) => self.0.clone(),
            (Some((public, quotation)), QuotationPolicy::Show) => format!("{public}{quotation}"),
            (Some((public, _)), QuotationPolicy::Hide) => format!("{public} {HIDDEN}"),
        }
    }
}

impl<T: Into<String>> From<T> for QuotingMessage {
    fn from(public: T) -> Self {
        Self(public.into())
    }
}

impl fmt::Display for QuotingMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text_for(QuotationPolicy::Hide))
    }
}

impl fmt::Debug for QuotingMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_string(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode_body, encode_body};

    #[test]
    fn only_the_policy_reveals_a_quotation_also_after_encoding() {
        let cell = InputQuotation::from(format!("ann{SEPARATOR}ann"));
        let message = QuotingMessage::new("it is refused", &cell.after(": ")).context("t.csv").followed_by("; twice");
        let message: QuotingMessage = decode_body(&encode_body(&message, "test").unwrap(), "test").unwrap();
        assert_eq!(message.text_for(QuotationPolicy::Show), format!("t.csv: it is refused: ann{SEPARATOR}ann; twice"));
        assert_eq!(message.to_string(), format!("t.csv: it is refused {HIDDEN}"));
        assert!(!format!("{message:?} {cell:?}").contains("ann"));
        assert_eq!(cell.text_for(QuotationPolicy::Hide), None);
    }

    #[test]
    fn message_without_a_quotation_is_encoded_as_its_text() {
        assert_eq!(encode_body(&QuotingMessage::from("why"), "test"), encode_body(&"why", "test"));
    }
}
