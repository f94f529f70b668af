//! Converts Spark's default CSV dialect to standard CSV. Inside quotes, Spark writes `\"` and `\\`, while standard CSV
//! writes `""` and a plain backslash.
//!
//! The dialect is detected from the text, which is passed on unchanged up to the first backslash inside quotes. From
//! there, the text is read ahead in both dialects until only one fits. Spark's dialect is chosen only if the file would
//! be malformed otherwise:
//!
//! ```text
//! "say \"hi\"",1   Spark: in standard CSV, `hi` would follow a closing quote
//! "C:\temp",1      standard: Spark would have doubled the backslash
//! ```

use std::io::{self, BufRead, Cursor, Read};

/// After this much lookahead, `DialectTrial::finish` decides.
const LOOKAHEAD_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CellState {
    Start,
    Unquoted,
    Quoted,
    /// After a quote inside quotes.
    Closed,
    /// After a backslash inside quotes, in Spark's dialect.
    Escaped,
}

impl CellState {
    /// The next state, and whether the byte is valid in the dialect. `has_escapes` selects Spark's dialect.
    fn after(self, byte: u8, separator: u8, has_escapes: bool) -> (Self, bool) {
        match (self, byte) {
            (Self::Escaped, _) => (Self::Quoted, matches!(byte, b'"' | b'\\')),
            (Self::Quoted, b'\\') if has_escapes => (Self::Escaped, true),
            (Self::Quoted, b'"') => (Self::Closed, true),
            (Self::Quoted, _) | (Self::Start, b'"') => (Self::Quoted, true),
            _ if byte == separator || matches!(byte, b'\r' | b'\n') => (Self::Start, true),
            // A doubled quote, which only standard CSV has.
            (Self::Closed, b'"') => (Self::Quoted, !has_escapes),
            // Text after a closing quote, or a quote in an unquoted cell.
            (Self::Closed, _) | (_, b'"') => (Self::Unquoted, false),
            _ => (Self::Unquoted, true),
        }
    }
}

/// Parses the text in both dialects side by side, starting at a backslash inside quotes.
struct DialectTrial {
    separator: u8,
    standard: CellState,
    spark: CellState,
    has_escaped_quote: bool,
    /// Whether the text was invalid as standard CSV at or after the first escaped quote.
    breaks_standard: bool,
}

impl DialectTrial {
    fn new(separator: u8) -> Self {
        let inside = CellState::Quoted;
        Self { separator, standard: inside, spark: inside, has_escaped_quote: false, breaks_standard: false }
    }

    /// Consumes one byte. Returns whether the text uses Spark's escapes, or `None` while that is undecided.
    fn take(&mut self, byte: u8) -> Option<bool> {
        self.has_escaped_quote |= self.spark == CellState::Escaped && byte == b'"';
        let (standard, fits_standard) = self.standard.after(byte, self.separator, false);
        let (spark, fits_spark) = self.spark.after(byte, self.separator, true);
        self.breaks_standard |= self.has_escaped_quote && !fits_standard;
        self.standard = standard;
        self.spark = spark;

        if !fits_spark {
            return Some(false);
        }
        // Choose Spark's dialect only when the whole row has proved valid in that dialect.
        let ends_row = spark == CellState::Start && byte != self.separator;
        (ends_row && self.breaks_standard).then_some(true)
    }

    /// Whether the text uses Spark's escapes, judged at the end of the text (`has_ended`) or of the lookahead. `None`
    /// if there was no `\"` to tell the dialects apart.
    fn finish(&mut self, has_ended: bool) -> Option<bool> {
        // The last row may lack its line end.
        if has_ended && let Some(verdict) = self.take(b'\n') {
            return Some(verdict);
        }
        if !self.has_escaped_quote {
            return None;
        }

        // No complete row has told the dialects apart, so an unclosed cell decides. For example, `"a\""` is a whole
        // cell for Spark, but stays open in standard CSV. For `"a\"`, it is the reverse.
        let fits_spark = !has_ended || self.spark == CellState::Start;
        let standard_has_open_quote = self.standard == CellState::Quoted;
        Some(fits_spark && standard_has_open_quote)
    }
}

/// Yields standard CSV.
pub(super) struct StandardQuotes<R> {
    input: R,
    separator: u8,
    state: CellState,
    /// Whether the file uses Spark's escapes; `None` before the first backslash inside quotes.
    has_escapes: Option<bool>,
    /// Set if both dialects have fitted all that was read ahead.
    pub(super) is_unclear: bool,
    /// What was read ahead, in its final form.
    output: Cursor<Vec<u8>>,
}

impl<R: BufRead> StandardQuotes<R> {
    pub(super) fn new(input: R, separator: u8) -> Self {
        Self {
            input,
            separator,
            state: CellState::Start,
            has_escapes: None,
            is_unclear: false,
            output: Cursor::default(),
        }
    }

    /// Passes on the text up to the first backslash inside quotes.
    fn read_common(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.input.fill_buf()?;
        let available = &available[..available.len().min(buffer.len())];
        let mut count = available.len();

        // Without a quote or a backslash, the last byte alone gives the state.
        let is_plain = !available.contains(&b'"') && !available.contains(&b'\\');
        let skipped = if is_plain { count.saturating_sub(1) } else { 0 };
        for (at, byte) in available.iter().enumerate().skip(skipped) {
            if self.state == CellState::Quoted && *byte == b'\\' {
                count = at;
                break;
            }
            (self.state, _) = self.state.after(*byte, self.separator, false);
        }

        buffer[..count].copy_from_slice(&available[..count]);
        self.input.consume(count);
        Ok(count)
    }

    /// Reads ahead to decide on the dialect, and buffers that text as standard CSV.
    fn look_ahead(&mut self) -> io::Result<()> {
        let mut trial = DialectTrial::new(self.separator);
        let mut ahead = Vec::new();
        let mut verdict = None;
        let mut has_ended = false;
        while verdict.is_none() && !has_ended && ahead.len() < LOOKAHEAD_BYTES_MAX {
            let piece = self.take_piece()?;
            has_ended = piece.is_empty();
            for byte in &piece {
                verdict = trial.take(*byte);
                if verdict.is_some() {
                    break;
                }
            }
            ahead.extend(piece);
        }

        let verdict = verdict.or_else(|| trial.finish(has_ended));
        self.is_unclear = verdict.is_none();
        let has_escapes = verdict.unwrap_or(false);
        self.has_escapes = Some(has_escapes);
        self.output = Cursor::new(if has_escapes { self.rewritten(&ahead) } else { ahead });
        Ok(())
    }

    fn take_piece(&mut self) -> io::Result<Vec<u8>> {
        let piece = self.input.fill_buf()?.to_vec();
        self.input.consume(piece.len());
        Ok(piece)
    }

    /// Converts Spark's escapes: `\"` becomes `""`, and `\\` becomes `\`. Any other backslash stays.
    fn rewritten(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(piece.len());
        for byte in piece {
            let (next, _) = self.state.after(*byte, self.separator, true);
            match (self.state, byte) {
                // Hold back a backslash until the next byte shows what it escapes.
                _ if next == CellState::Escaped => {}
                (CellState::Escaped, b'"') => output.extend(b"\"\""),
                (CellState::Escaped, other) if *other != b'\\' => output.extend([b'\\', *other]),
                _ => output.push(*byte),
            }
            self.state = next;
        }
        output
    }
}

impl<R: BufRead> Read for StandardQuotes<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.fill_buf()?.is_empty() {
            if buffer.is_empty() || self.input.fill_buf()?.is_empty() {
                return Ok(0);
            }
            match self.has_escapes {
                Some(false) => return self.input.read(buffer),
                Some(true) => {
                    let piece = self.take_piece()?;
                    self.output = Cursor::new(self.rewritten(&piece));
                }
                None => match self.read_common(buffer)? {
                    // The input is not empty, so the next byte is the first backslash inside quotes.
                    0 => self.look_ahead()?,
                    count => return Ok(count),
                },
            }
        }
        self.output.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn standard(text: &str, piece: usize) -> String {
        io::read_to_string(StandardQuotes::new(BufReader::with_capacity(piece, text.as_bytes()), b',')).unwrap()
    }

    /// Both dialects quote the same cells.
    fn written(rows: &[[String; 2]], escape: fn(&str) -> String) -> String {
        let cell = |cell: &String| {
            if cell.contains(['"', ',', '\n']) { format!("\"{}\"", escape(cell)) } else { cell.clone() }
        };
        rows.iter().map(|row| row.each_ref().map(cell).join(",") + "\n").collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn standard_text_stays_and_that_of_spark_becomes_it(
            mut rows in prop::collection::vec(prop::array::uniform2(r#"[a"\\,\n]{0,5}"#), 0..4),
            piece in 1usize..9,
        ) {
            let double = |cell: &str| cell.replace('"', "\"\"");
            prop_assert_eq!(standard(&written(&rows, double), piece), written(&rows, double));
            rows.push(["u".to_owned(), r#"Joe "Big" Shop"#.to_owned()]);
            let of_spark = written(&rows, |cell| cell.replace('\\', r"\\").replace('"', "\\\""));
            prop_assert_eq!(standard(of_spark.trim_end(), piece) + "\n", written(&rows, double));
        }
    }
}
