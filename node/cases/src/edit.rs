//! Replaces values in the text of a YAML file, for `featuregrid test --update`. All other bytes are preserved.

use std::ops::Range;

use featuregrid_protocol::diagnostics::location::TextLocation;
use featuregrid_protocol::yaml::{YamlNode, YamlStyle, YamlValue};

use crate::document::{CaseEntry, is_blank};

const LINE_BREAKS: [char; 2] = ['\n', '\r'];

/// A text with pending edits. All positions are byte offsets in the original text.
pub(crate) struct EditedText<'t> {
    text: &'t str,
    line_starts: Vec<usize>,
    edits: Vec<TextEdit>,
}

struct TextEdit {
    replaced: Range<usize>,
    text: String,
}

impl<'t> EditedText<'t> {
    pub(crate) fn new(text: &'t str) -> Self {
        // `\r\n` is one line break, which is counted at its `\n`.
        let breaks = text.match_indices(LINE_BREAKS).filter(|(at, _)| !text[*at..].starts_with("\r\n"));
        Self { text, line_starts: [0].into_iter().chain(breaks.map(|(at, _)| at + 1)).collect(), edits: Vec::new() }
    }

    /// Sets the value of an entry whose key is an identifier. `value` has one line.
    pub(crate) fn set(&mut self, entry: CaseEntry<'_>, value: &str) {
        let Some(after_colon) = self.after_colon(entry) else {
            return self.insert(self.key_end(entry), format!(": {value}"));
        };
        if is_blank(entry.value) {
            return self.insert(after_colon, format!(" {value}"));
        }

        let start = self.next_token(after_colon);
        // A block list may have the same indentation as its key, but the value that replaces it must be indented
        // further.
        let is_block_list = matches!(entry.value.value, YamlValue::List(_)) && self.text[start..].starts_with('-');
        let column = self.text[..start].chars().rev().take_while(|c| !LINE_BREAKS.contains(c)).count() + 1;
        let indent = if is_block_list && column == entry.at.column { "  " } else { "" };
        let replaced = start..self.end(entry.value, start).max(start);
        self.edits.push(TextEdit { replaced, text: format!("{indent}{value}") });
    }

    /// Fills an empty map with `members`: one per line, or in flow style (braces) if the text already uses that.
    pub(crate) fn fill_map(&mut self, entry: CaseEntry<'_>, members: &[String]) {
        // In `{ view: }` or `{ view:, other: 1 }`, the blank value is followed by a brace or a comma.
        let is_in_braces = |at: usize| self.text[self.next_token(at)..].starts_with([',', '}']);
        let after_colon = match self.after_colon(entry) {
            Some(at) if is_blank(entry.value) && !is_in_braces(at) => at,
            _ => return self.set(entry, &format!("{{ {} }}", members.join(", "))),
        };

        let line_break = ["\r\n", "\r"].into_iter().find(|ending| self.text.contains(ending)).unwrap_or("\n");
        // Columns count from 1, so this indents by two spaces more than the key.
        let new_line = format!("{line_break}{}", " ".repeat(entry.at.column + 1));
        self.insert(
            self.line_end(after_colon),
            members.iter().flat_map(|member| [new_line.as_str(), member]).collect(),
        );
    }

    pub(crate) fn finish(mut self) -> String {
        self.edits.sort_by_key(|edit| edit.replaced.start);
        let mut edited = String::new();
        let mut copied = 0;
        for TextEdit { replaced, text } in &self.edits {
            edited.extend([&self.text[copied..replaced.start], text]);
            copied = replaced.end;
        }
        edited + &self.text[copied..]
    }

    fn insert(&mut self, at: usize, text: String) {
        self.edits.push(TextEdit { replaced: at..at, text });
    }

    fn position(&self, at: TextLocation) -> usize {
        let start = self.line_starts.get(at.line - 1).copied().unwrap_or(self.text.len());
        start + self.text[start..].chars().take(at.column - 1).map(char::len_utf8).sum::<usize>()
    }

    fn skip_while(&self, from: usize, is_skipped: impl FnMut(char) -> bool) -> usize {
        self.text.len() - self.text[from..].trim_start_matches(is_skipped).len()
    }

    fn line_end(&self, from: usize) -> usize {
        self.skip_while(from, |c| !LINE_BREAKS.contains(&c))
    }

    /// Skips white space and comments.
    fn next_token(&self, from: usize) -> usize {
        let mut is_comment = false;
        self.skip_while(from, |c| {
            if c == '#' {
                is_comment = true;
            } else if LINE_BREAKS.contains(&c) {
                is_comment = false;
            }
            is_comment || c.is_ascii_whitespace()
        })
    }

    /// The position after `sign`, if that is the next token.
    fn after(&self, from: usize, sign: char) -> Option<usize> {
        let at = self.next_token(from);
        self.text[at..].starts_with(sign).then_some(at + 1)
    }

    fn key_end(&self, entry: CaseEntry<'_>) -> usize {
        self.skip_while(self.position(entry.at), |c| !c.is_ascii_whitespace() && !":,}".contains(c))
    }

    /// The position after the entry's colon; `None` for a key without a colon, which flow maps allow.
    fn after_colon(&self, entry: CaseEntry<'_>) -> Option<usize> {
        self.after(self.key_end(entry), ':')
    }

    /// The position after the last character of a value that begins at `start`.
    fn end(&self, node: &YamlNode, start: usize) -> usize {
        match &node.value {
            YamlValue::Scalar(scalar) => match scalar.style {
                YamlStyle::SingleQuoted => self.quoted_end(start, '\'', "''"),
                YamlStyle::DoubleQuoted => self.quoted_end(start, '"', "\\"),
                YamlStyle::Plain | YamlStyle::Block => self.text[..self.position(scalar.end)].trim_ascii_end().len(),
            },
            YamlValue::List(items) => self.collection_end(start, items.last(), '[', ']'),
            YamlValue::Map(entries) => self.collection_end(start, entries.last().map(|(_, value)| value), '{', '}'),
        }
    }

    fn collection_end(&self, start: usize, last: Option<&YamlNode>, opening: char, closing: char) -> usize {
        // A collection ends with its last item. In flow style, an optional comma and the closing bracket follow.
        let items_end = match last {
            Some(item) => self.end(item, self.position(item.at)),
            None => start + 1,
        };
        let is_flow_style = self.text[start..].starts_with(opening);
        if !is_flow_style {
            return items_end;
        }
        let after_comma = self.after(items_end, ',').unwrap_or(items_end);
        self.after(after_comma, closing).unwrap_or(items_end)
    }

    /// The position after the closing quote. An escape sequence has two characters, and begins with `escape`.
    fn quoted_end(&self, start: usize, quote: char, escape: &str) -> usize {
        let mut characters = self.text[start..].char_indices().skip(1);
        while let Some((at, character)) = characters.next() {
            if self.text[start + at..].starts_with(escape) {
                characters.next();
            } else if character == quote {
                return start + at + 1;
            }
        }
        self.text.len()
    }
}
