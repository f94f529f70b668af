//! The part of `featuregrid status` about the control log: the format level.

use featuregrid_protocol::wire::v1::GetStatusResponse;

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
