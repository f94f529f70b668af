//! The form in which a comparison sorts the records of a source.

use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

use super::ports::LoadError;
use super::trial::RowEffect;

#[derive(Clone, Debug)]
pub(super) struct SpooledRecord {
    /// Canonical key bytes.
    pub(super) key: Vec<u8>,
    pub(super) effect: RowEffect,
    pub(super) partition: u32,
    /// Its timestamp in the source.
    pub(super) logged: Timestamp,
    pub(super) record: TableRecord,
}

impl From<CorruptState> for LoadError {
    fn from(CorruptState(why): CorruptState) -> Self {
        Self::Waiting(format!("a temporary file is damaged ({why}); check the disk of TMPDIR"))
    }
}

pub(super) fn record_bytes(record: &TableRecord) -> Vec<u8> {
    let mut out = Vec::with_capacity(record.bytes() + 16);
    record.put(&mut out);
    out
}

impl SpooledRecord {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = record_bytes(&self.record);
        let effect = match self.effect {
            RowEffect::Nothing => 0,
            RowEffect::Delete => 1,
            RowEffect::Put(checksum) => 2 + u128::from(checksum),
        };
        put(&mut out, effect);
        put(&mut out, self.partition.into());
        put_signed(&mut out, self.logged.0.into());
        out.extend_from_slice(&self.key);
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, CorruptState> {
        let input = &mut ByteReader(bytes);
        let record = TableRecord::take(input)?;
        let effect = match input.unsigned()? {
            0 => RowEffect::Nothing,
            1 => RowEffect::Delete,
            checksum => RowEffect::Put((checksum - 2) as u64),
        };
        Ok(Self { effect, partition: input.small()?, logged: Timestamp(input.word()?), key: input.0.to_vec(), record })
    }
}
