//! The requests between nodes that concern tables, and what a read of a table must wait for.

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

/// The keys of one reply.
const KEYS_BYTES_MAX: usize = 1 << 20;
const KEYS_TIMEOUT: Duration = Duration::from_secs(10);

/// The rest of a section that the loader on another node is fetching. A node holds at most one for each table.
pub(super) struct UnsentKeys {
    section: TableSection,
    /// The number of rows before them.
    skip: usize,
    keys: VecDeque<StoredKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableRequest {
    Statuses,
    /// Answered when the loader has been at the end of the source, or refuses it.
    Load(SourceId, LoadMode),
    /// Answered when the node's replicas have reached this offset of the table log.
    Reach(SourceId, Offset),
    /// Answered when the loader has prepared an erasure, and waits. From format level 4 on.
    Hold(SourceId, Box<LoaderHold>),
    /// From format level 4 on.
    Release(LoaderHolder),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoaderHold {
    pub holder: LoaderHolder,
    pub erasure: ErasureRequest,
    /// The erasure is not proposed after this time.
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoaderHolder {
    pub node: String,
    /// That of the plan which the erasure is to follow.
    pub index: ControlIndex,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableReply {
    /// Those of the loaders that the node runs.
    Statuses(Vec<LoaderStatus>),
    /// With the end of the table log.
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
    /// The outcome of its last load; `None` during the first one.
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
    /// Raises `at_least` to the first load of each table of the read (PROTOCOLS T R4). Returns the error for a read that
    /// then does not get there, unless its caller has asked for offsets too. Those of a parent also hold for its
    /// derived sources.
    pub(super) fn require_first_loads(&self, read: &mut RoutedRead) -> Result<Option<ReadError>, ReadError> {
        let plan = self.plan();
        if plan.index != read.index {
            return Ok(None);
        }
        let is_plain = read.at_least.0.is_empty();
        for view in read.selections.iter().filter(|_| !is_plain).filter_map(|it| plan.views.get(it.view)) {
            plan.follow_parent(view.source, &mut read.at_least);
        }
        let mut behind = None;
        for table in
            read.selections.iter().filter_map(|it| plan.views.get(it.view)).filter(|it| plan.is_table(it.source))
        {
            let partition = PartitionId::of_table(table.source);
            let loading = || ReadError::Loading {
                table: plan.source_of(table).name.clone(),
                records: self.progress.log_end(partition),
            };
            let end = self.progress.first_loads.read().get(&table.source).copied().ok_or_else(loading)?;
            let next = read.at_least.0.entry(partition).or_default();
            *next = end.max(*next);
            behind = is_plain.then(loading);
        }
        Ok(behind)
    }

    /// The rows of a table in a range, from any replica that has reached `end`.
    pub async fn stored_keys(&self, view: ViewId, range: RangeId, end: Offset) -> Option<Vec<StoredKey>> {
        let remote = self.remote_reads.as_ref().map(|remote| (remote, holders(&self.replicas.view(), remote, range)));
        let Some((remote, holders)) = remote.filter(|(_, holders)| !holders.is_empty()) else {
            return self.shard_of(range).stored_keys(TableSection { view, range, end }).await.ok()?;
        };
        let mut all = Vec::new();
        loop {
            let request = Arc::new(RemoteRequest::TableKeys { view, range, end, skip: all.len() });
            let reply = send_request(Arc::clone(remote), holders.clone(), request, Instant::now() + KEYS_TIMEOUT).await;
            let Ok(RemoteReply::TableKeys(keys, has_more)) = reply else { return None };
            all.extend(keys);
            if !has_more {
                return Some(all);
            }
        }
    }

    /// With one request for each node. `None` if a replica that was asked is behind.
    pub async fn stored_records(&self, query: RecordQuery) -> Option<Vec<StoredRow>> {
        let Some(remote) = &self.remote_reads else { return self.local_records(query).await };
        let replicas = self.replicas.view();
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

    /// The rows of one reply. The others wait for the next request, so that a section is read only once.
    pub(super) async fn some_keys(&self, section: TableSection, skip: usize) -> Result<RemoteReply, ReadError> {
        let unsent = self.unsent_keys.lock().remove(&section.view);
        let mut left = match unsent.filter(|unsent| (unsent.section, unsent.skip) == (section, skip)) {
            Some(unsent) => unsent.keys,
            None => {
                let all = self.shard_of(section.range).stored_keys(section).await.ok().flatten();
                all.ok_or(ReadError::Behind)?.into_iter().skip(skip).collect()
            }
        };
        let mut bytes = 0;
        let mut keys = Vec::new();
        while let Some(row) = left.pop_front_if(|_| bytes < KEYS_BYTES_MAX) {
            bytes += size_of::<StoredKey>() + row.key.len();
            keys.push(row);
        }
        let has_more = !left.is_empty();
        let unsent = UnsentKeys { section, skip: skip + keys.len(), keys: left };
        self.unsent_keys.lock().extend(has_more.then_some((section.view, unsent)));
        Ok(RemoteReply::TableKeys(keys, has_more))
    }
}

fn split<P: Ord>(query: &RecordQuery, place: impl Fn(KeyHash) -> P) -> BTreeMap<P, RecordQuery> {
    let mut parts = BTreeMap::new();
    for hash in &query.hashes {
        parts.entry(place(*hash)).or_insert(RecordQuery { hashes: Vec::new(), ..*query }).hashes.push(*hash);
    }
    parts
}

fn concatenate(replies: Vec<Option<Vec<StoredRow>>>) -> Option<Vec<StoredRow>> {
    Some(replies.into_iter().collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
}
