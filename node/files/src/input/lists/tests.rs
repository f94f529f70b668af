//! Rewrites cells that pandas, NumPy, DuckDB and PostgreSQL have written.

use featuregrid_protocol::expression::ValueType;

use super::*;

const TEXTS: ListShape = ListShape::Declared(ValueType::Text);
const INTS: ListShape = ListShape::Declared(ValueType::Int);
const FLOATS: ListShape = ListShape::Declared(ValueType::Float);

/// The first cell after the rewriting, or the message of the refusal.
fn first(shape: ListShape, cells: &[&str]) -> String {
    match ListRewriter::new(shape, Some("Asia/Tokyo")).rewrite(cells.iter().map(Some)) {
        Ok(mut rewritten) => rewritten.remove(&0).unwrap_or_else(|| cells[0].to_owned()),
        Err(unclear) => unclear.message,
    }
}

#[test]
fn texts_of_all_tools_are_equal() {
    for cell in [
        r#"['a b', "it's", None, '007']"#,
        "['a b' \"it's\" None\n '007']",
        r"[a b, 'it\'s', NULL, 007]",
        r#"{"a b",it's,NULL,007}"#,
    ] {
        assert_eq!(first(TEXTS, &[cell]), r#"["a b","it's",null,"007"]"#, "{cell}");
    }
    assert_eq!(first(TEXTS, &["[1.50, true]"]), r#"["1.50","true"]"#);
    assert_eq!(first(TEXTS, &["{}"]), "[]");
    assert_eq!(first(TEXTS, &["[a,\u{a0}b]"]), r#"["a","b"]"#);
}

#[test]
fn numbers_of_all_tools_are_equal() {
    for cell in ["[1, None]", "[ 1. nan]", "[1, NULL]", "{1,NULL}", "[np.int64(1), <NA>]", "[Decimal('1') None]"] {
        assert_eq!(first(INTS, &[cell]), "[1,null]", "{cell}");
    }
    assert_eq!(first(FLOATS, &["[1.e-09 2.]"]), "[1e-09,2]");
    assert_eq!(first(FLOATS, &["[+.5, -007, 0., 0.0, inf,]"]), r#"[0.5,-7,0,0.0,"inf"]"#);
}

#[test]
fn json_and_unknown_notations_stay() {
    for cell in [r#"["a", null]"#, "[null]", "a, b", "[a, b", "{'a', 'b'}", "[datetime.date(2026, 3, 5)]", "[é"] {
        assert_eq!(first(TEXTS, &[cell]), cell);
    }
    for cell in ["[1, 2]", "[1,5 2,5]", &"[".repeat(100_000)] {
        assert_eq!(first(FLOATS, &[cell]), cell);
    }
}

#[test]
fn another_cell_decides_between_two_readings() {
    assert_eq!(first(TEXTS, &["[None]", "['a']"]), "[null]");
    assert_eq!(first(TEXTS, &["[None]", "[a]"]), r#"["None"]"#);
    assert!(first(TEXTS, &["[None]"]).contains(r#"is [null] from pandas or NumPy, and ["None"] from DuckDB"#));
}

#[test]
fn lost_information_is_refused_with_its_cause() {
    assert!(first(FLOATS, &["[0. 1. 2. ... 7. 8. 9.]"]).contains("`...`"));
    assert!(first(TEXTS, &["['a' 'b' ... 'z']"]).contains("`...`"));
    assert!(first(INTS, &["[1.23456789e+09 nan]"]).contains("rounded"));
    assert!(first(TEXTS, &["{'a'}"]).contains("Python set"));
}

#[test]
fn zone_applies_to_times_unless_numpy_may_have_written_utc() {
    let times = || ListShape::Declared(ValueType::Timestamp);
    assert_eq!(first(times(), &["['2026-03-05 10:00:00', NULL]"]), r#"["2026-03-05T01:00:00Z",null]"#);
    assert!(first(times(), &["['2026-03-05T10:00:00.000000' 'NaT']"]).contains("may be local"));
}

#[test]
fn fields_of_records_get_their_types() {
    let shape = || ListShape::Members(vec![("item".to_owned(), ItemKind::Typed(ValueType::Text))]);
    for cell in ["[{'item': '12', 'price': 2}]", "[{'item': 12, 'price': 2}]"] {
        assert_eq!(first(shape(), &[cell]), r#"[{"item":"12","price":2}]"#);
    }
    assert!(first(shape(), &[r#"{"(12,2)"}"#]).contains("lack the names"));
}

fn warning(shape: ListShape, cells: &[&str]) -> String {
    let mut rewriter = ListRewriter::new(shape, None);
    rewriter.rewrite(cells.iter().map(Some)).unwrap();
    rewriter.warning("list").unwrap_or_default()
}

#[test]
fn floats_of_numpy_get_a_warning() {
    for cell in ["[0.5 2. ]", "[0.1234567 0.7654321]", "[1.e+08]", "[2.]", "[0.33333333]"] {
        assert!(warning(FLOATS, &[cell]).contains("NumPy rounds"), "{cell}");
    }
    for cell in ["[1.7e+09 1.7e+09]", "[1.2345678e+09]"] {
        assert!(warning(INTS, &[cell]).contains("NumPy rounds"), "{cell}");
    }
    for cell in ["[0.5]", "[1 2]", "[np.float64(0.33333333)]", "[0.33333333, None]", "{0.33333333,2}"] {
        assert_eq!(warning(FLOATS, &[cell]), "", "{cell}");
    }
    assert_eq!(warning(INTS, &["[ 1. nan]"]), "");
}

#[test]
fn unquoted_texts_get_a_warning() {
    for cells in
        [["[Paris, Texas]", "[]"], ["[1, 2]", "[]"], ["['Til, Death']", "[a, b]"], ["[ a]", "[]"], ["[NULL]", "[]"]]
    {
        assert!(warning(TEXTS, &cells).contains("DuckDB before 1.3"), "{cells:?}");
    }
    let records = ListShape::Members(vec![("item".to_owned(), ItemKind::Typed(ValueType::Text))]);
    assert!(warning(records, &["[{'item': a}]"]).contains("DuckDB before 1.3"));
    assert_eq!(warning(TEXTS, &["{a,b}", "['a', 'b']", "['Paris, Texas']"]), "");
    assert_eq!(warning(INTS, &["[1, NULL]"]), "");
}
