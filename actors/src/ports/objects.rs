//! A fault-free in-memory object store with conditional writes. The simulated store, a node's memory store and scripted
//! tests build on it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{
    DeleteOutcome, GetOutcome, ListOutcome, ListedObject, MonotonicTime, ObjectEtag, ObjectKey, ObjectPrefix,
    PutCondition, PutOutcome, StoreReply, StoreRequest, StoredObject,
};

#[derive(Clone, Debug, Default)]
pub struct InMemoryObjects {
    /// Each object with the time at which it was written.
    all: BTreeMap<ObjectKey, (StoredObject, MonotonicTime)>,
    versions: u64,
}

impl InMemoryObjects {
    /// Performs a request that arrived at `now`, by the store's own clock.
    pub fn perform(&mut self, now: MonotonicTime, request: &StoreRequest) -> StoreReply {
        let id = request.id();
        match request {
            StoreRequest::Get { key, bytes, .. } => StoreReply::Get { id, outcome: self.get(key, bytes.as_ref()) },
            StoreRequest::List { prefix, .. } => {
                StoreReply::List { id, outcome: ListOutcome::Objects(self.list(now, prefix)) }
            }
            StoreRequest::Put { key, body, condition, .. } => {
                StoreReply::Put { id, outcome: self.put(now, key, Arc::clone(body), condition) }
            }
            StoreRequest::Delete { key, .. } => {
                self.all.remove(key);
                StoreReply::Delete { id, outcome: DeleteOutcome::Done }
            }
        }
    }

    /// The newest version of an object.
    #[must_use]
    pub fn object(&self, key: &ObjectKey) -> Option<&StoredObject> {
        self.all.get(key).map(|(object, _)| object)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ObjectKey, &StoredObject)> {
        self.all.iter().map(|(key, (object, _))| (key, object))
    }

    /// Writes if the condition holds.
    pub fn put(
        &mut self,
        now: MonotonicTime,
        key: &ObjectKey,
        bytes: Arc<[u8]>,
        condition: &PutCondition,
    ) -> PutOutcome {
        let holds = match (condition, self.object(key)) {
            (PutCondition::Absent, found) => found.is_none(),
            (PutCondition::Matches(etag), found) => found.is_some_and(|found| found.etag == *etag),
        };
        if !holds {
            return PutOutcome::Lost;
        }

        self.versions += 1;
        let etag = ObjectEtag(format!("v{}", self.versions));
        self.all.insert(key.clone(), (StoredObject { bytes, etag: etag.clone() }, now));
        PutOutcome::Done(etag)
    }

    fn get(&self, key: &ObjectKey, bytes: Option<&Range<u64>>) -> GetOutcome {
        let Some(object) = self.object(key) else { return GetOutcome::Absent };
        let Some(range) = bytes else { return GetOutcome::Found(object.clone()) };

        let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(object.bytes.len());
        let from = within(range.start);
        let to = within(range.end);
        let bytes = object.bytes.get(from..to).unwrap_or_default().into();
        GetOutcome::Found(StoredObject { bytes, etag: object.etag.clone() })
    }

    fn list(&self, now: MonotonicTime, prefix: &ObjectPrefix) -> Vec<ListedObject> {
        let prefix = prefix.path();
        let inside = self.all.iter().filter(|(key, _)| key.path().starts_with(&prefix));
        let mut listed: Vec<ListedObject> = inside
            .map(|(key, (object, at))| ListedObject {
                key: key.clone(),
                bytes: object.bytes.len() as u64,
                age: now - *at,
            })
            .collect();
        listed.sort_by_cached_key(|listed| listed.key.path());
        listed
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::ControlIndex;
    use featuregrid_protocol::time::Span;

    use super::*;
    use crate::ports::RequestIdAllocator;

    const KEY: ObjectKey = ObjectKey::Control(ControlIndex(1));

    #[test]
    fn a_write_lands_under_its_condition_only() {
        let mut objects = InMemoryObjects::default();
        let mut put = |body: &[u8], condition| objects.put(MonotonicTime(0), &KEY, body.into(), &condition);
        assert_eq!(put(b"a", PutCondition::Matches(ObjectEtag("v1".to_owned()))), PutOutcome::Lost);
        let PutOutcome::Done(first) = put(b"a", PutCondition::Absent) else { panic!("it is absent") };
        assert_eq!(put(b"b", PutCondition::Absent), PutOutcome::Lost);
        let PutOutcome::Done(second) = put(b"a", PutCondition::Matches(first.clone())) else { panic!("it matches") };
        assert_ne!(first, second, "equal bytes are another version");
        assert_eq!(put(b"c", PutCondition::Matches(first)), PutOutcome::Lost);
    }

    #[test]
    fn byte_range_is_clamped_to_the_object() {
        let mut objects = InMemoryObjects::default();
        objects.put(MonotonicTime(0), &KEY, b"abcdef"[..].into(), &PutCondition::Absent);
        let read = |range| match objects.get(&KEY, Some(&range)) {
            GetOutcome::Found(object) => object.bytes.to_vec(),
            other => panic!("{other:?}"),
        };
        assert_eq!((read(1..3), read(4..99), read(99..100)), (b"bc".to_vec(), b"ef".to_vec(), Vec::new()));
    }

    #[test]
    fn listing_reports_age_and_omits_deleted_objects() {
        let mut objects = InMemoryObjects::default();
        let mut requests = RequestIdAllocator::new(1, 1);
        objects.put(MonotonicTime(5), &KEY, b"abc"[..].into(), &PutCondition::Absent);
        let mut list = |objects: &mut InMemoryObjects| {
            let request = StoreRequest::List { id: requests.next_id(), prefix: ObjectPrefix::Control };
            objects.perform(MonotonicTime(12), &request)
        };
        let listed = ListedObject { key: KEY, bytes: 3, age: Span(7) };
        let StoreReply::List { outcome, .. } = list(&mut objects) else { panic!("a listing") };
        assert_eq!(outcome, ListOutcome::Objects(vec![listed]));
        let id = RequestIdAllocator::new(1, 2).next_id();
        let removed = objects.perform(MonotonicTime(13), &StoreRequest::Delete { id, key: KEY });
        assert_eq!(removed, StoreReply::Delete { id, outcome: DeleteOutcome::Done });
        let StoreReply::List { outcome, .. } = list(&mut objects) else { panic!("a listing") };
        assert_eq!(outcome, ListOutcome::Objects(Vec::new()));
    }
}
