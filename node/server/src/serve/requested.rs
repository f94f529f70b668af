//! Resolves the view, feature and service names of a request to results, in reply order.
//!
//! A *result* is one output column of a view. Most features have one result, but a sequence has one for each of its
//! fields. A *read index* numbers the stored views first, and then the joined views.

use featuregrid_actors::shard::ResultSelection;
use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::limits::{READ_FEATURES_MAX, SERVICE_ENTRIES_MAX};
use featuregrid_protocol::plan::{Plan, ReadableView, ServiceResult, UnknownName};
use featuregrid_protocol::wire::v1;
use tonic::Status;

/// The requested results, each as the read index of its view and its index within that view.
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
            results.extend(plan.reads().results_of_entry(entry)?);
            check_count(&results)?;
        }
        Ok(Self { results })
    }

    /// All results of the named views, or those of a service.
    pub(super) fn of(plan: &Plan, views: &[String], service: &str) -> Result<Self, Status> {
        match (views.is_empty(), service.is_empty()) {
            (false, false) => Err(Status::invalid_argument("request feature views or a feature service, not both")),
            (true, true) => Err(Status::invalid_argument(
                "no feature views were requested; specify feature views or a feature service",
            )),
            (true, false) => Ok(Self::of_service(plan, service)?),
            (false, true) => {
                let mut results = Vec::new();
                for name in views {
                    results.extend(plan.reads().results_of_view(plan.reads().find_readable(name)?));
                    check_count(&results)?;
                }
                Ok(Self { results })
            }
        }
    }

    /// The results of a service.
    pub(super) fn of_service(plan: &Plan, name: &str) -> Result<Self, UnknownName> {
        Ok(Self { results: plan.reads().results_of_service(name)?.to_vec() })
    }

    /// Single results, each by view and name.
    pub(super) fn of_features(plan: &Plan, features: &[(&str, &str)]) -> Result<Self, UnknownName> {
        let mut found = Vec::with_capacity(features.len());
        for &(view, name) in features {
            found.extend(plan.reads().results_of_feature(view, name)?);
        }
        Ok(Self { results: found })
    }

    pub(super) fn has_table(&self, plan: &Plan) -> bool {
        self.results.iter().any(|result| plan.views.get(result.view).is_some_and(|view| view.table.is_some()))
    }

    /// Groups the results by view, in request order and without duplicates.
    pub(super) fn selections(&self) -> Vec<ResultSelection> {
        let mut by_view: Vec<(usize, Vec<usize>)> = Vec::new();
        for ServiceResult { view, result } in &self.results {
            match by_view.iter_mut().find(|(known, _)| known == view) {
                Some((_, results)) if results.contains(result) => {}
                Some((_, results)) => results.push(*result),
                None => by_view.push((*view, vec![*result])),
            }
        }
        by_view.into_iter().map(|(view, results)| ResultSelection { view, results: results.into() }).collect()
    }
}

fn check_count(results: &[ServiceResult]) -> Result<(), Status> {
    if results.len() > READ_FEATURES_MAX {
        return Err(Status::invalid_argument(format!(
            "the request has more than {READ_FEATURES_MAX} features: split it"
        )));
    }
    Ok(())
}

/// The index of the feature view of this name.
pub(super) fn find_view(plan: &Plan, name: &str) -> Result<usize, UnknownName> {
    let known = || plan.views.iter().map(|view| view.name.as_str()).collect::<Vec<_>>().join(", ");
    plan.view_index(name).ok_or_else(|| UnknownName::View { name: name.to_owned(), known: known() })
}

/// Returns the read index of a view, and the index of its result unless `feature` is empty. The names were typed by a
/// person, so an error suggests the closest match.
pub(super) fn find_with_advice(plan: &Plan, view: &str, feature: &str) -> Result<(usize, Option<usize>), Status> {
    let refuse = |unknown: UnknownName, near: Option<&str>| {
        let message = unknown.to_string();
        // A suggestion replaces the list of available names at the end of the message.
        if let Some(near) = near
            && let Some((what, _)) = message.split_once("; available")
        {
            return Status::not_found(format!("{what}; did you mean `{near}`?"));
        }
        Status::not_found(message)
    };

    let views = plan.reads().readable_views().map(ReadableView::name);
    let read_index =
        plan.reads().find_readable(view).map_err(|unknown| refuse(unknown, suggest::closest(view, views)))?;
    if feature.is_empty() {
        return Ok((read_index, None));
    }

    let readable = plan.reads().readable(read_index);
    let found = RequestedResults::of_features(plan, &[(view, feature)])
        .map_err(|unknown| refuse(unknown, suggest::closest(feature, readable.results())))?;
    let result = found.results[0].result;
    // If the first result has another name than the feature, the feature is a sequence.
    if let Some(first) = readable.results().nth(result)
        && first != feature
    {
        return Err(Status::not_found(format!("`{feature}` has a result for each field; name one, such as `{first}`")));
    }
    Ok((read_index, Some(result)))
}
