//! Resolves the names of views, features and services, for reads and for training sets.

use std::collections::BTreeMap;

use thiserror::Error;

use super::{Plan, ReadableView, ServiceResult};

/// A requested name that is not in the definitions.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UnknownName {
    #[error("there is no feature view `{name}`; available: {known}")]
    View { name: String, known: String },
    #[error("feature view `{view}` has no feature `{name}`; available: {known}")]
    Feature { view: String, name: String, known: String },
    #[error("there is no feature service `{name}`; available: {known}")]
    Service { name: String, known: String },
}

#[cfg(feature = "wire")]
impl From<UnknownName> for tonic::Status {
    fn from(unknown: UnknownName) -> Self {
        Self::not_found(unknown.to_string())
    }
}

impl Plan {
    /// The read index of the feature view or joined view of this name.
    pub fn find_readable(&self, name: &str) -> Result<usize, UnknownName> {
        let known = || self.readable_views().map(ReadableView::name).collect::<Vec<_>>().join(", ");
        self.readable_index(name).ok_or_else(|| UnknownName::View { name: name.to_owned(), known: known() })
    }

    /// All results of a read index.
    pub fn results_of_view(&self, view: usize) -> impl Iterator<Item = ServiceResult> {
        (0..self.readable(view).results().count()).map(move |result| ServiceResult { view, result })
    }

    /// Resolves a feature name to its result, or the name of a sequence to the results of all its fields.
    pub fn results_of_feature(&self, view: &str, name: &str) -> Result<Vec<ServiceResult>, UnknownName> {
        let read = self.find_readable(view)?;
        let readable = self.readable(read);
        let all = readable.results().enumerate();
        let named = all.filter(|(at, result)| *result == name || readable.sequence_of(*at) == Some(name));
        let found: Vec<_> = named.map(|(result, _)| ServiceResult { view: read, result }).collect();
        if found.is_empty() {
            let known = readable.results().collect::<Vec<_>>().join(", ");
            return Err(UnknownName::Feature { view: view.to_owned(), name: name.to_owned(), known });
        }
        Ok(found)
    }

    /// The results of `VIEW:FEATURE` or of `VIEW`.
    pub fn results_of_entry(&self, entry: &str) -> Result<Vec<ServiceResult>, UnknownName> {
        match entry.split_once(':') {
            Some((view, name)) => self.results_of_feature(view, name),
            None => Ok(self.results_of_view(self.find_readable(entry)?).collect()),
        }
    }

    pub fn results_of_service(&self, name: &str) -> Result<&[ServiceResult], UnknownName> {
        let known = || self.services.iter().map(|service| service.name.as_str()).collect::<Vec<_>>().join(", ");
        let found = self.service(name).map(|service| service.results.as_slice());
        found.ok_or_else(|| UnknownName::Service { name: name.to_owned(), known: known() })
    }
}

/// A feature by its name and that of its view.
#[derive(Clone, Copy, Debug)]
pub struct QualifiedName<'a> {
    pub view: &'a str,
    pub feature: &'a str,
}

impl QualifiedName<'_> {
    /// The names of these features in one table. A name that occurs several times becomes `VIEW__FEATURE`, and so does
    /// every name if `are_full`.
    #[must_use]
    pub fn column_names(all: &[Self], are_full: bool) -> Vec<String> {
        let mut occurrences: BTreeMap<&str, usize> = BTreeMap::new();
        for name in all {
            *occurrences.entry(name.feature).or_default() += 1;
        }

        let column = |&Self { view, feature }: &Self| match occurrences[feature] {
            1 if !are_full => feature.to_owned(),
            _ => format!("{view}__{feature}"),
        };
        all.iter().map(column).collect()
    }
}
