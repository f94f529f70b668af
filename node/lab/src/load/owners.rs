//! Counts ownership changes of ranges by polling the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use featuregrid_protocol::client::AuthorizedChannel;
use featuregrid_protocol::wire::v1::GetRangesRequest;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_server::tls::NodeDialer;
use tokio::task::JoinHandle;
use tonic::transport::Endpoint;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Polls until it is dropped.
pub(super) struct OwnerWatcher {
    changes: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl OwnerWatcher {
    pub(super) fn watch(dial: &NodeDialer, addresses: &[String]) -> Self {
        let changes = Arc::new(AtomicU64::new(0));
        let task = tokio::spawn(watch(dial.clone(), addresses.to_vec(), Arc::clone(&changes)));
        Self { changes, task }
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}

impl Drop for OwnerWatcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn watch(dial: NodeDialer, addresses: Vec<String>, changes: Arc<AtomicU64>) {
    let nodes = addresses.iter().filter_map(|address| {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
        Some(AdminClient::new(dial.authorized_lazy(&endpoint.connect_timeout(POLL_INTERVAL))))
    });
    let mut nodes: Vec<AdminClient<AuthorizedChannel>> = nodes.collect();
    // The highest epoch seen for each range, and its owner.
    let mut known: BTreeMap<String, (u64, String)> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        for node in &mut nodes {
            let Ok(Ok(reply)) = tokio::time::timeout(POLL_INTERVAL, node.get_ranges(GetRangesRequest::default())).await
            else {
                continue;
            };
            for range in reply.into_inner().ranges.into_iter().filter(|range| !range.owner.is_empty()) {
                let seen = (range.epoch, range.owner);
                match known.get_mut(&range.range) {
                    Some(last) if last.0 < seen.0 => {
                        changes.fetch_add(u64::from(last.1 != seen.1), Ordering::Relaxed);
                        *last = seen;
                    }
                    Some(_) => {}
                    None => drop(known.insert(range.range, seen)),
                }
            }
            break;
        }
    }
}
