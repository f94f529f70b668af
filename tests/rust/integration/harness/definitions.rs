//! The small definitions that most tests start from.

/// Payments of users in the view `spend`. The text ends with its features, so that a test can append more.
pub(crate) const SPEND: &str = include_str!("../../../data/definitions/spend.yaml");

/// [`SPEND`] with these lines in place of its features.
pub(crate) fn spend_with_features(lines: &str) -> String {
    let (head, _) = SPEND.split_once("    features:\n").expect("the view has features");
    format!("{head}    features:\n{lines}")
}
