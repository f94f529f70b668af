//! The scope of an access right: the objects to which the right is limited.

use std::collections::BTreeSet;
use std::fmt;

use super::{ObjectKind, Plan};

/// A scope covers an object if it lists the object or its owner. Listing a source does not cover the source's views.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ObjectScope {
    pub owners: BTreeSet<String>,
    pub views: BTreeSet<String>,
    pub services: BTreeSet<String>,
    pub sources: BTreeSet<String>,
}

impl ObjectScope {
    #[must_use]
    pub fn of_owner(owner: &str) -> Self {
        Self { owners: [owner.to_owned()].into(), ..Self::default() }
    }

    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self {
            owners: &self.owners | &other.owners,
            views: &self.views | &other.views,
            services: &self.services | &other.services,
            sources: &self.sources | &other.sources,
        }
    }

    #[must_use]
    pub fn covers(&self, plan: &Plan, kind: ObjectKind, name: &str) -> bool {
        if self.owners.contains(plan.metadata.owner(kind, name)) || self.lists(kind, name) {
            return true;
        }

        // A table is both a source and a view, so either list covers it.
        let is_table = matches!(kind, ObjectKind::Source | ObjectKind::View) && plan.has_table(name);
        is_table && (self.views.contains(name) || self.sources.contains(name))
    }

    pub(crate) fn lists(&self, kind: ObjectKind, name: &str) -> bool {
        match kind {
            ObjectKind::Source => self.sources.contains(name),
            ObjectKind::View => self.views.contains(name),
            ObjectKind::Service => self.services.contains(name),
            ObjectKind::Entity | ObjectKind::Sink => false,
        }
    }
}

impl fmt::Display for ObjectScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sets =
            [("owner", &self.owners), ("view", &self.views), ("service", &self.services), ("source", &self.sources)];
        let named = sets.iter().flat_map(|(noun, names)| names.iter().map(move |name| format!("{noun} `{name}`")));
        f.write_str(&named.collect::<Vec<_>>().join(", "))
    }
}
