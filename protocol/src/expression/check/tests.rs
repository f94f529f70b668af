//! Tests of types, conversions, functions and type errors.

use super::*;
use crate::expression::canonical;

const INPUTS: [(&str, ValueType); 7] = [
    ("amount", ValueType::Decimal(2)),
    ("count", ValueType::Int),
    ("mean", ValueType::Float),
    ("country", ValueType::Text),
    ("ok", ValueType::Bool),
    ("born", ValueType::Timestamp),
    ("fine", ValueType::Decimal(12)),
];

fn shown(text: &str) -> String {
    match read(text, &INPUTS, true) {
        Ok(expression) => canonical(&expression, &|at| INPUTS[at].0.to_owned()),
        Err(mistakes) => {
            mistakes.list.iter().map(|one| format!("{} {}", one.column, one.message)).collect::<Vec<_>>().join("; ")
        }
    }
}

/// These texts are hashed into column ids. Changing one discards the column's state.
#[test]
fn canonical_texts_are_stable() {
    for (text, want) in [
        ("amount > 100", "(Compare(Gt) Bool amount as Decimal(2) Decimal(2) 10000)"),
        ("amount > 100.00", "(Compare(Gt) Bool amount as Decimal(2) Decimal(2) 10000)"),
        ("ok && ok", "ok as Bool"),
        ("ok || country == 'DE'", "(Or Bool (Compare(Eq) Bool country as Text text 2:DE) ok as Bool)"),
        ("country == 'DE' || ok || ok", "(Or Bool (Compare(Eq) Bool country as Text text 2:DE) ok as Bool)"),
        ("country in ['b', 'a', 'b']", "(In Bool country as Text text 1:a text 1:b)"),
        ("amount - amount", "(Subtract Decimal(2) amount as Decimal(2) amount as Decimal(2))"),
        ("amount > count", "(Compare(Gt) Bool amount as Decimal(2) (Convert Decimal(2) count as Int))"),
        ("amount * 0.5", "(Multiply Decimal(3) amount as Decimal(2) Decimal(1) 5)"),
        ("amount / count", "(Divide Float amount as Decimal(2) count as Int)"),
        ("decimal(amount / count, 4)", "(Quotient Decimal(4) amount as Decimal(2) count as Int)"),
        ("int(mean)", "(Convert Int mean as Float)"),
        ("decimal(amount, 2)", "amount as Decimal(2)"),
        ("mean + amount", "(Add Float mean as Float (Convert Float amount as Decimal(2)))"),
        ("ok ? amount : null", "(If Decimal(2) ok as Bool amount as Decimal(2) null Decimal(2))"),
        (
            "coalesce(null, amount, 1.555)",
            "(Coalesce Decimal(3) null Decimal(3) (Convert Decimal(3) amount as Decimal(2)) Decimal(3) 1555)",
        ),
        ("'x' + country.lower()", "(Concat Text text 1:x (Lower Text country as Text))"),
        ("hour_of_day(event_time())", "(Calendar(Hour, \"UTC\") Int event_time)"),
        (
            "is_weekend(born, 'Europe/Berlin')",
            "(Compare(Ge) Bool (Calendar(Weekday, \"Europe/Berlin\") Int born as Timestamp) Int 6)",
        ),
        ("event_time() - born", "(Between Decimal(6) event_time born as Timestamp)"),
        ("one_hot(country, 'DE')", "(If Int (Compare(Eq) Bool country as Text text 2:DE) Int 1 Int 0)"),
        (
            "bucketize(amount, [10, 20.555])",
            "(Bucketize Int (Convert Decimal(3) amount as Decimal(2)) Decimal(3) 10000 Decimal(3) 20555)",
        ),
        ("hash(count, 100)", "(Hash(100) Int (Convert Text count as Int))"),
        ("log(amount)", "(Log Float (Convert Float amount as Decimal(2)))"),
        ("!country.matches('^[A-Z]{2}$')", "(Not Bool (Matches Bool country as Text text 10:^[A-Z]{2}$))"),
        (
            "least(amount, count, 3)",
            "(Least Decimal(2) amount as Decimal(2) (Convert Decimal(2) count as Int) Decimal(2) 300)",
        ),
        ("-count % 7", "(Remainder Int (Negate Int count as Int) Int 7)"),
    ] {
        assert_eq!(shown(text), want, "{text}");
    }
}

#[test]
fn type_errors_state_the_expected_input() {
    for (text, want) in [
        ("amuont > 3", "1 there is no input `amuont`; did you mean `amount`?"),
        ("amount == 'x'", "1 this is decimal(2); expected text"),
        ("amount == country", "11 this is text; expected a number"),
        ("ok > true", "4 true and false have no order"),
        ("country == null", "12 a comparison with null is always null; write is_null(NAME)"),
        ("amount && ok", "1 this is decimal(2); expected true or false"),
        ("lowr(country)", "1 there is no function `lowr`; did you mean `lower`?"),
        ("lower(country, 1)", "1 wrong arguments for `lower`: lower(text) -> text"),
        ("fine * fine", "6 this product has 24 digits after the point; the limit is 18; round a factor"),
        ("amount % 2", "8 `%` needs whole numbers; write int(...)"),
        ("decimal(amount, 19)", "17 write a whole number from 0 to 18 here"),
        ("bucketize(amount, [2, 1])", "23 bounds must increase"),
        ("bucketize(amount, 2)", "19 write a list of numbers here"),
        ("country in []", "9 the list is empty; add a value"),
        ("country in ['a', ok]", "18 this is true or false; expected text"),
        ("country in country", "12 expected a list after `in`, for example [\"web\", \"app\"]"),
        (
            "hour_of_day(born, 'Mars')",
            "19 `Mars` is not a time zone; write a name from the IANA database, for example Europe/Berlin",
        ),
        ("hour_of_day(born, 'Europe/Pariss')", "19 `Europe/Pariss` is not a time zone; did you mean `Europe/Paris`?"),
        ("country.matches('(')", "17 `(` is not a valid regular expression: error: unclosed group"),
        ("country.matches('(?u:ü)')", "17 `(?u:ü)` is not a valid regular expression: the flag `u`"),
        ("ok ? amount : country", "15 this is text; expected a number"),
        ("[1, 2] > 1", "1 this list has several values"),
        ("sum(['a'])", "5 each item is text, but numbers are expected"),
        ("[1][0.5]", "5 this is decimal(1); an index is a whole number"),
        ("dot([1], [1, 2])", "10 this vector has 2 numbers, and the first has 1"),
        ("replace_matches(country, '(a)', '$1x')", "33 the pattern has no group `1x`"),
        ("null", "1 the type of null is unknown here"),
        (
            "amuont > 3 && countr == 'x'",
            "1 there is no input `amuont`; did you mean `amount`?; 15 there is no input `countr`; did you mean `count`?",
        ),
    ] {
        let got = shown(text);
        assert!(got.starts_with(want), "{text}: {got}");
    }
    assert!(read("event_time() == born", &INPUTS, false).is_err());
}

#[test]
fn function_names_are_unique() {
    let names: Vec<&str> = functions::all().flat_map(|entry| [Some(entry.name), entry.alias]).flatten().collect();
    let distinct: std::collections::BTreeSet<&str> = names.iter().copied().collect();
    assert_eq!(names.len(), distinct.len());
}
