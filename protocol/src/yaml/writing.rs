//! Writes a tree as YAML that parses to the same tree. The text depends on the data alone, not on its layout.

use super::{YamlNode, YamlStyle, YamlValue};

/// A list or a map that fits into this width is written on one line.
const WIDTH: usize = 120;
/// The depth from which any value may be written on one line.
const FIRST_INLINE_DEPTH: usize = 2;
/// The same for a flat value: one that has no map as a member.
const FIRST_FLAT_INLINE_DEPTH: usize = 1;

#[must_use]
pub fn write(root: &YamlNode) -> String {
    let mut out = String::new();
    match has_children(root) {
        true => write_children(root, 0, &mut out),
        false => out = inline(root) + "\n",
    }
    out
}

fn has_children(node: &YamlNode) -> bool {
    !node.entries().is_empty() || !node.items().is_empty()
}

fn write_children(parent: &YamlNode, depth: usize, out: &mut String) {
    let indent = "  ".repeat(depth);
    // A parent has either members or items. Each child follows a head: `key:` or `-`.
    let members = parent.members().map(|(key, node)| (format!("{indent}{}:", scalar(key, YamlStyle::Plain)), node));
    let items = parent.items().iter().map(|item| (format!("{indent}-"), item));

    for (head, node) in members.chain(items) {
        out.push_str(&head);
        let one_line = inline(node);
        let is_flat = node.members().all(|(_, value)| value.entries().is_empty());
        let first_inline_depth = if is_flat { FIRST_FLAT_INLINE_DEPTH } else { FIRST_INLINE_DEPTH };
        let fits = depth >= first_inline_depth && head.len() + one_line.len() < WIDTH;

        if let Some(text) = node.text().filter(|text| is_literal(text)) {
            out.push_str(" |\n");
            out.extend(text.lines().flat_map(|line| [&indent, "  ", line, "\n"]));
        } else if fits || !has_children(node) {
            out.extend([" ", &one_line, "\n"]);
        } else {
            out.push('\n');
            write_children(node, depth + 1, out);
        }
    }
}

fn inline(node: &YamlNode) -> String {
    match &node.value {
        // An unquoted empty value and `~` both mean null.
        YamlValue::Scalar(value) if value.style == YamlStyle::Plain && ["", "~"].contains(&&*value.text) => {
            "~".to_owned()
        }
        YamlValue::Scalar(value) => scalar(&value.text, value.style),
        YamlValue::List(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        YamlValue::Map(_) => {
            let entry = |(key, value)| format!("{}: {}", scalar(key, YamlStyle::Plain), inline(value));
            format!("{{ {} }}", node.members().map(entry).collect::<Vec<_>>().join(", "))
        }
    }
}

/// Formats a scalar. A quoted scalar stays quoted, because `null` and `0` mean something else without quotes.
fn scalar(text: &str, style: YamlStyle) -> String {
    if style == YamlStyle::Plain && needs_no_quotes(text) {
        return text.to_owned();
    }
    if !text.contains(needs_escape) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' | '\n' | '\t' => c.escape_default().to_string(),
        _ if needs_escape(c) => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// A conservative test: the text begins like a word or a number, and contains nothing that YAML could read as syntax.
fn needs_no_quotes(text: &str) -> bool {
    text.strip_prefix(['-', '+']).unwrap_or(text).starts_with(|c: char| c.is_alphanumeric() || "_(".contains(c))
        && !text.ends_with([':', ' ', '-'])
        && !text.contains(": ")
        && !text.contains(|c| needs_escape(c) || ",[]{}#?".contains(c))
}

fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Whether the text can be written unchanged as a literal block (`|`).
fn is_literal(text: &str) -> bool {
    let is_trimmed = |lines: &str| !lines.is_empty() && lines.trim() == lines;
    text.strip_suffix('\n').is_some_and(is_trimmed) && !text.contains(|c| c != '\n' && needs_escape(c))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::location::{LocatedText, TextLocation};
    use crate::yaml::{YamlFile, YamlScalar};

    #[test]
    fn every_short_text_is_read_back_as_key_and_value_in_both_layouts() {
        let parts = ["a", "1", " ", "\n", "\t", ":", "-", "#", "'", "\"", "\\", ",", "{", "|", "é", "\u{85}", "\r", ""];
        let texts = parts.iter().flat_map(|a| parts.iter().flat_map(move |b| parts.map(|c| format!("{a}{b}{c}"))));
        let at = TextLocation::START;
        for text in texts.filter(|text| !text.is_empty()) {
            let value = YamlValue::Scalar(YamlScalar { text: text.clone(), style: YamlStyle::Plain, end: at });
            let mut root = YamlNode { at, value };
            for depth in 1..=3 {
                root = YamlNode { at, value: YamlValue::Map(vec![(LocatedText { at, value: text.clone() }, root)]) };
                let written = write(&root);
                let read = YamlFile::parse(&written);
                assert!(read.problems.is_empty(), "{written}");
                let leaf = (0..depth).try_fold(&read.documents[0], |node, _| node.member(&text));
                assert_eq!(leaf.and_then(YamlNode::text), Some(&*text), "{written}");
                assert_eq!(write(&read.documents[0]), written);
            }
        }
    }
}
