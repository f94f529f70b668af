//! Who is said to own what. Knows no manifest: this is hearsay, and only says whom to ask.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Epoch, Incarnation};
use featuregrid_protocol::range::RangeId;

/// The claim of the highest epoch heard, for each range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims(BTreeMap<RangeId, Claim>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Claim {
    epoch: Epoch,
    life: Incarnation,
    /// Whether the life still says so.
    stands: bool,
}

impl Claims {
    /// A life says all that it owns; older news of the same change nothing.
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

    /// Whether the last owner that was heard of has it no longer, and nobody else has said so far to have it.
    #[must_use]
    pub fn is_given_away(&self, range: RangeId) -> bool {
        self.0.get(&range).is_some_and(|claim| !claim.stands)
    }

    /// Who owned a range when that was last heard of.
    #[must_use]
    pub fn owner(&self, range: RangeId) -> Option<Incarnation> {
        self.0.get(&range).map(|claim| claim.life)
    }

    /// In which epoch.
    #[must_use]
    pub fn epoch(&self, range: RangeId) -> Epoch {
        self.0.get(&range).map(|claim| claim.epoch).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    //! The highest epoch counts, whatever comes last.
    use featuregrid_protocol::ids::NodeId;

    use super::*;

    #[test]
    fn old_news_change_nothing() {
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
