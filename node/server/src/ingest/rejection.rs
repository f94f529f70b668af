//! Builds the dead letter for a rejected record.

use featuregrid_actors::decode::{RawRecord, RecordOutcome};
use featuregrid_base::log::RecordHeader;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::LatePolicy;

use super::dead_letters::DeadLetter;

/// Bytes of a key, and of all headers, that a dead letter keeps; larger ones are left in the log.
const METADATA_BYTES_MAX: usize = 1 << 20;

/// The dead letter for a record with this outcome, if it needs one.
pub(super) fn dead_letter(
    partition: PartitionId,
    record: &RawRecord<'_>,
    outcome: RecordOutcome,
    late: LatePolicy,
    explanation: Option<String>,
) -> Option<DeadLetter> {
    let reason = match (outcome, late) {
        (RecordOutcome::Late, LatePolicy::DeadLetter | LatePolicy::SideOutput) => "late",
        (RecordOutcome::Dead(reason), _) => reason.name(),
        (RecordOutcome::Late, LatePolicy::Drop)
        | (RecordOutcome::Routed(_) | RecordOutcome::Unmatched | RecordOutcome::Tombstone, _) => {
            return None;
        }
    };

    let header_bytes = |header: &RecordHeader| header.0.len() + header.1.as_ref().map_or(0, Vec::len);
    let mut headers = record.headers.to_vec();
    if headers.iter().map(header_bytes).sum::<usize>() > METADATA_BYTES_MAX {
        headers.clear();
    }

    Some(DeadLetter {
        partition,
        offset: record.offset,
        reason: reason.into(),
        explanation,
        timestamp: record.log_timestamp,
        key: record.key.filter(|key| key.len() <= METADATA_BYTES_MAX).map(<[u8]>::to_vec),
        headers,
        payload: record.payload.map(<[u8]>::to_vec),
    })
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::decode::DeadReason;
    use featuregrid_protocol::time::Timestamp;

    use super::*;

    #[test]
    fn only_late_records_follow_the_policy() {
        let record = RawRecord {
            offset: 7,
            log_timestamp: Timestamp(0),
            admit: false,
            payload: Some(b"{}"),
            ..RawRecord::default()
        };
        let reason = |outcome, late| {
            let dead_letter = dead_letter(PartitionId(0), &record, outcome, late, None);
            dead_letter.map(|dead_letter| dead_letter.reason.to_string())
        };
        let late = Some("late".to_owned());
        let policies = [LatePolicy::DeadLetter, LatePolicy::SideOutput, LatePolicy::Drop];
        assert_eq!(policies.map(|policy| reason(RecordOutcome::Late, policy)), [late.clone(), late, None]);
        for policy in policies {
            assert_eq!(reason(RecordOutcome::Dead(DeadReason::Future), policy).as_deref(), Some("future"));
            assert_eq!(reason(RecordOutcome::Routed(1), policy), None);
            assert_eq!(reason(RecordOutcome::Tombstone, policy), None);
        }
    }
}
