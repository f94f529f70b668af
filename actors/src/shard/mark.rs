//! The flags of a page (a unit of one entity's state), for snapshots and eviction.
//!
//! Each snapshot scan of a range starts a new *generation*, and visits every page. A page counts as visited if its
//! visited bit equals the lowest bit of the current generation. So starting a generation makes all pages unvisited
//! without touching them. Every `generation` parameter is the range's current generation.

/// Bit 0 is the visited bit. Bit 1 is set if the page was used since the last eviction sweep. The higher bits are the
/// generation of the page's last change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageMark(u32);

const VISITED: u32 = 1;
const USED: u32 = 2;
const GENERATION_SHIFT: u32 = 2;

impl PageMark {
    /// The mark of a restored page: visited, unused, and changed in generation 0, which precedes all real generations.
    pub(crate) fn restored(generation: u32) -> Self {
        Self(generation & VISITED)
    }

    /// The mark of a page that changes now. It counts as visited.
    #[inline]
    pub(crate) fn changed(generation: u32) -> Self {
        Self((generation << GENERATION_SHIFT) | USED | (generation & VISITED))
    }

    /// The generation of the last change.
    pub(crate) fn generation(self) -> u32 {
        self.0 >> GENERATION_SHIFT
    }

    #[inline]
    pub(crate) fn is_visited(self, generation: u32) -> bool {
        (self.0 & VISITED) == (generation & VISITED)
    }

    pub(crate) fn visited(self, generation: u32) -> Self {
        Self((self.0 & !VISITED) | (generation & VISITED))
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
