//! Tests of the conversion and validation of request values.

use super::*;
use crate::definition::compile;
use crate::ids::ControlIndex;

const DEFINITIONS: &str = "
project: p
entities: { user: { join_keys: [user_id] } }
sources:
  s:
    kafka: { topic: t }
    format: json
    fields: { user_id: user_id }
    event_timestamp: ts
feature_views:
  one:
    entity: user
    source: s
    features: { n: { count: true, windows: [1h] } }
    request: { amount: decimal(2), country: text, at: timestamp, vip: bool, items: int }
  two:
    entity: user
    source: s
    features: { n: { count: true, windows: [1h] } }
    request: { amount: int, device: text }
";

fn plan() -> Plan {
    compile(DEFINITIONS, "p", None, ControlIndex(0)).unwrap()
}

fn texts<'r>(name: &'r str, values: &[&'r str]) -> RawRequestColumn<'r> {
    RawRequestColumn { name, values: values.iter().map(|text| RawRequestValue::Text((*text).into())).collect() }
}

fn numbers<'r>(name: &'r str, values: &[&'r str]) -> RawRequestColumn<'r> {
    RawRequestColumn { name, values: values.iter().map(|text| RawRequestValue::Number((*text).into())).collect() }
}

#[test]
fn each_view_reads_its_own_type() {
    let columns = [numbers("amount", &["12.505", "-0.5"]), texts("device", &["web", ""])];
    let of = values(&plan(), &[0, 1], 2, &columns).unwrap();
    assert_eq!(
        [of[0].row(0).get(0), of[0].row(1).get(0)],
        [&TypedRequestValue::Number(1250), &TypedRequestValue::Number(-50)]
    );
    assert_eq!(
        [of[1].row(0).get(0), of[1].row(1).get(0)],
        [&TypedRequestValue::Number(13), &TypedRequestValue::Number(0)]
    );
    assert_eq!(
        [of[1].row(0).get(1), of[1].row(1).get(1)],
        [&TypedRequestValue::Text("web".into()), &TypedRequestValue::Text("".into())]
    );
    // Not sent, not declared, and an entity out of range.
    assert_eq!([of[0].row(0).get(1), of[0].row(0).get(9), of[0].row(2).get(0)], [&TypedRequestValue::Null; 3]);
    assert_eq!(TypedRequestRow::default().get(0), &TypedRequestValue::Null);
    let twice = of[0].repeated(2);
    assert_eq!(
        [twice.row(0).get(0), twice.row(1).get(0), twice.row(1).get(1)],
        [&TypedRequestValue::Number(1250), &TypedRequestValue::Number(1250), &TypedRequestValue::Null]
    );
}

#[test]
fn values_convert_like_fields_and_text_converts_to_any_type() {
    let read = |kind, written: RawRequestValue<'_>| TypedRequestValue::read(&written, kind);
    let text = |text: &'static str| RawRequestValue::Text(text.into());
    let number = |text: &'static str| RawRequestValue::Number(text.into());
    let cents = FieldKind::Number(NumericDomain::Decimal(2));
    let noon = Timestamp(1_767_268_800_000_000);
    for (kind, written, want) in [
        (cents, number("1e2"), Some(TypedRequestValue::Number(10_000))),
        (cents, text("1.50"), Some(TypedRequestValue::Number(150))),
        (cents, text(""), None),
        (cents, number("NaN"), None),
        (cents, number("1e400"), None),
        (cents, RawRequestValue::Bool(true), None),
        (cents, RawRequestValue::Timestamp(noon), None),
        (FieldKind::Text, text("7"), Some(TypedRequestValue::Text("7".into()))),
        (FieldKind::Text, number("7"), None),
        (FieldKind::Bool, RawRequestValue::Bool(false), Some(TypedRequestValue::Bool(false))),
        (FieldKind::Bool, text("true"), Some(TypedRequestValue::Bool(true))),
        (FieldKind::Bool, text("yes"), None),
        (FieldKind::Bool, number("1"), None),
        (FieldKind::Timestamp, text("2026-01-01T12:00:00Z"), Some(TypedRequestValue::Timestamp(noon))),
        (FieldKind::Timestamp, number("1767268800000"), Some(TypedRequestValue::Timestamp(noon))),
        (FieldKind::Timestamp, RawRequestValue::Timestamp(noon), Some(TypedRequestValue::Timestamp(noon))),
        (FieldKind::Timestamp, number("1.5"), None),
        (FieldKind::Timestamp, text("noon"), None),
        (FieldKind::Timestamp, text("1767268800000"), Some(TypedRequestValue::Timestamp(noon))),
        (FieldKind::Timestamp, number("1767268800000.0"), Some(TypedRequestValue::Timestamp(noon))),
        (FieldKind::Timestamp, text("-1"), Some(TypedRequestValue::Timestamp(Timestamp(-1000)))),
        (FieldKind::Timestamp, text("1767268800"), None),
        (FieldKind::Timestamp, number("1767268800"), None),
        (FieldKind::Timestamp, number("20260101"), None),
    ] {
        assert_eq!(read(kind, written.clone()), want, "{written} as {kind:?}");
    }
    for kind in [cents, FieldKind::Text, FieldKind::Bool, FieldKind::Timestamp] {
        assert_eq!(read(kind, RawRequestValue::Null), Some(TypedRequestValue::Null));
        assert_eq!(read(kind, RawRequestValue::Composite("[1]".into())), None);
    }
}

#[test]
fn error_names_value_row_and_expected_type() {
    let plan = plan();
    let refused =
        |entities, columns: &[RawRequestColumn<'_>]| values(&plan, &[0], entities, columns).unwrap_err().to_string();
    let long = "x".repeat(REQUEST_TEXT_BYTES_MAX + 1);
    let many = vec!["x"; REQUEST_VALUES_MAX + 1];
    let large = "x".repeat(REQUEST_TEXT_BYTES_MAX);
    for (got, want) in [
        (
            refused(2, &[texts("amount", &["1", "much"])]),
            "request value `amount` of row 1 is \"much\", but feature view `one` declares decimal(2)",
        ),
        (
            refused(1, &[numbers("country", &["49"])]),
            "request value `country` of row 0 is 49, but feature view `one` declares text",
        ),
        (
            refused(1, &[numbers("at", &["0.5"])]),
            "request value `at` of row 0 is 0.5, but feature view `one` declares a timestamp",
        ),
        (
            refused(1, &[texts("amout", &["1"])]),
            "the requested views have no request value `amout`; available: amount, at, country, items, vip",
        ),
        (refused(1, &[texts("device", &["1"])]), "the requested views have no request value `device`; available: "),
        (
            refused(1, &[texts("country", &["a"]), texts("country", &["a"])]),
            "request value `country` is sent twice; send it once",
        ),
        (
            refused(2, &[texts("country", &["a"])]),
            "request value `country` has 1 values for 2 entities; send one for each entity, or null",
        ),
        (
            refused(1, &[texts("country", &[&long])]),
            "request value `country` of row 0 is longer than the limit of 4096 bytes",
        ),
        (
            refused(many.len(), &[texts("country", &many)]),
            "1 request values for 262145 entities are too many; the limit is 262144 in total: split the read",
        ),
        (
            refused(1025, &[texts("country", &vec![large.as_str(); 1025])]),
            "the text in the request values totals 4198400 bytes; the limit is",
        ),
    ] {
        assert!(got.starts_with(want), "{got}\n{want}");
    }
    let none = values(&plan, &[], 1, &[texts("amount", &["1"])]).unwrap_err().to_string();
    assert!(none.ends_with("; they have none"), "{none}");
}

#[test]
fn every_json_kind_is_converted() {
    let read = |text: &str| RawRequestValue::of_json(serde_json::from_str::<&RawValue>(text).unwrap()).to_string();
    let texts = ["null", "true", "false", "-12.50", "1e400", "\"a\\u00e9\"", "[1]", "{}", "\"\\ud800\""];
    let composite = "a list or an object";
    let want = ["null", "true", "false", "-12.50", "1e400", "\"aé\"", composite, composite, composite];
    assert_eq!(texts.map(read), want);
}

#[test]
fn implied_values_fill_only_the_columns_that_were_not_sent() {
    let plan = plan();
    let sent = [RawRequestColumn { name: "country", values: vec![RawRequestValue::Null] }];
    let mut columns = values(&plan, &[0], 1, &sent).unwrap().remove(0);
    let implied = |declared: &RequestValue| (declared.name != "vip").then(|| vec![RawRequestValue::Text("7".into())]);

    // 7 is no timestamp.
    assert_eq!(fill(plan.reads().readable(0), &mut columns, implied), ["at", "vip"]);
    let filled = [0, 1, 2, 4].map(|index| columns.row(0).get(index).clone());
    let [amount, items] = [700, 7].map(TypedRequestValue::Number);
    assert_eq!(filled, [amount, TypedRequestValue::Null, TypedRequestValue::Null, items]);
}

#[test]
fn joined_result_needs_the_request_values_of_its_inputs_and_keys() {
    let more = "    derived: { twice: request.amount * 2 }
joined_views:
  both:
    request: { other: text, tip: int }
    joins: { own: one, theirs: { view: two, key: { user_id: request.other } } }
    derived: { plain: own.n_1h, tipped: plain + request.tip, keyed: theirs.twice }
";
    let plan = compile(&format!("{DEFINITIONS}{more}"), "p", None, ControlIndex(0)).unwrap();
    let needed = |entry| {
        let results = plan.reads().results_of_entry(entry).unwrap().into_iter();
        let names = results.flat_map(|result| needed_values(&plan, result)).map(|value| value.name.as_str());
        Vec::from_iter(names.collect::<BTreeSet<_>>())
    };
    assert!(needed("one").is_empty() && needed("both:plain").is_empty());
    assert_eq!((needed("both:tipped"), needed("both:keyed")), (vec!["tip"], vec!["amount", "other"]));
}
