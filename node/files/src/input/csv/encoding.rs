//! Tells UTF-8 from Windows-1252, in which Excel saves CSV in Western countries. The first row with a byte outside
//! ASCII decides for the file.

use std::borrow::Cow;

use anyhow::{Context, bail};

/// The characters for the bytes 0x80 to 0x9F, with a space for undefined ones. All other bytes equal their code point.
const FROM_0X80: &str = "€ ‚ƒ„…†‡ˆ‰Š‹Œ Ž  ‘’“”•–—˜™š›œ žŸ";
/// This many consecutive non-ASCII bytes indicate another script, such as Cyrillic or Japanese.
const FOREIGN_RUN: usize = 4;
const ADVICE: &str = "save the file as \"CSV UTF-8\"";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CsvEncoding {
    /// Undecided: all rows so far were ASCII.
    Ascii,
    Utf8,
    Windows1252,
}

impl CsvEncoding {
    pub(super) fn decode<'r>(&mut self, row: &'r csv::ByteRecord) -> anyhow::Result<Vec<Cow<'r, str>>> {
        let cells: Result<Vec<_>, _> = row.iter().map(|cell| str::from_utf8(cell).map(Cow::from)).collect();
        match (cells, *self) {
            (Ok(cells), Self::Utf8) => Ok(cells),
            (Ok(cells), _) if row.as_slice().is_ascii() => Ok(cells),
            (Ok(cells), Self::Ascii) => {
                *self = Self::Utf8;
                Ok(cells)
            }
            (Ok(_), Self::Windows1252) => bail!("this row is UTF-8, but earlier ones are Windows-1252; {ADVICE}"),
            (Err(_), Self::Utf8) => bail!("it is not UTF-8 text, although the file begins as such; {ADVICE}"),
            (Err(_), _) => {
                *self = Self::Windows1252;
                let cells = row.iter().map(|cell| windows_1252(cell).map(Cow::from)).collect::<Option<_>>();
                cells.with_context(|| format!("it is not UTF-8 text, nor Windows-1252; {ADVICE}"))
            }
        }
    }
}

/// Decodes Windows-1252. Returns `None` if the bytes are probably in another encoding.
pub(super) fn windows_1252(bytes: &[u8]) -> Option<String> {
    let character = |byte: &u8| match *byte {
        0x80..=0x9F => FROM_0X80.chars().nth(usize::from(byte - 0x80)).filter(|character| *character != ' '),
        // A control character.
        ..b' ' if !byte.is_ascii_whitespace() => None,
        byte => Some(byte.into()),
    };
    let is_foreign = bytes.split(u8::is_ascii).any(|run| run.len() >= FOREIGN_RUN);
    if is_foreign { None } else { bytes.iter().map(character).collect() }
}
