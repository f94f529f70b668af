//! Compares the product's compiled expressions with the reference evaluator, on random expressions and rows.
//!
//! Expressions are generated as text, to cover parser and type checker too. Rejected ones (a product with too many
//! digits) are counted and skipped. `lists` draws lists, vectors and histograms, and the expressions over them.

mod lists;

use std::collections::BTreeMap;

use featuregrid_actors::expression::{
    CompiledExpression, CompiledFilter, CompiledList, ExpressionCell, ExpressionInputs, ExpressionRow,
};
use featuregrid_fixtures::cases;
use featuregrid_oracle::expression::{ReferenceValue, evaluate};
use featuregrid_protocol::expression::{Expression, ExpressionKind, ResultType, SplitLimit, ValueType, read};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;
use featuregrid_simulations::random::RandomStream;

const INPUTS: [(&str, ValueType); 12] = [
    ("n", ValueType::Int),
    ("m", ValueType::Int),
    ("a", ValueType::Decimal(2)),
    ("b", ValueType::Decimal(6)),
    ("c", ValueType::Decimal(18)),
    ("f", ValueType::Float),
    ("g", ValueType::Float),
    ("s", ValueType::Text),
    ("t", ValueType::Text),
    ("p", ValueType::Bool),
    ("x", ValueType::Timestamp),
    ("y", ValueType::Timestamp),
];
const TEXTS: [&str; 9] = ["", "a", "Ab c", " é ", "12.5", "-7", "NaN", "2026-03-29T01:30:00Z", "web"];
const EXPRESSIONS: u64 = 30_000;
const ROWS: u64 = 8;

fn one<'l>(random: &mut RandomStream, list: &[&'l str]) -> &'l str {
    list[random.below(list.len() as u64) as usize]
}

fn text_literal(random: &mut RandomStream) -> String {
    format!("{:?}", one(random, &TEXTS))
}

fn number_literal(random: &mut RandomStream) -> String {
    match random.below(4) {
        0 => random.between(-3, 12).to_string(),
        1 => format!("{}.{}", random.between(-20, 20), random.below(1000)),
        2 => one(random, &["0.5", "2.675", "1e3", "9223372036854775807", "-0.000001", "1.005"]).to_owned(),
        _ => random.between(-1_000_000, 1_000_000).to_string(),
    }
}

fn of_type(random: &mut RandomStream, depth: u64, of: ValueType) -> String {
    match of {
        ValueType::Bool => boolean(random, depth),
        ValueType::Text => text(random, depth),
        ValueType::Timestamp => timestamp(random, depth),
        ValueType::Int | ValueType::Decimal(_) | ValueType::Float => number(random, depth),
    }
}

fn any(random: &mut RandomStream, depth: u64) -> String {
    let of = [ValueType::Bool, ValueType::Int, ValueType::Text, ValueType::Timestamp][random.below(4) as usize];
    of_type(random, depth, of)
}

fn boolean(random: &mut RandomStream, depth: u64) -> String {
    if depth == 0 {
        return one(random, &["p", "p", "true", "false"]).to_owned();
    }
    let d = depth - 1;
    match random.below(13) {
        0 => format!("({} && {} && {})", boolean(random, d), boolean(random, d), boolean(random, d)),
        1 => format!("({} || {})", boolean(random, d), boolean(random, d)),
        2 => format!("!({})", boolean(random, d)),
        3 => {
            let of = [ValueType::Int, ValueType::Text, ValueType::Timestamp][random.below(3) as usize];
            let op = one(random, &["==", "!=", "<", "<=", ">", ">="]);
            format!("({} {op} {})", of_type(random, d, of), of_type(random, d, of))
        }
        4 => format!(
            "({} {} {})",
            one(random, &["n", "a", "c", "f"]),
            one(random, &["<", "==", ">="]),
            number_literal(random)
        ),
        5 => format!("({} {} {})", one(random, &["s", "t"]), one(random, &["<", "==", "!="]), text_literal(random)),
        6 => format!("({} in [{}, {}])", number(random, d), number_literal(random), number_literal(random)),
        7 => format!("({} in [{}, {}])", text(random, d), text_literal(random), text_literal(random)),
        8 => {
            let name = one(random, &["contains", "starts_with", "ends_with"]);
            format!("{name}({}, {})", text(random, d), text(random, d))
        }
        9 => format!("is_null({})", any(random, d)),
        10 | 11 => lists::condition(random, d),
        _ => match random.below(4) {
            0 => format!(
                "matches({}, {})",
                text(random, d),
                one(random, &["'^[a-z ]*$'", "'(?i)B'", "'[0-9]+$'", "'.'"])
            ),
            1 => format!("is_weekend({}{})", timestamp(random, d), zone(random)),
            2 => format!("({} == {})", boolean(random, d), boolean(random, d)),
            _ => format!("({} ? {} : {})", boolean(random, d), boolean(random, d), boolean(random, d)),
        },
    }
}

fn zone(random: &mut RandomStream) -> &'static str {
    one(random, &["", ", 'Europe/Berlin'", ", 'America/New_York'", ", 'Australia/Lord_Howe'", ", 'Asia/Kathmandu'"])
}

fn number(random: &mut RandomStream, depth: u64) -> String {
    if depth == 0 {
        return match random.below(4) {
            0 => number_literal(random),
            _ => one(random, &["n", "m", "a", "b", "c", "f", "g"]).to_owned(),
        };
    }
    let d = depth - 1;
    match random.below(20) {
        0 => format!("({} {} {})", number(random, d), one(random, &["+", "-"]), number(random, d)),
        1 => format!("({} * {})", number(random, d), number(random, d)),
        2 => format!("({} / {})", number(random, d), number(random, d)),
        3 => format!("(int({}) % int({}))", number(random, d), number(random, d)),
        4 => format!("decimal({} / {}, {})", number(random, d), number(random, d), random.below(19)),
        5 => format!("decimal({}, {})", number(random, d), random.below(8)),
        6 => format!("{}({})", one(random, &["abs", "floor", "ceil", "int", "float", "-"]), number(random, d)),
        7 => format!("{}({})", one(random, &["log", "exp", "sqrt"]), number(random, d)),
        8 => format!("{}({}, {})", one(random, &["least", "greatest", "pow"]), number(random, d), number(random, d)),
        9 => format!("coalesce({}, null, {})", number(random, d), number(random, d)),
        10 => format!("({} ? {} : {})", boolean(random, d), number(random, d), number(random, d)),
        11 => format!("bucketize({}, [-1, 0.5, 2, 1000])", number(random, d)),
        12 => {
            let name = one(random, &["hour_of_day", "day_of_week", "day_of_month", "month", "year"]);
            format!("{name}({}{})", timestamp(random, d), zone(random))
        }
        13 => format!("({} - {})", timestamp(random, d), timestamp(random, d)),
        14 => format!("hash({}, {})", any(random, d), random.between(1, 1000)),
        15 => geometry(random, d),
        16..19 => lists::numeric(random, d),
        _ => match random.below(4) {
            0 => format!("size({})", text(random, d)),
            1 => format!("one_hot({}, {})", text(random, d), text_literal(random)),
            2 => format!("int({})", text(random, d)),
            _ => format!("{}({})", one(random, &["float"]), text(random, d)),
        },
    }
}

fn geometry(random: &mut RandomStream, depth: u64) -> String {
    let first = number(random, depth);
    match one(random, &["sin", "cos", "tan", "asin", "acos", "radians", "atan2", "distance_km"]) {
        "atan2" => format!("atan2({first}, {})", number(random, depth)),
        "distance_km" => format!("distance_km({first}, f, {}, {})", random.between(-91, 91), number(random, depth)),
        name => format!("{name}({first})"),
    }
}

fn edited(random: &mut RandomStream, depth: u64) -> String {
    let whole = text(random, depth);
    match random.below(4) {
        0 => format!("substring({whole}, {})", index(random)),
        1 => format!("substring({whole}, {}, {})", index(random), index(random)),
        2 => format!("replace({whole}, {}, {})", text(random, 0), text(random, depth)),
        _ => {
            let pattern = one(random, &["([a-z]+)", " (.)", "(7)?"]);
            format!("replace_matches({whole}, '{pattern}', '{}')", one(random, &["", "${1}${1}", "$$"]))
        }
    }
}

fn index(random: &mut RandomStream) -> &'static str {
    one(random, &["0", "1", "2", "int(n)", "(int(m) % 5)"])
}

fn text(random: &mut RandomStream, depth: u64) -> String {
    if depth == 0 {
        return if random.chance(300) { text_literal(random) } else { one(random, &["s", "t"]).to_owned() };
    }
    let d = depth - 1;
    match random.below(7) {
        0 => format!("({} + {})", text(random, d), text(random, d)),
        1 if random.chance(250) => {
            format!("capture({}, {:?})", text(random, d), one(random, &["([a-z]+)", " (.)", "(7)?$"]))
        }
        1 => format!("{}({})", one(random, &["lower", "upper", "trim"]), text(random, d)),
        2 => format!("text({})", any(random, d)),
        3 => format!("({} ? {} : {})", boolean(random, d), text(random, d), text(random, d)),
        4 => edited(random, d),
        5 => lists::item(random, d, ValueType::Text),
        _ => format!("coalesce({}, {})", text(random, d), text(random, d)),
    }
}

fn timestamp(random: &mut RandomStream, depth: u64) -> String {
    match random.below(if depth == 0 { 3 } else { 7 }) {
        0 => "event_time()".to_owned(),
        1 | 2 => one(random, &["x", "y"]).to_owned(),
        3 => format!("timestamp({})", text(random, depth - 1)),
        4 => format!("coalesce({}, {})", timestamp(random, depth - 1), timestamp(random, depth - 1)),
        5 => lists::item(random, depth - 1, ValueType::Timestamp),
        _ => format!("({} ? {} : null)", boolean(random, depth - 1), timestamp(random, depth - 1)),
    }
}

/// One input of a row.
fn value(random: &mut RandomStream, of: ValueType) -> ReferenceValue {
    if random.chance(100) {
        return ReferenceValue::Null;
    }
    match of {
        ValueType::Bool => ReferenceValue::Bool(random.chance(500)),
        // At the limits of `split` and of computed texts.
        ValueType::Text if random.chance(10) => {
            ReferenceValue::Text("a".repeat([255, 256, 4096, 4097][random.below(4) as usize]))
        }
        ValueType::Text => ReferenceValue::Text(one(random, &TEXTS).to_owned()),
        ValueType::Timestamp => match random.below(3) {
            // Near the start of summer time in Europe.
            0 => {
                ReferenceValue::Timestamp(Timestamp(1_774_746_000_000_000 + random.between(-7_200, 7_200) * 1_000_000))
            }
            1 => ReferenceValue::Timestamp(Timestamp(random.between(-62_135_596_800_000_000, 253_402_214_400_000_000))),
            _ => ReferenceValue::Timestamp(Timestamp(random.between(0, 2_000_000_000_000_000))),
        },
        ValueType::Float => ReferenceValue::Float(match random.below(5) {
            0 => random.between(-4, 4) as f64 / 2.0,
            1 => random.between(-1_000_000, 1_000_000) as f64 / 1024.0,
            2 => [1e300, -1e300, 1e-300, 2f64.powi(126), 9_007_199_254_740_993.0][random.below(5) as usize],
            3 => 0.0,
            _ => Some(f64::from_bits(random.below(u64::MAX)) + 0.0).filter(|float| float.is_finite()).unwrap_or(1.0),
        }),
        ValueType::Int | ValueType::Decimal(_) if random.chance(60) => ReferenceValue::Bad,
        ValueType::Int | ValueType::Decimal(_) => ReferenceValue::Number(match random.below(5) {
            0 => random.between(-4, 4).into(),
            1 => random.between(-2_000, 2_000).into(),
            2 => random.between(i64::MIN, i64::MAX).into(),
            3 => [i128::MAX, i128::MIN, i128::from(i64::MAX), 0, 50][random.below(5) as usize],
            _ => i128::from(random.between(i64::MIN, i64::MAX)) * i128::from(random.between(0, 1 << 60)),
        }),
    }
}

/// Converts to the product's representation.
fn cell(value: &ReferenceValue) -> ExpressionCell<'_> {
    match value {
        ReferenceValue::Null => ExpressionCell::Null,
        ReferenceValue::Bad => ExpressionCell::Bad,
        ReferenceValue::Bool(value) => ExpressionCell::Bool(*value),
        ReferenceValue::Number(value) => ExpressionCell::Number(*value),
        ReferenceValue::Float(value) => ExpressionCell::Float(*value),
        ReferenceValue::Text(value) => ExpressionCell::Text(value),
        ReferenceValue::Timestamp(value) => ExpressionCell::Timestamp(*value),
        ReferenceValue::List(_) | ReferenceValue::Histogram { .. } => unreachable!("a collection is borrowed"),
    }
}

fn owned(cell: ExpressionCell<'_>) -> ReferenceValue {
    match cell {
        ExpressionCell::Null => ReferenceValue::Null,
        ExpressionCell::Bad => ReferenceValue::Bad,
        ExpressionCell::Bool(value) => ReferenceValue::Bool(value),
        ExpressionCell::Number(value) => ReferenceValue::Number(value),
        ExpressionCell::Float(value) => ReferenceValue::Float(value),
        ExpressionCell::Text(value) => ReferenceValue::Text(value.to_owned()),
        ExpressionCell::Timestamp(value) => ReferenceValue::Timestamp(value),
        ExpressionCell::Collection(value) => value.into(),
    }
}

/// Counts the operations of an expression by name.
fn operations(expression: &Expression, drawn: &mut BTreeMap<String, u64>) {
    expression.visit(&mut |part| {
        if let ExpressionKind::Call(function, _) = &part.kind {
            let name = format!("{function:?}").replace("List(", "List ").replace(')', "");
            *drawn.entry(name.split('(').next().unwrap_or_default().to_owned()).or_default() += 1;
        }
    });
}

fn answer(value: &ReferenceValue) -> &'static str {
    match value {
        ReferenceValue::Null => "null",
        ReferenceValue::Bad => "bad",
        ReferenceValue::Bool(_) => "bool",
        ReferenceValue::Number(_) => "number",
        ReferenceValue::Float(_) => "float",
        ReferenceValue::Text(_) => "text",
        ReferenceValue::Timestamp(_) => "timestamp",
        ReferenceValue::List(_) | ReferenceValue::Histogram { .. } => "collection",
    }
}

/// The inputs of one evaluation: those of [`INPUTS`], and then the collections.
#[derive(Debug)]
struct DrawnRow {
    singles: [ReferenceValue; INPUTS.len()],
    collections: [Value; lists::INPUTS.len()],
    event_time: Timestamp,
}

impl DrawnRow {
    fn draw(random: &mut RandomStream) -> Self {
        Self {
            singles: INPUTS.map(|(_, of)| value(random, of)),
            collections: lists::INPUTS.map(|(_, of)| lists::collection(random, of)),
            event_time: Timestamp(random.between(0, 2_000_000_000_000_000)),
        }
    }

    fn cell(&self, input: usize) -> ExpressionCell<'_> {
        match input.checked_sub(INPUTS.len()).map(|at| &self.collections[at]) {
            None => cell(&self.singles[input]),
            Some(Value::Null) => ExpressionCell::Null,
            Some(collection) => ExpressionCell::Collection(collection),
        }
    }
}

#[test]
fn compiled_expressions_match_reference() {
    let mut random = RandomStream::new(7);
    let mut drawn = BTreeMap::new();
    let mut answers = BTreeMap::new();
    let mut refused = 0u64;
    let names: Vec<(&str, ResultType)> =
        INPUTS.into_iter().map(|(name, of)| (name, of.into())).chain(lists::INPUTS).collect();
    let count = cases(EXPRESSIONS);
    let rows: Vec<DrawnRow> = (0..count).map(|_| DrawnRow::draw(&mut random)).collect();
    for at in 0..count {
        let depth = at % 5;
        let text = if random.chance(50) { lists::any(&mut random, depth).0 } else { any(&mut random, depth) };
        let Ok(expression) = read(&text, &names, true) else {
            refused += 1;
            continue;
        };
        operations(&expression, &mut drawn);
        let mut inputs = ExpressionInputs::default();
        let list = expression.length_max().map(|_| CompiledList::new(&expression, &mut inputs));
        let single = list.is_none().then(|| CompiledExpression::new(&expression, &mut inputs));
        let is_condition = single.is_some() && expression.of == ValueType::Bool;
        let filter = is_condition.then(|| CompiledFilter::new(&expression, &mut inputs));
        for values in (0..ROWS).filter_map(|_| random.pick(&rows)) {
            let want = evaluate(&expression, &|input, _| owned(values.cell(input)), values.event_time);
            let cells: Vec<ExpressionCell<'_>> = inputs.cells().iter().map(|(input, _)| values.cell(*input)).collect();
            let row = ExpressionRow {
                cells: &cells,
                event_time: values.event_time,
                tally: None,
                split_limit: SplitLimit::Long,
            };
            if let Some(got) = single.as_ref().map(|single| single.run(&row, owned)) {
                let same = match (&got, &want) {
                    (ReferenceValue::Float(got), ReferenceValue::Float(want)) => got.to_bits() == want.to_bits(),
                    _ => got == want,
                };
                assert!(same, "expression {at}: {text}\n got {got:?}\nwant {want:?}\nover {values:?}");
            }
            if let Some(list) = &list {
                assert_eq!(
                    list.run(&row),
                    want.clone().into_result(expression.of),
                    "list {at}: {text}\nover {values:?}"
                );
            }
            if let Some(filter) = &filter {
                let is_true = want == ReferenceValue::Bool(true);
                assert_eq!(filter.holds(&row), is_true, "filter {at}: {text}\nover {values:?}");
            }
            *answers.entry(answer(&want)).or_insert(0u64) += 1;
        }
    }
    println!("refused {refused}\noperations {drawn:#?}\nanswers {answers:#?}");
    assert!(refused < count / 3, "{refused} of {count} were refused");
    assert_eq!(drawn.len(), 69, "every operation but those of records was drawn: {drawn:?}");
    assert!(drawn.values().all(|times| *times > cases(20)), "{drawn:?}");
    assert!(answers.len() == 8 && answers.values().all(|times| *times > cases(300)), "{answers:?}");
}
