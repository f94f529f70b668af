//! Per-page flags in the index, for snapshots and eviction. Each snapshot scan of a range starts a new *generation*. A
//! page is visited if its visited bit equals the lowest bit of the generation, so a scan need not reset the bits.

/// Packs the snapshot generation of a page's last change, a visited bit whose meaning flips with each scan, and a bit
/// for use since the last eviction sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageMark(u32);

const VISITED: u32 = 1;
const USED: u32 = 2;
const GENERATION_SHIFT: u32 = 2;

impl PageMark {
    /// The mark of a restored page, which is older than every generation.
    pub(crate) fn restored(generation: u32) -> Self {
        Self(generation & VISITED)
    }

    /// The mark of a page that changes now. It counts as visited.
    #[inline]
    pub(crate) fn changed(generation: u32) -> Self {
        Self(generation << GENERATION_SHIFT | USED | generation & VISITED)
    }

    /// The generation of the last change.
    pub(crate) fn generation(self) -> u32 {
        self.0 >> GENERATION_SHIFT
    }

    #[inline]
    pub(crate) fn is_visited(self, generation: u32) -> bool {
        (self.0 ^ generation) & VISITED == 0
    }

    pub(crate) fn visited(self, generation: u32) -> Self {
        Self(self.0 & !VISITED | generation & VISITED)
    }

    pub(crate) fn is_used(self) -> bool {
        self.0 & USED != 0
    }

    pub(crate) fn used(self) -> Self {
        Self(self.0 | USED)
    }

    pub(crate) fn unused(self) -> Self {
        Self(self.0 & !USED)
    }

    /// The mark with the later generation.
    pub(crate) fn later(self, other: Self) -> Self {
        if other.generation() > self.generation() { other } else { self }
    }
}
