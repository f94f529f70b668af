//! Feature logging for sinks with `trigger: read` or `decision`: turns the values of a reply into sink records.
//!
//! Each row (entity) of a read yields at most one record for each such sink. A *selection* names a view and the results
//! that the read has requested of it, and an *answer* has their values for one row. A record has one *slot* for each
//! value that the sink lists, so the work is to copy the values that both have from answers to slots.

use std::sync::Arc;

use featuregrid_actors::shard::AnswerTable;
use featuregrid_actors::shard::ResultSelection;
use featuregrid_actors::sinks::{DecisionCall, ServedCall, SinkEngine, SinkEvaluator, TriggerOutcome};
use featuregrid_base::{clock, entropy};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::{SinkPlan, SinkTrigger};
use featuregrid_protocol::sinks::SinkRecord;
use parking_lot::Mutex;

use super::NodeSinks;
use crate::joins::{RequestAnswers, ViewGroup};
use crate::routing::ReadAnswers;

/// The views of a read that have the same keys, with one key and one list of answers per row.
pub struct ServedViews<'a> {
    pub selections: &'a [ResultSelection],
    pub keys: &'a [Arc<[u8]>],
    pub answers: &'a ReadAnswers,
}

#[derive(Default)]
pub(super) struct ReadLog {
    evaluators: Mutex<Vec<Arc<SinkEvaluator>>>,
    /// The records that wait for the sink engine. The list is emptied at every tick; what does not fit into the buffer
    /// is dropped.
    unsubmitted: Mutex<Vec<(Arc<SinkPlan>, Vec<TriggerOutcome>)>>,
}

impl ReadLog {
    pub(super) fn submit(&self, engine: &mut SinkEngine) {
        let reads = std::mem::take(&mut *self.unsubmitted.lock());
        for (sink, outcomes) in reads {
            let count = outcomes.len() as u64;
            let is_accepted = engine.submit(clock::monotonic(), &sink, outcomes);
            if !is_accepted {
                engine.count_dropped(&sink.name, count);
            }
        }
    }

    /// The evaluators of the sinks that log calls, which are cached until the plan changes.
    fn evaluators(&self, plan: &Plan) -> Vec<Arc<SinkEvaluator>> {
        let mut known = self.evaluators.lock();
        if known.first().is_none_or(|evaluator| evaluator.plan.index != plan.index) {
            let shared = Arc::new(plan.clone());
            let logs = plan.sinks.iter().filter(|sink| !sink.follows_log());
            *known = logs.map(|sink| Arc::new(SinkEvaluator::new(Arc::clone(&shared), Arc::clone(sink)))).collect();
        }
        known.clone()
    }
}

impl NodeSinks {
    pub(crate) fn log_answers(&self, plan: &Plan, answers: &RequestAnswers<'_>) {
        let served = answers.groups.iter().zip(&answers.direct);
        let served =
            served.map(|(ViewGroup { selections, keys, .. }, answers)| ServedViews { selections, keys, answers });
        self.log_read(plan, served, &answers.computed);
    }

    /// Queues the records for the decision logs of the call's service, without waiting for any sink.
    pub(crate) fn log_decision(&self, call: DecisionCall<'_>, served: &ServedCall<'_>) {
        if !served.plan.logs_decisions(call.service) {
            return;
        }

        let now = clock::wall();
        let nonce = entropy::number();
        for evaluator in self.reads.evaluators(served.plan) {
            let outcomes = evaluator.log_decision(call, served, now, nonce);
            if !outcomes.is_empty() {
                self.reads.unsubmitted.lock().push((Arc::clone(&evaluator.sink), outcomes));
            }
        }
    }

    /// Queues the records for a read, without waiting for any sink. `joined` has the results of joined views, by row.
    pub fn log_read<'a>(
        &self,
        plan: &Plan,
        served: impl IntoIterator<Item = ServedViews<'a>>,
        joined: &[(ResultSelection, AnswerTable)],
    ) {
        if !plan.logs_reads() {
            return;
        }

        let served: Vec<_> = served.into_iter().collect();
        let read_id = entropy::number();
        for evaluator in self.reads.evaluators(plan).into_iter().filter(|it| it.sink.trigger == SinkTrigger::Read) {
            let rows = 0..served.first().map_or(0, |views| views.keys.len());
            let records = rows.filter_map(|row| record(&evaluator, &served, joined, read_id, row));
            let outcomes = records.map(|record| evaluator.filter_logged(record)).collect();
            self.reads.unsubmitted.lock().push((Arc::clone(&evaluator.sink), outcomes));
        }
    }
}

/// The value of the join key `name` in an encoded key of the view, or `None` if the view has no such join key.
fn join_key_value(plan: &Plan, view_index: usize, encoded_key: &[u8], name: &str) -> Option<String> {
    let mut parts = plan.views[view_index].keys.iter().zip(key::parts(encoded_key));
    parts.find_map(|((key_name, _), part)| (key_name == name).then_some(part))
}

/// Builds the record for one row of the read with the random `read_id`. Returns `None` if the read has none of the
/// sink's features. Features that the read lacks, or whose key is null, are null in the record.
fn record(
    evaluator: &SinkEvaluator,
    served: &[ServedViews<'_>],
    joined: &[(ResultSelection, AnswerTable)],
    read_id: u64,
    row: usize,
) -> Option<SinkRecord> {
    // The *direct* views are those read with the keys of the request. Each is `(selection, answer, key)`.
    let mut direct = Vec::new();
    for views in served {
        for (selection, answer) in views.selections.iter().zip(views.answers.of_entity(row)) {
            let key = &views.keys[row];
            // A null key is encoded as empty.
            if !key.is_empty() {
                direct.push((selection, answer, key));
            }
        }
    }
    let key_part = |name: &String| {
        direct.iter().find_map(|(selection, _, key)| join_key_value(&evaluator.plan, selection.view, key, name))
    };

    // Finds `(selection, answer, key)` for a joined view. Such a view has no key in the read, so one is assembled from
    // the join keys of the direct views.
    let find_joined = |view_index: usize| {
        let (selection, table) = joined.iter().find(|(selection, _)| selection.view == view_index)?;
        let key_names = &evaluator.plan.reads().joined_view(view_index)?.keys;
        let parts: Vec<String> = key_names.iter().map(key_part).collect::<Option<_>>()?;
        let mut key = Vec::new();
        key::encode(parts.iter().map(String::as_str), &mut key);
        Some((selection, table.row(row), key))
    };

    let mut record = None;
    for view in &evaluator.sink.views {
        let found = match direct.iter().find(|(selection, ..)| selection.view == view.view) {
            Some((selection, answer, key)) => Some((*selection, *answer, key.to_vec())),
            None => find_joined(view.view),
        };
        let Some((selection, answer, key)) = found else { continue };

        // For each feature of the sink that the read has: its slot in the record, and its position in the answer.
        let wanted = view.current.results.iter().zip(&view.current.slots);
        let values: Vec<_> = wanted.filter_map(|(result, slot)| Some((*slot, selection.index_of(*result)?))).collect();
        if values.is_empty() {
            continue;
        }

        // The first view with values determines the key, the offsets and the time of the record.
        let record = record.get_or_insert_with(|| SinkRecord {
            key: key.clone(),
            offsets: (**answer.token).clone(),
            ..evaluator.new_record(format!("{read_id:016x}/{row}"), Vec::new(), answer.context.evaluation_time)
        });
        SinkEvaluator::fill_keys(&mut record.values, view, &key);
        for (slot, at) in values {
            evaluator.fill_slot(record, slot, answer.readings.at(at).to_reading());
        }
    }
    record
}
