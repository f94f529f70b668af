//! Compiles the expressions that yield one value from lists, histograms or vectors.
//!
//! An expression compiles to a closure that returns its value, or else null or *bad* (invalid, as after an overflow).
//! `of` is the type of an expression. `unchecked` panics, and marks the cases that the type checker rules out.
//!
//! Each read has a budget of *steps*: `row.spend` charges them, and fails when the budget is exhausted.

use std::sync::Arc;

use featuregrid_protocol::expression::{AbsenceReason, Expression, ListFunction, ValueType};
use featuregrid_protocol::value::Value;

use super::float::finite;
use super::list::{self, ItemList, ListItem, ListLoop, text_steps};
use super::quotient::{self, OperandScales};
use super::shared::{CellScalar, CompiledOperand, both, scalar, unchecked};
use super::{CompiledExpression, ExpressionCell, ExpressionInputs, ExpressionRow, exact, of_result};

/// Products of vectors cost far less than other steps.
const PRODUCTS_PER_STEP: usize = 8;

type ItemCode = Arc<dyn for<'r> Fn(&ExpressionRow<'r>) -> Result<ListItem<'r>, AbsenceReason> + Send + Sync>;
type CellResult = Result<ExpressionCell<'static>, AbsenceReason>;

pub(super) fn compile(expression: &Expression, inputs: &mut ExpressionInputs) -> ItemCode {
    let Some(function) = expression.list_function() else { unchecked(expression) };
    match (function, expression.arguments()) {
        // Each enclosing loop has appended its current item to the row, the innermost one last.
        (ListFunction::Variable(depth), []) => {
            Arc::new(move |row| Ok(ListItem::Cell(row.cells[row.cells.len() - 1 - usize::from(depth)])))
        }
        (ListFunction::Exists | ListFunction::All, [list, body]) => {
            let each = ListLoop::new(list, body, inputs);
            Arc::new(move |row| Ok(ListItem::Cell(quantify(&each, function == ListFunction::Exists, row))))
        }
        (ListFunction::Contains, [list, value]) => {
            let list = list::compile(list, inputs);
            let value = CompiledExpression::new(value, inputs);
            Arc::new(move |row| {
                let list = list(row).map_err(|_| AbsenceReason::Null)?;
                value.run(row, |value| contains(&list, value, row)).map(ListItem::Cell)
            })
        }
        (ListFunction::CountOf(_), [histogram, value]) => {
            let cell = list::input_cell(histogram, inputs);
            let value = CompiledExpression::new(value, inputs);
            Arc::new(move |row| value.run(row, |value| count_of(row.cells[cell], value, row)).map(ListItem::Cell))
        }
        (ListFunction::Index, [list, index]) => {
            let list_code = list::compile(list, inputs);
            let index_code = CompiledOperand::new(index, inputs, exact::compile);
            Arc::new(move |row| {
                // `both` fails if either operand is absent.
                let (list, index) = both(list_code(row), index_code.evaluate(row))?;
                let at = usize::try_from(index).ok().filter(|at| *at < list.len()).ok_or(AbsenceReason::Null)?;
                let item = list.item(at);
                row.spend(text_steps(item.cell()))?;
                Ok(item)
            })
        }
        (ListFunction::Dot | ListFunction::Cosine, [left, right]) => {
            let [left_code, right_code] = [left, right].map(|side| list::compile(side, inputs));
            Arc::new(move |row| {
                let (left, right) = both(left_code(row), right_code(row))?;
                row.spend(left.len() / PRODUCTS_PER_STEP)?;
                Ok(ListItem::Cell(ExpressionCell::Float(product(function, &left, &right)?)))
            })
        }
        (_, [list]) => {
            let of = list.of;
            let list = list::compile(list, inputs);
            Arc::new(move |row| aggregate(function, &list(row)?, of, row))
        }
        _ => unchecked(expression),
    }
}

/// Evaluates `exists` or `all`. One item whose condition equals `decisive` settles the answer: a true one for `exists`,
/// and a false one for `all`.
fn quantify(each: &ListLoop, decisive: bool, row: &ExpressionRow<'_>) -> ExpressionCell<'static> {
    let mut answer = ExpressionCell::Bool(!decisive);
    // The callback returns whether the loop continues.
    let ended = each.run(row, |_, _, result| {
        let truth = bool::of(result);
        let is_decisive = truth == Some(decisive);
        if is_decisive {
            answer = ExpressionCell::Bool(decisive);
        } else if truth.is_none() {
            // The answer is unknown, unless a later item is decisive.
            answer = ExpressionCell::Null;
        }
        !is_decisive
    });
    if ended.is_ok() { answer } else { ExpressionCell::Null }
}

fn contains(list: &ItemList<'_>, value: ExpressionCell<'_>, row: &ExpressionRow<'_>) -> CellResult {
    let is_absent = |cell| matches!(cell, ExpressionCell::Null | ExpressionCell::Bad);
    let mut answer = ExpressionCell::Bool(false);
    for (at, item) in list.cells().enumerate() {
        if is_absent(item) || is_absent(value) {
            answer = ExpressionCell::Null;
        } else if item == value {
            return row.spend(at + 1).map(|()| ExpressionCell::Bool(true));
        }
    }
    row.spend(list.len()).map(|()| answer)
}

fn count_of(histogram: ExpressionCell<'_>, value: ExpressionCell<'_>, row: &ExpressionRow<'_>) -> CellResult {
    let ExpressionCell::Collection(Value::Counts(counts)) = histogram else { return Err(AbsenceReason::Null) };
    if matches!(value, ExpressionCell::Null | ExpressionCell::Bad) {
        return Err(AbsenceReason::Null);
    }

    row.spend(counts.values.len())?;
    match counts.values.iter().find(|(counted, _)| of_result(counted) == value) {
        Some((_, count)) => Ok(ExpressionCell::Number((*count).into())),
        // `other` counts the values that did not fit into the histogram, and this value may be among them.
        None if counts.other > 0 => Err(row.overflow()),
        None => Ok(ExpressionCell::Number(0)),
    }
}

/// The length, minimum, maximum, sum or mean of a list. `present` yields the indexes of the non-null items.
fn aggregate<'r>(
    function: ListFunction,
    list: &ItemList<'r>,
    of: ValueType,
    row: &ExpressionRow<'_>,
) -> Result<ListItem<'r>, AbsenceReason> {
    let order = |one: &usize, other: &usize| list.order(*one, *other);
    let extreme = match function {
        ListFunction::Length => return Ok(ListItem::Cell(ExpressionCell::Number(list.len() as i128))),
        ListFunction::Min => list.present(row)?.min_by(order),
        ListFunction::Max => list.present(row)?.max_by(order),
        _ => return total(function, list.present(row)?.map(|at| list.cell(at)), of).map(ListItem::Cell),
    };
    extreme.map(|at| list.item(at)).ok_or(AbsenceReason::Null)
}

/// The sum or the mean.
fn total<'r>(function: ListFunction, numbers: impl Iterator<Item = ExpressionCell<'r>>, of: ValueType) -> CellResult {
    match of.scale() {
        Some(scale) => exact_total(function, numbers, scale),
        None => float_total(function, numbers),
    }
}

fn float_total<'r>(function: ListFunction, numbers: impl Iterator<Item = ExpressionCell<'r>>) -> CellResult {
    let mut count = 0_u32;
    let mut sum = 0.0_f64;
    for cell in numbers {
        count += 1;
        if let Some(number) = f64::of(cell) {
            sum += number;
        }
    }
    match function {
        ListFunction::Sum => finite(sum).map(ExpressionCell::Float),
        _ if count == 0 => Err(AbsenceReason::Null),
        _ => finite(sum / f64::from(count)).map(ExpressionCell::Float),
    }
}

/// The sum or the mean of integers or decimals, which have `scale` digits after the point.
fn exact_total<'r>(function: ListFunction, numbers: impl Iterator<Item = ExpressionCell<'r>>, scale: u8) -> CellResult {
    let mut count = 0_u32;
    let mut sum = 0_i128;
    for cell in numbers {
        count += 1;
        if let Some(number) = i128::of(cell) {
            sum = sum.checked_add(number).ok_or(AbsenceReason::Bad)?;
        }
    }
    if function == ListFunction::Sum {
        return Ok(ExpressionCell::Number(sum));
    }

    // The mean of no numbers is a division by zero, which yields null.
    let mean = quotient::nearest(sum, count.into(), OperandScales { left: scale, right: 0 });
    mean.map(ExpressionCell::Float).ok_or(AbsenceReason::Null)
}

/// The dot product or the cosine similarity of two lists.
fn product(function: ListFunction, left: &ItemList<'_>, right: &ItemList<'_>) -> Result<f64, AbsenceReason> {
    if let (ItemList::Vector(left), ItemList::Vector(right)) = (left, right) {
        return product_of_pairs(function, left.iter().zip(*right).map(|(x, y)| [f64::from(*x), f64::from(*y)]));
    }

    if left.cells().chain(right.cells()).any(|cell| cell == ExpressionCell::Null) {
        return Err(AbsenceReason::Null);
    }
    let pairs = left.cells().zip(right.cells()).map(|(x, y)| Ok([scalar(x)?, scalar(y)?]));
    product_of_pairs(function, pairs.collect::<Result<Vec<_>, _>>()?.into_iter())
}

/// The compiler may neither reorder nor fuse these operations, so every machine gets the same bits
/// (`docs/internals/protocols.md`, trace Q7).
fn product_of_pairs(function: ListFunction, pairs: impl Iterator<Item = [f64; 2]>) -> Result<f64, AbsenceReason> {
    if function == ListFunction::Dot {
        return finite(pairs.fold(0.0, |sum, [x, y]| sum + x * y));
    }
    let [xy, xx, yy] = pairs.fold([0.0; 3], |[xy, xx, yy], [x, y]| [xy + x * y, xx + x * x, yy + y * y]);
    let norms = finite(xx * yy)?.sqrt();
    let cosine = finite(xy / norms)?;
    Ok(cosine.clamp(-1.0, 1.0))
}
