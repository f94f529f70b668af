//! What reads and pushes share for the decision log, and for the rows of a spine in their replies.

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::sinks::ServedCall;
use featuregrid_protocol::limits::DECISION_ID_BYTES_MAX;
use featuregrid_protocol::plan::{ObjectKind, Plan};
use featuregrid_protocol::request::TypedRequestColumns;
use tonic::Status;

use super::resolved::AnswerColumns;
use super::rights::CallerRights;
use crate::joins::ViewGroup;

pub(super) fn check_id(id: &str, service: &str) -> Result<(), String> {
    if id.len() > DECISION_ID_BYTES_MAX {
        return Err(format!("the decision id has {} bytes; the limit is {DECISION_ID_BYTES_MAX}", id.len()));
    }
    if !id.is_empty() && service.is_empty() {
        return Err("a decision id is only logged for a feature service; name one, or send no id".to_owned());
    }
    Ok(())
}

/// Fails unless the caller may know what a spine tells about the read indexes `views`: the names of their sources, and
/// for a push the keys that were looked up.
pub(super) fn require_spine(
    plan: &Plan,
    caller: &CallerIdentity,
    views: &[usize],
    is_push: bool,
) -> Result<(), Status> {
    let rights = CallerRights::new(caller, plan, &[AccessRole::Read]);
    let mut sources = views.iter().filter_map(|view| plan.views.get(*view)).map(|view| plan.source_of(view));
    let may_know = sources.all(|source| match is_push && source.is_derived() {
        true => rights.covers(ObjectKind::Source, &source.name),
        false => rights.sees_source(&source.name),
    });
    if may_know {
        return Ok(());
    }
    Err(Status::permission_denied(
        "the spine would reveal information about a source that this caller may not read; add it to the grant",
    ))
}

/// `request` has the request values for each of the read indexes `views`.
pub(super) fn served_call<'a>(
    plan: &'a Plan,
    groups: &'a [ViewGroup],
    views: Vec<usize>,
    request: &'a [TypedRequestColumns],
    AnswerColumns { selections, answers }: AnswerColumns<'a>,
) -> ServedCall<'a> {
    let keys =
        groups.iter().flat_map(|group| group.selections.iter().map(|selection| (selection.view, &group.keys[..])));
    ServedCall { plan, keys: keys.collect(), request: views.into_iter().zip(request).collect(), selections, answers }
}
