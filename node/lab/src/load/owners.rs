//! Counts ownership changes of ranges by polling the cluster.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use featuregrid_protocol::wire::v1::GetRangesRequest;
use featuregrid_server::tls::NodeDialer;

use super::definitions::admin_client;

/// Polling does not back off, because two owner changes of a range within one interval count as at most one.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Adds each change to `changes`, until the future is dropped.
pub(super) async fn count_changes(dial: &NodeDialer, addresses: &[String], changes: &mut u64) -> Infallible {
    let mut nodes: Vec<_> =
        addresses.iter().filter_map(|address| admin_client(dial, address, POLL_INTERVAL).ok()).collect();
    // The highest epoch seen for each range, and its owner.
    let mut known: BTreeMap<String, (u64, String)> = BTreeMap::new();

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Use the first node that responds.
        for node in &mut nodes {
            let Ok(reply) = node.get_ranges(GetRangesRequest::default()).await else { continue };
            for range in reply.into_inner().ranges.into_iter().filter(|range| !range.owner.is_empty()) {
                match known.get_mut(&range.range) {
                    Some((epoch, owner)) if *epoch < range.epoch => {
                        if *owner != range.owner {
                            *changes += 1;
                        }
                        *epoch = range.epoch;
                        *owner = range.owner;
                    }
                    Some(_) => {}
                    None => {
                        known.insert(range.range, (range.epoch, range.owner));
                    }
                }
            }
            break;
        }
    }
}
