//! A read whose feature names are resolved against the definitions: which views to read, where each reply column finds
//! its values, and how large the reply can be. The gRPC and Feast APIs share this form.
//!
//! The *first round* of a read uses the keys of the request. A second round reads the joins whose keys are computed. A
//! *result* is one output column of a view.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_access::CallerIdentity;
use featuregrid_actors::joins::{JoinedRead, PreparedRead};
use featuregrid_actors::shard::{ResultSelection, ViewAnswer};
use featuregrid_admission::ReplySize;
use featuregrid_protocol::expression::{ResultType, ValueType};
use featuregrid_protocol::limits::{READ_ENTITIES_MAX, REPLY_VECTOR_BYTES_MAX};
use featuregrid_protocol::plan::{Plan, ServiceResult};
use featuregrid_protocol::request;
use featuregrid_protocol::value::{CompactValue, Value};

use super::requested::RequestedResults;
use crate::node::Node;
use crate::routing::answer_size;
use crate::usage::RecentReaders;

/// The limit of one reply on a node with the least memory, which is also the most that clients accept.
const REPLY_BYTES_ON_ANY_NODE: usize = 64 << 20;

#[derive(Debug)]
pub(super) struct ResolvedRead {
    requested: RequestedResults,
    /// The name of the requested feature service, or empty if there is none.
    pub(super) service: String,
    /// The callers whose use of these features is already recorded in the current period.
    readers: RecentReaders,
    pub(super) read: PreparedRead,
    /// The views that are read in the first round, with the keys of the request.
    pub(super) direct: Arc<[ResultSelection]>,
    pub(super) has_joined_view: bool,
    pub(super) has_table: bool,
    pub(super) has_timestamps: bool,
    /// Whether some view of the first round has join keys.
    pub(super) has_join_keys: bool,
    /// Whether some view of the first round has no join keys.
    pub(super) has_keyless_view: bool,
    /// The columns in the order of the reply.
    pub(super) columns: Vec<ReplyColumn>,
    /// The names of the request values that the columns are computed from.
    needed_request_values: BTreeSet<String>,
    /// The size of the answers for one entity.
    answers: ReplySize,
    /// The size of the vectors of one entity.
    vector_bytes: usize,
    /// The maximum size of the texts and lists of one entity.
    variable_bytes_max: usize,
    /// The part of that in the lists that count towards [`REPLY_VECTOR_BYTES_MAX`].
    list_bytes_max: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyColumn {
    /// The index of the column's view, where joined views are numbered after the stored ones.
    pub(super) view: usize,
    /// The index of the column among all results of its view.
    pub(super) result: usize,
    /// The index among only the results that are read. If a read selects the results 2 and 5, result 5 has place 1.
    pub(super) place: usize,
    /// Whether the values take memory beyond a fixed size, as texts and lists do.
    is_variable: bool,
    /// Whether the column counts towards [`REPLY_VECTOR_BYTES_MAX`]. Only the list types added at format level 4 do.
    is_bounded_list: bool,
}

impl ReplyColumn {
    fn new(plan: &Plan, view: usize, result: usize, place: usize) -> Self {
        let result_type = plan.reads().readable(view).result_type(result);
        let is_bounded_list = matches!(result_type, ResultType::List(list) if list.needs_level_four());
        let is_variable = plan.reads().variable_bytes_max(view, result) > 0;
        Self { view, result, place, is_variable, is_bounded_list }
    }
}

/// The bytes that values take in one encoding.
#[derive(Clone, Copy)]
pub(super) struct EncodedWidth {
    /// The size of one value, including its status.
    pub(super) value: usize,
    pub(super) vector_number: usize,
}

/// What a request has read.
#[derive(Clone, Copy)]
pub(super) struct AnswerColumns<'a> {
    /// Joined views come after their joins.
    pub(super) selections: &'a [ResultSelection],
    /// The answers of each selection, by row.
    pub(super) answers: &'a [Vec<ViewAnswer<'a>>],
}

impl ResolvedRead {
    pub(super) fn new(plan: &Plan, requested: RequestedResults) -> Self {
        Self::of_read(plan, JoinedRead::new(plan, requested.selections()), requested)
    }

    /// Results that `read` lacks get no column.
    pub(super) fn of_read(plan: &Plan, read: JoinedRead<'_>, requested: RequestedResults) -> Self {
        let selections = || read.direct.iter().chain(read.joined.iter().map(|(selection, _)| selection));
        let column = |&ServiceResult { view, result }: &ServiceResult| {
            let place = selections().find(|selection| selection.view == view)?.index_of(result)?;
            Some(ReplyColumn::new(plan, view, result, place))
        };
        let columns: Vec<ReplyColumn> = requested.results.iter().filter_map(column).collect();

        // The memory for the answers includes the second round. That round has one answer for each join with a
        // computed key, even if several join the same view.
        let joins = read.joined.iter().flat_map(|(_, evaluator)| evaluator.view.keyed_joins());
        let second_round =
            joins.filter_map(|(_, join)| read.keyed.iter().find(|selection| selection.view == join.view));
        let type_of = |column: &ReplyColumn| plan.reads().readable(column.view).result_type(column.result);
        let bytes_max = |column: &ReplyColumn| plan.reads().variable_bytes_max(column.view, column.result);
        let results = columns.iter().map(|&ReplyColumn { view, result, .. }| ServiceResult { view, result });
        let needed = results.flat_map(|result| request::needed_values(plan, result));
        Self {
            needed_request_values: needed.map(|value| value.name.clone()).collect(),
            answers: answer_size(plan, selections().chain(second_round)),
            vector_bytes: columns.iter().map(|column| type_of(column).vector_bytes()).sum(),
            variable_bytes_max: columns.iter().map(bytes_max).sum(),
            list_bytes_max: columns.iter().filter(|column| column.is_bounded_list).map(bytes_max).sum(),
            has_timestamps: columns.iter().any(|column| type_of(column).item() == ValueType::Timestamp),
            has_join_keys: read.direct.iter().any(|selection| !plan.views[selection.view].keys.is_empty()),
            has_keyless_view: read.direct.iter().any(|selection| plan.views[selection.view].keys.is_empty()),
            columns,
            direct: read.direct.as_slice().into(),
            has_joined_view: !read.joined.is_empty(),
            has_table: requested.has_table(plan),
            read: read.into(),
            service: String::new(),
            readers: RecentReaders::default(),
            requested,
        }
    }

    pub(super) fn of_service(self, service: &str) -> Self {
        Self { service: service.to_owned(), ..self }
    }

    pub(super) fn deprecations(&self, plan: &Plan) -> Vec<String> {
        plan.reads().deprecations(&self.requested.results, &self.service)
    }

    /// The request values that a column needs, among those that are `unsupplied`.
    pub(super) fn missing_request_values(&self, is_unsupplied: impl Fn(&str) -> bool) -> Vec<&str> {
        self.needed_request_values.iter().map(String::as_str).filter(|name| is_unsupplied(name)).collect()
    }

    /// Records that the caller has read these features. Not inlined, so that a profile shows the cost.
    #[inline(never)]
    pub(super) fn record_use(&self, node: &Node, plan: &Plan, caller: &CallerIdentity) {
        if !self.columns.is_empty() && node.usage.is_first_read(&self.readers, &caller.name) {
            node.usage.note(plan, &caller.name, &self.service, &self.requested.results);
        }
    }

    /// Refuses a read whose reply could have too many vectors.
    pub(super) fn check_vectors(&self, rows: usize, width: EncodedWidth) -> Result<(), String> {
        if self.vector_bytes.saturating_mul(rows) <= REPLY_VECTOR_BYTES_MAX {
            return Ok(());
        }

        let limit = REPLY_VECTOR_BYTES_MAX >> 20;
        let fitting = self.size(width).fitting_rows(REPLY_BYTES_ON_ANY_NODE).clamp(1, READ_ENTITIES_MAX);
        Err(format!(
            "the vectors of {rows} entities exceed {limit} MiB, the limit of a reply; request at most {fitting}"
        ))
    }

    /// Refuses a reply whose lists are too large. Lists and vectors share one limit. Actual lengths are used, since
    /// most lists are far below their maximum.
    pub(super) fn check_lists(
        &self,
        answers: AnswerColumns<'_>,
        variable_bytes: usize,
        width: EncodedWidth,
    ) -> Result<(), String> {
        let rows = answers.rows();
        let mut bytes = self.vector_bytes * rows;
        // Most replies need no counting. `variable_bytes`, the memory that the texts and lists of the answers take, is
        // an upper bound of their size in the reply.
        if bytes + variable_bytes <= REPLY_VECTOR_BYTES_MAX {
            return Ok(());
        }

        for column in self.columns.iter().filter(|column| column.is_bounded_list) {
            for row in answers.of_view(column.view) {
                let CompactValue::Large(Value::List(items)) = row.readings.at(column.place).value else { continue };
                let text = |item: &Value| if let Value::Text(text) = item { text.len() } else { 0 };
                bytes += items.iter().map(|item| size_of::<i64>() + text(item)).sum::<usize>();
            }
        }
        if bytes <= REPLY_VECTOR_BYTES_MAX {
            return Ok(());
        }

        let limit = REPLY_VECTOR_BYTES_MAX >> 20;
        // The advice must hold for any of these entities, and for the memory of the reply too.
        let largest = (0..rows).map(|row| self.variable_bytes_of(answers, row..row + 1)).max().unwrap_or(0);
        let size = ReplySize { variable_max: largest, list_max: self.vector_bytes + largest, ..self.size(width) };
        let fitting = size.fitting_rows(REPLY_BYTES_ON_ANY_NODE).max(1);
        Err(format!("the lists of {rows} entities exceed {limit} MiB, the limit of a reply; request at most {fitting}"))
    }

    /// The memory to reserve per entity: the size of its answers or of their encoding, whichever is larger. The two
    /// coexist only while the reply is written.
    pub(super) fn size(&self, width: EncodedWidth) -> ReplySize {
        let encoded = self.columns.len() * width.value + self.vector_bytes / size_of::<f32>() * width.vector_number;
        ReplySize {
            fixed: encoded.max(self.answers.fixed),
            variable_max: self.variable_bytes_max.max(self.answers.variable_max),
            list_max: self.vector_bytes + self.list_bytes_max,
        }
    }

    /// The total size of the texts and lists in the reply.
    pub(super) fn variable_bytes(&self, answers: AnswerColumns<'_>) -> usize {
        self.variable_bytes_of(answers, 0..answers.rows())
    }

    fn variable_bytes_of(&self, answers: AnswerColumns<'_>, rows: Range<usize>) -> usize {
        let columns = self.columns.iter().filter(|column| column.is_variable);
        let values = columns.flat_map(|column| {
            answers.of_view(column.view)[rows.clone()].iter().map(|row| row.readings.at(column.place).value)
        });
        values.map(|value| if let CompactValue::Large(large) = value { large.variable_bytes() } else { 0 }).sum()
    }

    /// Offers the values to feature health.
    pub(super) fn sample(&self, node: &Node, plan: &Plan, AnswerColumns { selections, answers }: AnswerColumns<'_>) {
        node.health.sampler.sample_read(plan, &node.progress, &self.requested.results, selections, answers);
    }

    /// The columns, in runs of one view.
    pub(super) fn columns_by_view(&self) -> impl Iterator<Item = &[ReplyColumn]> {
        self.columns.chunk_by(|one, next| one.view == next.view)
    }
}

impl<'a> AnswerColumns<'a> {
    pub(super) fn rows(self) -> usize {
        self.answers.first().map_or(0, Vec::len)
    }

    /// The answers of one view, by row; empty if the view was not read.
    pub(super) fn of_view(self, view: usize) -> &'a [ViewAnswer<'a>] {
        self.selections.iter().position(|selection| selection.view == view).map_or(&[], |at| &self.answers[at])
    }
}
