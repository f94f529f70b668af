//! Finds stray quotes in CSV. The parser treats everything between two quotes as one cell, and so would swallow rows.

use std::io::{self, Read};

/// Bytes of rows that were parsed are dropped in pieces of at least this size.
const DROPPED_BYTES_MIN: usize = 64 << 10;

/// Keeps what the parser has read, because its cells no longer show their quotes.
pub(super) struct RecordedInput<R> {
    pub(super) input: R,
    bytes: Vec<u8>,
    /// The position of `bytes[0]` in the file.
    start: u64,
}

impl<R> RecordedInput<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, bytes: Vec::new(), start: 0 }
    }

    pub(super) fn between(&self, from: u64, until: u64) -> &[u8] {
        &self.bytes[(from - self.start) as usize..(until - self.start) as usize]
    }

    pub(super) fn forget(&mut self, until: u64) {
        let count = (until - self.start) as usize;
        if count >= DROPPED_BYTES_MIN {
            self.bytes.drain(..count);
            self.start = until;
        }
    }
}

impl<R: Read> Read for RecordedInput<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.bytes.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

/// The index of a suspicious opening quote in the raw row. A quote is suspicious if text follows its closing quote, and
/// the quoted part either spans lines or ends with a backslash.
pub(super) fn stray_quote(row: &[u8], separator: u8) -> Option<usize> {
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let ends_cell = |byte: &u8| *byte == separator || is_line_end(byte);
    let mut at = 0;
    loop {
        let opening = at;
        // Skip the quoted part of the cell. An escaped quote, `""`, is passed as the end of one part and the start of
        // the next.
        while row.get(at) == Some(&b'"') {
            let content_start = at + 1;
            let closing = content_start + row[content_start..].iter().position(|byte| *byte == b'"')?;
            at = closing + 1;
        }

        let rest = row[at..].split(ends_cell).next()?;
        let quoted = &row[opening..at];
        let may_be_misread = quoted.iter().any(is_line_end) || quoted.ends_with(b"\\\"");
        let has_text_after_quote = !rest.trim_ascii().is_empty();
        if may_be_misread && has_text_after_quote {
            return Some(opening);
        }

        // Move past the separator to the next cell.
        at += rest.len() + 1;
        if at >= row.len() {
            return None;
        }
    }
}
