//! The requests between nodes that concern tables, and the wait of a read for the first load of a table.
//!
//! One node runs the *loader* of a table, which copies its source to the table log. Other nodes send commands to the
//! loader, and the loader fetches the stored rows from whichever nodes hold them.
//!
//! Rows are fetched in two forms. `stored_keys` lists all rows of a range, each only as its key and a checksum.
//! `stored_records` returns the records of selected rows.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::shard::{RecordQuery, StoredKey, StoredRow, TableSection};
use featuregrid_actors::tables::{LoadError, LoadMode};
use featuregrid_protocol::diagnostics::quotation::QuotingMessage;
use featuregrid_protocol::erasure::{ErasureRequest, HeldTable};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::remote_reads::{holders, send_request};
use super::{ReadError, ReadRouter, RemoteReply, RemoteRequest, RoutedRead};

/// The size limit of the keys in one reply.
const KEYS_BYTES_MAX: usize = 1 << 20;
const KEYS_TIMEOUT: Duration = Duration::from_secs(10);

/// The rest of a *section* (the rows of a table in one key range) that the loader on another node is fetching. A node
/// holds at most one for each table.
pub(super) struct UnsentKeys {
    section: TableSection,
    /// The number of rows that were already sent.
    skip: usize,
    keys: VecDeque<StoredKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableRequest {
    /// Requests the statuses of the loaders that the node runs.
    Statuses,
    /// Requests a load. Answered when the loader has reached the end of the source, or has refused the source.
    Load(SourceId, LoadMode),
    /// Answered when the node's replicas have reached this offset of the table log.
    Reach(SourceId, Offset),
    /// Answered when the loader has prepared an erasure, and waits. From format level 4 on.
    Hold(SourceId, Box<LoaderHold>),
    /// Ends a hold. From format level 4 on.
    Release(LoaderHolder),
}

/// A request to pause a loader, so that an erasure can be activated at the end of its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoaderHold {
    pub holder: LoaderHolder,
    pub erasure: ErasureRequest,
    /// The erasure is not proposed after this time.
    pub timeout: Duration,
}

/// Identifies who has requested a pause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoaderHolder {
    pub node: String,
    /// The index of the plan that the erasure is to follow.
    pub index: ControlIndex,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableReply {
    /// The statuses of the loaders that the node runs.
    Statuses(Vec<LoaderStatus>),
    /// The outcome of a load, with the end offset of the table log.
    Loaded(Result<Offset, LoadError>),
    Reached,
    /// The node does not run the loader, or cannot answer now.
    Unable,
    Held(HeldTable),
    Released,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoaderStatus {
    pub table: String,
    /// The outcome of the last load; `None` during the first one.
    pub outcome: Option<Result<(), LoadError>>,
    pub lag: Span,
}

impl LoaderStatus {
    pub const STATES: [&str; 4] = ["loading", "ready", "waiting", "refused"];

    /// One of [`Self::STATES`], and the reason.
    #[must_use]
    pub fn state(&self) -> (&'static str, QuotingMessage) {
        match &self.outcome {
            Some(Ok(())) => ("ready", QuotingMessage::default()),
            Some(Err(LoadError::Waiting(why))) => ("waiting", why.into()),
            Some(Err(LoadError::Refused(why))) => ("refused", why.clone()),
            None | Some(Err(LoadError::RecordsLost | LoadError::Interrupted)) => ("loading", QuotingMessage::default()),
        }
    }
}

impl ReadRouter {
    /// Prevents a half-loaded table from answering (`docs/internals/protocols.md`, T R4).
    ///
    /// A read waits until the state has reached the offsets `read.at_least`. This function raises them to the end of
    /// the first load of each table in the read. Offsets that the client has requested for a parent source are applied
    /// to its derived sources too.
    ///
    /// - `Err`: a first load has not ended, so the read fails immediately.
    /// - `Ok(Some(error))`: the read proceeds, and waits only for first loads. If that wait times out, the caller
    ///   reports `error`, which names the table, instead of the general `Behind`.
    /// - `Ok(None)`: the read proceeds, and a timeout is reported as usual.
    pub(super) fn require_first_loads(&self, read: &mut RoutedRead) -> Result<Option<ReadError>, ReadError> {
        let plan = self.plan();
        // The definitions have changed, so the view numbers of the read do not fit `plan`.
        if plan.index != read.index {
            return Ok(None);
        }

        let has_requested_offsets = !read.at_least.0.is_empty();
        let views = read.selections.iter().filter_map(|selection| plan.views.get(selection.view));
        if has_requested_offsets {
            for view in views.clone() {
                plan.sources.follow_replacements(view.source, &mut read.at_least);
                plan.sources.follow_parent(view.source, &mut read.at_least);
            }
        }

        let mut timeout_error = None;
        for table in views.filter(|view| plan.sources.has_table_log(view.source)) {
            let partition = PartitionId::of_table(table.source);
            let loading = || ReadError::Loading {
                table: plan.source_of(table).name.clone(),
                records: self.progress.log_end(partition),
            };
            let first_load_end = self.progress.first_loads.read().get(&table.source).copied().ok_or_else(loading)?;
            let next = read.at_least.0.entry(partition).or_default();
            *next = first_load_end.max(*next);
            // With requested offsets, a timeout need not be the table's fault.
            if !has_requested_offsets {
                timeout_error = Some(loading());
            }
        }
        Ok(timeout_error)
    }

    /// The rows of a table in a range, from any replica that has reached `end`.
    pub async fn stored_keys(&self, view: ViewId, range: RangeId, end: Offset) -> Option<Vec<StoredKey>> {
        let section = TableSection { view, range, end };
        let Some(remote) = &self.remote_reads else { return self.shard_of(range).stored_keys(section).await.ok()? };
        let nodes = holders(&self.replicas.view(), remote, range);
        if nodes.is_empty() {
            // The range is served locally or by no node.
            return self.shard_of(range).stored_keys(section).await.ok()?;
        }

        let mut all = Vec::new();
        loop {
            let request = Arc::new(RemoteRequest::TableKeys { view, range, end, skip: all.len() });
            let reply = send_request(Arc::clone(remote), nodes.clone(), request, Instant::now() + KEYS_TIMEOUT).await;
            let Ok(RemoteReply::TableKeys(keys, has_more)) = reply else { return None };
            all.extend(keys);
            if !has_more {
                return Some(all);
            }
        }
    }

    /// Fetches the stored records of some row keys, with one request per node. Returns `None` if a replica is behind.
    pub async fn stored_records(&self, query: RecordQuery) -> Option<Vec<StoredRow>> {
        let Some(remote) = &self.remote_reads else { return self.local_records(query).await };
        let replicas = self.replicas.view();
        // A range that is served locally, or by no node, has no remote holders.
        let parts = split(&query, |hash| holders(&replicas, remote, replicas.range_of(hash)));
        let replies = parts.into_iter().map(|(holders, query)| async move {
            if holders.is_empty() {
                return self.local_records(query).await;
            }
            let request = Arc::new(RemoteRequest::TableRecords(query));
            match send_request(Arc::clone(remote), holders, request, Instant::now() + KEYS_TIMEOUT).await {
                Ok(RemoteReply::TableRecords(rows)) => Some(rows),
                _ => None,
            }
        });
        concatenate(join_all(replies).await)
    }

    pub(super) async fn local_records(&self, query: RecordQuery) -> Option<Vec<StoredRow>> {
        let replicas = self.replicas.view();
        let parts = split(&query, |hash| self.assignment.shard_of(replicas.range_of(hash)));
        let replies = parts.into_iter().map(|(shard, query)| {
            let shard = self.shards[shard].read().clone();
            async move { shard.stored_records(query).await.ok()? }
        });
        concatenate(join_all(replies).await)
    }

    /// Returns as many rows after the first `skip` as fit into one reply. The rest is cached for the next request, so
    /// that a section is read only once.
    pub(super) async fn some_keys(&self, section: TableSection, skip: usize) -> Result<RemoteReply, ReadError> {
        let unsent = self.unsent_keys.lock().remove(&section.view);
        let mut remaining = match unsent.filter(|unsent| (unsent.section, unsent.skip) == (section, skip)) {
            Some(unsent) => unsent.keys,
            None => {
                let all = self.shard_of(section.range).stored_keys(section).await.ok().flatten();
                all.ok_or(ReadError::Behind)?.into_iter().skip(skip).collect()
            }
        };

        let mut bytes = 0;
        let mut keys = Vec::new();
        while let Some(row) = remaining.pop_front_if(|_| bytes < KEYS_BYTES_MAX) {
            bytes += size_of::<StoredKey>() + row.key.len();
            keys.push(row);
        }

        let has_more = !remaining.is_empty();
        if has_more {
            let unsent = UnsentKeys { section, skip: skip + keys.len(), keys: remaining };
            self.unsent_keys.lock().insert(section.view, unsent);
        }
        Ok(RemoteReply::TableKeys(keys, has_more))
    }
}

/// Splits a query into one query for each place that holds some of its keys.
fn split<P: Ord>(query: &RecordQuery, place: impl Fn(KeyHash) -> P) -> BTreeMap<P, RecordQuery> {
    let mut parts = BTreeMap::new();
    for hash in &query.hashes {
        parts.entry(place(*hash)).or_insert(RecordQuery { hashes: Vec::new(), ..*query }).hashes.push(*hash);
    }
    parts
}

/// Returns the rows of all replies, or `None` if a reply is missing.
fn concatenate(replies: Vec<Option<Vec<StoredRow>>>) -> Option<Vec<StoredRow>> {
    Some(replies.into_iter().collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
}
