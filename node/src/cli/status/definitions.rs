//! The format level in `featuregrid status`: the version of the data that the nodes of a cluster may write.

use featuregrid_protocol::wire::v1::GetStatusResponse;

/// The cluster's format level. Nodes that support only level 1 do not report it, so 0 means 1.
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
