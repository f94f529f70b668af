//! Locations in a YAML file, including those of the characters inside a scalar.

/// A 1-based line and column. The column counts characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TextLocation {
    pub line: usize,
    pub column: usize,
}

impl TextLocation {
    pub(crate) const START: Self = Self { line: 1, column: 1 };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocatedValue<T> {
    pub at: TextLocation,
    pub value: T,
}

/// A name or other text.
pub type LocatedText = LocatedValue<String>;

/// The YAML style of a scalar, which determines where its text starts and how it is escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum YamlStyle {
    /// Without quotes.
    Plain,
    SingleQuoted,
    DoubleQuoted,
    /// After `|` or `>`, from the next line on.
    Block,
}

/// Characters between two indexed byte offsets. Bounds the cost of a lookup in a long line.
const STRIDE: usize = 256;

/// The file's text with a line index.
#[derive(Clone, Debug)]
pub(crate) struct SourceText<'t> {
    text: &'t str,
    /// Byte and character offset of each line start.
    lines: Vec<(usize, usize)>,
    /// The byte offset of every [`STRIDE`]th character.
    strides: Vec<usize>,
}

impl<'t> SourceText<'t> {
    /// Splits where YAML does: after a line feed, a carriage return, or both.
    pub(crate) fn new(text: &'t str) -> Self {
        let mut lines = vec![(0, 0)];
        let mut strides = Vec::new();
        let mut before = ' ';
        for (char_offset, (byte, c)) in text.char_indices().enumerate() {
            if char_offset % STRIDE == 0 {
                strides.push(byte);
            }
            if before == '\n' || (before == '\r' && c != '\n') {
                lines.push((byte, char_offset));
            }
            before = c;
        }
        Self { text, lines, strides }
    }

    pub(crate) fn line_count(&self) -> usize {
        self.lines.len()
    }

    /// A line without its terminator; empty past the last line.
    pub(crate) fn line(&self, line: usize) -> &'t str {
        let Some((start, _)) = self.lines.get(line.wrapping_sub(1)) else { return "" };
        let end = self.lines.get(line).map_or(self.text.len(), |(start, _)| *start);
        self.text[*start..end].trim_end_matches(['\n', '\r'])
    }

    /// The text from a location on.
    fn from(&self, at: TextLocation) -> &'t str {
        let Some((_, line_start)) = self.lines.get(at.line.wrapping_sub(1)) else { return "" };
        let char_offset = line_start + at.column - 1;
        // Jump to the last indexed character at or before the location, and count the remaining characters from there.
        let rest = self.strides.get(char_offset / STRIDE).map_or("", |byte| &self.text[*byte..]);
        rest.char_indices().nth(char_offset % STRIDE).map_or("", |(byte, _)| &rest[byte..])
    }

    /// The location of each character of a scalar, followed by that of its end. `at` is its first character in the file
    /// (the opening quote, or the first text of a block); `end` is just after its last.
    pub(crate) fn marks(
        &self,
        value: &str,
        style: YamlStyle,
        at: TextLocation,
        end: TextLocation,
    ) -> Vec<TextLocation> {
        let mut cursor = Cursor { rest: self.from(at), at, end };
        match style {
            YamlStyle::Plain | YamlStyle::Block => {}
            YamlStyle::SingleQuoted | YamlStyle::DoubleQuoted => cursor.advance(1),
        }

        // A block's location is its first non-space character, but leading empty lines are part of the value.
        let leading_whitespace = if style == YamlStyle::Block { value.len() - value.trim_start().len() } else { 0 };
        let mut marks = vec![cursor.at; value[..leading_whitespace].chars().count()];
        for wanted in value[leading_whitespace..].chars() {
            // Skip characters of the file that are not in the value, such as the indentation after a folded line break.
            while cursor.peek().is_some_and(|found| !cursor.may_yield(found, wanted, style)) {
                cursor.advance(1);
            }
            marks.push(cursor.at);
            let escape = style == YamlStyle::DoubleQuoted && cursor.peek() == Some('\\');
            cursor.advance(if escape { cursor.escape_len() } else { 1 });
        }
        marks.push(cursor.at);
        marks
    }
}

/// A cursor over the characters of one scalar, including line ends.
struct Cursor<'t> {
    rest: &'t str,
    at: TextLocation,
    end: TextLocation,
}

impl Cursor<'_> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next().filter(|_| self.at < self.end)
    }

    /// Whether the character `found` in the file can be the source of the character `wanted` in the scalar's value.
    fn may_yield(&self, found: char, wanted: char, style: YamlStyle) -> bool {
        found == wanted
            || (found.is_whitespace() && wanted.is_whitespace())
            || (found == '\\' && style == YamlStyle::DoubleQuoted)
    }

    /// The length of the escape at the cursor, with its backslash: `\xNN`, `\uNNNN`, `\UNNNNNNNN`, or one like `\n`.
    fn escape_len(&self) -> usize {
        match self.rest.chars().nth(1) {
            Some('x') => 4,
            Some('u') => 6,
            Some('U') => 10,
            _ => 2,
        }
    }

    fn advance(&mut self, characters: usize) {
        for _ in 0..characters {
            let Some(passed) = self.peek() else { return };
            self.rest = &self.rest[passed.len_utf8()..];
            self.at = match passed {
                '\r' if self.rest.starts_with('\n') => self.at,
                '\r' | '\n' => TextLocation { line: self.at.line + 1, column: 1 },
                _ => TextLocation { line: self.at.line, column: self.at.column + 1 },
            };
        }
    }
}
