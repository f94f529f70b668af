//! Describes a start while the brokers are unreachable. The node cannot determine which offsets were served before, so
//! it can only answer reads that accept stale state.

#[derive(Clone, Debug)]
pub struct LogOutage {
    pub brokers: String,
}
