//! Benchmark of compiled expressions over typed cells, compared with hand-written Rust.

use std::hint::black_box;

use featuregrid_actors::expression::{
    CompiledExpression, CompiledFilter, ExpressionCell, ExpressionInputs, ExpressionRow,
};
use featuregrid_protocol::expression::{Expression, SplitLimit, ValueType, read};
use featuregrid_protocol::time::Timestamp;
use featuregrid_simulations::random::RandomStream;

use super::{WindowBenchCase, median, scaled};

const FIELDS: [(&str, ValueType); 4] = [
    ("amount", ValueType::Decimal(2)),
    ("quantity", ValueType::Int),
    ("type", ValueType::Text),
    ("country", ValueType::Text),
];
const FILTER: &str = "type == 'purchase' && amount >= 10 && country != 'DE'";
const ARITHMETIC: &str = "amount * quantity - 1.5";
const BUCKETS: &str = "bucketize(amount, [1, 10, 100, 1000])";
const KINDS: [&str; 4] = ["purchase", "view", "cart", "refund"];
const COUNTRIES: [&str; 4] = ["DE", "FR", "US", "JP"];
const ROWS: usize = 4_096;
/// How often every row is computed.
const ROUNDS: u64 = 5_000;

/// The row type of the hand-written baseline.
#[derive(Clone, Copy)]
struct Payment {
    /// In cents, so the baselines use constants 100 times those of the expressions.
    amount: Option<i128>,
    quantity: Option<i128>,
    kind: Option<&'static str>,
    country: Option<&'static str>,
}

impl Payment {
    fn draw(random: &mut RandomStream) -> Self {
        let is_present = |random: &mut RandomStream| !random.chance(30);
        Self {
            amount: is_present(random).then(|| random.between(-1_000, 200_000).into()),
            quantity: is_present(random).then(|| random.between(0, 20).into()),
            kind: random.pick(&KINDS).copied().filter(|_| is_present(random)),
            country: random.pick(&COUNTRIES).copied().filter(|_| is_present(random)),
        }
    }

    fn cell(&self, field: usize) -> ExpressionCell<'static> {
        let number = |number: Option<i128>| number.map_or(ExpressionCell::Null, ExpressionCell::Number);
        let text = |text: Option<&'static str>| text.map_or(ExpressionCell::Null, ExpressionCell::Text);
        match field {
            0 => number(self.amount),
            1 => number(self.quantity),
            2 => text(self.kind),
            _ => text(self.country),
        }
    }
}

pub(super) fn cases(scale: u64) -> Vec<WindowBenchCase> {
    let mut random = RandomStream::new(1);
    let rows: Vec<Payment> = (0..ROWS).map(|_| Payment::draw(&mut random)).collect();
    let rounds = scaled(ROUNDS, scale);

    let mut cases = Vec::new();
    if let Ok(filter) = read(FILTER, &FIELDS, false) {
        let mut inputs = ExpressionInputs::default();
        let compiled = CompiledFilter::new(&filter, &mut inputs);
        cases.push(case(
            "filter",
            FILTER,
            &rows,
            &inputs,
            rounds,
            |row| compiled.holds(row).into(),
            |payment| {
                let is_match = payment.kind.is_some_and(|kind| kind == "purchase")
                    && payment.amount.is_some_and(|amount| amount >= 1_000)
                    && payment.country.is_some_and(|country| country != "DE");
                is_match.into()
            },
        ));
    }

    let mut add_numeric_case = |name, text, by_hand: fn(&Payment) -> i128| {
        let Ok(expression) = read(text, &FIELDS, false) else { return };
        let (compiled, inputs) = program(&expression);
        let run = |row: &ExpressionRow<'_>| {
            compiled.run(row, |cell| if let ExpressionCell::Number(number) = cell { number } else { 0 })
        };
        cases.push(case(name, text, &rows, &inputs, rounds, run, by_hand));
    };

    add_numeric_case("arithmetic", ARITHMETIC, |payment| {
        let product = payment.amount.zip(payment.quantity).and_then(|(amount, quantity)| amount.checked_mul(quantity));
        product.and_then(|product| product.checked_sub(150)).unwrap_or(0)
    });
    add_numeric_case("buckets", BUCKETS, |payment| {
        let below = |amount: i128| [100, 1_000, 10_000, 100_000].iter().filter(|bound| **bound <= amount).count();
        payment.amount.map_or(0, |amount| below(amount) as i128)
    });
    cases
}

fn program(expression: &Expression) -> (CompiledExpression, ExpressionInputs) {
    let mut inputs = ExpressionInputs::default();
    (CompiledExpression::new(expression, &mut inputs), inputs)
}

/// Times the `compiled` expression and its hand-written equivalent over the same payments.
fn case(
    case: &'static str,
    text: &str,
    payments: &[Payment],
    inputs: &ExpressionInputs,
    rounds: u64,
    compiled: impl Fn(&ExpressionRow<'_>) -> i128,
    by_hand: impl Fn(&Payment) -> i128,
) -> WindowBenchCase {
    let cells = |payment: &Payment| inputs.cells().iter().map(|(field, _)| payment.cell(*field)).collect();
    let rows: Vec<Vec<ExpressionCell<'_>>> = payments.iter().map(cells).collect();
    let count = rounds * payments.len() as u64;

    let results_agree = rows.iter().zip(payments).all(|(cells, payment)| compiled(&row(cells)) == by_hand(payment));
    debug_assert!(results_agree, "compiled and hand-written results differ: {text}");

    let value = median(count, || (), |()| add_up(rounds, &rows, |cells| compiled(&row(cells))));
    let limit = median(count, || (), |()| add_up(rounds, payments, &by_hand));
    WindowBenchCase {
        case,
        workload: format!("`{text}` of a row of cells; limit: a closure over a struct"),
        value,
        limit,
    }
}

fn row<'r>(cells: &'r [ExpressionCell<'r>]) -> ExpressionRow<'r> {
    ExpressionRow { cells, event_time: Timestamp(0), tally: None, split_limit: SplitLimit::Long }
}

/// Sums `evaluate` over all items, `rounds` times.
fn add_up<T>(rounds: u64, items: &[T], evaluate: impl Fn(&T) -> i128) {
    for _ in 0..rounds {
        black_box(items.iter().fold(0i128, |sum, item| sum.wrapping_add(evaluate(black_box(item)))));
    }
}
