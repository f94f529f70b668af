//! What the keeper has to do with other nodes: who is there, and a way to say something. Knows no wire.

use std::sync::{Arc, Mutex, PoisonError};

use featuregrid_actors::ownership::Message;
use featuregrid_actors::ownership::placement::{Claims, Intent, Liveness, Member};
use featuregrid_protocol::ids::{Incarnation, Nonce};

use super::Ledger;

/// The other nodes of a grid.
pub trait Company: Send + Sync {
    /// Who is to hear what others say to this node; before its life begins.
    fn tell(&self, ledger: Ledger);
    /// The life has begun, in the grid whose genesis has this number: from now on the others may know.
    ///
    /// # Errors
    /// Why nobody will.
    fn join(&self, me: Incarnation, grid: Nonce) -> std::io::Result<()>;
    /// Whether there was time to hear of the others: who knows nobody would claim everything.
    fn is_settled(&self) -> bool;
    /// All that are heard of, this node included.
    fn members(&self) -> Vec<Member>;
    /// Who is said to own what.
    fn claims(&self) -> Claims;
    /// Whether another node answers reads already: then the definitions in force stay.
    fn serves(&self) -> bool;
    /// Says something to another life, or loses it.
    fn send(&self, to: Incarnation, message: Message);
}

/// No others: the whole grid is one node.
#[derive(Debug, Default)]
pub struct Alone(Mutex<Option<Incarnation>>);

impl Company for Alone {
    fn tell(&self, _: Ledger) {}

    fn join(&self, me: Incarnation, _: Nonce) -> std::io::Result<()> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(me);
        Ok(())
    }

    fn is_settled(&self) -> bool {
        true
    }

    fn members(&self) -> Vec<Member> {
        let me = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let member =
            |life| Member { life, liveness: Liveness::Alive, zone: Arc::from(""), weight: 1, intent: Intent::Stay };
        me.into_iter().map(member).collect()
    }

    fn claims(&self) -> Claims {
        Claims::default()
    }

    fn serves(&self) -> bool {
        false
    }

    // Messages to lives that have ended are lost, as always.
    fn send(&self, _: Incarnation, _: Message) {}
}
