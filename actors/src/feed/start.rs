//! The start position of a log reader.

use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::position::PartitionPosition;

/// Live reads and replays start from a full position of a receiver or manifest: an offset alone does not
/// determine which records are late (trace A5).
#[must_use]
pub(super) fn start_of(position: &PartitionPosition) -> PartitionPosition {
    if mutations::enabled(Mutation::A5NoPrefixMax) {
        return PartitionPosition::start(position.next);
    }
    position.clone()
}
