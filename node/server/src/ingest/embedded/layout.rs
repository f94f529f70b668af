//! The bytes of a record in the embedded log; numbers are little-endian.
//!
//! A record consists of its log timestamp (i64, microseconds), a flags byte, the key, the headers if their flag is set,
//! and the payload. The key and the headers are each prefixed with their length (u32). A header consists of its
//! length-prefixed name, a byte that tells whether it has a value, and the length-prefixed value.

use featuregrid_actors::decode::{LazyHeaders, RawRecord};
use featuregrid_base::log::NewRecord;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::Timestamp;

const HAS_PAYLOAD: u8 = 1;
/// The record is a replayed dead letter, which bypasses the lateness check.
const ADMITTED: u8 = 2;
const HAS_KEY: u8 = 4;
const HAS_HEADERS: u8 = 8;

pub(super) struct StoredHeaders<'a>(&'a [u8]);

impl LazyHeaders for StoredHeaders<'_> {
    fn for_each<'h>(&'h self, visit: &mut dyn FnMut(&'h [u8], Option<&'h [u8]>)) {
        let mut rest = self.0;
        while let Some((name, [has_value, after_name @ ..])) = split_sized(rest)
            && let Some((value, after_value)) = split_sized(after_name)
        {
            visit(name, (*has_value != 0).then_some(value));
            rest = after_value;
        }
    }
}

/// Replaces `bytes` with the record.
pub(super) fn encode(record: &NewRecord, bytes: &mut Vec<u8>) {
    let flags = [
        (record.payload.is_some(), HAS_PAYLOAD),
        (record.admit, ADMITTED),
        (record.key.is_some(), HAS_KEY),
        (!record.headers.is_empty(), HAS_HEADERS),
    ];

    bytes.clear();
    bytes.extend_from_slice(&record.timestamp.0.to_le_bytes());
    bytes.push(flags.iter().filter(|(is_set, _)| *is_set).fold(0, |all, (_, flag)| all | flag));
    push_sized(record.key.as_deref().unwrap_or_default(), bytes);
    if !record.headers.is_empty() {
        let mut headers = Vec::new();
        for (name, value) in &record.headers {
            push_sized(name.as_bytes(), &mut headers);
            headers.push(value.is_some().into());
            push_sized(value.as_deref().unwrap_or_default(), &mut headers);
        }
        push_sized(&headers, bytes);
    }
    bytes.extend_from_slice(record.payload.as_deref().unwrap_or_default());
}

/// Decodes a record. The headers are returned separately, for the caller to lend to the record. Returns `None` if the
/// bytes are truncated.
pub(super) fn decode(offset: Offset, bytes: &[u8]) -> Option<(RawRecord<'_>, StoredHeaders<'_>)> {
    let (timestamp, rest) = bytes.split_first_chunk::<8>()?;
    let (flags, rest) = rest.split_first()?;
    let (key, rest) = split_sized(rest)?;
    let (headers, payload) = if flags & HAS_HEADERS == 0 { rest.split_at(0) } else { split_sized(rest)? };
    let record = RawRecord {
        offset,
        log_timestamp: Timestamp(i64::from_le_bytes(*timestamp)),
        admit: flags & ADMITTED != 0,
        payload: (flags & HAS_PAYLOAD != 0).then_some(payload),
        key: (flags & HAS_KEY != 0).then_some(key),
        ..RawRecord::default()
    };
    Some((record, StoredHeaders(headers)))
}

fn push_sized(part: &[u8], bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
    bytes.extend_from_slice(part);
}

fn split_sized(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}
