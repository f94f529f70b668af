//! Describes a start while the brokers are unreachable. The node cannot determine which offsets were served before, so
//! it can only answer reads that accept stale state.

use featuregrid_protocol::time::Span;

#[derive(Clone, Debug)]
pub struct LogOutage {
    pub brokers: String,
    /// `serve.outage_staleness`: the `max_staleness` of reads that have none, until the node has caught up.
    pub staleness: Option<Span>,
}
