//! Changes a draft so that one of its results can be the label of a training set.
//!
//! A label aggregates the window that *begins* at a row's time. With a hop, a read at the end of that window would
//! include events from before the row.

use super::draft::DefinitionsDraft;
use crate::plan::{MissingPolicy, QualifiedName, Window, default_hop};

/// Makes the rolling window of `label` exact, and gives an entity without events the value of an empty window.
pub(super) fn prepare(draft: &mut DefinitionsDraft, label: QualifiedName<'_>) {
    for view in draft.views.iter_mut().flatten().filter(|view| view.name.value == label.view) {
        view.is_label = true;
        view.missing = MissingPolicy::Empty;
        view.max_age = None;
        let results = view.features.iter_mut().flat_map(|feature| &mut feature.results);
        for result in results.filter(|result| result.name.value == label.feature) {
            if let Window::Rolling { span, hop } = result.window {
                let usual = default_hop(span);
                result.window = Window::Exact { span, hop: if usual <= span { usual } else { hop } };
                result.hop_at = None;
            }
        }
    }
}
