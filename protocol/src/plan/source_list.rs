//! The sources of a plan, indexed by [`SourceId`]. A removed source keeps its place, so that ids never change.
//!
//! Indexing panics for an unknown id. The methods accept one, because a partition may belong to a source that only a
//! later plan has.

use std::ops::{Deref, DerefMut, Index, IndexMut};
use std::slice;

use serde::{Deserialize, Serialize};

use super::{DerivedPlan, SourcePlan};
use crate::ids::{PartitionId, SourceId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SourceList(Vec<SourcePlan>);

impl SourceList {
    #[must_use]
    pub fn by_id(&self, id: SourceId) -> Option<&SourcePlan> {
        self.0.get(usize::from(id.0))
    }

    pub fn ids(&self) -> impl Iterator<Item = SourceId> + Clone + use<> {
        (0..self.len() as u16).map(SourceId)
    }

    pub fn with_ids(&self) -> impl Iterator<Item = (SourceId, &SourcePlan)> + Clone {
        self.ids().zip(&self.0)
    }

    #[must_use]
    pub fn is_derived(&self, source: SourceId) -> bool {
        self.by_id(source).is_some_and(SourcePlan::is_derived)
    }

    /// Names a partition of the log in a message.
    #[must_use]
    pub fn partition_name(&self, partition: PartitionId) -> String {
        self.by_id(partition.source()).map_or_else(|| partition.to_string(), |source| source.partition_name(partition))
    }

    /// The sources that have not ended.
    pub fn followed(&self) -> impl Iterator<Item = (SourceId, &SourcePlan)> + Clone {
        self.with_ids().filter(|(_, source)| !source.has_ended())
    }

    /// The sources that may have objects in the store.
    pub fn stored(&self) -> impl Iterator<Item = (SourceId, &SourcePlan)> + Clone {
        self.with_ids().filter(|(_, source)| !source.is_purged())
    }

    /// The source of this name that is in force. If none is, the newest one, preferably with its stored objects.
    #[must_use]
    pub fn id_of(&self, name: &str) -> Option<SourceId> {
        let named = self.with_ids().filter(|(id, source)| source.name == name && !id.is_reserved());
        named.max_by_key(|(_, source)| (!source.past.is_pending, !source.is_purged())).map(|(id, _)| id)
    }

    /// The source to which a folder in the object store belongs.
    #[must_use]
    pub fn id_of_stored(&self, stored_name: &str) -> Option<SourceId> {
        self.with_ids().find(|(_, source)| source.stored_name() == stored_name).map(|(id, _)| id)
    }

    /// The [`SourcePlan::stored_name`] of the source of this name, or else the name itself.
    #[must_use]
    pub fn stored_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.id_of(name).map_or(name, |id| self.0[id].stored_name())
    }

    /// The comma-separated source names, for messages.
    #[must_use]
    pub fn names(&self) -> String {
        self.followed().map(|(_, source)| source.name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// `None` unless the source is derived, which means that it adds looked-up values to the events of a parent source.
    #[must_use]
    pub fn derived(&self, source: SourceId) -> Option<&DerivedPlan> {
        self.by_id(source)?.derived()
    }

    /// The source that the records originate from: the parent of a derived source, or else `source` itself.
    #[must_use]
    pub fn root_source(&self, source: SourceId) -> SourceId {
        self.derived(source).map_or(source, |derived| derived.parent)
    }

    /// The partition with the same number in the [`Self::root_source`].
    #[must_use]
    pub fn root_partition(&self, partition: PartitionId) -> PartitionId {
        partition.in_source(self.root_source(partition.source()))
    }

    /// Whether the source is derived and in the definitions in force. A pending source is removed or not yet served.
    pub(super) fn declares_derived(&self, source: SourceId) -> bool {
        self.by_id(source).is_some_and(|plan| plan.is_derived() && !plan.past.is_pending)
    }

    #[must_use]
    pub fn has_row_key(&self, source: SourceId) -> bool {
        self.by_id(source).is_some_and(|source| source.has_row_key())
    }

    #[must_use]
    pub fn has_table_log(&self, source: SourceId) -> bool {
        self.by_id(source).is_some_and(|source| source.has_table_log())
    }

    /// Whether the source is read from files (segments) in the object store, and not directly from a topic.
    #[must_use]
    pub fn has_segments(&self, source: SourceId) -> bool {
        self.by_id(source).is_some_and(SourcePlan::has_segments)
    }

    /// The sources whose topics the log readers consume.
    pub fn event_sources(&self) -> impl Iterator<Item = &SourcePlan> + Clone {
        self.iter().filter(|source| !source.has_segments() && !source.has_ended())
    }
}

/// Lets a [`SourceId`] index the source list, and any other list with one item for each source.
macro_rules! index_by_source {
    ($list:ty) => {
        impl<T> Index<SourceId> for $list {
            type Output = T;

            fn index(&self, id: SourceId) -> &T {
                &self[usize::from(id.0)]
            }
        }

        impl<T> IndexMut<SourceId> for $list {
            fn index_mut(&mut self, id: SourceId) -> &mut T {
                &mut self[usize::from(id.0)]
            }
        }
    };
}

index_by_source!(Vec<T>);
index_by_source!([T]);

impl Deref for SourceList {
    type Target = Vec<SourcePlan>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for SourceList {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl From<Vec<SourcePlan>> for SourceList {
    fn from(sources: Vec<SourcePlan>) -> Self {
        Self(sources)
    }
}

impl FromIterator<SourcePlan> for SourceList {
    fn from_iter<I: IntoIterator<Item = SourcePlan>>(sources: I) -> Self {
        Self(sources.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a SourceList {
    type Item = &'a SourcePlan;
    type IntoIter = slice::Iter<'a, SourcePlan>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<'a> IntoIterator for &'a mut SourceList {
    type Item = &'a mut SourcePlan;
    type IntoIter = slice::IterMut<'a, SourcePlan>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter_mut()
    }
}
