//! The metadata of objects and features: descriptions, owners, tags, protection and deprecation. No feature value
//! depends on metadata.

use std::collections::{BTreeMap, BTreeSet};

use super::{Plan, ReadCatalog, ReadableView, ServiceResult};
use crate::ids::ControlIndex;

/// The kind of an object in the definitions. Each kind has its own namespace. A table is both a source and a view.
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

/// The metadata declared on one object or feature. An omitted text is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredMetadata {
    pub description: String,
    pub owner: String,
    pub tags: BTreeMap<String, String>,
    pub is_protected: bool,
    /// The advice for users of a deprecated object or feature; empty unless it is deprecated.
    pub deprecated: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectMetadata {
    /// The metadata of the object itself.
    pub own: DeclaredMetadata,
    /// The metadata of a view's results, by result name.
    pub results: BTreeMap<String, DeclaredMetadata>,
    /// The parts of a protected object that must not change, as texts: one for its settings, and one for each field.
    pub(crate) protected_parts: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanMetadata {
    /// Indexed by `ObjectKind`, then by name. Objects without metadata are omitted.
    pub(crate) objects: [BTreeMap<String, ObjectMetadata>; ObjectKind::ALL.len()],
    /// The control entry of the amendment (a change of metadata alone) that set this metadata, if any.
    pub(crate) amendment: Option<ControlIndex>,
}

impl PlanMetadata {
    #[must_use]
    pub fn of_kind(&self, kind: ObjectKind) -> &BTreeMap<String, ObjectMetadata> {
        &self.objects[kind as usize]
    }

    #[must_use]
    pub fn of(&self, kind: ObjectKind, name: &str) -> Option<&DeclaredMetadata> {
        self.of_kind(kind)
            .get(name)
            .map(|object| &object.own)
            .filter(|declared| **declared != DeclaredMetadata::default())
    }

    #[must_use]
    pub fn of_result(&self, view: &str, result: &str) -> Option<&DeclaredMetadata> {
        self.of_kind(ObjectKind::View).get(view)?.results.get(result)
    }

    /// The owner of an object; empty if none is declared.
    #[must_use]
    pub fn owner(&self, kind: ObjectKind, name: &str) -> &str {
        self.of_kind(kind).get(name).map_or("", |object| &object.own.owner)
    }

    #[must_use]
    pub fn owners(&self) -> BTreeSet<&str> {
        let owners = self.objects.iter().flat_map(BTreeMap::values).map(|object| &*object.own.owner);
        owners.filter(|owner| !owner.is_empty()).collect()
    }

    /// The warning for users of a deprecated object.
    #[must_use]
    pub fn deprecation(&self, kind: ObjectKind, name: &str) -> Option<String> {
        let advice = &self.of(kind, name)?.deprecated;
        (!advice.is_empty()).then(|| format!("{} `{name}` is deprecated: {advice}", kind.name()))
    }
}

impl Plan {
    /// The last control entry that changed this plan: the one that introduced it, or a later amendment.
    #[must_use]
    pub fn revision(&self) -> ControlIndex {
        self.metadata.amendment.map_or(self.index, |amendment| amendment.max(self.index))
    }

    /// The names of all objects of a kind. An entity is listed once for each of its views.
    #[must_use]
    pub fn object_names(&self, kind: ObjectKind) -> Vec<&str> {
        match kind {
            ObjectKind::Entity => self.views.iter().map(|view| &*view.entity).collect(),
            ObjectKind::Source => self.sources.followed().map(|(_, source)| &*source.name).collect(),
            ObjectKind::View => self.reads().readable_views().map(ReadableView::name).collect(),
            ObjectKind::Service => self.services.iter().map(|service| &*service.name).collect(),
            ObjectKind::Sink => self.sinks.iter().map(|sink| &*sink.name).collect(),
        }
    }

    /// [`Self::object_names`] without pending sources, which the plan lists although the definitions in force do not.
    /// Examples are removed tables and removed derived sources.
    pub(crate) fn declared_names(&self, kind: ObjectKind) -> impl Iterator<Item = &str> {
        let is_pending = |name: &str| self.sources.id_of(name).is_some_and(|id| self.sources[id].past.is_pending);
        self.object_names(kind).into_iter().filter(move |name| kind != ObjectKind::Source || !is_pending(name))
    }

    #[must_use]
    pub fn has_table(&self, name: &str) -> bool {
        self.view(name).is_some_and(|view| view.table.is_some())
    }
}

impl ReadCatalog<'_> {
    /// The deprecation warnings for a read of `results`. `service` names the requested feature service, or is empty.
    #[must_use]
    pub fn deprecations(self, results: &[ServiceResult], service: &str) -> Vec<String> {
        let metadata = &self.plan.metadata;
        let mut found = BTreeSet::from_iter(metadata.deprecation(ObjectKind::Service, service));
        for of_view in results.chunk_by(|one, next| one.view == next.view) {
            let view_index = of_view[0].view;
            let view = self.readable(view_index).name();
            found.extend(metadata.deprecation(ObjectKind::View, view));
            // Joined views are numbered after `views`, and have neither a source nor an entity.
            if let Some(stored) = self.plan.views.get(view_index) {
                // A table is its own source, and was already reported as a view.
                if stored.table.is_none() {
                    found.extend(metadata.deprecation(ObjectKind::Source, &self.plan.source_of(stored).name));
                }
                found.extend(metadata.deprecation(ObjectKind::Entity, &stored.entity));
            }

            let Some(view_metadata) = metadata.of_kind(ObjectKind::View).get(view) else { continue };
            for (name, DeclaredMetadata { deprecated, .. }) in &view_metadata.results {
                if !deprecated.is_empty() && of_view.iter().any(|result| self.result_name(*result) == name) {
                    found.insert(format!("feature `{view}:{name}` is deprecated: {deprecated}"));
                }
            }
        }
        found.into_iter().collect()
    }
}
