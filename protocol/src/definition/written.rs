//! Features as their author wrote them, for people to read. A plan has only their compiled form.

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
        let candidates = sections.into_iter().flatten().flat_map(YamlNode::members).filter_map(|(name, node)| {
            let result = without_field(result, node)?;
            let window = if name == result { "" } else { result.strip_prefix(name)?.strip_prefix('_')? };
            // `is_listed`: the suffix appears literally in `windows`, as `5m` does but `tumbling_5m` does not.
            let windows = node.member("windows").map(|windows| &windows.value);
            let is_listed =
                matches!(windows, Some(YamlValue::List(all)) if all.iter().any(|entry| inline(entry) == window));
            // A result has a window suffix exactly if its feature has `windows`.
            (window.is_empty() == windows.is_none()).then_some((is_listed, name, window, node))
        });

        // Prefer an exact match of the name or the window, and then the longest feature name.
        let best = candidates.max_by_key(|(is_listed, name, window, _)| (*is_listed || window.is_empty(), name.len()));
        match best {
            Some((is_listed, _, window, node @ YamlNode { value: YamlValue::Map(_), .. })) => {
                let entry = |(key, value)| match key {
                    "windows" if is_listed => format!("window: {window}"),
                    _ => format!("{key}: {}", inline(value)),
                };
                let members: Vec<_> = without_metadata(node).collect();
                match members[..] {
                    // Adding metadata forces the long form. Show the short form, so that the definition looks
                    // unchanged.
                    [("expr" | "path", short)] if node.entries().len() > 1 => inline(short),
                    _ => members.into_iter().map(entry).collect::<Vec<_>>().join(", "),
                }
            }
            other => other.map_or_else(String::new, |(.., node)| inline(node)),
        }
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
