//! Where ranges and readers should be: a wish that every node computes by itself from what it hears of the others. Knows no
//! gossip, no clock and no rule of ownership: claims are facts, and a wish only says who tries.
//!
//! ```text
//! members, claims (hearsay) -> [Placement: capped weighted rendezvous] -> [Adviser] -> wish, give, suspect, down -> steward
//! ```
//! Two nodes may hear different things and wish for the same range: the manifest decides, and the loser learns of it.

mod adviser;
mod claims;
mod rendezvous;

use std::sync::Arc;

use featuregrid_protocol::ids::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

pub use adviser::Adviser;
pub use claims::Claims;
pub use rendezvous::{Candidate, Placement, heir_of, reader_of};

/// Whether a node lives, as far as is heard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Liveness {
    /// It answers.
    Alive,
    /// It does not, or not everybody: reads go elsewhere at once, nothing else follows.
    Suspect,
    /// It is held to be dead.
    Down,
}

/// What a node has in mind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    /// To take part.
    #[default]
    Stay,
    /// To end, and perhaps to be back soon: others own its ranges meanwhile, and its place stays free.
    Pause,
    /// To give its place away.
    Leave,
}

/// What is heard of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its present life.
    pub life: Incarnation,
    /// Whether it lives.
    pub liveness: Liveness,
    /// Copies of one range are in different zones where that is possible; empty where there are none.
    pub zone: Arc<str>,
    /// Its share beside that of others.
    pub weight: u32,
    /// Whether it will be there in a moment.
    pub intent: Intent,
}

impl Member {
    /// Which node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.life.node
    }

    /// As one who may hold copies or read partitions.
    #[must_use]
    pub fn candidate(&self, is_away: bool) -> Candidate {
        Candidate { node: self.node(), zone: Arc::clone(&self.zone), weight: self.weight, is_away }
    }
}
