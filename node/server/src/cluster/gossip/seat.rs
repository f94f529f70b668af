//! A node as gossip names it. Knows nothing of what the node does.

use std::net::SocketAddr;

use featuregrid_protocol::ids::Incarnation;
use serde::{Deserialize, Serialize};

/// One life of a node, and where it is heard: datagrams and streams come to one port number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// Which life.
    pub life: Incarnation,
    /// Where.
    pub address: SocketAddr,
    /// Rises when the life was taken for dead and contradicts.
    pub denials: u32,
}

impl foca::Identity for Seat {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self { denials: self.denials + 1, ..self.clone() })
    }

    fn addr(&self) -> SocketAddr {
        self.address
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.life.boot, self.denials) > (other.life.boot, other.denials)
    }
}
