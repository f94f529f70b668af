//! Counts ownership changes of ranges by polling the cluster.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use featuregrid_protocol::wire::v1::GetRangesRequest;
use featuregrid_server::tls::NodeDialer;

use super::definitions::admin_client;

/// It is fixed, because a range that changes its owner twice within it is counted at most once.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Adds each change to `changes`, until the future is dropped.
pub(super) async fn count_changes(dial: &NodeDialer, addresses: &[String], changes: &mut u64) -> Infallible {
    let mut nodes: Vec<_> = addresses.iter().filter_map(|it| admin_client(dial, it, POLL_INTERVAL).ok()).collect();
    // The highest epoch seen for each range, and its owner.
    let mut known: BTreeMap<String, (u64, String)> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        for node in &mut nodes {
            let Ok(reply) = node.get_ranges(GetRangesRequest::default()).await else { continue };
            for range in reply.into_inner().ranges.into_iter().filter(|range| !range.owner.is_empty()) {
                let seen = (range.epoch, range.owner);
                match known.get_mut(&range.range) {
                    Some(last) if last.0 < seen.0 => {
                        *changes += u64::from(last.1 != seen.1);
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
