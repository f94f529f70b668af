//! Writes the `ViewColumn`s of a reply, with the times, epochs and staleness of each row, and the tokens that they
//! refer to. A *token* lists the log offsets that a value includes, and an *epoch* counts the owners of its key range.

use std::sync::Arc;

use featuregrid_actors::shard::{ResultSelection, ViewAnswer};
use featuregrid_protocol::plan::{JoinPlan, Plan, ReadableView};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;

use super::protobuf::{ProtobufBuffer as _, zigzag};
use crate::node::Node;
use crate::serve::resolved::AnswerColumns;

// Fields of `GetFeaturesResponse`.
const VIEWS: u8 = 2;
const TOKENS: u8 = 4;
// Fields of `ViewColumn`.
const NAME: u8 = 1;
const EVALUATION_TIMES: u8 = 2;
const NEWEST_EVENTS: u8 = 3;
const EPOCHS: u8 = 4;
const TOKEN_INDEXES: u8 = 5;
const STALENESS: u8 = 6;
// The map of a `Token`, and the fields of its entries.
const OFFSETS: u8 = 1;
const PARTITION: u8 = 1;
const OFFSET: u8 = 2;

pub(super) fn write(out: &mut Vec<u8>, node: &Node, plan: &Plan, all: AnswerColumns<'_>) {
    let rows = all.rows();
    let mut tokens = DistinctTokens::default();
    // For each row of the current view, the index of its token in `tokens`.
    let mut token_indexes = Vec::with_capacity(rows);
    // The staleness in microseconds, by selection and then by row.
    let mut staleness: Vec<i64> = Vec::with_capacity(all.selections.len() * rows);
    // A cache for the current view, because rows with the same token are equally stale.
    let mut staleness_by_token = Vec::new();
    let mut epochs = Vec::new();
    let mut previous: &[ViewAnswer<'_>] = &[];

    for (ResultSelection { view, .. }, answers) in all.selections.iter().zip(all.answers) {
        let contexts = || answers.iter().map(|answer| answer.context);
        // The views of one entity mostly have the same range and token, so those of the previous view are reused.
        let can_reuse = !previous.is_empty() && have_same_ranges_and_tokens(previous, answers);
        if !can_reuse {
            epochs = node.epochs(contexts().map(|context| context.range));
            token_indexes.clear();
            token_indexes.extend(answers.iter().map(|answer| tokens.index_of(answer.token)));
        }
        previous = answers;

        match plan.reads().readable(*view) {
            ReadableView::Joined(joined) => append_joined_staleness(&mut staleness, &joined.joins, all),
            ReadableView::Stored(stored) => {
                staleness_by_token.clear();
                staleness_by_token.resize(tokens.distinct.len(), None);
                staleness.extend(token_indexes.iter().zip(answers).map(|(index, answer)| {
                    // Joins with a computed key are numbered after the plan's views. If the key is null, nothing was
                    // read.
                    let is_keyed_join = *view >= plan.views.len();
                    if is_keyed_join && answer.readings.iter().len() == 0 {
                        return 0;
                    }
                    // An unknown staleness is sent as `i64::MAX`.
                    let compute = || {
                        node.progress.served_staleness(plan, stored.source, answer.token).map_or(i64::MAX, |age| age.0)
                    };
                    *staleness_by_token[*index].get_or_insert_with(compute)
                }));
            }
        }

        let view_staleness = &staleness[staleness.len() - rows..];
        out.nested(VIEWS, |out| {
            out.bytes(NAME, plan.reads().read_name(*view).as_bytes());
            out.varints(EVALUATION_TIMES, contexts().map(|context| zigzag(context.evaluation_time.0)));
            out.varints(
                NEWEST_EVENTS,
                contexts().map(|context| zigzag(context.newest_event.unwrap_or(Timestamp::MIN).0)),
            );
            out.varints(EPOCHS, epochs.iter().copied());
            out.varints(TOKEN_INDEXES, token_indexes.iter().map(|index| *index as u64));
            out.collapsed(STALENESS, view_staleness.iter().map(|micros| *micros as u64));
        });
    }

    tokens.write(out);
}

#[inline]
fn have_same_ranges_and_tokens(previous: &[ViewAnswer<'_>], answers: &[ViewAnswer<'_>]) -> bool {
    previous
        .iter()
        .zip(answers)
        .all(|(one, other)| one.context.range == other.context.range && Arc::ptr_eq(one.token, other.token))
}

/// Appends the staleness of each row of a joined view, which is as stale as its stalest join. Joins come first among
/// the selections, so `staleness` already has theirs.
#[inline]
fn append_joined_staleness(staleness: &mut Vec<i64>, joins: &[JoinPlan], all: AnswerColumns<'_>) {
    let rows = all.rows();
    let selection_of = |join: &JoinPlan| all.selections.iter().position(|selected| selected.view == join.read);
    let selections: Vec<usize> = joins.iter().filter_map(selection_of).collect();
    for row in 0..rows {
        let stalest = selections.iter().map(|selection| staleness[selection * rows + row]).max();
        staleness.push(stalest.unwrap_or_default());
    }
}

/// The tokens of a reply. Ranges at the same offsets share one.
#[derive(Default)]
struct DistinctTokens<'a> {
    distinct: Vec<&'a OffsetVector>,
    /// The index of each token, sorted by its address. The answers of a shard share one allocation, so most lookups
    /// need no comparison of offsets.
    by_address: Vec<(*const OffsetVector, usize)>,
}

impl<'a> DistinctTokens<'a> {
    /// The index of `token`, which is added if new.
    fn index_of(&mut self, token: &'a Arc<OffsetVector>) -> usize {
        let at = match self.by_address.binary_search_by_key(&Arc::as_ptr(token), |(address, _)| *address) {
            Ok(at) => return self.by_address[at].1,
            Err(at) => at,
        };

        let index = match self.distinct.iter().rposition(|known| *known == &**token) {
            Some(index) => index,
            None => {
                self.distinct.push(token);
                self.distinct.len() - 1
            }
        };
        self.by_address.insert(at, (Arc::as_ptr(token), index));
        index
    }

    fn write(self, out: &mut Vec<u8>) {
        for token in self.distinct {
            let message = out.open(TOKENS);
            for (partition, next) in &token.0 {
                out.nested(OFFSETS, |out| {
                    out.number(PARTITION, partition.0.into());
                    out.number(OFFSET, *next);
                });
            }
            out.close(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_base::convert::encode;
    use featuregrid_protocol::ids::PartitionId;
    use featuregrid_protocol::wire::v1::GetFeaturesResponse;
    use prost::Message as _;

    use super::*;

    #[test]
    fn equal_tokens_share_one_index() {
        let token = |next| Arc::new(OffsetVector([(PartitionId(0), next)].into()));
        let one = token(1);
        let same = token(1);
        let other = token(2);
        let mut tokens = DistinctTokens::default();
        assert_eq!([&one, &other, &same, &other].map(|token| tokens.index_of(token)), [0, 1, 0, 1]);
        let mut out = Vec::new();
        tokens.write(&mut out);
        assert_eq!(
            GetFeaturesResponse::decode(out.as_slice()).unwrap().tokens,
            [encode::token(&one), encode::token(&other)]
        );
    }
}
