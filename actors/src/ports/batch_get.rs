//! Reads a set of keys, or all objects under a prefix, and retries until all are read. The result is not a consistent
//! snapshot: each object is read at some time after the start.

use std::collections::BTreeMap;

use featuregrid_protocol::limits::{STORE_READS_MAX, STORE_RETRY_AFTER};

use super::{
    GetOutcome, ListOutcome, MonotonicTime, ObjectKey, ObjectPrefix, RequestId, RequestIdAllocator, StoreReply,
    StoreRequest, StoredObject,
};

/// Every requested or listed key with its object, or `None` if it does not exist.
pub type FetchedObjects = BTreeMap<ObjectKey, Option<StoredObject>>;

#[derive(Clone, Debug)]
pub struct BatchGet {
    /// The prefix that is still to be listed before the reads, if any.
    prefix: Option<ObjectPrefix>,
    listing: Option<RequestId>,
    /// The keys that are still to be requested, the next one last.
    queued: Vec<ObjectKey>,
    reading: BTreeMap<RequestId, ObjectKey>,
    read: FetchedObjects,
    /// After a failure, no request is sent before this time.
    due: MonotonicTime,
}

impl BatchGet {
    pub fn keys(keys: impl IntoIterator<Item = ObjectKey>) -> Self {
        let mut queued: Vec<ObjectKey> = keys.into_iter().collect();
        queued.reverse();
        Self {
            prefix: None,
            listing: None,
            queued,
            reading: BTreeMap::new(),
            read: FetchedObjects::new(),
            due: MonotonicTime::MIN,
        }
    }

    /// Lists, then reads everything listed.
    #[must_use]
    pub fn prefix(prefix: ObjectPrefix) -> Self {
        Self { prefix: Some(prefix), ..Self::keys([]) }
    }

    /// The result, once all reads are complete.
    #[must_use]
    pub fn done(&self) -> Option<&FetchedObjects> {
        (self.prefix.is_none() && self.queued.is_empty() && self.reading.is_empty()).then_some(&self.read)
    }

    /// The requests that are due; at most [`STORE_READS_MAX`] are in flight.
    pub fn poll(&mut self, now: MonotonicTime, requests: &mut RequestIdAllocator) -> Vec<StoreRequest> {
        let mut sent = Vec::new();
        if now < self.due {
            return sent;
        }

        if let (Some(prefix), None) = (self.prefix.clone(), self.listing) {
            let id = requests.next_id();
            self.listing = Some(id);
            sent.push(StoreRequest::List { id, prefix });
        }

        while self.reading.len() < STORE_READS_MAX
            && let Some(key) = self.queued.pop()
        {
            let id = requests.next_id();
            self.reading.insert(id, key.clone());
            sent.push(StoreRequest::Get { id, key, bytes: None });
        }
        sent
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn accept(&mut self, now: MonotonicTime, reply: &StoreReply) -> bool {
        match reply {
            StoreReply::List { id, outcome } if self.listing == Some(*id) => {
                self.listing = None;
                match outcome {
                    ListOutcome::Objects(objects) => {
                        self.prefix = None;
                        self.queued.extend(objects.iter().rev().map(|listed| listed.key.clone()));
                    }
                    ListOutcome::Unavailable => self.due = now + STORE_RETRY_AFTER,
                }
                true
            }
            StoreReply::Get { id, outcome } => {
                let Some(key) = self.reading.remove(id) else { return false };
                match outcome {
                    GetOutcome::Found(object) => {
                        self.read.insert(key, Some(object.clone()));
                    }
                    GetOutcome::Absent => {
                        self.read.insert(key, None);
                    }
                    GetOutcome::Unavailable => {
                        self.queued.push(key);
                        self.due = now + STORE_RETRY_AFTER;
                    }
                }
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests;
