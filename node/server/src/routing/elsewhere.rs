//! What this node does not hold: other nodes are asked, the owner first, and the next one as soon as that takes long. Knows no wire
//! and no membership.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};

use featuregrid_actors::host::RangePages;
use featuregrid_actors::shard::{ActorFacts, BusyKey};
use featuregrid_protocol::client::Hearing;
use featuregrid_protocol::ids::{ControlIndex, NodeId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::question::Wanted;
use super::{ASK_AGAIN, Accepts, Answer, Asked, Grid, GridRead, Question, ReadError, Reply};

/// A node that has not answered after so long may have stopped: the next one is asked as well, and first from then on.
const HEDGE_AFTER: Duration = Duration::from_millis(50);
/// Entities of one question: its answer fits into a message, and nodes share the work of a large read.
const ENTITIES_MAX: usize = 256;
/// What has no deadline of its own is given so long.
const INSPECT_MAX: Duration = Duration::from_secs(5);

/// Something that is on its way.
pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The other nodes of a grid.
pub trait Elsewhere: Send + Sync {
    /// Who else is said to answer for a range, the best first.
    fn holders(&self, range: RangeId) -> Vec<NodeId>;
    /// Who has stopped to answer: [`Self::holders`] puts them last. [`Self::ask`] says who answers.
    fn hearing(&self) -> MutexGuard<'_, Hearing<NodeId>>;
    /// Asks one of them; `None` where it does not answer until then.
    fn ask(&self, node: NodeId, question: Arc<Question>, deadline: Instant) -> Pending<Option<Reply>>;
}

/// Asks one after the other until one answers.
async fn ask(
    elsewhere: Arc<dyn Elsewhere>,
    holders: Vec<NodeId>,
    question: Arc<Question>,
    deadline: Instant,
) -> Result<Reply, ReadError> {
    let (mut asked, mut left, mut refused) = (FuturesUnordered::new(), holders.into_iter(), ReadError::Elsewhere);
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
            // It is gone; the next one is asked at once.
            Ok(_) => {}
            Err(_) if Instant::now() >= deadline => return Err(refused),
            Err(_) => {
                if let Some((node, replies)) = next {
                    elsewhere.hearing().waited(&node, replies);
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
    /// The same of these of its entities.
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

/// Who is asked for which rows. Rows that the same nodes hold are one question, whoever of them owns which: the owner of most is asked
/// first.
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
    /// Who is to be asked for a range; nobody where it is here, or nowhere.
    fn holders(&self, elsewhere: &Arc<dyn Elsewhere>, range: RangeId) -> Vec<NodeId> {
        if self.holdings.answers(range) { Vec::new() } else { elsewhere.holders(range) }
    }

    /// Reads here what is here, and the rest where it is, all at once. Ranges change hands meanwhile, so who cannot answer is no
    /// error before the deadline.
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
        // Who fails first ends both: ranges may have changed hands, and are looked for again.
        let (answered_here, answered) = tokio::try_join!(answer_here, answer_elsewhere)?;
        let mut answers: Vec<Option<Vec<Answer>>> = vec![None; read.entities.len()];
        for (rows, read) in answered.into_iter().chain([(here, answered_here)]) {
            rows.into_iter().zip(read).for_each(|(row, answer)| answers[row] = Some(answer));
        }
        answers.into_iter().collect::<Option<_>>().ok_or(ReadError::Elsewhere)
    }

    /// What is kept of one entity now, in a view as the definitions of `index` number them.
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
    pub async fn busy(&self) -> BTreeMap<RangeId, Vec<BusyKey>> {
        let mut busy = self.busy_here().await;
        let Some(elsewhere) = &self.elsewhere else { return busy };
        let away = RangeId::split_evenly(self.ranges()).into_iter();
        let owners: BTreeSet<NodeId> =
            away.filter_map(|range| self.holders(elsewhere, range).first().copied()).collect();
        let (question, deadline) = (Arc::new(Question::Busy), Instant::now() + INSPECT_MAX);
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

    /// The canonical pages of a view of a range, whoever holds it; `None` where nobody can show them at one v now.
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
