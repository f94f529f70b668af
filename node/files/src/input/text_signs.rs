//! Watches a text while it is read, for signs that the file is truncated or damaged.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;

/// Observations about the text that has been read so far.
#[derive(Debug, Default)]
pub struct TextSigns {
    /// Whether the text ends with a line break; `None` for an empty text.
    pub has_line_end: Cell<Option<bool>>,
    pub has_nul: Cell<bool>,
    /// Whether the file is CSV in which backslashes could be either Spark's escapes or literal.
    pub has_unclear_backslashes: Cell<bool>,
    /// Whether a CSV row has a value directly after the last named column, as an unquoted separator would cause.
    pub has_spilled_cell: Cell<bool>,
}

pub(super) struct WatchedText<R> {
    pub(super) text: R,
    pub(super) signs: Rc<TextSigns>,
}

impl<R: Read> Read for WatchedText<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.text.read(buffer)?;
        if let read @ [.., last] = &buffer[..count] {
            self.signs.has_line_end.set(Some(matches!(last, b'\n' | b'\r')));
            self.signs.has_nul.update(|has_nul| has_nul || read.contains(&0));
        }
        Ok(count)
    }
}
