//! The gRPC messages, clients and server traits generated from `proto/`. `column` converts feature values, `request`
//! request values, and `description` plans. `codec` turns messages into bytes.

pub(crate) mod codec;
mod request_size;
mod table_load;
mod column;
mod description;
mod request;

/// The public API.
#[allow(unreachable_pub, clippy::all, reason = "generated")]
pub mod v1 {
    tonic::include_proto!("featuregrid.v1");
}

/// The internal API between nodes.
#[allow(unreachable_pub, clippy::all, reason = "generated")]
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
