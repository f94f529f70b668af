//! Turns a file into a stream of UTF-8: decompresses it, transcodes UTF-16, and removes a byte order mark and a
//! final Ctrl-Z.

use std::io::{self, BufRead, BufReader, Cursor, Read, Write as _};
use std::rc::Rc;

use anyhow::{Context, bail};
use featuregrid_base::text_file::utf16_unit;
use lz4_flex::frame::FrameDecoder;

use super::text_signs::{TextSigns, WatchedText};

/// The bytes from which the format is detected, and the size of buffers.
const HEAD_BYTES: usize = 64 << 10;

/// Magic bytes of formats that are not read, with the reason.
const UNSUPPORTED: [(&[u8], &str); 12] = [
    (b"PK\x03\x04", "it is an Excel workbook (xlsx) or a zip archive; save it as CSV, or unpack it"),
    (b"\xD0\xCF\x11\xE0", "it is an Excel workbook (xls); save it as CSV"),
    (b"PAR1", "it is a Parquet file that was compressed as a whole; unpack it"),
    (b"PARE", "it is an encrypted Parquet file; export it without encryption"),
    (b"BZh9", "it is compressed with bzip2; unpack it, or use gzip, zstd, lz4 or brotli"),
    (b"\xFD7zXZ", "it is compressed with xz; unpack it, or use gzip, zstd, lz4 or brotli"),
    (b"Obj\x01", "it is an Avro container file; convert it to Parquet"),
    (b"ARROW1", "it is an Arrow (Feather) file; convert it to Parquet"),
    (b"SQLite format", "it is an SQLite database; export the table as CSV"),
    (b"<?xml", "it is XML; convert it to CSV, JSON or Parquet"),
    (b"\xFF\xFE\0\0", "it is UTF-32 text; save it as UTF-8"),
    (b"\0\0\xFE\xFF", "it is UTF-32 text; save it as UTF-8"),
];

/// The end-of-file marker that old programs append to a text.
const CTRL_Z: u8 = 0x1A;

/// A stream whose first bytes can be inspected.
pub(super) struct PeekedStream {
    head: Vec<u8>,
    rest: Box<dyn Read>,
}

impl PeekedStream {
    pub(super) fn new(mut reader: impl Read + 'static) -> io::Result<Self> {
        let mut head = Vec::new();
        reader.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head)?;
        Ok(Self { head, rest: Box::new(reader) })
    }

    pub(super) fn head(&self) -> &[u8] {
        &self.head
    }

    pub(super) fn into_reader(self) -> Box<dyn BufRead> {
        Box::new(BufReader::with_capacity(HEAD_BYTES, Cursor::new(self.head).chain(self.rest)))
    }

    pub(super) fn decompressed(self, extension: &str) -> anyhow::Result<Self> {
        // The magic bytes are those of gzip, zstd (with its skippable frames) and LZ4.
        let stream = match self.head() {
            [0x1F, 0x8B, ..] => Self::new(flate2::bufread::MultiGzDecoder::new(self.into_reader())),
            [0x28, 0xB5, 0x2F, 0xFD, ..] | [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => {
                zstd::Decoder::with_buffer(self.into_reader()).and_then(Self::new)
            }
            [0x04, 0x22, 0x4D, 0x18, ..] => Self::new(Lz4Frames(FrameDecoder::new(self.into_reader()))),
            // Brotli has no magic bytes.
            _ if matches!(extension, "br" | "brotli") => {
                Self::new(brotli::Decompressor::new(self.into_reader(), HEAD_BYTES))
            }
            _ => Ok(self),
        };
        stream.context("the compressed file is damaged or incomplete")
    }

    pub(super) fn into_utf8(self, signs: Rc<TextSigns>) -> anyhow::Result<Self> {
        if let Some((_, reason)) = UNSUPPORTED.iter().find(|(magic, _)| self.head.starts_with(magic)) {
            bail!(*reason);
        }
        // A tar header begins with a NUL-padded name of 100 bytes, and has its magic at byte 257.
        let has_tar_magic = self.head.get(257..263).is_some_and(|magic| matches!(magic, b"ustar\0" | b"ustar "));
        if has_tar_magic && self.head[99] == 0 {
            bail!("it is a tar archive; unpack it, and name the file or its folder");
        }

        // `utf16_unit` detects UTF-16, and returns the function that reads a code unit in its byte order.
        let text = match utf16_unit(self.head()) {
            Some(unit) => Self::new(Utf16Reader { input: self.into_reader(), unit, output: Cursor::default() })?,
            None => self,
        };
        // `WatchedText` notes in `signs` what suggests a cut or damaged text.
        let mut text = Self::new(WatchedText { text: WithoutFinalCtrlZ(text.into_reader()), signs })?;
        if let Some(rest) = text.head.strip_prefix("\u{feff}".as_bytes()) {
            text.head = rest.to_vec();
        }
        Ok(text)
    }
}

/// Drops a Ctrl-Z if it is the last byte of the stream.
struct WithoutFinalCtrlZ(Box<dyn BufRead>);

impl Read for WithoutFinalCtrlZ {
    fn read(&mut self, mut buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.0.fill_buf()?;
        if available == [CTRL_Z] && !buffer.is_empty() {
            self.0.consume(1);
            return if self.0.fill_buf()?.is_empty() { Ok(0) } else { buffer.write(&[CTRL_Z]) };
        }

        // A Ctrl-Z at the end of the buffer is held back until the next call shows whether more text follows.
        let count = buffer.write(available.strip_suffix(&[CTRL_Z]).unwrap_or(available))?;
        self.0.consume(count);
        Ok(count)
    }
}

/// Reads concatenated frames; the decoder alone reports the end of the stream after each.
struct Lz4Frames(FrameDecoder<Box<dyn BufRead>>);

impl Read for Lz4Frames {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.0.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.0.get_mut().fill_buf()?.is_empty() {
                return Ok(count);
            }
        }
    }
}

struct Utf16Reader {
    input: Box<dyn BufRead>,
    /// Reads a code unit in the file's byte order.
    unit: fn([u8; 2]) -> u16,
    output: Cursor<String>,
}

impl Read for Utf16Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.output.fill_buf()?.is_empty() {
            let mut bytes = Vec::new();
            self.input.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut bytes)?;
            let splits_surrogate_pair =
                bytes.last_chunk().is_some_and(|last| (0xD800..0xDC00).contains(&(self.unit)(*last)));
            if splits_surrogate_pair {
                self.input.by_ref().take(2).read_to_end(&mut bytes)?;
            }

            let (units, odd) = bytes.as_chunks();
            match char::decode_utf16(units.iter().copied().map(self.unit)).collect() {
                Ok(text) if odd.is_empty() => self.output = Cursor::new(text),
                _ => return Err(io::Error::other("the UTF-16 text is damaged; save it as UTF-8")),
            }
        }
        self.output.read(buffer)
    }
}
