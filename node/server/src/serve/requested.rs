//! Resolves the view, feature and service names of a request to results, in reply order.

use featuregrid_actors::shard::ResultSelection;
use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::limits::{READ_FEATURES_MAX, SERVICE_ENTRIES_MAX};
use featuregrid_protocol::plan::{Plan, ReadableView, ServiceResult};
use featuregrid_protocol::wire::v1;
use thiserror::Error;
use tonic::Status;

/// A requested name that is not in the definitions.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum UnknownName {
    #[error("there is no feature view `{name}`; available: {known}")]
    View { name: String, known: String },
    #[error("feature view `{view}` has no feature `{name}`; available: {known}")]
    Feature { view: String, name: String, known: String },
    #[error("there is no feature service `{name}`; available: {known}")]
    Service { name: String, known: String },
}

impl From<UnknownName> for Status {
    fn from(unknown: UnknownName) -> Self {
        Self::not_found(unknown.to_string())
    }
}

/// The requested results, as read and result indices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestedResults {
    pub(super) results: Vec<ServiceResult>,
}

impl RequestedResults {
    pub(super) fn of_read(plan: &Plan, request: &v1::GetFeaturesRequest) -> Result<Self, Status> {
        let v1::GetFeaturesRequest { views, service, features, .. } = request;
        if features.is_empty() {
            return Self::of(plan, views, service);
        }
        if !views.is_empty() || !service.is_empty() {
            return Err(Status::invalid_argument("set only one of `views`, `service` and `features`"));
        }
        if features.len() > SERVICE_ENTRIES_MAX {
            let message =
                format!("the request has {} features; the limit is {SERVICE_ENTRIES_MAX}: split it", features.len());
            return Err(Status::invalid_argument(message));
        }
        let mut results = Vec::new();
        for entry in features {
            results.extend(match entry.split_once(':') {
                Some(feature) => Self::of_features(plan, &[feature])?.results,
                None => Self::of(plan, std::slice::from_ref(entry), "")?.results,
            });
            check_count(&results)?;
        }
        Ok(Self { results })
    }

    /// All results of the named views, or those of a service.
    pub(super) fn of(plan: &Plan, views: &[String], service: &str) -> Result<Self, Status> {
        match (views.is_empty(), service.is_empty()) {
            (false, false) => Err(Status::invalid_argument("request feature views or a feature service, not both")),
            (true, true) => Err(Status::invalid_argument("feature views are missing; name them, or a feature service")),
            (true, false) => Ok(Self::of_service(plan, service)?),
            (false, true) => {
                let mut results = Vec::new();
                for name in views {
                    let view = find_readable(plan, name)?;
                    let all = 0..plan.readable(view).results().count();
                    results.extend(all.map(|result| ServiceResult { view, result }));
                    check_count(&results)?;
                }
                Ok(Self { results })
            }
        }
    }

    /// The results of a service.
    pub(super) fn of_service(plan: &Plan, name: &str) -> Result<Self, UnknownName> {
        let known = || plan.services.iter().map(|service| service.name.as_str()).collect::<Vec<_>>().join(", ");
        let found = plan.service(name).map(|service| Self { results: service.results.clone() });
        found.ok_or_else(|| UnknownName::Service { name: name.to_owned(), known: known() })
    }

    /// Single results, each by view and name.
    pub(super) fn of_features(plan: &Plan, features: &[(&str, &str)]) -> Result<Self, UnknownName> {
        let mut found = Vec::with_capacity(features.len());
        for &(view, name) in features {
            let view = find_readable(plan, view)?;
            let results = || plan.readable(view).results();
            let known = found.len();
            let named = results()
                .enumerate()
                .filter(|(at, result)| *result == name || plan.readable(view).sequence_of(*at) == Some(name));
            found.extend(named.map(|(result, _)| ServiceResult { view, result }));
            if found.len() == known {
                return Err(UnknownName::Feature {
                    view: plan.readable(view).name().to_owned(),
                    name: name.to_owned(),
                    known: results().collect::<Vec<_>>().join(", "),
                });
            }
        }
        Ok(Self { results: found })
    }

    pub(super) fn has_table(&self, plan: &Plan) -> bool {
        self.results.iter().any(|result| plan.views.get(result.view).is_some_and(|view| view.table.is_some()))
    }

    /// Groups the results by view, in request order and without duplicates.
    pub(super) fn selections(&self) -> Vec<ResultSelection> {
        let mut of: Vec<(usize, Vec<usize>)> = Vec::new();
        for ServiceResult { view, result } in &self.results {
            match of.iter_mut().find(|(known, _)| known == view) {
                Some((_, results)) if results.contains(result) => {}
                Some((_, results)) => results.push(*result),
                None => of.push((*view, vec![*result])),
            }
        }
        of.into_iter().map(|(view, results)| ResultSelection { view, results: results.into() }).collect()
    }
}

fn check_count(results: &[ServiceResult]) -> Result<(), Status> {
    let too_many =
        || Status::invalid_argument(format!("the request has more than {READ_FEATURES_MAX} features: split it"));
    (results.len() <= READ_FEATURES_MAX).then_some(()).ok_or_else(too_many)
}

/// The read index of the feature view or joined view of this name.
fn find_readable(plan: &Plan, name: &str) -> Result<usize, UnknownName> {
    let known = || plan.readable_views().map(ReadableView::name).collect::<Vec<_>>().join(", ");
    plan.readable_index(name).ok_or_else(|| UnknownName::View { name: name.to_owned(), known: known() })
}

/// The index of the feature view of this name.
pub(super) fn find_view(plan: &Plan, name: &str) -> Result<usize, UnknownName> {
    let known = || plan.views.iter().map(|view| view.name.as_str()).collect::<Vec<_>>().join(", ");
    plan.view_index(name).ok_or_else(|| UnknownName::View { name: name.to_owned(), known: known() })
}

/// The read index of a view, and the index of its result unless `feature` is empty. A person has typed the names, so an
/// error has the nearest one.
pub(super) fn find_with_advice(plan: &Plan, view: &str, feature: &str) -> Result<(usize, Option<usize>), Status> {
    let refuse = |unknown: UnknownName, near: Option<&str>| {
        let message = unknown.to_string();
        let advised = message
            .split_once("; available")
            .zip(near)
            .map(|((what, _), near)| format!("{what}; did you mean `{near}`?"));
        Status::not_found(advised.unwrap_or(message))
    };
    let views = plan.readable_views().map(ReadableView::name);
    let at = find_readable(plan, view).map_err(|unknown| refuse(unknown, suggest::closest(view, views)))?;
    let found = (!feature.is_empty()).then(|| RequestedResults::of_features(plan, &[(view, feature)])).transpose();
    let found = found.map_err(|unknown| refuse(unknown, suggest::closest(feature, plan.readable(at).results())))?;
    let result = found.map(|found| found.results[0].result);
    if let Some(first) = result.and_then(|it| plan.readable(at).results().nth(it)).filter(|name| *name != feature) {
        return Err(Status::not_found(format!("`{feature}` has a result for each field; name one, such as `{first}`")));
    }
    Ok((at, result))
}
