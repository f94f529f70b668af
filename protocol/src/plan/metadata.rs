//! What the definitions say about objects and features for people. No value depends on it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Plan, ReadableView, ServiceResult};
use crate::ids::ControlIndex;

/// Each kind has its own names. A table is a source and a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    Entity,
    Source,
    /// A feature view, a table or a joined view.
    View,
    Service,
    Sink,
}

impl ObjectKind {
    pub const ALL: [Self; 5] = [Self::Entity, Self::Source, Self::View, Self::Service, Self::Sink];

    #[must_use]
    pub fn name(self) -> &'static str {
        ["entity", "source", "view", "service", "sink"][self as usize]
    }
}

/// A text is empty where the definitions have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredMetadata {
    pub description: String,
    pub owner: String,
    pub tags: BTreeMap<String, String>,
    pub is_protected: bool,
    pub deprecated: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectMetadata {
    pub own: DeclaredMetadata,
    /// For a view, by the names of its results.
    pub results: BTreeMap<String, DeclaredMetadata>,
    /// For a protected object, the texts that must stay: one with its settings, and one for each field.
    pub(crate) protected_parts: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanMetadata {
    /// By kind. Objects without metadata are left out.
    pub(crate) objects: [BTreeMap<String, ObjectMetadata>; ObjectKind::ALL.len()],
    /// The control entry of the amendment that it is from.
    pub(crate) amendment: Option<ControlIndex>,
}

impl PlanMetadata {
    #[must_use]
    pub fn of_kind(&self, kind: ObjectKind) -> &BTreeMap<String, ObjectMetadata> {
        &self.objects[kind as usize]
    }

    #[must_use]
    pub fn of(&self, kind: ObjectKind, name: &str) -> Option<&DeclaredMetadata> {
        self.of_kind(kind).get(name).map(|object| &object.own).filter(|own| **own != DeclaredMetadata::default())
    }

    #[must_use]
    pub fn of_result(&self, view: &str, result: &str) -> Option<&DeclaredMetadata> {
        self.of_kind(ObjectKind::View).get(view)?.results.get(result)
    }

    /// Empty if the object has none.
    #[must_use]
    pub fn owner(&self, kind: ObjectKind, name: &str) -> &str {
        self.of_kind(kind).get(name).map_or("", |object| &object.own.owner)
    }

    #[must_use]
    pub fn owners(&self) -> BTreeSet<&str> {
        self.objects.iter().flat_map(BTreeMap::values).map(|it| &*it.own.owner).filter(|it| !it.is_empty()).collect()
    }

    /// The warning for users of a deprecated object.
    #[must_use]
    pub fn deprecation(&self, kind: ObjectKind, name: &str) -> Option<String> {
        let advice = &self.of(kind, name)?.deprecated;
        (!advice.is_empty()).then(|| format!("{} `{name}` is deprecated: {advice}", kind.name()))
    }
}

impl Plan {
    /// The last control entry that has changed it: its own, or a later amendment.
    #[must_use]
    pub fn revision(&self) -> ControlIndex {
        self.metadata.amendment.map_or(self.index, |amendment| amendment.max(self.index))
    }

    /// An entity is listed once for each of its views.
    #[must_use]
    pub fn object_names(&self, kind: ObjectKind) -> Vec<&str> {
        match kind {
            ObjectKind::Entity => self.views.iter().map(|view| &*view.entity).collect(),
            ObjectKind::Source => self.sources.iter().map(|source| &*source.name).collect(),
            ObjectKind::View => self.readable_views().map(ReadableView::name).collect(),
            ObjectKind::Service => self.services.iter().map(|service| &*service.name).collect(),
            ObjectKind::Sink => self.sinks.iter().map(|sink| &*sink.name).collect(),
        }
    }

    /// [`Self::object_names`] without pending sources, which include removed tables and derived sources.
    pub(crate) fn declared_names(&self, kind: ObjectKind) -> impl Iterator<Item = &str> {
        let is_pending = |name: &str| self.sources.iter().any(|source| source.name == name && source.past.is_pending);
        self.object_names(kind).into_iter().filter(move |name| kind != ObjectKind::Source || !is_pending(name))
    }

    #[must_use]
    pub fn has_table(&self, name: &str) -> bool {
        self.view(name).is_some_and(|view| view.table.is_some())
    }

    /// The warnings for a reader of these results. `service` is empty unless they were requested by its name.
    #[must_use]
    pub fn deprecations(&self, results: &[ServiceResult], service: &str) -> Vec<String> {
        let metadata = &self.metadata;
        let mut found = BTreeSet::from_iter(metadata.deprecation(ObjectKind::Service, service));
        for run in results.chunk_by(|one, next| one.view == next.view) {
            let view = self.readable(run[0].view).name();
            found.extend(metadata.deprecation(ObjectKind::View, view));
            if let Some(stored) = self.views.get(run[0].view) {
                let source = metadata.deprecation(ObjectKind::Source, &self.source_of(stored).name);
                found.extend(source.filter(|_| stored.table.is_none()));
                found.extend(metadata.deprecation(ObjectKind::Entity, &stored.entity));
            }
            let declared = metadata.of_kind(ObjectKind::View).get(view).into_iter().flat_map(|it| &it.results);
            for (name, DeclaredMetadata { deprecated, .. }) in declared {
                if !deprecated.is_empty() && run.iter().any(|result| self.result_name(*result) == name) {
                    found.insert(format!("feature `{view}:{name}` is deprecated: {deprecated}"));
                }
            }
        }
        found.into_iter().collect()
    }
}
