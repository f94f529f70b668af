//! Reads small text files, such as definitions and settings, in the encodings that editors commonly use.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use featuregrid_protocol::limits::DEFINITIONS_BYTES_MAX;

/// The text of a file of settings, in UTF-8 or UTF-16. No more than the limit is read, also from a device or a pipe.
pub fn read(path: &Path) -> anyhow::Result<String> {
    let name = path.display();
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(DEFINITIONS_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    if read.with_context(|| name.to_string())? > DEFINITIONS_BYTES_MAX {
        // A device or a pipe reports a length of 0.
        let length = match path.metadata() {
            Ok(metadata) if metadata.len() > 0 => metadata.len().to_string(),
            _ => format!("more than {DEFINITIONS_BYTES_MAX}"),
        };
        bail!("{name}: the file has {length} bytes; the limit is {DEFINITIONS_BYTES_MAX}");
    }

    if let Some(decode_unit) = utf16_unit(&bytes) {
        let (units, odd_byte) = bytes.as_chunks();
        match char::decode_utf16(units.iter().copied().map(decode_unit)).collect::<Result<String, _>>() {
            // UTF-32 can pass for UTF-16, but then decodes to text with NUL characters.
            Ok(text) if odd_byte.is_empty() && !text.contains('\0') => {
                return Ok(text.trim_start_matches('\u{feff}').to_owned());
            }
            _ => bail!("{name}: the text is UTF-32 or damaged UTF-16; save it as UTF-8"),
        }
    }

    String::from_utf8(bytes).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
        anyhow!("{name}:{line}: this line is not UTF-8 text; save the file as UTF-8")
    })
}

/// Detects UTF-16 by a byte order mark or by two leading ASCII characters, and returns the decoder for its byte order.
#[must_use]
pub fn utf16_unit(head: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match head {
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, 1..=0x7F, 0, ..] => Some(u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, 0, 1..=0x7F, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}
