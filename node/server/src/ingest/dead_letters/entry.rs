//! Stored format of an entry of the dead-letter file: the length of a head, the head, and the payloads.
//!
//! An entry holds one dead letter, or from format level 4 on several of one partition, in order of offset.

use std::borrow::Cow;

use featuregrid_base::log::RecordHeader;
use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::DeadLetter;

/// The size limit of an entry with several dead letters: just under 256 KiB, because redb rounds a large entry up to a
/// power of two.
const BATCH_BYTES: usize = 250 << 10;

/// A dead letter without its position and its payload.
#[derive(Debug, Serialize, Deserialize)]
struct LetterHead<'a> {
    reason: Cow<'static, str>,
    timestamp: Timestamp,
    key: Option<Cow<'a, [u8]>>,
    headers: Cow<'a, [RecordHeader]>,
    has_payload: bool,
}

impl StoredRecord for LetterHead<'_> {
    const KIND: u16 = 5;
    const VERSION: u16 = 1;
    const NAME: &'static str = "dead letter";
}

/// The head of one dead letter in a batch.
#[derive(Debug, Serialize, Deserialize)]
struct BatchedHead<'a> {
    offset: Offset,
    payload_bytes: usize,
    head: LetterHead<'a>,
}

/// The head of an entry with several dead letters. An entry with a single one has only a `LetterHead`.
#[derive(Debug, Serialize, Deserialize)]
struct BatchHead<'a>(Vec<BatchedHead<'a>>);

impl StoredRecord for BatchHead<'_> {
    const KIND: u16 = 70;
    const VERSION: u16 = 1;
    const NAME: &'static str = "batch of dead letters";
}

fn payload(dead_letter: &DeadLetter) -> &[u8] {
    dead_letter.payload.as_deref().unwrap_or_default()
}

fn head(dead_letter: &DeadLetter) -> LetterHead<'_> {
    LetterHead {
        reason: dead_letter.reason.clone(),
        timestamp: dead_letter.timestamp,
        key: dead_letter.key.as_deref().map(Cow::Borrowed),
        headers: Cow::Borrowed(&dead_letter.headers),
        has_payload: dead_letter.payload.is_some(),
    }
}

/// Returns how many of the leading dead letters fit into one entry, but at least one.
pub(super) fn batch_len(letters: &[&DeadLetter]) -> usize {
    // The constants cover the lengths, the reason, the offset and the timestamp.
    let header_bytes = |(name, value): &RecordHeader| name.len() + value.as_ref().map_or(0, Vec::len) + 8;
    let mut bytes = 0;
    for (index, dead_letter) in letters.iter().enumerate() {
        bytes += payload(dead_letter).len()
            + dead_letter.key.as_ref().map_or(0, Vec::len)
            + dead_letter.headers.iter().map(header_bytes).sum::<usize>()
            + 48;
        if bytes > BATCH_BYTES {
            return index.max(1);
        }
    }
    letters.len().max(1)
}

/// Encodes the dead letters into `entry`, replacing its content.
pub(super) fn encode(letters: &[&DeadLetter], entry: &mut Vec<u8>) -> Result<(), CodecError> {
    let batched = letters.iter().map(|dead_letter| BatchedHead {
        offset: dead_letter.offset,
        payload_bytes: payload(dead_letter).len(),
        head: head(dead_letter),
    });
    let encoded_head = match letters {
        [only] => codec::encode(&head(only))?,
        _ => codec::encode(&BatchHead(batched.collect()))?,
    };

    entry.clear();
    entry.extend_from_slice(&(encoded_head.len() as u32).to_le_bytes());
    entry.extend_from_slice(&encoded_head);
    for dead_letter in letters {
        entry.extend_from_slice(payload(dead_letter));
    }
    Ok(())
}

/// Decodes an entry. `last` is the offset of its last dead letter.
pub(super) fn decode(partition: PartitionId, last: Offset, entry: &[u8]) -> Result<Vec<DeadLetter>, CodecError> {
    const TRUNCATED: CodecError = CodecError::Incomplete(LetterHead::NAME);
    let (length, rest) = entry.split_first_chunk().ok_or(TRUNCATED)?;
    let (encoded_head, mut payloads) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(TRUNCATED)?;
    let heads = match codec::decode::<LetterHead<'_>>(encoded_head) {
        Ok(head) => vec![BatchedHead { offset: last, payload_bytes: payloads.len(), head }],
        // A head of another record kind is the head of a batch.
        Err(CodecError::Kind { .. }) => codec::decode::<BatchHead<'_>>(encoded_head)?.0,
        Err(error) => return Err(error),
    };

    let dead_letter = |BatchedHead { offset, payload_bytes, head }| {
        let LetterHead { reason, timestamp, key, headers, has_payload } = head;
        let payload = payloads.split_off(..payload_bytes).ok_or(TRUNCATED)?;
        Ok(DeadLetter {
            partition,
            offset,
            reason,
            timestamp,
            key: key.map(Cow::into_owned),
            headers: headers.into_owned(),
            payload: has_payload.then(|| payload.to_vec()),
            explanation: None,
        })
    };
    heads.into_iter().map(dead_letter).collect()
}
