//! Triples the amounts of simulated payments from a time on, so that their features drift.

use featuregrid_protocol::time::Timestamp;
use featuregrid_simulations::workload::GeneratedRecord;

const MEMBER: &str = r#""amount":"#;

pub(crate) fn drifting(
    records: impl Iterator<Item = GeneratedRecord>,
    from: Timestamp,
) -> impl Iterator<Item = GeneratedRecord> {
    records.map(move |record| {
        let changed = record.payload.as_deref().filter(|_| record.log_timestamp >= from).and_then(tripled);
        GeneratedRecord { payload: changed.or(record.payload), ..record }
    })
}

/// Returns the JSON payload with its amount tripled, or `None` if the payload has no valid amount.
fn tripled(payload: &[u8]) -> Option<Vec<u8>> {
    let (before, rest) = std::str::from_utf8(payload).ok()?.split_once(MEMBER)?;
    let (amount, after) = rest.split_once(',')?;
    Some(format!("{before}{MEMBER}{:.2},{after}", 3.0 * amount.parse::<f64>().ok()?).into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_amount_is_tripled() {
        assert_eq!(tripled(br#"{"amount":-12.05,"n":1}"#).unwrap(), br#"{"amount":-36.15,"n":1}"#);
        assert_eq!(tripled(br#"{"amount":"twelve","n":1}"#), None);
    }
}
