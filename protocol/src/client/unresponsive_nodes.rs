//! Tracks nodes that stopped replying, so that they are tried last for a while.

use std::collections::{BTreeMap, BTreeSet};

/// `N` identifies a node, for example by address or id.
#[derive(Clone, Debug)]
pub struct UnresponsiveNodes<N> {
    /// Number of replies per node.
    replies: BTreeMap<N, u64>,
    silent: BTreeSet<N>,
}

impl<N> Default for UnresponsiveNodes<N> {
    fn default() -> Self {
        Self { replies: BTreeMap::new(), silent: BTreeSet::new() }
    }
}

impl<N: Clone + Ord> UnresponsiveNodes<N> {
    /// Moves unresponsive nodes to the end.
    pub fn order(&self, nodes: &mut [N]) {
        nodes.sort_by_key(|node| self.silent.contains(node));
    }

    /// The node's reply count. Read it when sending a request, and pass it to [`Self::record_timeout`].
    #[must_use]
    pub fn replies(&self, node: &N) -> u64 {
        self.replies.get(node).copied().unwrap_or(0)
    }

    pub fn record_reply(&mut self, node: &N) {
        *self.replies.entry(node.clone()).or_default() += 1;
        self.silent.remove(node);
    }

    /// Records a slow request. If the node has replied to other requests since this one was sent, it is only busy;
    /// otherwise it is marked as unresponsive.
    pub fn record_timeout(&mut self, node: &N, replies: u64) {
        if self.replies(node) == replies {
            self.silent.insert(node.clone());
        }
    }

    /// Clears all marks, since the nodes may have recovered.
    pub fn reset(&mut self) {
        self.silent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unresponsive_node_is_tried_last() {
        let mut unresponsive = UnresponsiveNodes::default();
        let order = |unresponsive: &UnresponsiveNodes<_>| {
            let mut addresses = ["a", "b", "c"];
            unresponsive.order(&mut addresses);
            addresses.concat()
        };
        let before = unresponsive.replies(&"a");
        unresponsive.record_reply(&"a");
        unresponsive.record_timeout(&"a", before);
        assert_eq!(order(&unresponsive), "abc", "it replied to another request meanwhile");
        unresponsive.record_timeout(&"a", unresponsive.replies(&"a"));
        assert_eq!(order(&unresponsive), "bca");
        unresponsive.record_reply(&"a");
        assert_eq!(order(&unresponsive), "abc", "it is back");
        unresponsive.record_timeout(&"b", 0);
        assert_eq!(order(&unresponsive), "acb");
        unresponsive.reset();
        assert_eq!(order(&unresponsive), "abc");
    }
}
