//! The identity of a member in gossip.

use std::net::SocketAddr;

use featuregrid_protocol::ids::Incarnation;
use serde::{Deserialize, Serialize};

/// An incarnation (one run of a node's process) and its address. Gossip and gRPC use the same port number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberId {
    pub incarnation: Incarnation,
    pub address: SocketAddr,
    /// The second since 1970 in which the member has joined, plus one for each time that it has rejoined after it was
    /// declared down. Earlier releases begin at 0.
    pub joined: u32,
}

impl foca::Identity for MemberId {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self { joined: self.joined.saturating_add(1), ..self.clone() })
    }

    fn addr(&self) -> SocketAddr {
        self.address
    }

    /// Of two members with the same address, the newer one wins. `boot` rises with each start of a node, whatever its
    /// clock does, but says nothing about another node that gets its address.
    fn win_addr_conflict(&self, other: &Self) -> bool {
        if self.incarnation.node != other.incarnation.node {
            return (self.joined, self.incarnation.boot) > (other.joined, other.incarnation.boot);
        }
        (self.incarnation.boot, self.joined) > (other.incarnation.boot, other.joined)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::NodeId;
    use foca::Identity as _;

    use super::*;

    fn member(node: u32, boot: u64, joined: u32) -> MemberId {
        MemberId { incarnation: Incarnation { node: NodeId(node), boot }, address: ([127, 0, 0, 1], 1).into(), joined }
    }

    #[test]
    fn later_process_at_an_address_wins() {
        let earlier = member(1, 5, 1000);
        for later in [member(2, 1, 1001), member(1, 6, 900), earlier.renew().unwrap()] {
            assert!(later.win_addr_conflict(&earlier) && !earlier.win_addr_conflict(&later), "{later:?}");
        }
    }
}
