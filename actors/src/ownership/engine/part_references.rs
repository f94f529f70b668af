//! Exposes the owned ranges and their pending writes to the garbage collector.

use featuregrid_protocol::range::RangeId;

use crate::ownership::garbage::PartReferences;
use crate::ownership::{RangeOwnership, RangeRole};

/// Every range, by index.
pub(super) struct RangeOwnerships<'a>(pub(super) &'a [RangeOwnership]);

impl RangeOwnerships<'_> {
    fn of(&self, range: RangeId) -> Option<&RangeOwnership> {
        self.0.get(range.index()).filter(|_| self.0.len() == 1 << range.bits)
    }
}

impl PartReferences for RangeOwnerships<'_> {
    fn bits(&self) -> u8 {
        RangeId::bits_of(self.0.len())
    }

    fn owns(&self, range: RangeId) -> bool {
        self.of(range).is_some_and(|ownership| ownership.role() == RangeRole::Owner)
    }

    fn may_refer_to(&self, range: RangeId, name: &str) -> bool {
        self.of(range).is_some_and(|ownership| ownership.may_refer_to(name))
    }
}
