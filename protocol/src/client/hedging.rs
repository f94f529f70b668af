//! The loop of a hedged read, for clients and for nodes that forward reads.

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

/// Asks the nodes in order until `send` has a result: the next one when a request fails or has taken `hedge_after`, if
/// `may_retry` agrees. Returns `None` if all requests fail. The caller sets the deadline.
#[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
pub async fn hedged<N: Clone + Ord, T, F: Future<Output = Option<T>>>(
    nodes: Vec<N>,
    unresponsive: &Mutex<UnresponsiveNodes<N>>,
    hedge_after: Duration,
    send: impl Fn(N) -> F,
    may_retry: impl Fn(RetryCause) -> bool,
) -> Option<T> {
    let mut in_flight = FuturesUnordered::new();
    let mut left = nodes.into_iter();
    let mut next = left.next();
    loop {
        in_flight.extend(next.clone().map(&send));
        let waited = match next.filter(|_| left.len() > 0) {
            Some(node) => {
                let replies = unresponsive.lock().replies(&node);
                let waited = tokio::time::timeout(hedge_after, in_flight.next()).await;
                waited.inspect_err(|_| unresponsive.lock().record_timeout(&node, replies))
            }
            None => Ok(in_flight.next().await),
        };
        let cause = match waited {
            Ok(Some(None)) => RetryCause::Failover,
            Ok(result) => return result.flatten(),
            Err(_) => RetryCause::Hedge,
        };
        next = if left.len() > 0 && may_retry(cause) { left.next() } else { None };
    }
}
