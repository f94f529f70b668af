//! Hedged reads: if a node is slow, the request is also sent to the next node, and the first result wins. Used by
//! clients, and by nodes that forward reads.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

use super::UnresponsiveNodes;

/// Default time without a reply after which another node is asked too.
pub const HEDGE_AFTER: Duration = Duration::from_millis(50);

/// Why another node would be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryCause {
    /// A request has failed.
    Failover,
    /// The latest request is slow.
    Hedge,
}

/// Calls `send` for the nodes in order, until one call returns `Some`. The next node is tried when a request fails or
/// has taken `hedge_after`, provided that `may_retry` agrees. Returns `None` if all requests fail. The caller must
/// enforce a deadline.
#[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
pub async fn hedged<N: Clone + Ord, T, F: Future<Output = Option<T>>>(
    nodes: Vec<N>,
    unresponsive: &Mutex<UnresponsiveNodes<N>>,
    hedge_after: Duration,
    send: impl Fn(N) -> F,
    may_retry: impl Fn(RetryCause) -> bool,
) -> Option<T> {
    let mut in_flight = FuturesUnordered::new();
    let mut untried = nodes.into_iter();
    let mut next = untried.next();
    loop {
        if let Some(node) = next.clone() {
            in_flight.push(send(node));
        }

        // The hedge timer runs only if a request has just been sent and another node is left.
        let has_untried = untried.len() > 0;
        let waited = match next {
            Some(node) if has_untried => {
                // A slow node is only marked as unresponsive if its count of replies to any request has not grown
                // meanwhile.
                let replies = unresponsive.lock().replies(&node);
                let waited = tokio::time::timeout(hedge_after, in_flight.next()).await;
                if waited.is_err() {
                    unresponsive.lock().record_timeout(&node, replies);
                }
                waited
            }
            _ => Ok(in_flight.next().await),
        };

        let cause = match waited {
            Ok(Some(Some(result))) => return Some(result),
            // A request has failed.
            Ok(Some(None)) => RetryCause::Failover,
            // No request is left in flight.
            Ok(None) => return None,
            // The hedge timer has expired.
            Err(_) => RetryCause::Hedge,
        };
        next = if has_untried && may_retry(cause) { untried.next() } else { None };
    }
}
