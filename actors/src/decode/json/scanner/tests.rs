//! Compares the scanner with the general decoder, on valid texts and on damaged ones.

use featuregrid_protocol::plan::{PathStep, ReadingVersion};
use proptest::prelude::*;

use super::*;
use crate::decode::json::JsonDecoder;

fn decoder(reading: ReadingVersion) -> JsonDecoder {
    let step = |step: &str| step.parse().map_or_else(|_| PathStep::Name(step.into()), PathStep::Index);
    let paths = ["a", "a.b", "b.a", "b.c.a", "b.0", "b.-1.a", "c", "c"]
        .map(|path| path.split('.').map(step).collect::<Vec<_>>());
    JsonDecoder::new(paths.iter().map(|path| Some(path.as_slice())), reading)
}

/// Whether the scanner accepts the text. If so, the general decoder must find the same.
fn is_accepted(text: &str, reading: ReadingVersion) -> bool {
    let JsonDecoder { root, slots, mode } = decoder(reading);
    let mut scanned = vec![DecodedField::Missing; slots];
    let mut expected = scanned.clone();
    let is_accepted = JsonScanner::read(&root, text, &mut scanned, mode);
    if is_accepted {
        assert!(root.read_slowly(text, &mut expected, mode), "{text}");
        // As text, because NaN differs from itself.
        assert_eq!(format!("{scanned:?}"), format!("{expected:?}"), "{text}");
    }
    is_accepted
}

/// Valid objects with repeated names, white space, escapes, long strings and JSON inside strings.
fn objects() -> impl Strategy<Value = String> {
    let space = || "[ \t\r\n]{0,2}";
    let object = move |value: BoxedStrategy<String>| {
        let member = (space(), "[abcz]", space(), space(), value, space());
        let member = member.prop_map(|(a, name, b, c, value, d)| format!("{a}\"{name}\"{b}:{c}{value}{d}"));
        prop::collection::vec(member, 0..5).prop_map(|members| format!("{{{}}}", members.join(",")))
    };
    let scalar = prop_oneof![
        "true|false|null",
        r"-?(0|[1-9][0-9]{0,20})(\.[0-9]{1,3})?([eE][+-]?[0-9]{1,3})?",
        r#""([a-c é{\[\x7f]{0,20}|\\["\\/bfnrt]|\\u00[4e][e1]|\\ud83d\\uDE00){0,3}""#,
    ];
    let value = scalar.prop_recursive(4, 32, 4, move |inner| {
        prop_oneof![
            3 => object(inner.clone()),
            1 => prop::collection::vec(inner.clone(), 0..3).prop_map(|items| format!("[{}]", items.join(" ,"))),
            1 => inner.prop_map(|json| serde_json::Value::from(json).to_string()),
        ]
    });
    (space(), object(value.boxed()), space()).prop_map(|(before, object, after)| before + &object + &after)
}

fn readings() -> impl Strategy<Value = ReadingVersion> {
    prop::sample::select(vec![ReadingVersion::One, ReadingVersion::Two])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(featuregrid_fixtures::cases(2000)))]

    #[test]
    fn valid_objects_are_accepted_with_the_same_fields(text in objects(), reading in readings()) {
        prop_assert!(is_accepted(&text, reading));
    }

    #[test]
    fn damaged_objects_are_refused_or_read_alike(
        text in objects(),
        reading in readings(),
        edits in prop::collection::vec((any::<prop::sample::Index>(), 0..3_usize, r#"[{}\[\]",:\\u0-9de.+\- \x00\x0c\x1f]?|NaN"#), 20),
    ) {
        for (at, removed, inserted) in edits {
            let mut characters: Vec<char> = text.chars().collect();
            let at = at.index(characters.len());
            characters.splice(at..(at + removed).min(characters.len()), inserted.chars());
            is_accepted(&String::from_iter(characters), reading);
        }
    }
}

#[test]
fn escaped_names_and_deep_nesting_are_left_to_the_general_decoder() {
    let deep = format!(r#"{{"a":1,"z":{}{}}}"#, "[".repeat(DEPTH_MAX.into()), "]".repeat(DEPTH_MAX.into()));
    for text in [r#"{"a":2,"\u0061":1}"#, &deep] {
        assert!(!is_accepted(text, ReadingVersion::One));
        let mut fields = Vec::new();
        assert!(decoder(ReadingVersion::One).decode(text.as_bytes(), &mut fields));
        assert_eq!(fields[0], DecodedField::Number("1".into()));
    }
}
