//! Resolves the names of views, features and services, for reads and for training sets.
//!
//! A result is one named output of a view. A joined view computes its results from other views, which it reads through
//! joins. A keyed join reads its view for a computed key instead of the key of the request.
//!
//! A *read index* (`read`) numbers everything that can be read, in this order:
//!
//! ```text
//! plan.views (feature views and tables) | plan.joined_views | the keyed joins of all joined views
//! ```

use std::collections::BTreeMap;

use thiserror::Error;

use super::{JoinPlan, JoinedViewPlan, Plan, ReadableView, ServiceResult, ViewPlan};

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

/// Resolves the names and indices by which reads address the views, joins and results of a plan.
#[derive(Clone, Copy)]
pub struct ReadCatalog<'p> {
    pub(super) plan: &'p Plan,
}

impl<'p> ReadCatalog<'p> {
    /// The result names of each of `views` (read indexes). A name that occurs in several of them is prefixed
    /// with the view's name, and so is every name if `are_full`.
    ///
    /// # Panics
    /// If the plan has no such view.
    #[must_use]
    pub fn result_names(self, views: &[usize], are_full: bool) -> Vec<Vec<String>> {
        let readables = views.iter().map(|read| self.readable(*read));
        let mut qualified = Vec::new();
        for view in readables.clone() {
            qualified.extend(view.results().map(|feature| QualifiedName { view: view.name(), feature }));
        }

        // Name all columns together, then split the names by view again.
        let mut names = QualifiedName::column_names(&qualified, are_full).into_iter();
        readables.map(|view| names.by_ref().take(view.results().count()).collect()).collect()
    }

    /// The feature views and the joined views, by read index.
    pub fn readable_views(self) -> impl Iterator<Item = ReadableView<'p>> {
        self.plan.views.iter().map(ReadableView::Stored).chain(self.plan.joined_views.iter().map(ReadableView::Joined))
    }

    /// The read index of a feature view or a joined view.
    #[must_use]
    pub fn readable_index(self, name: &str) -> Option<usize> {
        let joined = || self.plan.joined_views.iter().position(|view| view.name == name);
        self.plan.view_index(name).or_else(|| Some(self.plan.views.len() + joined()?))
    }

    /// The view of a read index; for a join, the view that it reads.
    ///
    /// # Panics
    ///
    /// If the plan has no such read.
    #[must_use]
    pub fn readable(self, read: usize) -> ReadableView<'p> {
        if let Some(joined) = self.joined_view(read) {
            ReadableView::Joined(joined)
        } else if let Some((_, join)) = self.keyed_join(read) {
            ReadableView::Stored(&self.plan.views[join.view])
        } else {
            ReadableView::Stored(&self.plan.views[read])
        }
    }

    /// `None` if the read index is not that of a joined view.
    #[must_use]
    pub fn joined_view(self, read: usize) -> Option<&'p JoinedViewPlan> {
        self.plan.joined_views.get(read.checked_sub(self.plan.views.len())?)
    }

    /// The name of a read index in replies and in the `tokens` column for training sets: `VIEW`, or `JOINED_VIEW.JOIN`.
    #[must_use]
    pub fn read_name(self, read: usize) -> String {
        match self.keyed_join(read) {
            Some((joined, join)) => format!("{}.{}", joined.name, join.name),
            None => self.readable(read).name().to_owned(),
        }
    }

    /// The inverse of [`Self::read_name`].
    #[must_use]
    pub fn read_index(self, name: &str) -> Option<usize> {
        let Some((view_name, join_name)) = name.split_once('.') else { return self.readable_index(name) };
        let mut joins = self.joined_view(self.readable_index(view_name)?)?.keyed_joins();
        joins.find(|(_, keyed)| keyed.name == join_name).map(|(_, keyed)| keyed.read)
    }

    fn keyed_join(self, read: usize) -> Option<(&'p JoinedViewPlan, &'p JoinPlan)> {
        let nth = read.checked_sub(self.plan.views.len() + self.plan.joined_views.len())?;
        self.plan.joined_views.iter().flat_map(|view| view.keyed_joins().map(move |(_, join)| (view, join))).nth(nth)
    }

    pub fn all_results(self) -> impl Iterator<Item = ServiceResult> {
        (0..self.readable_views().count()).flat_map(move |view| self.results_of_view(view))
    }

    #[must_use]
    pub fn result_name(self, of: ServiceResult) -> &'p str {
        self.readable(of.view).results().nth(of.result).unwrap_or_default()
    }

    /// Formats a result as `VIEW:FEATURE`.
    #[must_use]
    pub fn feature_reference(self, of: ServiceResult) -> String {
        format!("{}:{}", self.readable(of.view).name(), self.result_name(of))
    }

    /// The read index of the feature view or joined view of this name.
    pub fn find_readable(self, name: &str) -> Result<usize, UnknownName> {
        let known = || self.readable_views().map(ReadableView::name).collect::<Vec<_>>().join(", ");
        self.readable_index(name).ok_or_else(|| UnknownName::View { name: name.to_owned(), known: known() })
    }

    /// All results of a read index.
    pub fn results_of_view(self, view: usize) -> impl Iterator<Item = ServiceResult> {
        (0..self.readable(view).results().count()).map(move |result| ServiceResult { view, result })
    }

    /// Resolves a feature name to its result. A sequence, which is a feature over several fields, has one result for
    /// each.
    pub fn results_of_feature(self, view: &str, name: &str) -> Result<Vec<ServiceResult>, UnknownName> {
        let read = self.find_readable(view)?;
        let readable = self.readable(read);
        let all = readable.results().enumerate();
        let named = all.filter(|(at, result_name)| *result_name == name || readable.sequence_of(*at) == Some(name));
        let found: Vec<_> = named.map(|(result, _)| ServiceResult { view: read, result }).collect();
        if found.is_empty() {
            let known = readable.results().collect::<Vec<_>>().join(", ");
            return Err(UnknownName::Feature { view: view.to_owned(), name: name.to_owned(), known });
        }
        Ok(found)
    }

    /// The results of `VIEW:FEATURE` or of `VIEW`.
    pub fn results_of_entry(self, entry: &str) -> Result<Vec<ServiceResult>, UnknownName> {
        match entry.split_once(':') {
            Some((view, name)) => self.results_of_feature(view, name),
            None => Ok(self.results_of_view(self.find_readable(entry)?).collect()),
        }
    }

    pub fn results_of_service(self, name: &str) -> Result<&'p [ServiceResult], UnknownName> {
        let known = || self.plan.services.iter().map(|service| service.name.as_str()).collect::<Vec<_>>().join(", ");
        let found = self.plan.service(name).map(|service| service.results.as_slice());
        found.ok_or_else(|| UnknownName::Service { name: name.to_owned(), known: known() })
    }

    /// The views with state that a read needs: the view of the read index, or those of its joins.
    pub fn stored_views(self, read: usize) -> impl Iterator<Item = &'p ViewPlan> + Clone {
        let joins = self.joined_view(read).into_iter().flat_map(|joined| &joined.joins);
        self.plan.views.get(read).into_iter().chain(joins.map(|join| &self.plan.views[join.view]))
    }
}
