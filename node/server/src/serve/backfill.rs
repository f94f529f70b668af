//! The `GetBackfill` call: reports the outcome of a backfill from the control log, and the progress of each node.
//!
//! The *control log* is the numbered list of definition changes, and an *activation* is an entry that has taken effect.

use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::definition::is_backfill_within;
use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::wire::v1;

use super::apply::offsets;
use super::rights::CallerRights;
use crate::node::Node;

/// The status of the backfill that began with the control log entry `index`, or of the latest backfill if that is
/// `None`.
pub(super) async fn status(
    node: &Node,
    rights: &CallerRights<'_>,
    index: Option<ControlIndex>,
    policy: QuotationPolicy,
) -> Option<v1::BackfillStatus> {
    let history = node.plans.history();
    let began = history.iter().rfind(|activation| {
        activation.plan.backfill().is_some() && index.is_none_or(|index| index == activation.index)
    })?;
    // The next activation ends a backfill, whatever it changes.
    let ended = history.iter().find(|activation| activation.index > began.index);
    let entry = ended.and_then(|ended| node.plans.entry(ended.index));
    let (state, failure) = match entry.as_ref().map(|stored| &stored.entry.change) {
        None => ("running", None),
        Some(ControlChange::EndBackfill { end: BackfillEnd::Switched, .. }) => ("switched", None),
        Some(ControlChange::EndBackfill { end: BackfillEnd::Failed(why), .. }) => ("failed", Some(why)),
        Some(_) => ("cancelled", None),
    };

    let is_running = ended.is_none();
    let of_node = |(name, progress): (String, BackfillProgress)| {
        if progress.index == began.index {
            Some(v1::NodeBackfill {
                name,
                records_done: progress.done,
                records_left: progress.left,
                seconds_left: progress.seconds_left,
                waiting_for: if is_running { progress.waiting_for } else { String::new() },
                rejected_rows: progress.rejected_rows,
            })
        } else if is_running {
            // The node reports another backfill, so it has not started this one.
            Some(v1::NodeBackfill { name, waiting_for: "its first report".to_owned(), ..v1::NodeBackfill::default() })
        } else {
            None
        }
    };

    let mut status = v1::BackfillStatus {
        control_index: began.index.0,
        state: state.to_owned(),
        failure: failure.map(|why| why.text_for(policy)).unwrap_or_default(),
        imported_source: began.plan.imports().running_import().map(|source| source.name.clone()).unwrap_or_default(),
        // A repair is a backfill that the cluster has started by itself.
        is_repair: began.plan.requested_backfill().is_none(),
        end_index: ended.map_or(0, |ended| ended.index.0),
        at: ended.map(|ended| offsets(node, &ended.at)).unwrap_or_default(),
        warnings: node.backfills.warnings(began.index),
        nodes: node.backfills.progress_of_all().await.into_iter().filter_map(of_node).collect(),
    };

    if let Some(scope) = rights.scope() {
        rights.restrict_backfill(&mut status, is_backfill_within(&began.plan, &node.plans.text(began.index), scope));
    }
    Some(status)
}

/// The backfill that is running, or whose failure was the last change other than an erasure.
pub(super) async fn notable(
    node: &Node,
    rights: &CallerRights<'_>,
    policy: QuotationPolicy,
) -> Option<v1::BackfillStatus> {
    let history = node.plans.history();
    let last = history
        .iter()
        .filter_map(|activation| node.plans.entry(activation.index))
        .rfind(|stored| stored.entry.change.erasure().is_none())?;
    match last.entry.change {
        ControlChange::Backfill { .. }
        | ControlChange::Import { .. }
        | ControlChange::Fill { .. }
        | ControlChange::Replace { .. }
        | ControlChange::EndBackfill { end: BackfillEnd::Failed(_), .. } => status(node, rights, None, policy).await,
        _ => None,
    }
}
