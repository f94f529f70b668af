//! Feature views, tables and joined views in one form, and the names of their features.

use std::collections::BTreeSet;
use std::fmt;

use featuregrid_protocol::wire::v1::{Description, Metadata, TypedName};

use crate::error::PageError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DefinitionKind {
    Source,
    View,
    Table,
    JoinedView,
    Service,
    Sink,
}

impl DefinitionKind {
    pub(crate) fn name(self) -> &'static str {
        ["source", "view", "table", "joined view", "service", "sink"][self as usize]
    }

    /// The top-level YAML key under which this kind is defined.
    pub(crate) fn section(self) -> &'static str {
        ["sources", "feature_views", "tables", "joined_views", "feature_services", "sinks"][self as usize]
    }

    pub(crate) fn has_features(self) -> bool {
        matches!(self, Self::View | Self::Table | Self::JoinedView)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct DescribedView<'d> {
    pub(crate) name: &'d str,
    pub(crate) kind: DefinitionKind,
    pub(crate) join_keys: &'d [String],
    pub(crate) features: &'d [TypedName],
    pub(crate) request: &'d [TypedName],
    pub(crate) metadata: Option<&'d Metadata>,
}

impl<'d> DescribedView<'d> {
    pub(super) fn all(description: &'d Description) -> impl Iterator<Item = Self> {
        let is_table = |name: &str| description.sources.iter().any(|source| source.is_table && source.name == name);
        let stored = description.views.iter().map(move |view| Self {
            name: &view.name,
            kind: if is_table(&view.source) { DefinitionKind::Table } else { DefinitionKind::View },
            join_keys: &view.join_keys,
            features: &view.features,
            request: &view.request,
            metadata: view.metadata.as_ref(),
        });
        stored.chain(description.joined_views.iter().map(|view| Self {
            name: &view.name,
            kind: DefinitionKind::JoinedView,
            join_keys: &view.join_keys,
            features: &view.features,
            request: &view.request,
            metadata: view.metadata.as_ref(),
        }))
    }

    pub(crate) fn feature(self, name: &str) -> Result<&'d TypedName, PageError> {
        let unknown = || PageError::unknown("feature", name, self.features.iter().map(|feature| feature.name.as_str()));
        self.features.iter().find(|feature| feature.name == name).ok_or_else(unknown)
    }

    pub(crate) fn has_same_keys(self, other: Self) -> bool {
        BTreeSet::from_iter(self.join_keys) == BTreeSet::from_iter(other.join_keys)
    }

    /// The metadata of one of the view's features. A feature inherits protection and deprecation from its view.
    pub(crate) fn metadata_of(self, feature: &TypedName) -> Metadata {
        let mut merged = feature.metadata.clone().unwrap_or_default();
        if let Some(view) = self.metadata {
            merged.is_protected |= view.is_protected;
            if merged.deprecated.is_empty() {
                merged.deprecated.clone_from(&view.deprecated);
            }
        }
        merged
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FeatureName<'d> {
    pub(crate) view: &'d str,
    pub(crate) feature: &'d str,
}

impl fmt::Display for FeatureName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.view, self.feature)
    }
}
