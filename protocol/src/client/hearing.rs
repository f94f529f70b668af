//! Tracks nodes that stopped replying, so that they are tried last for a while.

use std::collections::{BTreeMap, BTreeSet};

/// `N` identifies a node, for example by address or id.
#[derive(Clone, Debug)]
pub struct Hearing<N> {
    /// Number of replies per node.
    replies: BTreeMap<N, u64>,
    silent: BTreeSet<N>,
}

impl<N> Default for Hearing<N> {
    fn default() -> Self {
        Self { replies: BTreeMap::new(), silent: BTreeSet::new() }
    }
}

impl<N: Clone + Ord> Hearing<N> {
    /// Moves unresponsive nodes to the end.
    pub fn order(&self, nodes: &mut [N]) {
        nodes.sort_by_key(|node| self.silent.contains(node));
    }

    /// The node's reply count. Read it when sending a request, and pass it to [`Self::waited`].
    #[must_use]
    pub fn replies(&self, node: &N) -> u64 {
        self.replies.get(node).copied().unwrap_or(0)
    }

    pub fn answered(&mut self, node: &N) {
        *self.replies.entry(node.clone()).or_default() += 1;
        self.silent.remove(node);
    }

    /// Records a slow request. If the node has replied to other requests since this one was sent, it is only busy;
    /// otherwise it is marked as unresponsive.
    pub fn waited(&mut self, node: &N, replies: u64) {
        if self.replies(node) == replies {
            self.silent.insert(node.clone());
        }
    }

    /// Clears all marks, since the nodes may have recovered.
    pub fn forgive(&mut self) {
        self.silent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unresponsive_node_is_tried_last() {
        let mut hearing = Hearing::default();
        let order = |hearing: &Hearing<_>| {
            let mut addresses = ["a", "b", "c"];
            hearing.order(&mut addresses);
            addresses.concat()
        };
        let before = hearing.replies(&"a");
        hearing.answered(&"a");
        hearing.waited(&"a", before);
        assert_eq!(order(&hearing), "abc", "it replied to another request meanwhile");
        hearing.waited(&"a", hearing.replies(&"a"));
        assert_eq!(order(&hearing), "bca");
        hearing.answered(&"a");
        assert_eq!(order(&hearing), "abc", "it is back");
        hearing.waited(&"b", 0);
        assert_eq!(order(&hearing), "acb");
        hearing.forgive();
        assert_eq!(order(&hearing), "abc");
    }
}
