//! The identity of a member in gossip.

use std::net::SocketAddr;

use featuregrid_protocol::ids::Incarnation;
use serde::{Deserialize, Serialize};

/// An incarnation (one run of a node's process) and its address. Gossip and gRPC use the same port number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberId {
    pub incarnation: Incarnation,
    pub address: SocketAddr,
    /// Incremented each time the member rejoins after it was declared down.
    pub rejoins: u32,
}

impl foca::Identity for MemberId {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self { rejoins: self.rejoins + 1, ..self.clone() })
    }

    fn addr(&self) -> SocketAddr {
        self.address
    }

    /// Of two members with the same address, the newer one wins. `boot` rises with each start of a node.
    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.incarnation.boot, self.rejoins) > (other.incarnation.boot, other.rejoins)
    }
}
