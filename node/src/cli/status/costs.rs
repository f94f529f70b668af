//! The requests that the whole cluster sends to the object store, and their price by cause.

use featuregrid_protocol::wire::v1::{CauseCosts, ClusterCosts};
use serde_json::json;

pub(super) fn as_json(costs: &ClusterCosts) -> serde_json::Value {
    let causes = costs.causes.iter().map(|cause| {
        let counts = json!({
            "writes": cause.writes, "reads": cause.reads, "writes_per_minute": cause.writes_per_minute,
            "reads_per_minute": cause.reads_per_minute, "dollars_per_month": cause.dollars_per_month,
        });
        (cause.cause.clone(), counts)
    });
    json!({
        "nodes": costs.nodes, "members": costs.members, "dollars_per_month": costs.dollars_per_month,
        "causes": serde_json::Map::from_iter(causes),
    })
}

/// A heading, and a line for each cause.
pub(super) fn lines(costs: &ClusterCosts) -> Vec<String> {
    let nodes = match (costs.nodes, costs.members) {
        (1, 1) => "this node".to_owned(),
        (nodes, members) if nodes < members => format!("{nodes} of {members} nodes"),
        (nodes, _) => format!("all {nodes} nodes"),
    };
    let total = costs.dollars_per_month.map_or_default(|dollars| format!(" ${dollars:.2} per month at this rate"));
    let heading = format!("requests of {nodes}, by cause:{total}");
    [heading].into_iter().chain(costs.causes.iter().map(cause_line)).collect()
}

fn cause_line(costs: &CauseCosts) -> String {
    let requests = match costs.writes_per_minute.zip(costs.reads_per_minute) {
        Some((writes, reads)) => format!("{writes:8.1} writes and {reads:8.1} reads per minute"),
        None => format!("{:8} writes and {:8} reads so far", costs.writes, costs.reads),
    };
    let price = costs.dollars_per_month.map_or_default(|dollars| format!(", ${dollars:.2} per month"));
    format!("  {:10}{requests}{price}", costs.cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_name_missing_nodes_and_show_rates_once_they_are_known() {
        let early = CauseCosts { cause: "derived".to_owned(), writes: 12, reads: 30, ..CauseCosts::default() };
        let costs = ClusterCosts { nodes: 2, members: 3, causes: vec![early.clone()], dollars_per_month: None };
        let expected = ["requests of 2 of 3 nodes, by cause:", "  derived         12 writes and       30 reads so far"];
        assert_eq!(lines(&costs), expected);

        let dollars_per_month = Some(45.1);
        let later =
            CauseCosts { writes_per_minute: Some(180.0), reads_per_minute: Some(360.0), dollars_per_month, ..early };
        let lines = lines(&ClusterCosts { nodes: 3, members: 3, causes: vec![later], dollars_per_month });
        assert_eq!(lines[0], "requests of all 3 nodes, by cause: $45.10 per month at this rate");
        assert_eq!(lines[1], "  derived      180.0 writes and    360.0 reads per minute, $45.10 per month");
    }
}
