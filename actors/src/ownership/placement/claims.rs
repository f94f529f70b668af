//! The range ownership that nodes announce. It is only a hint; the manifests are authoritative.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::range::RangeId;

/// The announced claim with the highest epoch, for each range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims(BTreeMap<RangeId, Claim>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Claim {
    epoch: Epoch,
    life: Incarnation,
    /// Whether the incarnation's latest announcement still includes the range.
    stands: bool,
}

impl Claims {
    /// Records the complete set of ranges that `from` owns. Claims with an outdated epoch are ignored.
    pub fn heard(&mut self, from: Incarnation, owned: impl IntoIterator<Item = (RangeId, Epoch)>) {
        self.0.values_mut().filter(|claim| claim.life == from).for_each(|claim| claim.stands = false);
        for (range, epoch) in owned {
            let claim = Claim { epoch, life: from, stands: true };
            let known = self.0.entry(range).or_insert(claim);
            if epoch >= known.epoch {
                *known = claim;
            }
        }
    }

    /// Whether the last known owner no longer announces the range and no new owner has announced it.
    #[must_use]
    pub fn is_given_away(&self, range: RangeId) -> bool {
        self.0.get(&range).is_some_and(|claim| !claim.stands)
    }

    /// The last known owner.
    #[must_use]
    pub fn owner(&self, range: RangeId) -> Option<Incarnation> {
        self.0.get(&range).map(|claim| claim.life)
    }

    #[must_use]
    pub fn epoch(&self, range: RangeId) -> Epoch {
        self.0.get(&range).map(|claim| claim.epoch).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::NodeId;

    use super::*;

    #[test]
    fn claim_with_an_older_epoch_is_ignored() {
        let life = |node| Incarnation { node: NodeId(node), boot: 1 };
        let mut claims = Claims::default();
        claims.heard(life(1), [(RangeId::WHOLE, Epoch(3))]);
        claims.heard(life(2), [(RangeId::WHOLE, Epoch(4))]);
        claims.heard(life(1), [(RangeId::WHOLE, Epoch(3))]);
        assert_eq!((claims.owner(RangeId::WHOLE), claims.epoch(RangeId::WHOLE)), (Some(life(2)), Epoch(4)));
        claims.heard(life(1), []);
        assert!(!claims.is_given_away(RangeId::WHOLE));
        claims.heard(life(2), []);
        assert!(claims.is_given_away(RangeId::WHOLE));
    }
}
