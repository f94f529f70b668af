//! List operators: first n, last n, last n distinct, and ordering by rank.

use std::collections::BTreeSet;

use featuregrid_protocol::plan::Operator;
use featuregrid_protocol::time::Timestamp;

use crate::item::ReferenceItem;
use crate::judge::{ReferenceInput, ReferencePlace};

/// An input and its place in the total order.
pub(crate) type OrderedInput = (Timestamp, ReferencePlace, ReferenceInput);

/// The items with their event times, in the order in which the operator takes them; `rows` are in the total order.
pub(crate) fn candidates(operator: Operator, rows: &[OrderedInput]) -> Vec<(Timestamp, &ReferenceItem)> {
    let ranked = rows.iter().filter_map(|(ts, _, input)| match input {
        ReferenceInput::Value(item) => Some((0, *ts, item)),
        ReferenceInput::Ranked(rank, item) => Some((*rank, *ts, item)),
        ReferenceInput::Counted | ReferenceInput::Wide(_) | ReferenceInput::Bad | ReferenceInput::Uncertain => None,
    });
    let mut ranked: Vec<_> = ranked.collect();
    // The sort is stable, so ties stay in the total order.
    ranked.sort_by_key(|(rank, ..)| *rank);
    let ascending = ranked.into_iter().map(|(_, ts, item)| (ts, item));
    let mut seen = BTreeSet::new();
    match operator {
        Operator::FirstN(_) | Operator::MinBy | Operator::MinByN(_) => ascending.collect(),
        Operator::LastN(_) | Operator::MaxBy | Operator::MaxByN(_) => ascending.rev().collect(),
        Operator::LastNDistinct(_) => ascending.rev().filter(|(_, item)| seen.insert(*item)).collect(),
        other => unreachable!("{other:?} selects no rows"),
    }
}
