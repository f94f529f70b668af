//! Read requests and replies between nodes. The receiver answers from local state and never forwards a request.
//!
//! A *page* is an encoded part of one entity's state. The *format level* is the version of the messages that all nodes
//! of the cluster understand.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::host::{AnswerCharge, OwnedPage, RangePages};
use featuregrid_actors::shard::{
    ActorFacts, AnswerTable, EntityExplanation, ExplainQuery, HotKey, PackedAnswers, RecordQuery, ResultSelection,
    StoredKey, StoredRow, TableSection,
};
use featuregrid_actors::window::AsOf;
use featuregrid_admission::ReadClass;
use featuregrid_protocol::codec::StoredRecord;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset, ViewId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Span;
use serde::{Deserialize, Serialize};

use super::{
    EntityLookup, ReadAnswers, ReadConsistency, ReadError, ReadRouter, RoutedRead, TableReply, TableRequest,
    answer_size,
};

/// Page bytes per reply: well below the message limit, even with one large page.
const PAGES_BYTES_MAX: usize = 1 << 20;
/// The other node gives up a tenth of the remaining time before the deadline, but at most this long. Otherwise its
/// refusal would arrive too late, and the client would be told that no node answers.
const REFUSAL_LEAD_MAX: Duration = Duration::from_millis(250);

/// The wire form of a read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RemoteQuery {
    /// Each view with the indexes of its selected results.
    selections: Vec<(usize, Vec<usize>)>,
    /// The request values of each selection.
    sent: Vec<TypedRequestColumns>,
    /// The key and evaluation time of each entity.
    entities: Vec<(Vec<u8>, AsOf)>,
    at_least: OffsetVector,
    max_staleness: Option<Span>,
    timeout: Span,
}

/// Views and their results are numbered as in the definitions of `index`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RemoteRequest {
    /// Views of entities.
    Read { index: ControlIndex, query: RemoteQuery },
    /// The state of one entity in one view.
    Inspect {
        index: ControlIndex,
        /// The view's number.
        view: usize,
        /// Canonical key bytes.
        key: Vec<u8>,
    },
    /// Canonical pages of a range, under the newest definitions that the answering node knows.
    Pages {
        view: ViewId,
        range: RangeId,
        /// Number of pages already received.
        skip: usize,
    },
    /// The busiest keys of the node's ranges.
    Busy,
    /// The rows of a table in a range that has reached `end`, after the first `skip`.
    TableKeys { view: ViewId, range: RangeId, end: Offset, skip: usize },
    /// A command for the loader of a table, or a question about its progress.
    Table(TableRequest),
    /// The explanation of one entity's feature values.
    Explain { index: ControlIndex, query: ExplainQuery },
    /// The stored records of some row keys. Requires format level 4.
    TableRecords(RecordQuery),
    /// Takes the place of `Pages` at format level 5.
    IndexedPages { index: ControlIndex, view: ViewId, range: RangeId, skip: usize },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RemoteReply {
    /// The answers, ordered by entity and then by view.
    Readings(AnswerTable),
    /// The reply to `Inspect`.
    Facts(ActorFacts),
    /// Some pages, and whether there are more.
    Pages(RangePages, bool),
    /// The busiest keys of each range; ranges without any are left out.
    Busy(BTreeMap<RangeId, Vec<HotKey>>),
    Refused(ReadError),
    /// Some rows, and whether there are more.
    TableKeys(Vec<StoredKey>, bool),
    Table(TableReply),
    Explanation(Box<EntityExplanation>),
    /// Takes the place of `Readings` at format level 4.
    Packed(PackedAnswers),
    TableRecords(Vec<StoredRow>),
}

impl StoredRecord for RemoteRequest {
    const KIND: u16 = 33;
    const VERSION: u16 = 1;
    const NAME: &'static str = "read request";
    const IS_LARGE: bool = true;
}

impl StoredRecord for RemoteReply {
    const KIND: u16 = 34;
    const VERSION: u16 = 1;
    const NAME: &'static str = "read reply";
    const IS_LARGE: bool = true;
}

impl RemoteQuery {
    /// The part of a read that covers the given entities.
    pub(super) fn of(read: &RoutedRead, rows: &[usize], consistency: ReadConsistency) -> Self {
        let selection = |selected: &ResultSelection| (selected.view, selected.results.to_vec());
        let entity = |row: &usize| (read.entities[*row].key.to_vec(), read.entities[*row].as_of);
        let remaining = read.deadline.saturating_duration_since(Instant::now());
        Self {
            selections: read.selections.iter().map(selection).collect(),
            sent: read.sent.iter().map(|sent| sent.rows(rows)).collect(),
            entities: rows.iter().map(entity).collect(),
            at_least: read.at_least.clone(),
            max_staleness: consistency.max_staleness(),
            timeout: Span::from(remaining.saturating_sub(REFUSAL_LEAD_MAX.min(remaining / 10))),
        }
    }

    fn into_read(self, index: ControlIndex) -> (RoutedRead, ReadConsistency) {
        let selection = |(view, results): (usize, Vec<usize>)| ResultSelection { view, results: results.into() };
        let read = RoutedRead {
            index,
            selections: self.selections.into_iter().map(selection).collect(),
            sent: self.sent.into(),
            entities: self.entities.into_iter().map(|(key, as_of)| EntityLookup { key: key.into(), as_of }).collect(),
            at_least: self.at_least,
            deadline: Instant::now() + Duration::from_micros(self.timeout.0.max(0).unsigned_abs()),
            ticket: None,
        };
        (read, self.max_staleness.map_or(ReadConsistency::Monotonic, ReadConsistency::BoundedStaleness))
    }
}

impl RemoteReply {
    fn readings(answers: &ReadAnswers, level: FormatLevel) -> Self {
        let readings = answers.iter().map(|answer| answer.readings.iter().len()).sum();
        let mut table = AnswerTable::with_capacity(answers.iter().count(), readings);
        for answer in answers.iter() {
            table.push_answer(answer);
        }
        if level >= FormatLevel::PACKED_PEER_READS { Self::Packed(PackedAnswers(table)) } else { Self::Readings(table) }
    }

    /// Adds this reply to `answers`. `entities` are the indexes of the requested entities in the read, and `views` is
    /// the number of its views. `charge` counts the reply against the node's memory for reads.
    pub(super) fn add_to(
        self,
        answers: &mut ReadAnswers,
        entities: &[usize],
        views: usize,
        mut charge: AnswerCharge,
    ) -> Result<(), ReadError> {
        // A reply of the wrong kind or size is treated as if no replica had answered.
        let table = match self {
            Self::Readings(table) | Self::Packed(PackedAnswers(table)) => table,
            Self::Refused(why) => return Err(why),
            _ => return Err(ReadError::NoReplica),
        };
        let row_count = entities.len() * views;
        if table.row_count() != row_count {
            return Err(ReadError::NoReplica);
        }
        let is_charged = charge.raise_to(table.bytes());
        if !is_charged {
            return Err(ReadError::Overloaded);
        }

        // The table is ordered by entity and then by view.
        let placed_rows = (0..row_count).map(|row| {
            let entity = entities[row / views];
            let view = row % views;
            ((entity, view), row)
        });
        answers.add(table, charge, placed_rows);
        Ok(())
    }
}

impl ReadRouter {
    /// Answers another node's request from local state.
    pub async fn answer(&self, request: RemoteRequest) -> RemoteReply {
        let answered = match request {
            RemoteRequest::Read { index, query } => {
                let level = self.plans.format_level();
                match self.read_for_peer(index, query).await {
                    // Below this level, the peer may run a release that cannot decode `Overloaded`.
                    Err(ReadError::Overloaded) if level < FormatLevel::PACKED_PEER_READS => Err(ReadError::NoReplica),
                    answers => answers.map(|answers| RemoteReply::readings(&answers, level)),
                }
            }
            RemoteRequest::Inspect { index, view, key } => {
                self.inspect_local(index, view, key.into()).await.map(RemoteReply::Facts)
            }
            RemoteRequest::Explain { index, query } => self
                .explain_local(index, query)
                .await
                .map(|explanation| RemoteReply::Explanation(Box::new(explanation))),
            RemoteRequest::Pages { view, range, skip } => self.some_pages(self.plan().index, view, range, skip).await,
            RemoteRequest::IndexedPages { index, view, range, skip } => self.some_pages(index, view, range, skip).await,
            RemoteRequest::Busy => Ok(RemoteReply::Busy(self.busy_local().await)),
            RemoteRequest::TableKeys { view, range, end, skip } => {
                self.some_keys(TableSection { view, range, end }, skip).await
            }
            RemoteRequest::TableRecords(query) => {
                self.local_records(query).await.map(RemoteReply::TableRecords).ok_or(ReadError::Behind)
            }
            // `PeerService` passes these requests to the table loaders, which the router cannot reach.
            RemoteRequest::Table(_) => Ok(RemoteReply::Table(super::TableReply::Unable)),
        };
        answered.unwrap_or_else(RemoteReply::Refused)
    }

    async fn read_for_peer(&self, index: ControlIndex, query: RemoteQuery) -> Result<ReadAnswers, ReadError> {
        let (mut read, consistency) = query.into_read(index);
        // The ticket tracks the memory of this read. `ticket.run` waits for the read's turn, and repeats an attempt
        // that has run out of memory.
        let ticket = self.admission.ticket(ReadClass::Peer, read.deadline.saturating_duration_since(Instant::now()));
        read.ticket = Some(Arc::clone(&ticket));
        // Charge the size of the request to the ticket.
        ticket.receive(read.entities.iter().map(|entity| entity.key.len() + size_of::<u32>()).sum())?;

        // If the definitions have changed, the estimate is empty, because the shards will refuse the read anyway.
        let plan = self.plan();
        let size = answer_size(&plan, read.selections.iter().filter(|_| plan.index == index));
        let attempt = || async {
            ticket.reserve(read.entities.len(), size)?;
            self.read_local(&read, consistency).await
        };
        ticket.run(attempt).await
    }

    pub(super) async fn busy_local(&self) -> BTreeMap<RangeId, Vec<HotKey>> {
        self.statuses().await.into_iter().flat_map(|status| status.busy).collect()
    }

    /// Returns as many pages after the first `skip` as fit into one reply.
    async fn some_pages(
        &self,
        index: ControlIndex,
        view: ViewId,
        range: RangeId,
        skip: usize,
    ) -> Result<RemoteReply, ReadError> {
        let found = self.shard_of(range).pages(index, view, range).await.map_err(|_| ReadError::Rebuilding)?;
        let RangePages { positions, pages: all_pages } = found.ok_or(ReadError::NoReplica)?;

        let mut bytes = 0;
        let mut remaining = all_pages.into_iter().skip(skip).peekable();
        let mut pages: Vec<OwnedPage> = Vec::new();
        while let Some(page) = remaining.next_if(|_| bytes < PAGES_BYTES_MAX) {
            bytes += page.key.len() + page.bytes.len();
            pages.push(page);
        }
        Ok(RemoteReply::Pages(RangePages { positions, pages }, remaining.peek().is_some()))
    }
}

#[cfg(test)]
mod tests;
