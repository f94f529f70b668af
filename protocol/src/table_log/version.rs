//! Stored format of one version of a row in a source with `row_key` (`docs/internals/protocols.md`, section U, rules R1
//! and R2). The hidden row view stores the current version. A record that replaces it carries the old version in a
//! header, so that the old row can be subtracted from aggregates.
//!
//! ```text
//! version   0, or 1 and the load time (signed); record
//! ```

use super::TableRecord;
use crate::time::Timestamp;
use crate::varint::{ByteReader, CorruptState, put_signed};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordVersion {
    /// When the version was loaded; `None` if it is in the same segment as the record that replaces it.
    pub load_time: Option<Timestamp>,
    /// The record, without the headers that the loader added.
    pub record: TableRecord,
}

impl RecordVersion {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(size_of::<Self>() + self.record.bytes());
        out.push(self.load_time.is_some().into());
        if let Some(time) = self.load_time {
            put_signed(&mut out, time.0.into());
        }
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
