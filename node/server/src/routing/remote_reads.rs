//! Forwards reads of ranges without a local replica: to the owner first, with a hedged request to the next replica if
//! it is slow.
//!
//! A *range* is a part of the key space, and its *holders* are the nodes that serve it. A *row* is the index of an
//! entity in the read.
//!
//! Admission control limits how many reads run at a time. A client's read has a *ticket*, which holds its *turn* to run
//! and its reserved memory. An internal read has none. *Suspending* a read releases the turn, and the memory for
//! answers that have not arrived, but does not stop the read.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::host::{AnswerCharge, RangePages};
use featuregrid_actors::replicas::{ReplicaState, ReplicaView};
use featuregrid_actors::shard::{ActorFacts, HotKey};
use featuregrid_base::memory;
use featuregrid_protocol::client::{HEDGE_AFTER, UnresponsiveNodes, hedged};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, NodeId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::OBJECT_BYTES_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::RangeId;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::futures::Notified;

use super::remote_request::RemoteQuery;
use super::{
    EntityLookup, ReadAnswers, ReadConsistency, ReadError, ReadRouter, RemoteReply, RemoteRequest, RoutedRead,
    answer_size,
};

/// Entities per request, so that the reply fits into a message and nodes share the work of a large read.
const ENTITIES_MAX: usize = 256;
/// The maximum size of the values in one reply (trace T16 in `docs/internals/protocols.md`).
const REPLY_BYTES_MAX: usize = OBJECT_BYTES_MAX / 2;
/// The maximum total size of the replies that one read awaits at a time. Replies are charged to the read's memory only
/// when they arrive.
const AWAITED_BYTES_MAX: usize = 256 << 20;
/// A read is suspended in admission control after this long, because the other node is probably waiting for offsets or
/// unresponsive.
const SUSPEND_AFTER: Duration = Duration::from_millis(250);
/// The additional bytes that a number takes when it is decoded.
const READING_BYTES: usize = 16;
/// Timeout of requests that have no deadline.
pub(super) const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);

pub type RemoteFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Read access to the other nodes of the cluster.
pub trait RemoteReads: Send + Sync {
    /// The other nodes that advertise a serving replica of the range, in order of preference.
    fn holders(&self, range: RangeId) -> Vec<NodeId>;
    /// The other nodes on which the range is placed. They may have restored it, and not serve it yet.
    fn placed(&self, _range: RangeId) -> Vec<NodeId> {
        Vec::new()
    }

    /// Resolves at the next heartbeat of any node, including this one. It may change [`Self::holders`], and shows that
    /// its sender is reachable.
    fn next_heartbeat(&self) -> Notified<'_>;
    /// Unresponsive nodes, which [`Self::holders`] puts last. [`Self::send_request`] records replies here.
    fn unresponsive_nodes(&self) -> &Mutex<UnresponsiveNodes<NodeId>>;
    /// Sends a request; `None` if there is no reply by the deadline.
    fn send_request(
        &self,
        node: NodeId,
        request: Arc<RemoteRequest>,
        deadline: Instant,
    ) -> RemoteFuture<Option<RemoteReply>>;
}

/// Queries the nodes in order, with hedging, until one replies.
pub(super) async fn send_request(
    remote_reads: Arc<dyn RemoteReads>,
    holders: Vec<NodeId>,
    request: Arc<RemoteRequest>,
    deadline: Instant,
) -> Result<RemoteReply, ReadError> {
    // A refusal counts as no reply, so that the next node is tried. If no node replies, the last refusal is the error.
    let refusal = Mutex::new(ReadError::NoReplica);
    let send = |node| {
        remote_reads.send_request(node, Arc::clone(&request), deadline).map(|reply| match reply? {
            RemoteReply::Refused(why) => {
                *refusal.lock() = why;
                None
            }
            reply => Some(reply),
        })
    };

    let replied = hedged(holders, remote_reads.unresponsive_nodes(), HEDGE_AFTER, send, /* may_retry */ |_| true);
    let reply = tokio::time::timeout_at(deadline.into(), replied).await.ok().flatten();
    reply.ok_or(refusal.into_inner())
}

impl ReadConsistency {
    pub(super) fn max_staleness(self) -> Option<featuregrid_protocol::time::Span> {
        match self {
            Self::Monotonic => None,
            Self::BoundedStaleness(max) => Some(max),
        }
    }
}

impl RoutedRead {
    /// This read, restricted to the given entities.
    fn subset(&self, rows: &[usize]) -> Self {
        Self {
            index: self.index,
            selections: Arc::clone(&self.selections),
            sent: self.sent.iter().map(|sent| sent.rows(rows)).collect(),
            entities: rows.iter().map(|row| self.entities[*row].clone()).collect(),
            at_least: self.at_least.clone(),
            deadline: self.deadline,
            ticket: self.ticket.clone(),
        }
    }
}

/// Batches rows into requests. The keys of `groups` list nodes in order of preference. Groups with the same nodes in
/// another order share a request, which uses the order of the largest group. For example, 5 rows for the nodes A, B and
/// 2 rows for B, A become one request of 7 rows for A, B.
fn batches(mut groups: BTreeMap<Vec<NodeId>, Vec<usize>>, rows_max: usize) -> Vec<(Vec<NodeId>, Vec<usize>)> {
    let mut batches: Vec<(Vec<NodeId>, Vec<usize>)> = Vec::new();
    while let Some(largest) = groups.iter().max_by_key(|(_, rows)| rows.len()).map(|(holders, _)| holders.clone()) {
        let mut rows = groups.remove(&largest).unwrap_or_default();
        let has_same_nodes =
            |holders: &[NodeId]| holders.len() == largest.len() && holders.iter().all(|node| largest.contains(node));

        // Move the groups that fit into this batch, and retain the others.
        groups.retain(|holders, other_rows| {
            let fits = has_same_nodes(holders) && rows.len() + other_rows.len() <= rows_max;
            if fits {
                rows.append(other_rows);
            }
            !fits
        });
        batches.extend(rows.chunks(rows_max).map(|rows| (largest.clone(), rows.to_vec())));
    }
    batches
}

/// The nodes to query for a range; empty if it is served locally or by no node.
pub(super) fn holders(replicas: &ReplicaView, remote_reads: &Arc<dyn RemoteReads>, range: RangeId) -> Vec<NodeId> {
    if replicas.serves_reads(range) { Vec::new() } else { remote_reads.holders(range) }
}

/// Whether a read uses the replicas that this node serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LocalReplicas {
    Preferred,
    /// The local replicas may lack records of a source with a fault.
    Avoided,
}

/// Groups the rows of a read by the nodes to ask. The rows under the empty list are read locally.
fn rows_by_nodes(
    remote_reads: &Arc<dyn RemoteReads>,
    replicas: &ReplicaView,
    read: &RoutedRead,
    consistency: ReadConsistency,
    local: LocalReplicas,
) -> BTreeMap<Vec<NodeId>, Vec<usize>> {
    let mut by_range: Vec<(RangeId, usize)> = read
        .entities
        .iter()
        .enumerate()
        .map(|(row, EntityLookup { key, .. })| (replicas.range_of(KeyHash::of(key)), row))
        .collect();
    by_range.sort_unstable();

    let tolerates_staleness = consistency.max_staleness().is_some();
    let mut groups: BTreeMap<Vec<NodeId>, Vec<usize>> = BTreeMap::new();
    for rows in by_range.chunk_by(|(range, _), (next_range, _)| range == next_range) {
        let (range, _) = rows[0];
        let mut nodes = match local {
            LocalReplicas::Preferred => holders(replicas, remote_reads, range),
            LocalReplicas::Avoided => remote_reads.holders(range),
        };
        // A read that tolerates staleness can also use a remote replica that does not serve yet.
        if nodes.is_empty() && tolerates_staleness && replicas.state(range) == ReplicaState::Absent {
            nodes = remote_reads.placed(range);
        }
        groups.entry(nodes).or_default().extend(rows.iter().map(|(_, row)| row));
    }
    groups
}

/// An upper bound of the bytes that one row takes in a request or in its reply; at least 1.
fn message_bytes_per_row(plan: &Plan, read: &RoutedRead) -> usize {
    // If the definitions have changed, the selections do not fit `plan`, and are left out of the estimate.
    let size = answer_size(plan, read.selections.iter().filter(|_| plan.index == read.index));
    let readings: usize = read.selections.iter().map(|selection| selection.results.len()).sum();
    let reply_bytes = size.fixed + size.variable_max + readings * READING_BYTES;
    let request_bytes: usize = read.sent.iter().map(|sent| sent.row_bytes_max()).sum();
    reply_bytes.max(request_bytes).max(1)
}

/// Suspends `read` after `SUSPEND_AFTER`. Never completes, so that a `select!` can run this timer beside an attempt
/// without cancelling the attempt.
async fn suspend_when_slow(read: &RoutedRead) -> Infallible {
    tokio::time::sleep(SUSPEND_AFTER).await;
    read.suspend();
    std::future::pending().await
}

impl ReadRouter {
    /// Reads local and remote keys concurrently. Ranges may be moving, so a read that finds no replica is repeated
    /// when a heartbeat arrives or the replica table changes, until the deadline.
    pub(super) async fn read_distributed(
        &self,
        remote_reads: &Arc<dyn RemoteReads>,
        read: &RoutedRead,
        consistency: ReadConsistency,
    ) -> Result<ReadAnswers, ReadError> {
        let has_fault = || consistency.max_staleness().is_none() && self.source_with_fault(read).is_some();
        let mut local = LocalReplicas::Preferred;
        loop {
            // Subscribe before the attempt, so that no change during it is missed.
            let heartbeat = remote_reads.next_heartbeat();
            let replicas = self.replicas.view();
            let attempt = tokio::select! {
                biased;
                attempt = self.try_read_distributed(remote_reads, &replicas, read, consistency, local) => attempt,
                never = suspend_when_slow(read) => match never {},
            };
            match attempt {
                // Other nodes may have read further before the fault. If not, waiting does not help.
                Err(ReadError::NoReplica) if has_fault() => match local {
                    LocalReplicas::Preferred => {
                        local = LocalReplicas::Avoided;
                        continue;
                    }
                    LocalReplicas::Avoided => return Err(ReadError::NoReplica),
                },
                Err(ReadError::NoReplica) => {}
                // An internal read has no client that would retry it.
                Err(ReadError::Overloaded) if read.ticket.is_none() => {}
                answered => return answered,
            }

            read.suspend();
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(read.deadline.into()) => return Err(ReadError::NoReplica),
                () = heartbeat => {}
                () = self.replicas.replaced(&replicas) => {}
            }
        }
    }

    async fn try_read_distributed(
        &self,
        remote_reads: &Arc<dyn RemoteReads>,
        replicas: &ReplicaView,
        read: &RoutedRead,
        consistency: ReadConsistency,
        local: LocalReplicas,
    ) -> Result<ReadAnswers, ReadError> {
        let mut groups = rows_by_nodes(remote_reads, replicas, read, consistency, local);
        let local_rows = groups.remove(&Vec::new()).unwrap_or_default();

        // Size the requests so that each message, and all awaited replies together, stay within their limits.
        let plan = self.plan();
        let row_bytes = message_bytes_per_row(&plan, read);
        let batches = batches(groups, (REPLY_BYTES_MAX / row_bytes).clamp(1, ENTITIES_MAX));
        let batch_bytes_max = batches.iter().map(|(_, rows)| rows.len() * row_bytes).max().unwrap_or(1);
        let mut in_flight = futures_util::stream::iter(batches)
            .map(|(holders, rows)| {
                let query = RemoteQuery::of(read, &rows, consistency);
                let request = Arc::new(RemoteRequest::Read { index: read.index, query });
                let answered = send_request(Arc::clone(remote_reads), holders, request, read.deadline);
                async move { (rows, answered.await) }
            })
            // The awaited replies may take a 32nd of the memory limit, up to `AWAITED_BYTES_MAX`.
            .buffer_unordered(memory::share(32, AWAITED_BYTES_MAX).div_ceil(batch_bytes_max));

        let local_read = async {
            let answers = match local_rows.is_empty() {
                true => Ok(ReadAnswers::new(0, read.selections.len())),
                false => self.read_local(&read.subset(&local_rows), consistency).await,
            };
            // Only waiting for other nodes remains, so admission control may run another read.
            if let Some(ticket) = &read.ticket {
                ticket.end_turn();
            }
            answers
        };
        let mut answers = ReadAnswers::new(read.entities.len(), read.selections.len());
        let remote_read = async {
            while let Some((rows, reply)) = in_flight.next().await {
                reply?.add_to(&mut answers, &rows, read.selections.len(), AnswerCharge::new(read.meter()))?;
            }
            Ok(())
        };

        // The first error cancels both: ranges may have moved and must be located again.
        let (local_answers, ()) = tokio::try_join!(local_read, remote_read)?;
        answers.add_subset(&local_rows, local_answers);
        answers.complete()
    }

    /// The current state of one entity in a view, numbered as in the definitions of `index`.
    ///
    /// # Errors
    /// [`ReadError::NoReplica`], [`ReadError::Redefined`], and [`ReadError::Rebuilding`] while its shard is restarted.
    pub async fn inspect(&self, index: ControlIndex, view: usize, key: Arc<[u8]>) -> Result<ActorFacts, ReadError> {
        let Some(remote_reads) = &self.remote_reads else { return self.inspect_local(index, view, key).await };
        let holders = holders(&self.replicas.view(), remote_reads, self.range_of(&key));
        if holders.is_empty() {
            return self.inspect_local(index, view, key).await;
        }

        let request = Arc::new(RemoteRequest::Inspect { index, view, key: key.to_vec() });
        match send_request(Arc::clone(remote_reads), holders, request, Instant::now() + INSPECT_TIMEOUT).await? {
            RemoteReply::Facts(facts) => Ok(facts),
            _ => Err(ReadError::NoReplica),
        }
    }

    /// The busiest keys of every range, as its owner has seen them; ranges without any are left out, as are those of
    /// nodes that do not answer.
    pub async fn busy(&self) -> BTreeMap<RangeId, Vec<HotKey>> {
        let mut busy = self.busy_local().await;
        let Some(remote_reads) = &self.remote_reads else { return busy };
        let ranges = RangeId::split_evenly(self.ranges()).into_iter();
        let owners: BTreeSet<NodeId> =
            ranges.filter_map(|range| holders(&self.replicas.view(), remote_reads, range).first().copied()).collect();

        let request = Arc::new(RemoteRequest::Busy);
        let deadline = Instant::now() + INSPECT_TIMEOUT;
        let in_flight = owners.iter().map(|owner| remote_reads.send_request(*owner, Arc::clone(&request), deadline));
        let mut in_flight: FuturesUnordered<_> = in_flight.collect();
        while let Some(reply) = in_flight.next().await {
            if let Some(RemoteReply::Busy(theirs)) = reply {
                for (range, keys) in theirs {
                    busy.entry(range).or_insert(keys);
                }
            }
        }
        busy
    }

    /// The pages (encoded entity states) of a view in a range, local or remote. `None` if they cannot all be read at
    /// the same offsets and under the definitions of `index`.
    pub async fn pages(&self, index: ControlIndex, view: ViewId, range: RangeId) -> Option<RangePages> {
        let Some(remote_reads) = &self.remote_reads else {
            return self.shard_of(range).pages(index, view, range).await.ok()?;
        };
        let holders = holders(&self.replicas.view(), remote_reads, range);
        if holders.is_empty() {
            return self.shard_of(range).pages(index, view, range).await.ok()?;
        }

        let mut all: Option<RangePages> = None;
        loop {
            let skip = all.as_ref().map_or(0, |all| all.pages.len());
            let request = Arc::new(if self.plans.format_level() >= FormatLevel::INDEXED_PAGES {
                RemoteRequest::IndexedPages { index, view, range, skip }
            } else {
                RemoteRequest::Pages { view, range, skip }
            });
            let reply =
                send_request(Arc::clone(remote_reads), holders.clone(), request, Instant::now() + INSPECT_TIMEOUT)
                    .await;
            let Ok(RemoteReply::Pages(received, has_more)) = reply else { return None };
            match &mut all {
                Some(all) if all.positions != received.positions => return None,
                Some(all) => all.pages.extend(received.pages),
                None => all = Some(received),
            }
            if !has_more {
                return all;
            }
        }
    }
}

#[cfg(test)]
mod tests;
