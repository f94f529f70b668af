//! Features as their author wrote them, for people to read. A plan has only their compiled form. The health
//! profiles identify a feature by a hash of these texts, so even a cosmetic change starts new profiles.
//!
//! A result is one named output of a feature: `spend` with `windows: [5m, 1h]` has the results `spend_5m` and
//! `spend_1h`.

use super::shape::without_metadata;
use crate::plan::Operator;
use crate::yaml::{YamlFile, YamlNode, YamlValue};

/// The YAML tree of definitions that are known to compile.
#[derive(Debug)]
pub struct WrittenDefinitions(Option<YamlNode>);

impl WrittenDefinitions {
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self(YamlFile::parse(text.trim_start_matches('\u{feff}')).documents.into_iter().next())
    }

    /// The definition of a result on one line, such as `sum: amount, window: 1h`. Empty if there is no such result.
    #[must_use]
    pub fn result(&self, view: &str, result: &str) -> String {
        let sections = ["features", "derived", "fields"].map(|section| self.view(view)?.member(section));
        // A result is named `FEATURE`, or `FEATURE_WINDOW` if the feature has `windows`, so several features can match.
        let features = sections.into_iter().flatten().flat_map(YamlNode::members);
        let candidates = features.filter_map(|(name, node)| FeatureMatch::new(result, name, node));

        // Prefer an exact match, and then the longest feature name.
        let best = candidates.max_by_key(|candidate| (candidate.is_exact(), candidate.name.len()));
        best.map_or_else(String::new, |best| best.definition())
    }

    /// The settings of a view that apply to all its results, on one line.
    #[must_use]
    pub fn scope(&self, view: &str) -> String {
        let parts = ["entity", "source", "where", "joins"].map(|key| Some(inline(self.view(view)?.member(key)?)));
        parts.map(Option::unwrap_or_default).join("; ")
    }

    fn view(&self, name: &str) -> Option<&YamlNode> {
        let sections = ["feature_views", "tables", "joined_views"];
        sections.into_iter().find_map(|section| self.0.as_ref()?.member(section)?.member(name))
    }
}

/// A feature that a result may belong to, judging by the result's name.
struct FeatureMatch<'a> {
    name: &'a str,
    node: &'a YamlNode,
    /// The window suffix of the result's name, such as `5m`; empty if there is none.
    window: &'a str,
    /// Whether the suffix appears literally in the feature's `windows`, as `5m` does but `tumbling_5m` does not.
    is_listed: bool,
}

impl<'a> FeatureMatch<'a> {
    /// Returns `None` if the feature `name`, which `node` defines, cannot have this result.
    fn new(result: &'a str, name: &'a str, node: &'a YamlNode) -> Option<Self> {
        let stem = without_field(result, node)?;
        let window = if name == stem { "" } else { stem.strip_prefix(name)?.strip_prefix('_')? };

        // A result has a window suffix exactly if its feature has `windows`.
        let windows = node.member("windows");
        if window.is_empty() != windows.is_none() {
            return None;
        }

        let is_listed = windows.is_some_and(|windows| windows.items().iter().any(|entry| inline(entry) == window));
        Some(Self { name, node, window, is_listed })
    }

    fn is_exact(&self) -> bool {
        self.is_listed || self.window.is_empty()
    }

    fn definition(&self) -> String {
        let Self { node, window, is_listed, .. } = *self;
        if !matches!(node.value, YamlValue::Map(_)) {
            return inline(node);
        }

        let members: Vec<_> = without_metadata(node).collect();
        let has_metadata = node.entries().len() > members.len();
        // Metadata forces the long form `{ expr: a + b }`. Show just `a + b`, so that the definition looks unchanged.
        if has_metadata && let [("expr" | "path", short)] = members[..] {
            return inline(short);
        }

        let entry = |(key, value)| match key {
            "windows" if is_listed => format!("window: {window}"),
            _ => format!("{key}: {}", inline(value)),
        };
        members.into_iter().map(entry).collect::<Vec<_>>().join(", ")
    }
}

/// Strips the longest suffix `_FIELD` from a result name if the operator of `feature` has a list of fields, as in
/// `last_n: [item, price]`. Returns `None` if none of those fields matches.
fn without_field<'r>(result: &'r str, feature: &YamlNode) -> Option<&'r str> {
    let argument = Operator::ALL.into_iter().find_map(|operator| feature.member(operator.name()));
    let Some(YamlValue::List(fields)) = argument.map(|node| &node.value) else { return Some(result) };
    fields
        .iter()
        .filter_map(|field| result.strip_suffix(&inline(field))?.strip_suffix('_'))
        .min_by_key(|rest| rest.len())
}

/// Formats a YAML node on one line.
pub(super) fn inline(node: &YamlNode) -> String {
    match &node.value {
        YamlValue::Scalar(scalar) => scalar.text.trim().replace('\n', " "),
        YamlValue::List(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        YamlValue::Map(_) => {
            let entries: Vec<_> = node.members().map(|(key, value)| format!("{key}: {}", inline(value))).collect();
            format!("{{ {} }}", entries.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_is_found_by_feature_and_window() {
        let written = WrittenDefinitions::parse(
            "feature_views:
  spend:
    features:
      n: { count: true, windows: [1h, last_day, { series: 1h, count: 2 }] }
      n_last: { max: amount, windows: [5m] }
      total: { sum: amount, window: lifetime }
    derived: { half: total / 2 }",
        );
        let result = |name| written.result("spend", name);
        assert_eq!(result("n_last_day"), "count: true, window: last_day");
        assert_eq!(result("n_last_5m"), "max: amount, window: 5m");
        assert_eq!(result("n_1h_2"), "count: true, windows: [1h, last_day, { series: 1h, count: 2 }]");
        assert_eq!(
            [result("total"), result("half"), result("other")],
            ["sum: amount, window: lifetime", "total / 2", ""]
        );
    }
}
