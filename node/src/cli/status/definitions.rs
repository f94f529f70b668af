//! The part of `featuregrid status` about the control log: the format level, and features with partial coverage.

use featuregrid_base::say;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{GetStatusResponse, PartialFeature};
use serde_json::{Value, json};

use crate::cli::output::table;

/// Nodes that only read level 1 do not send it.
pub(super) fn format_level(state: &GetStatusResponse) -> u32 {
    state.format_level.max(1)
}

pub(super) fn level_line(state: &GetStatusResponse) -> String {
    let level = format_level(state);
    let newest = state.newest_format_level;
    match level < newest {
        true => format!(
            "format level {level}; when all nodes run this release, `featuregrid upgrade` raises it to {newest}"
        ),
        false => format!("format level {level}"),
    }
}

fn whole_from(partial: &PartialFeature) -> Option<String> {
    partial.whole_from_micros.map(|at| Timestamp(at).to_string())
}

pub(super) fn partial_as_json(features: &[PartialFeature]) -> Value {
    features.iter().map(|it| json!({ "view": it.view, "feature": it.feature, "whole_from": whole_from(it) })).collect()
}

pub(super) fn show_partial(features: &[PartialFeature]) {
    if features.is_empty() {
        return;
    }
    let row = |it: &PartialFeature| {
        vec![format!("{}:{}", it.view, it.feature), whole_from(it).unwrap_or_else(|| "the flag stays".to_owned())]
    };
    say!("");
    table(&["partial coverage", "whole from"], &features.iter().map(row).collect::<Vec<_>>());
}
