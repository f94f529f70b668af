//! The identity of a member in gossip.

use std::net::SocketAddr;

use featuregrid_protocol::ids::Incarnation;
use serde::{Deserialize, Serialize};

/// An incarnation and its address. Gossip and gRPC use the same port number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    pub life: Incarnation,
    pub address: SocketAddr,
    /// Incremented each time the member rejoins after it was declared down.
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
