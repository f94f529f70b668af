//! Reads joined views, whose features are computed from several views at read time (`docs/internals/protocols.md`,
//! section J).
//!
//! A read has up to two rounds. The first reads the *direct* views, whose keys are in the request. The second reads the
//! joins that have a `key` expression, which may use the results of the first. The features of the joined views are
//! then evaluated row by row, where a *row* is one entity of the request.
//!
//! For example, a request names an `order_id`. The first round reads the order, which has a `merchant_id`. The second
//! reads the merchant with that key, and the joined view then computes its features from both.
//!
//! Direct views with the same join keys are read together as a *group*, whose answers have one *column* for each view.
//!
//! Views, keyed joins and joined views share one numbering, the *read index*, which `selection.view` and `join.read`
//! hold. A keyed join has its own read index, because the same view may also be read with other keys.
//!
//! `sent` always holds *request values*: the inputs of formulas that the client sends with its read.

mod groups;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::expression::EvaluationTally;
use featuregrid_actors::host::AnswerCharge;
use featuregrid_actors::joins::{JoinedEvaluator, JoinedRead, JoinedRow};
use featuregrid_actors::shard::{AnswerTable, ResultSelection, ViewAnswer, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_admission::ReadTicket;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading};
use futures_util::future::try_join_all;

pub(crate) use self::groups::{ViewGroup, group_by_join_keys, route};
use crate::routing::{EntityLookup, ReadAnswers, ReadError, ReadRouter, RoutedRead};
use crate::telemetry::NodeMetrics;

/// What all reads of a request have in common.
pub(crate) struct ReadConditions<'a> {
    pub(crate) router: &'a ReadRouter,
    /// `None` for the reads of sinks.
    pub(crate) metrics: Option<&'a NodeMetrics>,
    pub(crate) plan: &'a Plan,
    /// The evaluation time of each row.
    pub(crate) times: &'a [AsOf],
    /// The log offsets that every answer must include.
    pub(crate) at_least: &'a OffsetVector,
    pub(crate) max_staleness: Option<Span>,
    pub(crate) deadline: Instant,
    /// See [`RoutedRead::ticket`].
    pub(crate) ticket: Option<&'a Arc<ReadTicket>>,
}

/// The answers of both rounds, and the results of the joined views.
pub(crate) struct RequestAnswers<'a> {
    pub(crate) groups: &'a [ViewGroup],
    /// The answers of the first round, one for each of `groups`.
    pub(crate) direct: Vec<ReadAnswers>,
    /// The joins with a `key` and the joined views, by read index, with a row for each row of the request.
    pub(crate) computed: Vec<(ResultSelection, AnswerTable)>,
    rows: usize,
}

/// The key of a join in each row; `None` if it is null.
struct JoinKeys {
    /// The read index of the join.
    read: usize,
    keys: Vec<Option<Arc<[u8]>>>,
}

/// A row of the request, and a key that a join reads for it.
type RowAndKey = (usize, Arc<[u8]>);

/// Numbers the distinct entities from 0, in the order in which the returned map iterates.
fn number_distinct(entities: impl Iterator<Item = RowAndKey>) -> BTreeMap<RowAndKey, usize> {
    let mut numbers: BTreeMap<RowAndKey, usize> = entities.map(|entity| (entity, 0)).collect();
    for (index, number) in numbers.values_mut().enumerate() {
        *number = index;
    }
    numbers
}

impl ReadConditions<'_> {
    /// Reads the `groups` of the first round, then the keyed joins, and evaluates the joined views. `sent` has an entry
    /// for each direct, keyed and joined view of `joined_read`, in that order.
    pub(crate) async fn read<'g>(
        &self,
        joined_read: &JoinedRead<'_>,
        groups: &'g [ViewGroup],
        sent: &[TypedRequestColumns],
    ) -> Result<RequestAnswers<'g>, ReadError> {
        let direct = groups.iter().map(|group| self.read_group(group));
        let direct = try_join_all(direct).await?;
        let mut answers = RequestAnswers { groups, direct, computed: Vec::new(), rows: self.times.len() };
        if joined_read.joined.is_empty() {
            return Ok(answers);
        }

        let sent_after_direct = &sent[joined_read.direct.len()..];
        let (keyed_sent, joined_sent) = sent_after_direct.split_at(joined_read.keyed.len());

        // The second round makes one read for each view, even if several keyed joins read that view.
        let keyed = joined_read.keyed.iter().zip(keyed_sent).map(|(selection, sent)| {
            let joins = self.keys_of_view(selection.view, joined_read, joined_sent, &answers);
            self.read_keyed(selection, sent, joins, &answers)
        });
        answers.computed = try_join_all(keyed).await?.into_iter().flatten().collect();

        let mut charge = AnswerCharge::new(self.ticket.map(|ticket| Arc::clone(ticket) as _));
        // Counts the evaluation steps of all rows against the limit of one read.
        let tally = EvaluationTally::default();
        for ((selection, evaluator), sent) in joined_read.joined.iter().zip(joined_sent) {
            let table = self.evaluate(selection, evaluator, sent, &answers, &tally, &mut charge)?;
            answers.computed.push((selection.clone(), table));
        }
        Ok(answers)
    }

    /// Reads one group. A key that all rows share, such as the user when candidates are ranked, is read only once.
    async fn read_group(&self, ViewGroup { selections, sent, keys }: &ViewGroup) -> Result<ReadAnswers, ReadError> {
        let is_shared = keys.len() > 1
            && keys.iter().zip(self.times).all(|(key, time)| *key == keys[0] && *time == self.times[0])
            && sent.iter().all(TypedRequestColumns::is_uniform);
        let keys_to_read = if is_shared { &keys[..1] } else { keys };
        let answers = self.route(selections, sent, keys_to_read.iter().cloned().enumerate()).await?;
        Ok(if is_shared { answers.repeated(keys.len()) } else { answers })
    }

    /// Reads entities from their replicas. `keys` yields each key with its row in the request.
    async fn route(
        &self,
        selections: &[ResultSelection],
        sent: &[TypedRequestColumns],
        keys: impl Iterator<Item = (usize, Arc<[u8]>)>,
    ) -> Result<ReadAnswers, ReadError> {
        let read = RoutedRead {
            index: self.plan.index,
            selections: selections.into(),
            sent: sent.into(),
            entities: keys.map(|(row, key)| EntityLookup { key, as_of: self.times[row] }).collect(),
            at_least: self.at_least.clone(),
            deadline: self.deadline,
            ticket: self.ticket.cloned(),
        };
        route(self.router, self.metrics, read, self.max_staleness).await
    }

    /// The keys of all joins with a `key` that read this view.
    fn keys_of_view(
        &self,
        view: usize,
        joined_read: &JoinedRead<'_>,
        joined_sent: &[TypedRequestColumns],
        answers: &RequestAnswers<'_>,
    ) -> Vec<JoinKeys> {
        let mut joins = Vec::new();
        // The step limit is not checked at this point: evaluating the results computes the keys again, and enforces it.
        let tally = &EvaluationTally::default();
        for ((_, evaluator), sent) in joined_read.joined.iter().zip(joined_sent) {
            for (at, join) in evaluator.view.keyed_joins().filter(|(_, join)| join.view == view) {
                let key =
                    |row| self.with_row(row, sent, answers, tally, |inputs| evaluator.key(at, inputs).map(Arc::from));
                joins.push(JoinKeys { read: join.read, keys: (0..answers.rows).map(key).collect() });
            }
        }
        joins
    }

    /// Reads one view for its keyed joins, and returns a table for each join. A key that a row has already read is not
    /// read again (`docs/internals/protocols.md`, trace J1).
    async fn read_keyed(
        &self,
        selection: &ResultSelection,
        sent: &TypedRequestColumns,
        joins: Vec<JoinKeys>,
        answers: &RequestAnswers<'_>,
    ) -> Result<Vec<(ResultSelection, AnswerTable)>, ReadError> {
        let first_round_answer = |row: usize, key: &Arc<[u8]>| {
            let (group, column) = answers.place(selection.view)?;
            (answers.groups[group].keys[row] == *key).then(|| answers.direct[group].at(row, column))
        };

        // Read the keys that the first round lacks. `second_round_index` tells where the answer for each will be.
        let keys = joins.iter().flat_map(|join| join.keys.iter().enumerate());
        let non_null = keys.filter_map(|(row, key)| Some((row, key.clone()?)));
        let missing = non_null.filter(|(row, key)| first_round_answer(*row, key).is_none());
        let second_round_index = number_distinct(missing);
        // Each key is read with the request values of the row that it came from.
        let rows: Vec<usize> = second_round_index.keys().map(|(row, _)| *row).collect();
        let second_round = self
            .route(std::slice::from_ref(selection), &[sent.rows(&rows)], second_round_index.keys().cloned())
            .await?;

        let table_of = |join: JoinKeys| {
            let mut table = AnswerTable::default();
            for (row, key) in join.keys.into_iter().enumerate() {
                let Some(key) = key else {
                    table.push(self.nothing_read(row, answers), &Arc::default());
                    continue;
                };
                // The second round reads a single view, so its answers are in column 0.
                let answer = first_round_answer(row, &key)
                    .unwrap_or_else(|| second_round.at(second_round_index[&(row, key)], 0));
                table.push_answer(answer);
            }
            (ResultSelection { view: join.read, ..selection.clone() }, table)
        };
        Ok(joins.into_iter().map(table_of).collect())
    }

    /// Computes the features of one joined view for all rows, and charges their memory to the request.
    fn evaluate(
        &self,
        selection: &ResultSelection,
        evaluator: &JoinedEvaluator<'_>,
        sent: &TypedRequestColumns,
        answers: &RequestAnswers<'_>,
        tally: &EvaluationTally,
        charge: &mut AnswerCharge,
    ) -> Result<AnswerTable, ReadError> {
        let earlier_bytes: usize = answers.computed.iter().map(|(_, table)| table.bytes()).sum();
        let mut table = AnswerTable::default();
        // A joined view has no state, so its answers carry no offsets.
        let token = Arc::default();
        for row in 0..answers.rows {
            let mut direct = evaluator.view.joins.iter().filter_map(|join| answers.place(join.read));
            // If the request has a null key (encoded as empty) for a direct view, the whole joined view is not found.
            let has_null_key = direct.any(|(group, _)| answers.groups[group].keys[row].is_empty());
            let results = match has_null_key {
                true => vec![FeatureReading::NOT_FOUND; evaluator.view.derived.len()],
                false => self.with_row(row, sent, answers, tally, |inputs| evaluator.results(inputs)),
            };
            if tally.is_exhausted() {
                return Err(ReadError::TooManySteps);
            }

            let joins = evaluator.view.joins.iter().filter_map(|join| answers.at(join.read, row));
            let reading = ViewReading {
                readings: selection.results.iter().map(|result| results[*result].clone()).collect(),
                newest_event: joins.filter_map(|(_, answer)| answer.context.newest_event).max(),
                ..self.nothing_read(row, answers)
            };
            table.push(reading, &token);
            let is_charged = charge.raise_to(earlier_bytes + table.bytes());
            if !is_charged {
                return Err(ReadError::Overloaded);
            }
        }
        Ok(table)
    }

    /// Calls `compute` with the inputs of one row: its time, its request values and the readings so far.
    fn with_row<T>(
        &self,
        row: usize,
        sent: &TypedRequestColumns,
        answers: &RequestAnswers<'_>,
        tally: &EvaluationTally,
        compute: impl FnOnce(JoinedRow<'_, '_>) -> T,
    ) -> T {
        let reading = |read_index: usize, result: usize| {
            let (selection, answer) = answers.at(read_index, row)?;
            let mut reading = answer.readings.iter().nth(selection.index_of(result)?)?.to_borrowed();
            reading.rounded |= answer.context.edge == EdgePrecision::Rounded;
            Some(reading)
        };
        compute(JoinedRow { as_of: self.time(row), sent: sent.row(row), reading: &reading, tally })
    }

    fn time(&self, row: usize) -> Timestamp {
        self.times[row].nominal_time()
    }

    /// An answer without readings. Every answer must name a key range, so this one takes that of the row's first read.
    fn nothing_read(&self, row: usize, answers: &RequestAnswers<'_>) -> ViewReading {
        ViewReading {
            evaluation_time: self.time(row),
            edge: EdgePrecision::Exact,
            readings: Vec::new(),
            index: self.plan.index,
            newest_event: None,
            range: answers.direct[0].at(row, 0).context.range,
        }
    }
}

impl RequestAnswers<'_> {
    /// Each read with its answers by row: the first round, the joins with a `key`, and the joined views.
    pub(crate) fn columns(&self) -> (Vec<ResultSelection>, Vec<Vec<ViewAnswer<'_>>>) {
        let selections = self.groups.iter().flat_map(|group| &group.selections).cloned();
        let direct = selections.zip(self.direct.iter().flat_map(ReadAnswers::columns));
        let computed = self
            .computed
            .iter()
            .map(|(selection, table)| (selection.clone(), (0..self.rows).map(|row| table.row(row)).collect()));
        direct.chain(computed).unzip()
    }

    /// Iterates over all answers, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = ViewAnswer<'_>> {
        let computed = self.computed.iter().flat_map(|(_, table)| (0..self.rows).map(|row| table.row(row)));
        self.direct.iter().flat_map(ReadAnswers::iter).chain(computed)
    }

    /// The group and the column of a view of the first round.
    fn place(&self, view: usize) -> Option<(usize, usize)> {
        let column = |group: &ViewGroup| group.selections.iter().position(|selection| selection.view == view);
        self.groups.iter().enumerate().find_map(|(at, group)| Some((at, column(group)?)))
    }

    /// The answer for a read index in one row, from either round. `None` if it has not been read or computed.
    fn at(&self, read_index: usize, row: usize) -> Option<(&ResultSelection, ViewAnswer<'_>)> {
        if let Some((group, column)) = self.place(read_index) {
            return Some((&self.groups[group].selections[column], self.direct[group].at(row, column)));
        }
        self.computed
            .iter()
            .find(|(selection, _)| selection.view == read_index)
            .map(|(selection, table)| (selection, table.row(row)))
    }
}
