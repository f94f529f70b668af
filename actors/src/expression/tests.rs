//! Lists, texts and geometry at their edges. The simulator compares drawn expressions with the reference.

use featuregrid_protocol::expression::{ListType, ResultType, read};

use super::*;

/// The result as JSON, and the steps that it has taken.
fn run(text: &str) -> (String, u64) {
    let list = ResultType::List(ListType::native(ValueType::Int, 8));
    let names = [("some", list), ("none", list), ("unknown", list), ("v", ResultType::Vector(3))];
    let some = Value::List([Value::Int(5), Value::Int(30), Value::Null, Value::Int(5)].into());
    let values = [some, Value::List([].into()), Value::Null, Value::Vector([1.0, 2.0, 2.0].into())];
    let expression = read(text, &names, false).unwrap();
    let mut inputs = ExpressionInputs::default();
    let evaluate: Box<dyn Fn(&ExpressionRow<'_>) -> Value> = if expression.length_max().is_some() {
        let list = CompiledList::new(&expression, &mut inputs);
        Box::new(move |row| list.run(row))
    } else {
        let single = CompiledExpression::new(&expression, &mut inputs);
        Box::new(move |row| single.run(row, |cell| cell.to_value(expression.of)))
    };
    let cells: Vec<_> = inputs.cells().iter().map(|(input, _)| of_result(&values[*input])).collect();
    let tally = EvaluationTally::default();
    let value = evaluate(&ExpressionRow {
        cells: &cells,
        event_time: Timestamp::MIN,
        tally: Some(&tally),
        split_limit: SplitLimit::Long,
    });
    (value.to_string(), tally.steps())
}

fn check(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        assert_eq!(run(text).0, *expected, "{text}");
    }
}

#[test]
fn lists_treat_null_as_sql_does() {
    check(&[
        ("[5 in some, 6 in some, 5.5 in none, some[2] in none, 5 in unknown]", "[true,null,false,false,null]"),
        ("[some.exists(x, x > 9), some.exists(x, x > 99), none.exists(x, true)]", "[true,null,false]"),
        ("[some.all(x, x > 9), some.all(x, x > 0), none.all(x, false)]", "[false,null,true]"),
        ("[some[1], some[4], some[-1], size(some), size(unknown)]", "[30,null,null,4,null]"),
        (
            "[sum(some), sum(none), min(some), max(some), max(none), sum(some.map(x, 1 % (x - 5)))]",
            "[40,0,5,30,null,null]",
        ),
        ("[mean(distinct(some)), mean(none)]", "[17.5,null]"),
        ("some.map(x, size(some.filter(y, y < x)))", "[0,2,0,0]"),
        ("some.map(x, x < 9, text(x) + '!')", r#"["5!","5!"]"#),
    ]);
}

#[test]
fn texts_are_cut_by_characters_and_cannot_grow_without_bound() {
    check(&[
        ("split('a,,é', ',')", r#"["a","","é"]"#),
        ("[replace_matches('É1', '(?i).', '*'), replace_matches('É1', '[^0-9]', '*')]", r#"["**","*1"]"#),
        ("replace_matches('É1', 'x*', '-')", r#""-É-1-""#),
        ("split('aé', '')", r#"["a","é"]"#),
        (
            "[substring('aéb', 1), substring('aéb', 1, 2), substring('a', 3, 9), substring('a', -1)]",
            r#"["éb","é","",null]"#,
        ),
        ("[replace('a-b-', '-', '$1'), replace_matches('ab12', '([0-9])', '<${1}>')]", r#"["a$1b$1","ab<1><2>"]"#),
    ]);
    let doubled = |times| format!("['a']{}[0]", ".map(x, x + x)".repeat(times));
    assert_eq!([12, 13].map(|times| run(&format!("size({})", doubled(times))).0), ["4096", "null"]);
    assert_eq!([12, 13].map(|times| run(&format!("size(split({}, ''))", doubled(times))).0), ["4096", "null"]);
}

#[test]
fn geometry_is_right_or_invalid() {
    check(&[
        ("[dot(v, [2, 1, 2]), cosine(v, v), cosine(v, [0, 0, 0]), asin(2)]", "[8.0,1.0,null,null]"),
        ("decimal(distance_km(0, 0, 0, 1), 3)", "111.195"),
        ("decimal(distance_km(0.08, 0, -0.08, 180), 3)", "20015.114"),
        ("distance_km(90.1, 0, 0, 0)", "null"),
    ]);
}

#[test]
fn only_the_steps_that_are_taken_count() {
    let texts = ["size(some)", "30 in some", "some.exists(x, x == 5)", "some.map(x, sum(some))"];
    assert_eq!(texts.map(|text| run(text).1), [0, 2, 1, 20]);
}
