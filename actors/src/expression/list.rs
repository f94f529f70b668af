//! Compiles the expressions that yield a list, and runs loops. Stored lists are borrowed.
//!
//! An expression compiles to a closure that returns its value, or else null or *bad* (invalid, as after an overflow).
//! `of` is the type of an expression. `unchecked` panics, and marks the cases that the type checker rules out.
//!
//! A *cell* is one typed value. Each read has a budget of *steps*: `row.spend` charges them, and fails when the budget
//! is exhausted.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, Expression, ExpressionKind, ListFunction, LongListCost, SplitLimit, ValueType,
};
use featuregrid_protocol::limits::COMPUTED_TEXT_BYTES_MAX;
use featuregrid_protocol::value::Value;
use smallvec::SmallVec;

use super::shared::{all, both, unchecked};
use super::tally::TEXT_BYTES_PER_STEP;
use super::{CompiledExpression, ExpressionCell, ExpressionInputs, ExpressionRow, of_result, text, text_edits};

pub(super) type ListCode = Arc<dyn for<'r> Fn(&ExpressionRow<'r>) -> Result<ItemList<'r>, AbsenceReason> + Send + Sync>;

/// A compiled expression whose result is a list.
pub struct CompiledList {
    code: ListCode,
    of: ValueType,
}

impl CompiledList {
    #[must_use]
    pub fn new(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        Self { code: compile(expression, inputs), of: expression.of }
    }

    /// Evaluates the list. An invalid list becomes null, and so does each invalid item.
    #[must_use]
    pub fn run(&self, row: &ExpressionRow<'_>) -> Value {
        let Ok(list) = (self.code)(row) else { return Value::Null };
        // The result cannot show that an item was invalid, so the caller learns that through the row's `tally`.
        if let Some(tally) = row.tally {
            tally.has_invalid_item.set(list.cells().any(|cell| cell == ExpressionCell::Bad));
        }
        Value::List(list.cells().map(|cell| cell.to_value(self.of)).collect())
    }
}

impl fmt::Debug for CompiledList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("List")
    }
}

/// An item of a list: a cell, which may borrow from the row, or a computed text.
#[derive(Clone)]
pub(super) enum ListItem<'r> {
    Cell(ExpressionCell<'r>),
    Text(String),
}

impl ListItem<'_> {
    /// Turns a computed value into an item that borrows nothing.
    fn of(cell: ExpressionCell<'_>) -> Self {
        Self::Cell(match cell {
            ExpressionCell::Text(text) if text.len() <= COMPUTED_TEXT_BYTES_MAX => return Self::Text(text.to_owned()),
            ExpressionCell::Text(_) | ExpressionCell::Bad | ExpressionCell::Collection(_) => ExpressionCell::Bad,
            ExpressionCell::Null => ExpressionCell::Null,
            ExpressionCell::Bool(truth) => ExpressionCell::Bool(truth),
            ExpressionCell::Number(number) => ExpressionCell::Number(number),
            ExpressionCell::Float(float) => ExpressionCell::Float(float),
            ExpressionCell::Timestamp(at) => ExpressionCell::Timestamp(at),
        })
    }

    #[inline]
    pub(super) fn cell(&self) -> ExpressionCell<'_> {
        match self {
            Self::Cell(cell) => *cell,
            Self::Text(text) => ExpressionCell::Text(text),
        }
    }
}

/// A list, either borrowed from an input (`Values`, `Vector`) or produced by an expression.
pub(super) enum ItemList<'r> {
    Values(&'r [Value]),
    Vector(&'r [f32]),
    /// The numbers from 0 up to this length.
    Indexes(usize),
    Computed(Vec<ListItem<'r>>),
}

impl<'r> ItemList<'r> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Values(items) => items.len(),
            Self::Vector(items) => items.len(),
            Self::Indexes(length) => *length,
            Self::Computed(items) => items.len(),
        }
    }

    #[inline]
    pub(super) fn cell(&self, at: usize) -> ExpressionCell<'_> {
        match self {
            Self::Values(items) => of_result(&items[at]),
            // Adding zero turns -0 into 0.
            Self::Vector(numbers) => ExpressionCell::Float(f64::from(numbers[at]) + 0.0),
            Self::Indexes(_) => ExpressionCell::Number(at as i128),
            Self::Computed(items) => items[at].cell(),
        }
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = ExpressionCell<'_>> {
        (0..self.len()).map(|at| self.cell(at))
    }

    /// The item at index `at`. Unlike the result of `cell`, the item can outlive the list.
    #[inline]
    pub(super) fn item(&self, at: usize) -> ListItem<'r> {
        match self {
            Self::Values(items) => ListItem::Cell(of_result(&items[at])),
            Self::Computed(items) => items[at].clone(),
            Self::Vector(_) | Self::Indexes(_) => ListItem::of(self.cell(at)),
        }
    }

    /// The indexes of the non-null items, which are the ones that aggregates use. Fails if any item is invalid.
    pub(super) fn present(&self, row: &ExpressionRow<'_>) -> Result<impl Iterator<Item = usize>, AbsenceReason> {
        row.spend(self.cells().map(|cell| 1 + text_steps(cell)).sum())?;
        if self.cells().any(|cell| matches!(cell, ExpressionCell::Bad)) {
            return Err(AbsenceReason::Bad);
        }
        Ok((0..self.len()).filter(|at| !matches!(self.cell(*at), ExpressionCell::Null)))
    }

    /// Compares the items at two indexes. Both items must be valid and non-null.
    pub(super) fn order(&self, one: usize, other: usize) -> Ordering {
        match (self.cell(one), self.cell(other)) {
            (ExpressionCell::Number(one), ExpressionCell::Number(other)) => one.cmp(&other),
            (ExpressionCell::Float(one), ExpressionCell::Float(other)) => one.total_cmp(&other),
            (ExpressionCell::Text(one), ExpressionCell::Text(other)) => one.cmp(other),
            (ExpressionCell::Timestamp(one), ExpressionCell::Timestamp(other)) => one.cmp(&other),
            (ExpressionCell::Bool(one), ExpressionCell::Bool(other)) => one.cmp(&other),
            _ => Ordering::Equal,
        }
    }
}

/// The extra steps that a cell costs because of the length of its text.
#[inline]
pub(super) fn text_steps(cell: ExpressionCell<'_>) -> usize {
    if let ExpressionCell::Text(text) = cell { text.len() / TEXT_BYTES_PER_STEP } else { 0 }
}

/// A loop over a list. The body sees the current item as an extra cell at the end of its row.
pub(super) struct ListLoop {
    list: ListCode,
    body: CompiledExpression,
    /// The cost of one evaluation of the body.
    steps: usize,
}

impl ListLoop {
    pub(super) fn new(list: &Expression, body: &Expression, inputs: &mut ExpressionInputs) -> Self {
        Self {
            list: compile(list, inputs),
            body: CompiledExpression::new(body, inputs),
            steps: body.steps_as_body(LongListCost::Searched) as usize,
        }
    }

    /// Calls `proceed` with the list, the index and the body's result for each item, until `proceed` returns false.
    pub(super) fn run<'r>(
        &self,
        row: &ExpressionRow<'r>,
        mut proceed: impl FnMut(&ItemList<'r>, usize, ExpressionCell<'_>) -> bool,
    ) -> Result<(), AbsenceReason> {
        let list = (self.list)(row)?;
        let mut cells = SmallVec::<ExpressionCell<'_>, 8>::from(row.cells);
        // The body may process any text of the row, so long texts make each iteration cost more.
        let outer: usize = cells.iter().copied().map(text_steps).sum();

        for (at, item) in list.cells().enumerate() {
            row.spend(self.steps * (1 + outer + text_steps(item)))?;
            cells.push(item);
            let should_continue =
                self.body.run(&ExpressionRow { cells: &cells, ..*row }, |result| proceed(&list, at, result));
            if !should_continue {
                break;
            }
            cells.pop();
        }
        Ok(())
    }
}

/// The cell of an input that is a collection.
pub(super) fn input_cell(input: &Expression, inputs: &mut ExpressionInputs) -> usize {
    let ExpressionKind::Input(at) = input.kind else { unchecked(input) };
    inputs.cell(at, input.of)
}

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> ListCode {
    match (expression.list_function(), expression.arguments()) {
        // An input that is a list or a vector.
        (Some(ListFunction::Items(_)), [input]) => {
            let cell = input_cell(input, inputs);
            Arc::new(move |row| match row.cells[cell] {
                ExpressionCell::Collection(Value::List(items)) => Ok(ItemList::Values(items)),
                ExpressionCell::Collection(Value::Vector(numbers)) => Ok(ItemList::Vector(numbers)),
                _ => Err(AbsenceReason::Null),
            })
        }
        // A list literal, such as `[a, b]`.
        (Some(ListFunction::Written), items) => {
            let items = all(items, inputs, CompiledExpression::new);
            Arc::new(move |row| Ok(ItemList::Computed(items.iter().map(|item| item.run(row, ListItem::of)).collect())))
        }
        (Some(ListFunction::Split), [whole, separator]) => {
            let [whole, separator] = [whole, separator].map(|argument| text::compile(argument, inputs));
            Arc::new(move |row| {
                let (whole, separator) = both(whole(row), separator(row))?;
                let parts = split(whole, &separator, row.split_limit).ok_or(AbsenceReason::Bad)?;
                row.spend(parts.len()).map(|()| ItemList::Computed(parts))
            })
        }
        (Some(ListFunction::Indexes), [list]) => {
            let list = compile(list, inputs);
            Arc::new(move |row| Ok(ItemList::Indexes(list(row)?.len())))
        }
        (Some(function @ (ListFunction::Filter | ListFunction::Map)), [list, body]) => {
            let each = ListLoop::new(list, body, inputs);
            Arc::new(move |row| {
                let mut items = Vec::new();
                each.run(row, |list, at, result| {
                    if function == ListFunction::Map {
                        items.push(ListItem::of(result));
                    } else if matches!(result, ExpressionCell::Bool(true)) {
                        items.push(list.item(at));
                    }
                    // Neither function ends the loop early.
                    true
                })?;
                Ok(ItemList::Computed(items))
            })
        }
        (Some(ListFunction::Distinct), [list]) => {
            let list = compile(list, inputs);
            Arc::new(move |row| distinct(&list(row)?, row))
        }
        _ => unchecked(expression),
    }
}

/// Splits a text into items, which borrow from the row if the text does.
fn split<'r>(whole: Cow<'r, str>, separator: &str, limit: SplitLimit) -> Option<Vec<ListItem<'r>>> {
    match whole {
        Cow::Borrowed(text) => {
            let parts = text_edits::split(text, separator, limit)?;
            Some(parts.into_iter().map(|part| ListItem::Cell(ExpressionCell::Text(part))).collect())
        }
        Cow::Owned(text) => {
            let parts = text_edits::split(&text, separator, limit)?;
            Some(parts.into_iter().map(|part| ListItem::Text(part.to_owned())).collect())
        }
    }
}

/// The first occurrence of each non-null item, in the order of the list.
fn distinct<'r>(list: &ItemList<'r>, row: &ExpressionRow<'_>) -> Result<ItemList<'r>, AbsenceReason> {
    let mut firsts: Vec<usize> = list.present(row)?.collect();
    // Sort the indexes by their items. The sort is stable, so the first of equal items survives `dedup_by`.
    firsts.sort_by(|one, other| list.order(*one, *other));
    firsts.dedup_by(|one, other| list.order(*one, *other).is_eq());
    // Restore the order of the list.
    firsts.sort_unstable();
    Ok(ItemList::Computed(firsts.into_iter().map(|at| list.item(at)).collect()))
}
