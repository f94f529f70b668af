//! Forwards reads of ranges without a local replica: to the owner first, with a hedged request to the next replica if
//! it is slow.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::host::RangePages;
use featuregrid_actors::shard::{ActorFacts, HotKey};
use featuregrid_protocol::client::UnresponsiveNodes;
use featuregrid_protocol::ids::{ControlIndex, NodeId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::MutexGuard;

use super::question::Wanted;
use super::{ASK_AGAIN, Accepts, Answer, Asked, Grid, GridRead, Question, ReadError, Reply};

/// After this long without a reply, the next node is queried too, and is preferred from then on.
const HEDGE_AFTER: Duration = Duration::from_millis(50);
/// Entities per request, so that the reply fits into a message and nodes share the work of a large read.
const ENTITIES_MAX: usize = 256;
/// Timeout of requests that have no deadline.
const INSPECT_MAX: Duration = Duration::from_secs(5);

pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Read access to the other nodes of the cluster.
pub trait Elsewhere: Send + Sync {
    /// The other nodes that advertise a serving replica of the range, in order of preference.
    fn holders(&self, range: RangeId) -> Vec<NodeId>;
    /// Unresponsive nodes, which [`Self::holders`] puts last. [`Self::ask`] records replies here.
    fn hearing(&self) -> MutexGuard<'_, UnresponsiveNodes<NodeId>>;
    /// Sends a request; `None` if there is no reply by the deadline.
    fn ask(&self, node: NodeId, question: Arc<Question>, deadline: Instant) -> Pending<Option<Reply>>;
}

/// Queries the nodes in order, with hedging, until one replies.
async fn ask(
    elsewhere: Arc<dyn Elsewhere>,
    holders: Vec<NodeId>,
    question: Arc<Question>,
    deadline: Instant,
) -> Result<Reply, ReadError> {
    let mut asked = FuturesUnordered::new();
    let mut left = holders.into_iter();
    let mut refused = ReadError::Elsewhere;
    loop {
        let next = left.next().map(|node| (node, elsewhere.hearing().replies(&node)));
        match next {
            Some((node, _)) => asked.push(elsewhere.ask(node, Arc::clone(&question), deadline)),
            None if asked.is_empty() => return Err(refused),
            None => {}
        }
        let until = if left.len() > 0 { deadline.min(Instant::now() + HEDGE_AFTER) } else { deadline };
        match tokio::time::timeout_at(until.into(), asked.next()).await {
            Ok(Some(Some(Reply::Refused(why)))) => refused = why,
            Ok(Some(Some(reply))) => return Ok(reply),
            // The node is unreachable; try the next one immediately.
            Ok(_) => {}
            Err(_) if Instant::now() >= deadline => return Err(refused),
            Err(_) => {
                if let Some((node, replies)) = next {
                    elsewhere.hearing().record_timeout(&node, replies);
                }
            }
        }
    }
}

impl Accepts {
    pub(super) fn max_staleness(self) -> Option<featuregrid_protocol::time::Span> {
        match self {
            Self::Shown => None,
            Self::Fresh(max) => Some(max),
        }
    }
}

impl GridRead {
    /// This read, restricted to the given entities.
    fn part(&self, rows: &[usize]) -> Self {
        Self {
            index: self.index,
            selections: Arc::clone(&self.selections),
            sent: self.sent.iter().map(|sent| sent.rows(rows)).collect(),
            entities: rows.iter().map(|row| self.entities[*row].clone()).collect(),
            at_least: self.at_least.clone(),
            deadline: self.deadline,
        }
    }
}

/// Batches rows into requests. Rows with the same replica set share a request, which goes first to the node that owns
/// most of them.
fn questions(mut groups: BTreeMap<Vec<NodeId>, Vec<usize>>) -> Vec<(Vec<NodeId>, Vec<usize>)> {
    let mut questions: Vec<(Vec<NodeId>, Vec<usize>)> = Vec::new();
    while let Some(largest) = groups.iter().max_by_key(|(_, rows)| rows.len()).map(|(holders, _)| holders.clone()) {
        let mut rows = groups.remove(&largest).unwrap_or_default();
        let holds =
            |holders: &[NodeId]| holders.len() == largest.len() && holders.iter().all(|it| largest.contains(it));
        groups.retain(|holders, others| {
            let joins = holds(holders) && rows.len() + others.len() <= ENTITIES_MAX;
            if joins {
                rows.append(others);
            }
            !joins
        });
        questions.extend(rows.chunks(ENTITIES_MAX).map(|rows| (largest.clone(), rows.to_vec())));
    }
    questions
}

impl Grid {
    /// The nodes to query for a range; empty if it is served locally or by no node.
    fn holders(&self, elsewhere: &Arc<dyn Elsewhere>, range: RangeId) -> Vec<NodeId> {
        if self.holdings.answers(range) { Vec::new() } else { elsewhere.holders(range) }
    }

    /// Reads local and remote keys concurrently. Ranges may be moving, so a missing replica is retried until the
    /// deadline.
    pub(super) async fn read_everywhere(
        &self,
        elsewhere: &Arc<dyn Elsewhere>,
        read: &GridRead,
        accepts: Accepts,
    ) -> Result<Vec<Vec<Answer>>, ReadError> {
        loop {
            match self.try_everywhere(elsewhere, read, accepts).await {
                Err(ReadError::Elsewhere) if Instant::now() + ASK_AGAIN < read.deadline => {
                    tokio::time::sleep(ASK_AGAIN).await;
                }
                answered => return answered,
            }
        }
    }

    async fn try_everywhere(
        &self,
        elsewhere: &Arc<dyn Elsewhere>,
        read: &GridRead,
        accepts: Accepts,
    ) -> Result<Vec<Vec<Answer>>, ReadError> {
        let mut groups: BTreeMap<Vec<NodeId>, Vec<usize>> = BTreeMap::new();
        for (row, Asked { key, .. }) in read.entities.iter().enumerate() {
            let range = RangeId::of(KeyHash::of(key), self.bits);
            groups.entry(self.holders(elsewhere, range)).or_default().push(row);
        }
        let here = groups.remove(&Vec::new()).unwrap_or_default();
        let mut asked: FuturesUnordered<_> = questions(groups)
            .into_iter()
            .map(|(holders, rows)| {
                let wanted = Wanted::of(read, &rows, accepts);
                let question = Arc::new(Question::Read { index: read.index, wanted });
                let answered = ask(Arc::clone(elsewhere), holders, question, read.deadline);
                async move { (rows, answered.await) }
            })
            .collect();
        let answer_here =
            async { if here.is_empty() { Ok(Vec::new()) } else { self.read_here(read.part(&here), accepts).await } };
        let answer_elsewhere = async {
            let mut answered = Vec::new();
            while let Some((rows, reply)) = asked.next().await {
                answered.push((rows, reply?.answers(read.selections.len())?));
            }
            Ok(answered)
        };
        // The first error cancels both: ranges may have moved and must be located again.
        let (answered_here, answered) = tokio::try_join!(answer_here, answer_elsewhere)?;
        let mut answers: Vec<Option<Vec<Answer>>> = vec![None; read.entities.len()];
        for (rows, read) in answered.into_iter().chain([(here, answered_here)]) {
            rows.into_iter().zip(read).for_each(|(row, answer)| answers[row] = Some(answer));
        }
        answers.into_iter().collect::<Option<_>>().ok_or(ReadError::Elsewhere)
    }

    /// The current state of one entity in a view, numbered as in the definitions of `index`.
    ///
    /// # Errors
    /// [`ReadError::Elsewhere`], [`ReadError::Redefined`], and [`ReadError::Rebuilding`] while its shard is restarted.
    pub async fn inspect(&self, index: ControlIndex, view: usize, key: Arc<[u8]>) -> Result<ActorFacts, ReadError> {
        let Some(elsewhere) = &self.elsewhere else { return self.inspect_here(index, view, key).await };
        let holders = self.holders(elsewhere, RangeId::of(KeyHash::of(&key), self.bits));
        if holders.is_empty() {
            return self.inspect_here(index, view, key).await;
        }
        let question = Arc::new(Question::Inspect { index, view, key: key.to_vec() });
        match ask(Arc::clone(elsewhere), holders, question, Instant::now() + INSPECT_MAX).await? {
            Reply::Facts(facts) => Ok(facts),
            _ => Err(ReadError::Elsewhere),
        }
    }

    /// The busiest keys of every range, as its owner has seen them; ranges without any are left out, as are those of nodes that do
    /// not answer.
    pub async fn busy(&self) -> BTreeMap<RangeId, Vec<HotKey>> {
        let mut busy = self.busy_here().await;
        let Some(elsewhere) = &self.elsewhere else { return busy };
        let away = RangeId::split_evenly(self.ranges()).into_iter();
        let owners: BTreeSet<NodeId> =
            away.filter_map(|range| self.holders(elsewhere, range).first().copied()).collect();
        let question = Arc::new(Question::Busy);
        let deadline = Instant::now() + INSPECT_MAX;
        let asked = owners.iter().map(|owner| elsewhere.ask(*owner, Arc::clone(&question), deadline));
        let mut asked: FuturesUnordered<_> = asked.collect();
        while let Some(reply) = asked.next().await {
            if let Some(Reply::Busy(theirs)) = reply {
                for (range, keys) in theirs {
                    busy.entry(range).or_insert(keys);
                }
            }
        }
        busy
    }

    /// The canonical pages of a view of a range, local or remote; `None` if they cannot be read at a single offset
    /// vector.
    pub async fn pages(&self, view: ViewId, range: RangeId) -> Option<RangePages> {
        let holders = self.elsewhere.as_ref().map(|elsewhere| (elsewhere, self.holders(elsewhere, range)));
        let Some((elsewhere, holders)) = holders.filter(|(_, holders)| !holders.is_empty()) else {
            return self.shard_of(range).pages(view, range).await.ok()?;
        };
        let mut all: Option<RangePages> = None;
        loop {
            let skip = all.as_ref().map_or(0, |all| all.pages.len());
            let question = Arc::new(Question::Pages { view, range, skip });
            let reply = ask(Arc::clone(elsewhere), holders.clone(), question, Instant::now() + INSPECT_MAX).await;
            let Ok(Reply::Pages(shown, has_more)) = reply else { return None };
            match &mut all {
                Some(all) if all.positions != shown.positions => return None,
                Some(all) => all.pages.extend(shown.pages),
                None => all = Some(shown),
            }
            if !has_more {
                return all;
            }
        }
    }
}

#[cfg(test)]
mod tests;
