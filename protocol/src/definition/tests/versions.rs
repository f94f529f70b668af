//! `version: 2`, and the keys that it stands for.

use super::*;
use crate::plan::{MissingPolicy, PushReturns, ReadingVersion};

/// A file with a text field `note`, and these features.
fn file(version: u8, features: &str) -> String {
    format!("version: {version}\n") + &with_features(features).replace("free: free", "note: { path: note, type: text }")
}

fn limit_of(version: u8, feature: &str) -> usize {
    plan(&file(version, &format!("f: {feature}"))).views[0].measures[1].text_bytes_max()
}

#[test]
fn version_two_equals_its_keys() {
    let features = r#"f: { last: note, where: 'matches(note, "^.$")', window: 1h }"#;
    let explicit = file(1, features)
        .replace("    format: json\n", "    format: json\n    reading: 2\n    push_returns: all\n")
        .replace(
            "    source: s\n",
            "    source: s\n    missing: empty\n    max_text_bytes: auto\n    patterns: characters\n",
        );
    assert_eq!(plan(&file(2, features)), plan(&explicit));
    assert_eq!(plan(&file(1, features)), plan(&file(1, features).replace("version: 1\n", "")));
}

#[test]
fn topic_and_format_have_defaults_only_in_version_two() {
    let full = |version| file(version, "f: { count: true, window: 1h }").replace("topic: t", "topic: s");
    let short = |version| full(version).replace("    kafka: { topic: s }\n    format: json\n", "");
    assert_eq!(plan(&short(2)), plan(&full(2)));
    assert_eq!(mistakes(&short(1), None).len(), 2);
}

#[test]
fn explicit_keys_win() {
    let text = file(2, "f: { count: true, window: 1h }")
        .replace("    format: json\n", "    format: json\n    reading: 1\n")
        .replace("    source: s\n", "    source: s\n    missing: not_found\n");
    let plan = plan(&text);
    assert_eq!((plan.sources[0].reading, plan.views[0].missing), (ReadingVersion::One, MissingPolicy::NotFound));
    assert_eq!(plan.sources[0].push.returns, PushReturns::All);
}

#[test]
fn unknown_version_is_refused() {
    let found = mistakes(&file(3, "f: { count: true, window: 1h }"), None);
    assert_eq!(found, ["1:10 `version`: `3` is not valid; write `version: 2`"]);
}

#[test]
fn limit_of_texts_falls_with_their_number() {
    for (feature, limit) in [
        ("{ last: note, window: 1h }", 2048),
        ("{ max_by: note, by: amount, window: 1h }", 2048),
        ("{ last: note, window: last 5 }", 512),
        ("{ last_n: note, n: 64, window: 1h }", 512),
        ("{ histogram: note, window: 1h }", 512),
        ("{ last_n: note, n: 65, window: 1h }", 128),
        ("{ histogram: note, exact_up_to: 65, window: 1h }", 128),
        ("{ last: note, max_text_bytes: 300, window: 1h }", 300),
    ] {
        assert_eq!(limit_of(2, feature), limit, "{feature}");
    }
    assert_eq!(limit_of(1, "{ last: note, window: 1h }"), 128);
}

#[test]
fn limit_is_refused_where_it_has_no_effect() {
    for (feature, advice) in [
        ("{ sum: amount, max_text_bytes: 300, window: 1h }", "does not store text"),
        ("{ last_n: [note, amount], n: 2, max_text_bytes: 300, window: 1h }", "truncate(TEXT, 128)"),
        ("{ last: note, max_text_bytes: 2049, window: 1h }", "from 128 to 2048"),
    ] {
        let found = mistakes(&file(2, &format!("f: {feature}")), None);
        assert!(found.len() == 1 && found[0].contains(advice), "{found:?}");
    }
}

#[test]
fn column_id_changes_only_if_the_values_may() {
    let id = |setting: &str, feature: &str| {
        let text =
            file(1, &format!("f: {feature}")).replace("    source: s\n", &format!("    source: s\n    {setting}\n"));
        plan(&text).views[0].measures[1].id
    };
    for (setting, feature, is_same) in [
        ("max_text_bytes: 128", "{ last: note, window: 1h }", true),
        ("max_text_bytes: auto", "{ last: note, window: 1h }", false),
        ("max_text_bytes: auto", "{ distinct_count: note, window: 1h }", true),
        ("patterns: characters", r#"{ count: true, where: 'matches(note, "^[a-z]+")', window: 1h }"#, true),
        ("patterns: characters", r#"{ count: true, where: 'matches(note, "^[^a-z]")', window: 1h }"#, false),
    ] {
        assert_eq!(id(setting, feature) == id("", feature), is_same, "{setting} {feature}");
    }
}

#[test]
fn flags_need_the_name_of_a_feature() {
    let with = |formula: &str| {
        file(2, "f: { last_n: note, n: 2, window: 1h }")
            + &format!("    request: {{ r: int }}\n    derived: {{ d: '{formula}' }}\n")
    };
    plan(&with("flags(f) + 1"));
    for formula in ["flags(request.r)", "flags(size(f))"] {
        assert!(mistakes(&with(formula), None)[0].contains("the name of one feature"), "{formula}");
    }
    assert!(mistakes(&file(2, "f: { sum: flags(amount), window: 1h }"), None)[0].contains("only features have flags"));
}
