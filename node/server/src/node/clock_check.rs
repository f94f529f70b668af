//! Compares the node's clock with that of the object store. The clock sets the evaluation time of reads, so a node
//! refuses reads if its clock is far off.
//!
//! The store's clock may be the wrong one, so a peer must confirm the error. For that, each node that agrees with the
//! store announces its time to its peers as a *verified time*.

use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ownership::placement::PeerRotation;
use featuregrid_base::clock;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::time::Span;
use parking_lot::RwLock;
use thiserror::Error;

use crate::services::NodeServices;

/// Bounds the time for which reads use a clock that is known to be wrong.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A clock within this distance of the store's clock is considered correct.
const OFFSET_TOLERATED: Span = Span::seconds(5);
/// Beyond this distance, reads are refused if another node confirms the error.
const OFFSET_MAX: Span = Span::seconds(60);
/// How long the time reported by another node counts as a confirmation.
const CONFIRMATION_LIFETIME: Span = Span::seconds(30);
const HELP: &str = "synchronize the clock with NTP; if all nodes report this, the clock of the store may be wrong";

/// How far the node's clock is ahead.
#[derive(Clone, Copy, Debug, Error)]
#[error("the clock of this node is {} the object store and other nodes; use another node, and synchronize the clock with NTP", describe(*.0))]
pub struct WrongClock(Span);

impl From<WrongClock> for tonic::Status {
    fn from(error: WrongClock) -> Self {
        Self::unavailable(error.to_string())
    }
}

/// The result of the last comparison.
#[derive(Clone, Default)]
pub struct ClockCheck(Arc<RwLock<Option<WrongClock>>>);

impl ClockCheck {
    pub(super) fn start(&self, services: Arc<NodeServices>) -> TaskHandle {
        tasks::spawn(TaskKind::Clock, self.clone(), move |check| check.run(Arc::clone(&services)))
    }

    async fn run(self, services: Arc<NodeServices>) {
        let NodeServices { objects, cluster_members: members, plans, .. } = &*services;
        let obstacle = ObstacleReporter::new(ObstacleCause::Clock);
        let mut rotation = PeerRotation::default();
        loop {
            if let Some(offset) = clock_offset(&**objects) {
                if offset.0.abs() > OFFSET_TOLERATED.0 {
                    obstacle.report(format!("the clock, which is {} the object store", describe(offset)), HELP);
                } else {
                    obstacle.clear();
                    // Below this format level, peers may run a release that lacks the announcement.
                    if let Some(peers) = members
                        && plans.format_level() >= FormatLevel::PEER_CLOCKS
                    {
                        peers.announce_verified_time(clock::wall(), &mut rotation);
                    }
                }

                // When a verified time last arrived, and how far this node's clock was ahead of it.
                let confirmation = members.as_ref().and_then(|members| members.ahead_of_verified_time());
                let recent = confirmation.filter(|(at, _)| clock::monotonic() - *at < CONFIRMATION_LIFETIME);
                let is_confirmed = recent.is_some_and(|(_, ahead_of_peer)| is_wrong(offset, ahead_of_peer));
                *self.0.write() = is_confirmed.then_some(WrongClock(offset));
            }
            clock::next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Fails if the clock is known to be wrong. Calls that depend on the clock check this first.
    pub fn require_right(&self) -> Result<(), WrongClock> {
        self.0.read().map_or(Ok(()), Err)
    }
}

/// How far the node's clock is ahead of the store's, if known. A store in a local folder has no clock.
pub fn clock_offset(objects: &dyn ObjectStore) -> Option<Span> {
    // `clock_ahead` is how far the store's clock is ahead, so the sign is reversed.
    objects.usage().clock_ahead.map(|ahead| Span(-ahead.0))
}

/// Whether this node's clock is the wrong one: it is far from the store's, and the peer's clock is closer to the
/// store's than to this node's. The second condition fails if it was the store's clock that jumped.
fn is_wrong(ahead_of_store: Span, ahead_of_peer: Span) -> bool {
    let peer_ahead_of_store = || ahead_of_store.0 - ahead_of_peer.0;
    ahead_of_store.0.abs() > OFFSET_MAX.0 && peer_ahead_of_store().abs() < ahead_of_peer.0.abs()
}

fn describe(offset: Span) -> String {
    format!("{:.0} s {}", offset.0.abs() as f64 / 1e6, if offset.0 > 0 { "ahead of" } else { "behind" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_if_it_is_far_from_the_store_and_from_a_peer() {
        for (store, peer, wanted) in
            [(120, 118, true), (-61, -65, true), (59, 59, false), (120, 0, false), (120, -120, false), (0, 300, false)]
        {
            assert_eq!(is_wrong(Span::seconds(store), Span::seconds(peer)), wanted, "{store} {peer}");
        }
    }
}
