//! The gRPC wire `featuregrid.v1`: messages, client and server trait, generated from `proto/`, and columns of values.

mod column;
mod request;

/// Version 1.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]
pub mod v1 {
    tonic::include_proto!("featuregrid.v1");
}

/// What nodes of one grid say to each other.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]
pub mod peer {
    tonic::include_proto!("featuregrid.peer.v1");
}

/// Encoded descriptors, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/featuregrid.bin"));

impl v1::Range {
    /// Whether the owner differs from the node that placement selects.
    #[must_use]
    pub fn is_misplaced(&self) -> bool {
        self.placed.first() != Some(&self.owner)
    }
}
