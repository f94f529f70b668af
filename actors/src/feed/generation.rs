//! Allocates *generations*: the unique ids under which a node subscribes to the rows of a set of key ranges.

use featuregrid_protocol::ids::{Generation, Incarnation};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;

/// A counter within one *incarnation* (one run of the node's process). The incarnation is part of the id and is
/// persisted before use, so a generation is never reused, even after a restart.
#[derive(Clone, Copy, Debug)]
pub(super) struct GenerationAllocator {
    incarnation: Incarnation,
    counter: u64,
}

impl GenerationAllocator {
    pub(super) fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, counter: 0 }
    }

    pub(super) fn allocate(&mut self) -> Generation {
        self.counter += 1;
        let mut incarnation = self.incarnation;
        // A deliberate bug that only tests enable.
        if mutations::enabled(Mutation::A1GenerationRestarts) {
            incarnation.boot = 0;
        }
        Generation { incarnation, counter: self.counter }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::NodeId;

    use super::*;

    #[test]
    fn restart_never_repeats_a_generation() {
        let allocator = |boot| GenerationAllocator::new(Incarnation { node: NodeId(1), boot });
        let mut first = allocator(1);
        let mut second = allocator(2);
        let generations = [first.allocate(), first.allocate(), second.allocate(), second.allocate()];
        assert!(generations.windows(2).all(|pair| pair[0] < pair[1]), "{generations:?}");
    }
}
