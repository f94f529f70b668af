//! The range ownership that nodes announce. An announcement is only a hint; the manifests in the object store are
//! authoritative.
//!
//! A range's *epoch* rises with each new owner. A range is identified by the first `bits` bits of a key hash, so a
//! *split* replaces each range by children with more bits.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::range::{RangeId, split_keys};

/// The announced claim with the highest epoch, for each range. After a split, a child range inherits its parent's claim
/// until the child is announced. Clones share the map, so copying and comparing unchanged claims is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AnnouncedClaims(Arc<BTreeMap<RangeId, AnnouncedClaim>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AnnouncedClaim {
    epoch: Epoch,
    incarnation: Incarnation,
    /// Whether the incarnation's latest announcement still includes the range.
    is_current: bool,
}

impl AnnouncedClaims {
    /// Records the complete set of ranges that `from` owns. Claims with an outdated epoch are ignored.
    pub fn update(&mut self, from: Incarnation, owned: impl IntoIterator<Item = (RangeId, Epoch)>) {
        for claim in Arc::make_mut(&mut self.0).values_mut().filter(|claim| claim.incarnation == from) {
            claim.is_current = false;
        }

        for (range, epoch) in owned {
            if self.bits() < range.bits {
                self.follow_split(range.bits);
            }

            // A sender that has not seen the latest split announces a parent. The claim then applies to all children,
            // but is not current. For any other range, `split` yields the range itself.
            let is_parent = range.bits < self.bits();
            let claim = AnnouncedClaim { epoch, incarnation: from, is_current: !is_parent };
            for covered in range.split(self.bits()) {
                let known = Arc::make_mut(&mut self.0).entry(covered).or_insert(claim);
                if epoch >= known.epoch {
                    *known = claim;
                }
            }
        }
    }

    /// Replaces each range by its children of `bits` bits, which inherit its claim but have not been announced yet.
    fn follow_split(&mut self, bits: u8) {
        let claims = Arc::make_mut(&mut self.0);
        for claim in claims.values_mut() {
            claim.is_current = false;
        }
        split_keys(claims, bits);
    }

    /// The number of bits that all ranges in the map share.
    fn bits(&self) -> u8 {
        self.0.keys().next().map_or(0, |range| range.bits)
    }

    fn get(&self, range: RangeId) -> Option<&AnnouncedClaim> {
        self.0.get(&range.with_bits(self.bits()))
    }

    /// Whether an owner announces exactly this range, rather than its parent or a child.
    #[must_use]
    pub fn is_announced(&self, range: RangeId) -> bool {
        self.0.get(&range).is_some_and(|claim| claim.is_current)
    }

    /// Whether the last known owner no longer announces the range and no new owner has announced it.
    #[must_use]
    pub fn is_released(&self, range: RangeId) -> bool {
        self.get(range).is_some_and(|claim| !claim.is_current)
    }

    /// The last known owner.
    #[must_use]
    pub fn owner(&self, range: RangeId) -> Option<Incarnation> {
        self.get(range).map(|claim| claim.incarnation)
    }

    #[must_use]
    pub fn epoch(&self, range: RangeId) -> Epoch {
        self.get(range).map(|claim| claim.epoch).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::NodeId;

    use super::*;

    #[test]
    fn claim_with_an_older_epoch_is_ignored() {
        let incarnation = |node| Incarnation { node: NodeId(node), boot: 1 };
        let mut claims = AnnouncedClaims::default();
        claims.update(incarnation(1), [(RangeId::WHOLE, Epoch(3))]);
        claims.update(incarnation(2), [(RangeId::WHOLE, Epoch(4))]);
        claims.update(incarnation(1), [(RangeId::WHOLE, Epoch(3))]);
        assert_eq!((claims.owner(RangeId::WHOLE), claims.epoch(RangeId::WHOLE)), (Some(incarnation(2)), Epoch(4)));
        claims.update(incarnation(1), []);
        assert!(!claims.is_released(RangeId::WHOLE));
        claims.update(incarnation(2), []);
        assert!(claims.is_released(RangeId::WHOLE));
    }
}
