//! Bounds the length of an expression before it is parsed, because the parser's recursion could overflow the stack.
//!
//! A flat list of literals needs no recursion, so it may be long.

use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};

use crate::limits::{EXPRESSION_BYTES_MAX, EXPRESSION_WITH_LISTS_BYTES_MAX};

/// Matches a list of literals, a text, or the beginning of a token whose end only the parser can find: a comment, or a
/// raw, multi-line or invalid text.
static TOKEN: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let escape = r#"\\[\\"'nrt]|\\u[0-9a-fA-F]{4}"#;
    let text = format!(r#""(?:[^"\\\r\n]|{escape})*"|'(?:[^'\\\r\n]|{escape})*'"#);
    let literal = format!(r"\s*(?:{text}|-?\d+(?:\.\d+)?)\s*");
    let list = format!(r"\[{literal}(?:,{literal})*,?\s*\]");
    let pattern = format!(r#"(?<list>{list})|"""|'''|\w["']|//|(?<text>{text})|["']"#);
    RegexBuilder::new(&pattern).unicode(false).build().ok()
});

/// The bytes that certainly belong to lists of literals.
fn list_bytes(text: &str) -> usize {
    let tokens = TOKEN.iter().flat_map(|token| token.captures_iter(text.as_bytes()));
    let known = tokens.take_while(|token| token.name("list").or(token.name("text")).is_some());
    known.filter_map(|token| token.name("list")).map(|list| list.len()).sum()
}

pub(super) fn check(text: &str) -> Result<(), String> {
    let bytes = text.len();
    if bytes > EXPRESSION_WITH_LISTS_BYTES_MAX {
        let limit = EXPRESSION_WITH_LISTS_BYTES_MAX;
        return Err(format!("the expression has {bytes} bytes; the limit is {limit}: put the values into a table"));
    }
    let other_bytes = if bytes > EXPRESSION_BYTES_MAX { bytes - list_bytes(text) } else { bytes };
    if other_bytes > EXPRESSION_BYTES_MAX {
        let exception = "excluding lists of string and number literals";
        return Err(format!(
            "the expression has {other_bytes} bytes; the limit is {EXPRESSION_BYTES_MAX}, {exception}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flat_lists_of_literals_are_left_out() {
        assert_eq!(list_bytes("a in [1, -2.5,] || b == '[1]' || c in [\"é]\", 'x\\'']"), 10 + 14);
        let others =
            ["[a, 1]", "[1 + 1]", "'[\"' + a + '\"]'", "r'\\' + [1]", "'''a''' + [1]", "// '\n[1]", "['\\q+a']"];
        for text in others {
            assert_eq!(list_bytes(text), 0, "{text}");
        }
    }
}
