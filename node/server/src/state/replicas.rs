//! Publishes an immutable view of the replica table, which has the state of each range on this node. Only the ownership
//! task replaces the view.

use std::sync::Arc;

use featuregrid_actors::replicas::ReplicaView;
use featuregrid_base::clock;
use tokio::sync::watch;

#[derive(Clone, Debug, Default)]
pub struct PublishedReplicas(watch::Sender<Arc<ReplicaView>>);

impl PublishedReplicas {
    #[must_use]
    pub fn view(&self) -> Arc<ReplicaView> {
        Arc::clone(&self.0.borrow())
    }

    /// Whether the node's lease, its time-limited right to own ranges, is valid. Reads the clock, because the view may
    /// be old if the process was suspended.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.0.borrow().rights.is_leased(clock::monotonic())
    }

    /// Subscribes to new views. The current view counts as a change, so the first wait returns immediately.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<ReplicaView>> {
        let mut views = self.0.subscribe();
        views.mark_changed();
        views
    }

    pub async fn wait_until(&self, condition: impl Fn(&ReplicaView) -> bool) -> Arc<ReplicaView> {
        // `self` holds the sender, so the channel stays open.
        self.0.subscribe().wait_for(|view| condition(view)).await.map(|view| Arc::clone(&view)).unwrap_or_default()
    }

    /// Resolves when `view` is no longer the current one.
    pub async fn replaced(&self, view: &ReplicaView) {
        self.wait_until(|current| !std::ptr::eq(current, view)).await;
    }

    pub(crate) fn publish(&self, view: Arc<ReplicaView>) {
        self.0.send_replace(view);
    }
}
