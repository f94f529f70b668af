//! Tests of the definitions of `explode` and `decimal(38, s)`.

use crate::definition::{compile, compile_at_level};
use crate::expression::ValueType;
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;
use crate::plan::{FieldKind, Plan};

const TEXT: &str = "project: p
entities: { e: { join_keys: [k] } }
sources:
  s:
    kafka: { topic: t }
    format: json
    explode: rows
    fields: { k: k, amount: { type: decimal(38, 0), path: rows.amount } }
    event_timestamp: at
feature_views:
  v:
    entity: e
    source: s
    features:
      total: { sum: amount, window: 1h }
      large: { count: true, where: amount > 9, window: 1h }
    derived: { double: total + total, more: large + 1 }
";

fn changed(from: &str, to: &str, previous: Option<&Plan>) -> Result<Plan, String> {
    let index = ControlIndex(previous.is_some().into());
    compile(&TEXT.replace(from, to), "rows.yaml", previous, index).map_err(|errors| errors.to_string())
}

#[test]
fn wide_type_needs_no_quotes_and_has_its_own_columns() {
    let wide = changed("", "", None).unwrap();
    assert_eq!(wide.sources[0].fields[1].kind, Some(FieldKind::WideDecimal(0)));
    assert_eq!(changed("decimal(38, 0)", "'decimal(38,0)'", None).unwrap(), wide);
    let narrow = changed("decimal(38, 0)", "decimal(0)", None).unwrap();
    let is_shared = |measure: usize| wide.views[0].measures[measure].id == narrow.views[0].measures[measure].id;
    assert_eq!([0, 1, 2].map(is_shared), [true, false, false]);
    assert_eq!([0, 1].map(|at| wide.views[0].derived[at].formula.of), [ValueType::Decimal(0), ValueType::Int]);
}

#[test]
fn mistakes_name_what_to_write() {
    let running = changed("", "", None).unwrap();
    for (from, to, message) in [
        ("38, 0", "12, 2", "write decimal(2), which has 18 digits, or decimal(38, 2)"),
        ("38, 0", "38, 19", "write 0 to 18 digits after the point"),
        ("sum: amount", "median: amount + 1", "`median` does not take decimal(38, 0)"),
        ("sum: amount", "max_by: size(k), by: amount", "`max_by` does not take decimal(38, 0)"),
        ("    derived", "    request: { price: decimal(38, 2) }\n    derived", "a request value has at most 18 digits"),
        ("explode: rows", "explode: []", "needs `reading: 2`"),
        ("explode: rows", "explode: items", "`explode` is `rows` in the running cluster and cannot change"),
        ("explode: rows", "", "`explode` is `rows` in the running cluster and cannot change"),
    ] {
        let errors = changed(from, to, Some(&running)).unwrap_err();
        assert!(errors.contains(message), "{errors}");
    }
}

#[test]
fn both_need_format_level_two() {
    for text in [TEXT.replace("38, ", ""), TEXT.replace("explode: rows", "")] {
        let errors = compile_at_level(&text, "rows.yaml", None, ControlIndex(0), FormatLevel::ONE).unwrap_err();
        assert!(errors.to_string().contains("featuregrid upgrade"), "{errors}");
    }
}
