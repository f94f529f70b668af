//! Splits JSON text into rows without validating them, so that an invalid row does not affect the others.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, bail};
use featuregrid_protocol::limits::FILE_LINE_BYTES_MAX;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::RowLocation;
use super::lines::line;
use super::text_signs::TextSigns;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonLayout {
    /// One row per line.
    Lines,
    /// Objects that span or share lines, as `jq .` prints them.
    Sequence,
    /// One or several arrays of objects.
    Array,
}

impl JsonLayout {
    /// `head` is the start of the text, without outer white space.
    pub(super) fn detect(head: &[u8]) -> Self {
        let mut values = serde_json::Deserializer::from_slice(head).into_iter::<IgnoredAny>();
        let is_valid = matches!(values.next(), Some(Ok(_)));
        let (first, rest) = head.split_at(values.byte_offset());
        let object_follows = is_valid && rest.trim_ascii_start().starts_with(b"{");

        match head {
            // An array of objects, unless it is only the first of several JSON lines.
            [b'[', inner @ ..] if !object_follows && matches!(inner.trim_ascii_start(), [b'{' | b']', ..]) => {
                Self::Array
            }
            // A pretty-printed object, which may be longer than `head`.
            [b'{', b'\r' | b'\n', inner @ ..] if inner.trim_ascii_start().starts_with(b"\"") => Self::Sequence,
            [b'{', ..] if is_valid && first.contains(&b'\n') => Self::Sequence,
            // Several objects on a single line.
            [b'{', ..] if object_follows && !rest.contains(&b'\n') => Self::Sequence,
            _ => Self::Lines,
        }
    }
}

/// An iterator over rows. Each item has the number of the row's first line, and its text.
pub struct JsonRows {
    pub layout: JsonLayout,
    /// Whether the file is uncompressed JSON from which the byte order mark of UTF-8 was removed.
    pub(crate) is_marked: bool,
    pub signs: Rc<TextSigns>,
    path: PathBuf,
    input: Box<dyn BufRead>,
    /// The line of the next byte.
    line: usize,
    /// The line in which the current row begins.
    start: usize,
    in_array: bool,
    peeked: Option<(usize, String)>,
}

impl JsonRows {
    pub(super) fn new(
        path: &Path,
        input: Box<dyn BufRead>,
        layout: JsonLayout,
        is_marked: bool,
        signs: Rc<TextSigns>,
    ) -> Self {
        Self {
            layout,
            is_marked,
            signs,
            path: path.to_owned(),
            input,
            line: 1,
            start: 1,
            in_array: false,
            peeked: None,
        }
    }

    /// The text of the next row.
    pub fn peek(&mut self) -> anyhow::Result<Option<&str>> {
        self.peeked = self.next().transpose()?;
        Ok(self.peeked.as_ref().map(|(_, text)| text.as_str()))
    }

    fn next_line(&mut self) -> anyhow::Result<Option<String>> {
        loop {
            self.start = self.line;
            self.line += 1;
            match line(&mut self.input)? {
                Some(text) if text.trim().is_empty() => {}
                other => return Ok(other),
            }
        }
    }

    /// Advances to the next value. Returns false at the end of the text.
    fn skip_separators(&mut self) -> anyhow::Result<bool> {
        loop {
            self.start = self.line;
            match self.input.fill_buf()?.first() {
                None if self.in_array => bail!("the file ends before the `]` of its array; it is incomplete"),
                None => return Ok(false),
                Some(b'\n') => self.line += 1,
                Some(b' ' | b'\t' | b'\r' | b',') => {}
                Some(b'[') if !self.in_array => self.in_array = true,
                Some(b']') if self.in_array => self.in_array = false,
                Some(b']' | b'}') => bail!("this closing bracket has no opening one"),
                Some(_) => return Ok(true),
            }
            self.input.consume(1);
        }
    }

    fn next_value(&mut self) -> anyhow::Result<Option<String>> {
        if !self.skip_separators()? {
            return Ok(None);
        }

        let mut scanner = ValueScanner::default();
        let mut value = Vec::new();
        loop {
            let buffer = self.input.fill_buf()?;
            let end = scanner.find_end(buffer);
            let count = end.unwrap_or(buffer.len());
            value.extend_from_slice(&buffer[..count]);
            self.input.consume(count);
            if end.is_some() {
                break;
            }
            if count == 0 {
                bail!("the JSON value that begins here does not end; the file is incomplete, or a quote is missing");
            }
            if value.len() > FILE_LINE_BYTES_MAX {
                bail!("the JSON value has more than {FILE_LINE_BYTES_MAX} bytes; write one object for each row");
            }
        }

        let text = String::from_utf8(value).context("it is not UTF-8 text")?;
        self.line += text.matches('\n').count();
        Ok(Some(text))
    }
}

impl Iterator for JsonRows {
    type Item = anyhow::Result<(usize, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(row) = self.peeked.take() {
            return Some(Ok(row));
        }

        let read = if self.layout == JsonLayout::Lines { self.next_line() } else { self.next_value() };
        match read {
            Ok(Some(text)) => Some(Ok((self.start, text))),
            Ok(None) => None,
            Err(error) => Some(Err(error.context(RowLocation::Line(&self.path, self.start).to_string()))),
        }
    }
}

/// Finds the end of a value that may span buffers.
#[derive(Default)]
struct ValueScanner {
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl ValueScanner {
    /// The index after the value, or `None` if the value continues beyond `bytes`.
    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, byte) in bytes.iter().enumerate() {
            if self.in_string {
                self.advance_in_string(*byte);
                continue;
            }
            match byte {
                b'"' => self.in_string = true,
                // A scalar ends before a delimiter, and an object or array after its closing bracket.
                b',' | b']' | b'}' | b' ' | b'\r' | b'\n' if self.depth == 0 => return Some(at),
                b']' | b'}' if self.depth == 1 => return Some(at + 1),
                b']' | b'}' => self.depth -= 1,
                b'[' | b'{' => self.depth += 1,
                _ => {}
            }
        }
        None
    }

    #[inline]
    fn advance_in_string(&mut self, byte: u8) {
        if self.escaped {
            self.escaped = false;
        } else if byte == b'"' {
            self.in_string = false;
        } else {
            self.escaped = byte == b'\\';
        }
    }
}

/// The members of an object, with their values as written.
pub fn members(text: &str) -> anyhow::Result<BTreeMap<String, &RawValue>> {
    serde_json::from_str(text).with_context(|| match ["NaN", "Infinity"].iter().find(|word| text.contains(**word)) {
        Some(word) => format!("the row is not a JSON object (JSON has no {word}; write null)"),
        None => "the row is not a JSON object".to_owned(),
    })
}
