//! Counts the parts of a request before it is decoded, to bound the memory that decoding takes. For example, an empty
//! entity takes 2 bytes on the wire but 40 in memory.

use super::fields::fields;
use crate::limits::{PUSHED_EVENTS_MAX, READ_ENTITIES_MAX, REQUEST_PARTS_MAX};

/// Smaller requests are not counted: they take little memory, and their handler gives a more precise message.
const COUNTED_BYTES_MIN: usize = 256 << 10;
// Field numbers in `GetFeaturesRequest`. `REQUEST_VALUES` has the same number in `PushRequest`.
pub(super) const ENTITIES: u32 = 1;
const REQUEST_VALUES: u32 = 6;
pub(super) const KEYS: u32 = 8;
/// The field number of the events in `PushManyRequest`.
const EVENTS: u32 = 2;

/// The reason to refuse an encoded `GetFeaturesRequest` (if `is_read`) or `PushRequest`, if there is one.
pub(super) fn refusal(request: &[u8], is_read: bool) -> Option<String> {
    if request.len() < COUNTED_BYTES_MIN {
        return None;
    }

    let mut entities = 0;
    let mut parts = 0;
    for (tag, content) in delimited(request) {
        entities += usize::from(is_read && tag == ENTITIES);
        // A part is a length-delimited field. Keys are nested one level deep, and the texts of a request column two.
        parts += 1 + match tag {
            ENTITIES | KEYS if is_read => delimited(content).count(),
            REQUEST_VALUES => delimited(content).map(|(_, values)| 1 + delimited(values).count()).sum(),
            _ => 0,
        };
    }

    if entities > READ_ENTITIES_MAX {
        return Some(format!("the request has {entities} entities; the limit is {READ_ENTITIES_MAX}: split it"));
    }
    (parts > REQUEST_PARTS_MAX).then(|| {
        let limits = format!("the limit is {REQUEST_PARTS_MAX}, for at most {READ_ENTITIES_MAX} entities");
        format!("the request has {parts} keys, names and texts; {limits}: split it")
    })
}

/// The reason to refuse an encoded `PushManyRequest`, if there is one.
pub(super) fn batch_refusal(request: &[u8]) -> Option<String> {
    let each_event = || delimited(request).filter(|(tag, _)| *tag == EVENTS);
    let events = each_event().count();
    if events > PUSHED_EVENTS_MAX {
        return Some(format!("the request has {events} events; the limit is {PUSHED_EVENTS_MAX}: split it"));
    }

    let parts: usize = each_event().map(|(_, event)| delimited(event).count()).sum();
    (parts > REQUEST_PARTS_MAX).then(|| {
        format!("the request has {parts} payloads, keys and headers; the limit is {REQUEST_PARTS_MAX}: split it")
    })
}

/// The number and payload of each length-delimited field, up to the first error, which decoding will report.
fn delimited(message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    fields(message).map_while(Result::ok).filter_map(|field| Some((field.tag, field.content?)))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::wire::v1::{EntityKey, GetFeaturesRequest, KeyColumn, PushManyRequest, PushedEvent};

    #[test]
    fn entities_and_keys_are_counted_on_the_wire() {
        let entities = |count| GetFeaturesRequest {
            entities: vec![EntityKey { parts: vec!["k".repeat(100); 8], as_of_micros: Some(1) }; count],
            as_of_micros: Some(1),
            ..Default::default()
        };
        assert_eq!(refusal(&entities(4096).encode_to_vec(), true), None);
        assert!(refusal(&entities(4097).encode_to_vec(), true).unwrap().contains("has 4097 entities"));
        let keys =
            vec![KeyColumn { name: "user_id".to_owned(), values: vec![String::new(); 1_000_000], nulls: Vec::new() }];
        let request = GetFeaturesRequest { keys, ..Default::default() };
        assert!(refusal(&request.encode_to_vec(), true).unwrap().contains("has 1000002 keys"));
    }

    #[test]
    fn events_and_their_headers_are_counted() {
        let is_refused = |events, headers| {
            let event = PushedEvent { headers: vec![Default::default(); headers], ..PushedEvent::default() };
            batch_refusal(&PushManyRequest { source: "s".to_owned(), events: vec![event; events] }.encode_to_vec())
                .is_some()
        };
        assert!(!is_refused(PUSHED_EVENTS_MAX, 1));
        assert!(is_refused(PUSHED_EVENTS_MAX + 1, 0) && is_refused(1, REQUEST_PARTS_MAX + 1));
    }
}
