//! Writes Protobuf in one pass. One byte is reserved for the length of a field and filled in afterwards; if the length
//! needs more bytes, the content is moved. Moving costs far less than computing the lengths beforehand.

use prost::encoding::{WireType, encode_varint, encoded_len_varint};

/// Where the content of an unfinished field begins.
#[must_use]
pub(super) struct OpenField(usize);

/// A buffer for Protobuf fields. Field numbers must be below 16, so that a key is one byte.
pub(super) trait ProtobufBuffer {
    fn varint(&mut self, number: u64);
    /// Writes a varint field. Zero is the default, and is left out.
    fn number(&mut self, field: u8, number: u64);
    fn bytes(&mut self, field: u8, content: &[u8]);
    /// Starts a length-delimited field, and reserves one byte for its length.
    fn open(&mut self, field: u8) -> OpenField;
    /// Fills in the length of what was written since `open`.
    fn close(&mut self, field: OpenField);

    #[inline(always)]
    fn nested(&mut self, field: u8, write: impl FnOnce(&mut Self)) {
        let opened = self.open(field);
        write(self);
        self.close(opened);
    }

    /// Writes a packed list.
    #[inline(always)]
    fn varints(&mut self, field: u8, numbers: impl IntoIterator<Item = u64>) {
        self.nested(field, |out| {
            for number in numbers {
                out.varint(number);
            }
        });
    }

    /// Writes a packed list, with a single item if all are equal.
    #[inline(always)]
    fn collapsed(&mut self, field: u8, numbers: impl Iterator<Item = u64> + Clone) {
        let mut others = numbers.clone();
        match others.next() {
            Some(first) if others.all(|other| other == first) => self.varints(field, [first]),
            _ => self.varints(field, numbers),
        }
    }
}

impl ProtobufBuffer for Vec<u8> {
    #[inline(always)]
    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.push(number as u8);
    }

    #[inline(always)]
    fn number(&mut self, field: u8, number: u64) {
        if number != 0 {
            self.push(field << 3 | WireType::Varint as u8);
            self.varint(number);
        }
    }

    #[inline]
    fn bytes(&mut self, field: u8, content: &[u8]) {
        self.push(field << 3 | WireType::LengthDelimited as u8);
        self.varint(content.len() as u64);
        self.extend_from_slice(content);
    }

    #[inline(always)]
    fn open(&mut self, field: u8) -> OpenField {
        self.extend_from_slice(&[field << 3 | WireType::LengthDelimited as u8, 0]);
        OpenField(self.len())
    }

    #[inline(always)]
    fn close(&mut self, OpenField(start): OpenField) {
        match self.len() - start {
            length @ ..0x80 => self[start - 1] = length as u8,
            length => close_long(self, start, length),
        }
    }
}

/// Writes a length that needs more than the byte reserved at `start - 1`, after moving the content to make room.
fn close_long(out: &mut Vec<u8>, start: usize, length: usize) {
    let extra_bytes = encoded_len_varint(length as u64) - 1;
    out.resize(out.len() + extra_bytes, 0);
    out.copy_within(start..start + length, start + extra_bytes);
    encode_varint(length as u64, &mut &mut out[start - 1..]);
}

/// The varint of a `sint64`.
#[inline(always)]
pub(super) fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}
