//! Asks the shard or the node that holds an entity for an explanation. Asking another node needs format level 3.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::shard::{EntityExplanation, ExplainQuery, ResultSelection};
use featuregrid_protocol::ids::{ControlIndex, NodeId};
use featuregrid_protocol::position::OffsetVector;

use super::remote_reads::{INSPECT_TIMEOUT, holders, send_request};
use super::{EntityLookup, ReadError, ReadRouter, RemoteReply, RemoteRequest, RoutedRead};

impl ReadRouter {
    /// The node that would be asked to explain this key, or `None` if this node would answer.
    #[must_use]
    pub fn remote_holder(&self, key: &[u8]) -> Option<NodeId> {
        holders(&self.replicas.view(), self.remote_reads.as_ref()?, self.range_of(key)).first().copied()
    }

    /// # Errors
    /// The same errors as for a read.
    pub async fn explain(
        &self,
        index: ControlIndex,
        query: ExplainQuery,
        deadline: Instant,
    ) -> Result<EntityExplanation, ReadError> {
        // First make a read that selects no results. Like any read, it waits for a replica and for the first load of a
        // table.
        let read = RoutedRead {
            index,
            selections: [ResultSelection { view: query.view, results: Arc::default() }].into(),
            sent: Arc::default(),
            entities: [EntityLookup { key: query.key.as_slice().into(), as_of: query.as_of }].into(),
            at_least: OffsetVector::default(),
            deadline: deadline.min(Instant::now() + INSPECT_TIMEOUT),
            ticket: None,
        };
        self.read(read).await?;

        let Some(remote_reads) = &self.remote_reads else { return self.explain_local(index, query).await };
        let nodes = holders(&self.replicas.view(), remote_reads, self.range_of(&query.key));
        if nodes.is_empty() {
            // The key's range is served locally or by no node.
            return self.explain_local(index, query).await;
        }

        let request = Arc::new(RemoteRequest::Explain { index, query });
        match send_request(Arc::clone(remote_reads), nodes, request, deadline).await? {
            RemoteReply::Explanation(explanation) => Ok(*explanation),
            _ => Err(ReadError::NoReplica),
        }
    }

    pub(super) async fn explain_local(
        &self,
        index: ControlIndex,
        query: ExplainQuery,
    ) -> Result<EntityExplanation, ReadError> {
        let range = self.range_of(&query.key);
        let handle = self.shard_of(range);
        // `awaits` is true while the local replica does not serve yet.
        if self.awaits(&self.replicas.view(), range)? {
            return Err(ReadError::Rebuilding);
        }
        handle.explain(index, query).await.map_err(|_| ReadError::Rebuilding)?.ok_or(ReadError::Redefined)
    }
}
