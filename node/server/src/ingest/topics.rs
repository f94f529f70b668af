//! Records the id of each topic from which the cluster's state was built, in a write-once object per topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::{RecordError, get_or_create, get_stored};
use featuregrid_protocol::ids::TopicId;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::topics::KnownTopic;

/// The recorded topic ids, with a local cache.
#[derive(Debug)]
pub struct KnownTopics {
    store: Arc<dyn ObjectStore>,
    known: BTreeMap<String, TopicId>,
}

impl KnownTopics {
    #[must_use]
    pub fn of(store: Arc<dyn ObjectStore>) -> Self {
        Self { store, known: BTreeMap::new() }
    }

    /// The id of the first topic that the source has read.
    pub async fn first_id(&self, source: &SourcePlan) -> Result<Option<TopicId>, RecordError> {
        let stored =
            get_stored::<KnownTopic>(&*self.store, &ObjectKey::Topic(source.topic_record().to_owned())).await?;
        Ok(stored.map(|topic| topic.id))
    }

    /// Returns the recorded id of the topic if it differs from `id`. Records `id` if the name is new.
    pub async fn check_id(&mut self, name: &str, id: TopicId) -> Result<Option<TopicId>, RecordError> {
        let known = match self.known.get(name) {
            Some(known) => *known,
            None => {
                let record = KnownTopic { name: name.to_owned(), id };
                let settled = get_or_create(&*self.store, ObjectKey::Topic(name.to_owned()), &record).await?.id;
                self.known.insert(name.to_owned(), settled);
                settled
            }
        };
        Ok((known != id).then_some(known))
    }
}

/// The id of the topic that a source reads now, given that of its first topic.
#[must_use]
pub fn id_in_force(source: &SourcePlan, first_id: Option<TopicId>) -> Option<TopicId> {
    let resumed = source.stream().binding.as_ref().filter(|binding| binding.resumed.is_some());
    resumed.map_or(first_id, |binding| binding.id)
}

#[cfg(test)]
mod tests {
    use featuregrid_object_store::local::LocalStore;

    use super::*;

    #[tokio::test]
    async fn the_first_identity_of_a_name_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let open = || KnownTopics::of(Arc::new(LocalStore::open(folder.path()).unwrap()));
        let mut topics = open();
        assert_eq!(topics.check_id("a", TopicId([1; 16])).await.unwrap(), None);
        assert_eq!(topics.check_id("b", TopicId([2; 16])).await.unwrap(), None);
        let mut again = open();
        for _ in 0..2 {
            assert_eq!(again.check_id("a", TopicId([3; 16])).await.unwrap(), Some(TopicId([1; 16])));
        }
        assert_eq!(again.check_id("b", TopicId([2; 16])).await.unwrap(), None);
        std::fs::write(folder.path().join("topic/a"), b"nonsense").unwrap();
        assert!(matches!(open().check_id("a", TopicId([1; 16])).await, Err(RecordError::Damaged(..))));
    }
}
