//! Exposes the owned ranges and their pending writes to the garbage collector.

use featuregrid_protocol::range::RangeId;

use crate::ownership::garbage::PartReferences;
use crate::ownership::{RangeOwnership, RangeRole};

/// The ownership state of every range, by range index.
pub(super) struct RangeOwnerships<'a>(pub(super) &'a [RangeOwnership]);

impl RangeOwnerships<'_> {
    /// Returns `None` for a range from another layout, such as the parent of a split.
    fn of(&self, range: RangeId) -> Option<&RangeOwnership> {
        let is_current_layout = self.0.len() == 1 << range.bits;
        if is_current_layout { self.0.get(range.index()) } else { None }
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
