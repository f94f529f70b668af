//! Variable-length integers: seven bits per byte, least significant first, with zigzag encoding for signed values.

use thiserror::Error;

/// Stored state cannot be decoded. Restore it from another snapshot or from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the stored state is damaged: {0}; restore the range from another snapshot or from the log")]
pub struct CorruptState(pub &'static str);

/// Appends an unsigned integer.
pub fn put(out: &mut Vec<u8>, mut value: u128) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a signed integer.
pub fn put_signed(out: &mut Vec<u8>, value: i128) {
    put(out, ((value << 1) ^ (value >> 127)) as u128);
}

/// A cursor over untrusted bytes. All methods return [`CorruptState`] for truncated or invalid input.
#[derive(Clone, Copy, Debug)]
pub struct ByteReader<'a>(pub &'a [u8]);

impl<'a> ByteReader<'a> {
    /// The next `count` bytes.
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], CorruptState> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(CorruptState("it is truncated"))?;
        self.0 = rest;
        Ok(taken)
    }

    /// The next `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], CorruptState> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(CorruptState("it is truncated"))?;
        self.0 = rest;
        Ok(*taken)
    }

    /// An unsigned integer. Only the shortest form is accepted, so that equal values have equal bytes.
    pub fn unsigned(&mut self) -> Result<u128, CorruptState> {
        let mut value = 0u128;
        let mut shift = 0u32;
        loop {
            let byte = self.take(1)?[0];
            let bits = u128::from(byte & 0x7f);
            // At a shift of 126, only two more bits fit.
            let exceeds_128_bits = shift > 126 || (shift == 126 && bits > 3);
            let is_needless_zero = byte == 0 && shift > 0;
            if exceeds_128_bits || is_needless_zero {
                return Err(CorruptState("an integer is not encoded in its shortest form"));
            }
            value |= bits << shift;
            if byte < 0x80 {
                return Ok(value);
            }
            shift += 7;
        }
    }

    pub fn signed(&mut self) -> Result<i128, CorruptState> {
        let raw = self.unsigned()?;
        Ok((raw >> 1) as i128 ^ -((raw & 1) as i128))
    }

    /// An unsigned integer that must fit `T`.
    pub fn small<T: TryFrom<u128>>(&mut self) -> Result<T, CorruptState> {
        T::try_from(self.unsigned()?).map_err(|_| CorruptState("an integer is out of range"))
    }

    /// A signed integer that must fit 64 bits.
    pub fn word(&mut self) -> Result<i64, CorruptState> {
        i64::try_from(self.signed()?).map_err(|_| CorruptState("an integer is out of range"))
    }

    /// The number of following items, each at least one byte. It is checked against the remaining input, so a corrupt
    /// count cannot cause a large allocation.
    pub fn count(&mut self) -> Result<usize, CorruptState> {
        let count: usize = self.small()?;
        if count > self.0.len() { Err(CorruptState("it is truncated")) } else { Ok(count) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn integers_round_trip(value: i128, shift in 0u32..128, tail: u8) {
            let value = value >> shift;
            let mut out = Vec::new();
            put_signed(&mut out, value);
            out.push(tail);
            let mut bytes = ByteReader(&out);
            prop_assert_eq!(bytes.signed(), Ok(value));
            prop_assert_eq!(bytes.0, &[tail]);
        }

        #[test]
        fn only_the_shortest_encoding_is_accepted(bytes in proptest::collection::vec(any::<u8>(), 0..24)) {
            let mut input = ByteReader(&bytes);
            if let Ok(value) = input.unsigned() {
                let mut out = Vec::new();
                put(&mut out, value);
                prop_assert_eq!(&out, &bytes[..bytes.len() - input.0.len()]);
            }
        }
    }
}
