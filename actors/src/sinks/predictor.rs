//! Asks a model for predictions, in batches and in any order. Sinks that share the model share its answers.
//!
//! What happens to a failed batch depends on the error. To *bisect* a batch is to retry its halves separately, until
//! the record that causes the failure is isolated.
//!
//! ```text
//! Unavailable   retried as a whole, until the model's `retry_for` has passed
//! Permanent     bisected immediately, because the model has refused it
//! Internal      retried as a whole for `retry_for`, and then bisected within an extra `search_time`
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

use featuregrid_protocol::plan::sink::{ModelPlan, SinkPlan};
use featuregrid_protocol::row::Position;
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Span;

use super::engine::TickContext;
use super::retry::RetryState;
use super::{RangeGrant, SinkBatch, SinkCommand, SinkError, SinkTicket};
use crate::ports::MonotonicTime;

/// The number of answers that are cached for sharing. A sink that lags further behind another asks the model again.
const SHARED_MAX: usize = 1 << 15;
/// The minimum time after `retry_for` that is allowed for bisecting a batch.
const SEARCH_TIME_MIN: Span = Span::seconds(10);

/// Set when the model has answered, or with the last error when `retry_for` has passed.
pub(super) type PendingPrediction = Arc<OnceLock<Result<f64, String>>>;
/// The id of a record and the position of its event, which distinguishes its revisions.
type RecordIdentity = (String, Option<Position>);

/// The request for the prediction of one record.
#[derive(Debug)]
struct Question {
    record: Arc<SinkRecord>,
    /// This node's right to send for the record's range; `None` if the record belongs to no range.
    grant: Option<RangeGrant>,
    deadline: MonotonicTime,
    /// How long the question stays open after its deadline. Zero unless its batch caused an internal error of the
    /// model.
    search_time: Span,
    answer: PendingPrediction,
}

#[derive(Debug)]
pub(super) struct ModelPredictor {
    pub(super) sink: Arc<SinkPlan>,
    model: ModelPlan,
    waiting: VecDeque<Question>,
    /// The batches to retry, each as a whole, so that a retry has the same idempotency key.
    failed: VecDeque<Vec<Question>>,
    in_flight: BTreeMap<SinkTicket, Vec<Question>>,
    /// The recent predictions, for other sinks that ask about the same record.
    shared: BTreeMap<RecordIdentity, PendingPrediction>,
    /// The keys of `shared`, in the order in which they are dropped.
    oldest_first: VecDeque<RecordIdentity>,
    pub(super) retry: RetryState,
}

impl ModelPredictor {
    pub(super) fn new(sink: Arc<SinkPlan>, model: ModelPlan) -> Self {
        Self {
            sink,
            model,
            waiting: VecDeque::new(),
            failed: VecDeque::new(),
            in_flight: BTreeMap::new(),
            shared: BTreeMap::new(),
            oldest_first: VecDeque::new(),
            retry: RetryState::default(),
        }
    }

    pub(super) fn request(
        &mut self,
        now: MonotonicTime,
        record: &Arc<SinkRecord>,
        grant: Option<RangeGrant>,
    ) -> PendingPrediction {
        let identity = (record.id.clone(), record.event);
        // Share a pending or successful prediction, but ask again after a failure.
        if let Some(known) = self.shared.get(&identity)
            && !matches!(known.get(), Some(Err(_)))
        {
            return Arc::clone(known);
        }

        if self.oldest_first.len() == SHARED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.shared.remove(&oldest);
        }
        let answer = PendingPrediction::default();
        self.oldest_first.push_back(identity.clone());
        self.shared.insert(identity, Arc::clone(&answer));

        let deadline = now + self.model.retry_for;
        self.waiting.push_back(Question {
            record: Arc::clone(record),
            grant,
            deadline,
            search_time: Span(0),
            answer: Arc::clone(&answer),
        });
        answer
    }

    /// Fails the questions that can no longer be answered, and sends as many batches as are allowed, retries first.
    pub(super) fn tick(&mut self, context: &mut TickContext<'_>) {
        let now = context.now;
        let rights = &context.view.rights;
        let error = self.retry.error.as_deref().unwrap_or("the model is too slow; raise `batch` or `in_flight`");
        // Fails a question that has timed out or whose range was lost, and returns whether it is still unanswered.
        let check_open = |question: &Question| {
            let is_owned = question.grant.is_none_or(|grant| rights.epoch_if_leased(grant.range) == Some(grant.epoch));
            if !is_owned || question.deadline + question.search_time <= now {
                question.answer.get_or_init(|| Err(error.to_owned()));
            }
            question.answer.get().is_none()
        };
        for batch in &mut self.failed {
            batch.retain(check_open);
        }
        self.failed.retain(|batch| !batch.is_empty());
        // Drop the closed questions at the front of the queue. Later ones are dropped when a batch is formed.
        while self.waiting.pop_front_if(|question| !check_open(question)).is_some() {}

        while self.in_flight.len() < self.model.in_flight && self.retry.is_due(now) {
            let questions: Vec<Question> = match self.failed.pop_front() {
                Some(questions) => questions,
                None => {
                    std::iter::from_fn(|| self.waiting.pop_front()).filter(check_open).take(self.model.batch).collect()
                }
            };
            if questions.is_empty() {
                return;
            }

            let batch = SinkBatch {
                sink: Arc::clone(&self.sink),
                records: questions.iter().map(|question| Arc::clone(&question.record)).collect(),
                grants: questions.iter().filter_map(|question| question.grant).collect(),
                ungranted: (0..questions.len()).filter(|at| questions[*at].grant.is_none()).collect(),
                transaction: None,
            };
            let ticket = context.tickets.next_id();
            context.commands.push(SinkCommand::Predict(ticket, batch));
            self.in_flight.insert(ticket, questions);
        }
    }

    pub(super) fn on_reply(&mut self, now: MonotonicTime, ticket: SinkTicket, reply: &Result<Vec<f64>, SinkError>) {
        let Some(mut questions) = self.in_flight.remove(&ticket) else { return };
        let is_overdue_internal_error =
            matches!(reply, Err(SinkError::Internal(_))) && questions.iter().any(|question| question.deadline <= now);
        self.set_search_time(&mut questions, reply);

        match reply {
            Ok(predictions) => {
                debug_assert_eq!(predictions.len(), questions.len());
                self.retry.succeed();
                for (question, value) in questions.iter().zip(predictions) {
                    let _ = question.answer.set(Ok(*value));
                }
            }
            Err(SinkError::Unavailable(why)) => self.retry_whole(now, questions, why),
            Err(SinkError::Internal(why)) if !is_overdue_internal_error => self.retry_whole(now, questions, why),
            Err(SinkError::Permanent(_, why) | SinkError::Internal(why)) => self.bisect(questions, why),
            Err(SinkError::Ignored) => self.retry_whole(now, questions, "the request was ignored"),
        }
    }

    /// After an internal error, questions must outlive their deadline, because bisecting begins only then.
    fn set_search_time(&self, questions: &mut [Question], reply: &Result<Vec<f64>, SinkError>) {
        let search_time = match reply {
            Err(SinkError::Internal(_)) => self.model.retry_for.max(SEARCH_TIME_MIN),
            // A bisection that is under way continues with the time that it has.
            Err(SinkError::Permanent(..)) => return,
            Ok(_) | Err(SinkError::Unavailable(_) | SinkError::Ignored) => Span(0),
        };
        for question in questions {
            question.search_time = search_time;
        }
    }

    fn retry_whole(&mut self, now: MonotonicTime, questions: Vec<Question>, why: &str) {
        self.retry.fail(now, why.to_owned());
        self.failed.push_back(questions);
    }

    /// Retries the halves of a batch separately, so that one bad record does not fail the others. A batch of one record
    /// has isolated the cause, and fails for good.
    fn bisect(&mut self, mut questions: Vec<Question>, why: &str) {
        if let [culprit] = questions.as_slice() {
            let _ = culprit.answer.set(Err(why.to_owned()));
        } else {
            let second_half = questions.split_off(questions.len() / 2);
            self.failed.extend([second_half, questions]);
        }
    }
}
