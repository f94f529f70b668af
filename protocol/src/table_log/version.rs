//! A version of a row of a source with `row_key`. The row view stores it, and the record that replaces it has it in a
//! header (PROTOCOLS U R1 and R2).
//!
//! ```text
//! version   0, or 1 and the load time (signed); record
//! ```

use super::TableRecord;
use crate::time::Timestamp;
use crate::varint::{ByteReader, CorruptState, put_signed};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordVersion {
    /// `None` if it is in the same segment as the record that replaces it.
    pub load_time: Option<Timestamp>,
    /// Without the headers of the loader.
    pub record: TableRecord,
}

impl RecordVersion {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(size_of::<Self>() + self.record.bytes());
        out.push(self.load_time.is_some().into());
        self.load_time.inspect(|time| put_signed(&mut out, time.0.into()));
        self.record.put(&mut out);
        out
    }

    /// # Errors
    /// The bytes do not begin with an output of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CorruptState> {
        let input = &mut ByteReader(bytes);
        Ok(Self {
            load_time: if input.take(1)? == [0] { None } else { Some(Timestamp(input.word()?)) },
            record: TableRecord::take(input)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_keeps_its_bytes_and_ignores_padding() {
        let record = TableRecord { key: Some(b"k".to_vec()), payload: Some(b"{}".to_vec()), headers: Vec::new() };
        let version = RecordVersion { load_time: Some(Timestamp(2)), record };
        assert_eq!(version.encode(), b"\x01\x04\x02k\x03{}\x00");
        assert_eq!(RecordVersion::decode(&[version.encode(), vec![0; 7]].concat()).unwrap(), version);
        assert!(RecordVersion::decode(&version.encode()[..6]).is_err());
    }
}
