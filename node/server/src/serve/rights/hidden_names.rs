//! Redacts the names and topics that a caller may not see from messages, in which they appear in backticks.

use std::collections::BTreeSet;

/// Replaces a name or a phrase that a caller may not see.
pub(in crate::serve) const HIDDEN: &str = "(hidden)";
/// Introduces the list of alternatives that ends some errors, as in "there is no view; available: cards, users".
const LIST_START: &str = "; available: ";

pub(in crate::serve) struct HiddenNames<'p> {
    hidden: BTreeSet<&'p str>,
    visible: BTreeSet<&'p str>,
}

impl<'p> HiddenNames<'p> {
    /// A name in both sets is visible. This happens when objects of two kinds share a name.
    pub(super) fn new(hidden: &BTreeSet<&'p str>, visible: BTreeSet<&'p str>) -> Self {
        Self { hidden: hidden - &visible, visible }
    }

    pub(super) fn contains(&self, quoted: &str) -> bool {
        names_any(quoted, &self.hidden)
    }

    pub(in crate::serve) fn occur_in(&self, message: &str) -> bool {
        message.split('`').any(|part| self.contains(part))
    }

    /// Whether the message names hidden objects, and no others.
    pub(super) fn are_all_in(&self, message: &str) -> bool {
        self.occur_in(message) && !message.split('`').any(|part| names_any(part, &self.visible))
    }

    /// Replaces the hidden names in a message. A trailing list of names without backticks is removed entirely.
    pub(in crate::serve) fn redact(&self, message: &str) -> String {
        let without_list = match message.split_once(LIST_START) {
            Some((problem, list)) if !self.hidden.is_empty() && !list.starts_with('`') => problem,
            _ => message,
        };
        let parts = without_list.split('`');
        parts.map(|part| if self.contains(part) { HIDDEN } else { part }).collect::<Vec<_>>().join("`")
    }
}

/// Whether `quoted` refers to one of `names`. The text may be a name, the start of a long one, `VIEW:FEATURE`, or a
/// command.
fn names_any(quoted: &str, names: &BTreeSet<&str>) -> bool {
    if let Some(arguments) = quoted.strip_prefix("featuregrid ").or(quoted.strip_prefix("--")) {
        // The first word is the subcommand or the option, rather than a name.
        return arguments.split_whitespace().skip(1).any(|word| names.contains(word));
    }

    let name = quoted.split(':').next().unwrap_or_default();
    match name.strip_suffix('…') {
        Some(start) => names.iter().any(|candidate| candidate.starts_with(start)),
        None => !name.is_empty() && names.contains(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_hidden_name_is_removed() {
        let names = HiddenNames::new(&["risky", "both"].into(), ["ads", "both"].into());
        for quoted in ["risky", "risky:total", "risk…", "featuregrid sinks resend risky", "--rebuild risky --allow-gap"]
        {
            assert_eq!(names.redact(&format!("`both` and `{quoted}`")), "`both` and `(hidden)`");
            assert!(names.are_all_in(&format!("see `{quoted}`")) && !names.are_all_in(&format!("`ads:n`, `{quoted}`")));
        }
        assert_eq!(names.redact("no view `x`; available: ads, risky"), "no view `x`");
        let unlimited = HiddenNames::new(&[].into(), [].into());
        assert_eq!(unlimited.redact("no view; available: risky"), "no view; available: risky");
    }
}
