//! Tests of the location and message of each kind of error.

mod windows;

use super::*;

const WRONG: &str = "project: wrong
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: jsonn
    fields: { user_id: user_id, amount: { path: amount, type: decimal(99) } }
    event_timestamp: ts
feature_views:
  spend:
    entity: usr
    source: payments
    features:
      total: { sum: amount, windows: [5q] }
      big: { count: true, where: amount >> 3, windows: [1h] }
";

#[test]
fn all_errors_are_reported_in_one_run() {
    let places: Vec<String> =
        mistakes(WRONG, None).iter().map(|one| one.split(' ').next().unwrap().to_owned()).collect();
    assert_eq!(places, ["7:13", "8:63", "12:13", "15:39", "16:41"]);
}

#[test]
fn error_shows_its_source_line() {
    let shown = compile(WRONG, "dir/wrong.yaml", None, ControlIndex(0)).unwrap_err().to_string();
    let want = "dir/wrong.yaml:7:13: `format`: `jsonn` is not valid; did you mean `json`?\n  7 |     format: jsonn\n    |             ^\ndir/wrong.yaml:8:63: field `amount`, `type`: `decimal(99)` is not valid; write 0 to 18 digits after the point, for example decimal(2)\n  8 |     fields: { user_id: user_id, amount: { path: amount, type: decimal(99) } }\n    |                                                               ^\n";
    assert!(shown.starts_with(want), "{shown}");
    assert!(
        shown.contains(
            "dir/wrong.yaml:16:41: `where`: unexpected `>>`; use one of == != < <= > >= && || ! + - * / % ? :\n  16 |"
        ),
        "{shown}"
    );
}

/// Asserts that a view with these features has exactly one error, which starts with `want`.
fn assert_feature_error(features: &str, want: &str) {
    assert_single_error(&with_features(features), want);
}

fn assert_single_error(text: &str, want: &str) {
    let got = mistakes(text, None);
    assert!(
        got.len() == 1 && got[0].starts_with(want),
        "{}\nwanted: {want}\ngot: {got:#?}",
        &text[..text.len().min(2000)]
    );
}

#[test]
fn invalid_features_are_reported() {
    for (features, want) in [
        (
            "a: { summ: amount, sum: amount, windows: [5m] }",
            "15:12 feature `a`: unknown key `summ`; did you mean `sum`?",
        ),
        ("a: { windows: [5m] }", "15:7 feature `a` has no operator"),
        (
            "a: { sum: amount, count: true, windows: [5m] }",
            "15:17 feature `a`: a feature has one operator, not `count` and `sum`; define two features",
        ),
        ("a: { count: amount, windows: [5m] }", "15:19 feature `a`: `count` does not take `amount`"),
        (
            "a: { rate: true, windows: [5m, lifetime] }",
            "15:38 feature `a`: `rate` needs a window with a fixed length; lifetime, session, last events and calendar windows have none",
        ),
        (
            "a: { stddev: amount, variance: amount, windows: [5m] }",
            "15:20 feature `a`: a feature has one operator, not `variance` and `stddev`; define two features",
        ),
        ("a: { count: true }", "15:7 feature `a`: `windows` is missing; add, for example, `windows: [5m, 1h]`"),
        (
            "a: { count: true, windows: [5m], window: 1h }",
            "15:48 feature `a`: `windows` and `window` cannot be combined; remove one",
        ),
        (
            "a: { count: true, windows: [5m], default: 0.5 }",
            "15:49 `default`: `0.5` has too many digits: values of this feature have no digits after the point",
        ),
        (
            "a: { min: amount, windows: [5m], default: 1.005 }",
            "15:49 `default`: `1.005` has too many digits: values of this feature have 2 digits",
        ),
        (
            "a: { max: amount, windows: [5m], default: none }",
            "15:49 `default`: `none` is not a number; write digits and at most one `.`, for example -12.50",
        ),
        (
            "a: { max: amount, windows: [5m], default: 1e3 }",
            "15:49 `default`: `1e3` is not a number; write digits and at most one `.`, for example -12.50",
        ),
        (
            "a: { max: amount, windows: [5m], default: 99999999999999999.99 }",
            "15:49 `default`: `99999999999999999.99` is out of range for this feature",
        ),
        (
            "a: { mean: amount, windows: [5m], default: 0.0000000000000000001 }",
            "15:50 `default`: `0.0000000000000000001` has too many digits: values of this feature have",
        ),
        ("a: { max: amount, windows: [5m], default: [1] }", "15:49 feature `a`, `default`: expected one value"),
        ("a: { max: amount, windows: [5m], default: }", "15:47 feature `a`, `default` is empty"),
        ("a: { last_n: amount, windows: [5m] }", "15:7 feature `a`: `n` is missing; add, for example, `n: 3`"),
        (
            "a: { last_n: amount, n: 1025, windows: [5m] }",
            "15:31 feature `a`, `n`: `1025` is not a whole number from 1 to 1024",
        ),
        ("a: { max: amount, n: 5, windows: [5m] }", "15:28 feature `a`, `n`: `max` does not take `n`; remove it"),
        ("a: { max_by: amount, windows: [5m] }", "15:7 feature `a`: `by` is missing; add, for example, `by: amount`"),
        ("a: { min_by: amount, by: lower(kind), windows: [5m] }", "15:32 this is text; expected a number"),
        (
            "a: { max: amount, by: amount, windows: [5m] }",
            "15:29 feature `a`, `by`: `max` does not take `by`; remove it",
        ),
        (
            "a: { percentile: amount, p: 100, windows: [5m] }",
            "15:35 feature `a`, `p`: `100` is not a number above 0 and below 100",
        ),
        ("a: { any: amount, windows: [5m] }", "15:17 `amount` is a number and cannot be used as true or false"),
        (
            "a: { last: free, windows: [5m] }",
            "15:18 the type of `free` is unknown here; declare the field with a `type`",
        ),
        (
            "a: { mode: timestamp(user_id), windows: [5m] }",
            "15:18 this is a timestamp; convert it to a number, for example to seconds: ... - timestamp(\"1970-01-01T00:00:00Z\")",
        ),
        (
            "a: { top_k: lower(kind), k: 3, windows: [5m], default: x }",
            "15:62 `default`: this feature is never null; remove `default`",
        ),
        ("a: { any: 'amount > 1', windows: [5m], default: 1 }", "15:55 `default`: `1` is not `true` or `false`"),
        ("a: { decayed_count: true }", "15:7 feature `a`: `half_life` is missing; add, for example, `half_life: 1h`"),
        (
            "a: { decayed_count: true, half_life: 0s }",
            "15:44 feature `a`, `half_life`: a half-life must be longer than 0",
        ),
        (
            "a: { decayed_count: true, half_life: 7s }",
            "15:44 the half-life 7s must divide 5s or be a multiple of it; write, for example, 1s, 5s or 1m",
        ),
        (
            "a: { decayed_count: true, half_life: 1h, hop: 5s }",
            "15:53 feature `a`, `hop`: decayed operators have a half-life instead; write, for example, `half_life: 1h`",
        ),
        (
            "a: { sum: amount, windows: [1h], half_life: 1h }",
            "15:51 feature `a`, `half_life`: `sum` has a window and no half-life; remove `half_life`",
        ),
        (
            "a: { anomaly_count: amount, windows: [5m], sigmas: 3 }",
            "15:7 feature `a`: `baseline` is missing; add, for example, `baseline: 24h`",
        ),
        (
            "a: { anomaly_rate: amount, windows: [5m], baseline: 24h }",
            "15:7 feature `a`: `sigmas` is missing; add, for example, `sigmas: 2.5`",
        ),
        (
            "a: { anomaly_count: amount, windows: [5m], sigmas: 0, baseline: 24h }",
            "15:58 feature `a`, `sigmas`: `0` is not a number above 0 and not above 1000 with at most four digits after the point",
        ),
        (
            "a: { anomaly_count: amount, windows: [5m], sigmas: 3, baseline: series 1h count 3 }",
            "15:71 feature `a`, `baseline`: a series consists of several windows; write one, for example 24h",
        ),
        (
            "a: { anomaly_count: amount, windows: [5m], sigmas: 3, baseline: 24h, hop: exact }",
            "15:71 feature `a`, `baseline`: features with a baseline cannot have exact windows; remove `hop: exact`",
        ),
        (
            "a: { anomaly_count: amount, windows: [5m], sigmas: 3, baseline: decay 0s }",
            "15:71 feature `a`, `baseline`: a half-life must be longer than 0; write, for example, decay 1h",
        ),
        (
            "a: { anomaly_count: amount, windows: [5m], sigmas: 3, baseline: lifetime, offset: 1h }",
            "15:71 feature `a`, `baseline`: the feature has an offset, and its baseline is a lifetime window, which cannot have an offset; define another feature for it, without `offset`",
        ),
        (
            "a: { sum: amount, windows: [5m], baseline: 24h }",
            "15:50 feature `a`, `baseline`: `sum` does not take `baseline`; remove it",
        ),
        (
            "a: { sum: amount, windows: [5m], sigmas: 3 }",
            "15:48 feature `a`, `sigmas`: `sum` does not take `sigmas`; remove it",
        ),
        (
            "a: { z_score: amount, windows: [5m] }",
            "15:12 feature `a`: `z_score` is not an operator; write, under `derived`, `z: (request.amount - mean_1h) / stddev_1h`",
        ),
        (
            "a: { count: true, windows: [5m], exclude_current: yes }",
            "15:57 feature `a`, `exclude_current`: `yes` is not true or false",
        ),
        (
            "a: { count: true, windows: [5m], offset: 0s }",
            "15:48 feature `a`, `offset`: an offset must be longer than 0",
        ),
        ("a: { count: true, windows: [5m], offset: 1w }", "15:48 feature `a`, `offset`: `1w` is not a duration"),
        (
            "a: { count: true, windows: [5m], offset: 1h, exclude_current: true }",
            "15:48 feature `a`, `offset`: a window in the past does not contain the current event; remove `exclude_current`",
        ),
        (
            "a: { count: true, windows: [5m, lifetime], offset: 1h }",
            "15:58 feature `a`, `offset`: `a_lifetime` is a lifetime window, which cannot have an offset; define another feature for it, without `offset`",
        ),
        ("a: { count: true, windows: [5m], offset: 1d }", "11:3 an entity of this view could have 17403 tiles"),
        ("a: { sum: amuont, windows: [5m] }", "15:17 the source has no field `amuont`; did you mean `amount`?"),
        ("a: { sum: ok, windows: [5m] }", "15:17 `ok` is true or false and cannot be used as a number"),
        (
            "a: { sum: free, windows: [5m] }\nb: { count: true, where: free == \"x\", windows: [5m] }",
            "16:32 `free` is used as text here and as a number in line 15; declare the field with a `type`",
        ),
        (
            "a: { count: true, where: kin == \"x\", windows: [5m] }",
            "15:32 the source has no field `kin`; did you mean `kind`?",
        ),
        ("a: { count: true, where: ok > true, windows: [5m] }", "15:35 true and false have no order"),
        (
            "a: { count: true, where: amount > 99999999999999999999, windows: [5m] }",
            "15:41 `where`: the number `99999999999999999999` is out of range",
        ),
        ("a: { count: true, where: amount, windows: [5m] }", "15:32 `amount` is a number and cannot be used as true"),
        ("a: { count: true, where: is_null(free), windows: [5m] }", "15:40 the type of `free` is unknown here"),
        (
            "a: { sum: amount / count, windows: [5m] }",
            "15:24 this is a float, but aggregates are exact; round it, for example decimal(..., 4)",
        ),
        (
            "a: { sum: free * free, windows: [5m] }",
            "15:22 this number has 12 digits after the point, which leaves 6 before it; round it, for example decimal(..., 4)",
        ),
        ("a: { sum: kind + \"x\", windows: [5m] }", "15:22 this is text; expected a number"),
        (
            "a: { count: true, where: amount == \"x\", windows: [5m] }",
            "15:32 `amount` is a number and cannot be used as text",
        ),
        ("a: { count: true, where: , windows: [5m] }", "15:30 feature `a`, `where` is empty"),
        (
            "a_b: { count: true, windows: [5m] }\na: { count: true, windows: [1h] }\na_1h: { count: true, window: 1h }",
            "17:36 the result `a_1h` already exists in line 16; rename one of the features",
        ),
        (
            "a: { count: true, windows: [5m] }\na: { count: true, windows: [1h] }",
            "16:7 `a` is defined twice, first in line 15; remove one",
        ),
        ("1a: { count: true, windows: [5m] }", "15:7 `1a` is not a valid name for a feature"),
        ("in: { count: true, windows: [5m] }", "15:7 `in` is reserved in expressions"),
        ("a: 5m", "15:10 feature `a`: expected `key: value` lines"),
        ("a:", "15:7 feature `a` is empty"),
        // Incompatible hops are reported at the explicit one.
        (
            "a: { count: true, windows: [5m], hop: 7s }",
            "15:45 the hop 7s must divide 5s or be a multiple of it; write, for example, 1s, 5s or 1m",
        ),
        (
            "a: { count: true, windows: [5m], hop: 15s }\nb: { count: true, windows: [1h], hop: 40s }",
            "16:45 the hop 40s of window 1h is not a multiple of the hop 15s of a shorter window of this view; use hops that divide each other, for example 5s, 1m, 30m",
        ),
        (
            "a: { count: true, windows: [5m], hop: 25s }\nb: { count: true, windows: [1h] }",
            "15:45 the hop 1m of window 1h is not a multiple of the hop 25s of a shorter window of this view; use hops that divide each other, for example 5s, 1m, 30m",
        ),
        (
            "a: { count: true, windows: [{ rolling: 10m, hop: 25s }]}\nb: { count: true, windows: [1h] }",
            "15:56 the hop 1m of window 1h is not a multiple of the hop",
        ),
        (
            "a: { count: true, windows: [10h], hop: 5s }",
            "11:3 an entity of this view could have 7263 tiles (7263 of 5s; `slack` adds 5m to the smallest ones); the limit is 4096: use larger hops, shorter windows or a smaller `slack`",
        ),
    ] {
        assert_feature_error(features, want);
    }
}

#[test]
fn invalid_sections_are_reported() {
    let base = with_features("a: { count: true, windows: [5m] }");
    for (from, to, want) in [
        ("project: p\n", "", "1:1 the file: `project` is missing; add, for example, `project: payments`"),
        ("project: p", "project: \"p 1\"", "1:10 `p 1` is not a valid name for a project"),
        ("project: p", "project: [p]", "1:10 `project`: expected one value"),
        ("entities:", "entitys: {}\nentities:", "2:1 the file: unknown key `entitys`; did you mean `entities`?"),
        ("entities:", "outputs: {}\nentities:", "2:1 the file: `outputs` is not a key; write `sinks`"),
        ("[user_id]", "[user]", "3:23 the source has no field `user`"),
        (
            "free: free }",
            "free: { expr: lower(kind), type: text } }",
            "8:174 field `free` has `expr`, which determines its type and replaces its path; remove this key",
        ),
        ("free: free }", "free: { expr: lower(kin) } }", "8:167 the source has no field `kin`; did you mean"),
        (
            "free: free }",
            "free: { expr: lower(kind) }, more: { expr: free + kind } }",
            "8:190 `free` is a computed field; write its expression here instead",
        ),
        ("[user_id]", "[ok]", "3:23 `ok` is a boolean and cannot be a join key"),
        ("[user_id]", "[user_id, user_id]", "3:32 entity `user`, `join_keys`: `user_id` is listed twice"),
        (
            "{ join_keys: [user_id] }",
            "{ keys: [user_id], join_keys: [user_id] }",
            "3:11 entity `user`: unknown key `keys`",
        ),
        (
            "kafka: { topic: t }",
            "kafka: { topics: t, topic: t }",
            "6:14 source `s`, `kafka`: unknown key `topics`; did you mean `topic`?",
        ),
        ("    kafka: { topic: t }\n", "", "5:3 source `s`: `kafka` is missing"),
        ("format: json", "format: avr", "7:13 `format`: `avr` is not valid; did you mean `avro`?"),
        ("type: int", "type: integer", "8:110 field `count`, `type`: `integer` is not valid; available: `text`"),
        ("type: int", "type: float", "8:110 field `count`, `type`: float is not supported yet; use"),
        (
            "type: int",
            "type: decimal",
            "8:110 field `count`, `type`: the number of digits after the point is missing; write, for example, decimal(2)",
        ),
        ("path: a.b", "path: a..b", "8:61 field `amount`, `path`: `a..b` is not a path"),
        ("    event_timestamp: ts\n", "", "5:3 source `s`: `event_timestamp` is missing"),
        ("ts\n", "ts\n    allowed_lateness: soon\n", "10:23 source `s`, `allowed_lateness`: `soon` is not a duration"),
        ("ts\n", "ts\n    slack: 4m\n", "10:12 source `s`, `slack`: 4m is less than `max_skew`; write at least 5m"),
        (
            "ts\n",
            "ts\n    late_policy: dropp\n",
            "10:18 source `s`, `late_policy`: `dropp` is not valid; did you mean `drop`?",
        ),
        (
            "ts\n",
            "ts\n    lateness_clock: apend_time\n",
            "10:21 source `s`, `lateness_clock`: `apend_time` is not valid; did you mean `append_time`?",
        ),
        (
            "entity: user",
            "entity: card",
            "12:13 feature view `v`, `entity`: there is no entity `card`; available: `user`",
        ),
        ("source: s", "source: t", "13:13 feature view `v`, `source`: there is no source `t`"),
        (
            "    source: s\n",
            "    source: s\n    order_by: x\n",
            "14:5 feature view `v`: `order_by` is not supported yet; remove it",
        ),
        (
            "    source: s\n",
            "    source: s\n    ttl: 0s\n",
            "14:10 feature view `v`, `ttl`: a time to live must be longer than 0",
        ),
        (
            "    source: s\n",
            "    source: s\n    ttl: long\n",
            "14:10 feature view `v`, `ttl`: `long` is not a duration",
        ),
        (
            "    source: s\n",
            "    source: s\n    ttl: 9m\n",
            "14:10 feature view `v`, `ttl`: 9m is too short: `a_5m` needs events of the last 5m, and `slack` of the source adds 5m; write at least 10m",
        ),
        (
            "    source: s\n    features:\n",
            "    source: s\n    ttl: 1h\n    features:\n      z: { anomaly_count: amount, windows: [5m], sigmas: 3, baseline: 24h }\n",
            "14:10 feature view `v`, `ttl`: 1h is too short: `z_5m` needs events of the last 1d, and `slack` of the source adds 5m",
        ),
        (
            "    source: s\n",
            "    source: s\n    max_age: 0s\n",
            "14:14 feature view `v`, `max_age`: a maximum age must be longer than 0",
        ),
        (
            "    source: s\n",
            "    source: s\n    max_age: old\n",
            "14:14 feature view `v`, `max_age`: `old` is not a duration",
        ),
        (
            "    source: s\n",
            "    source: s\n    on_demand: { a: b / c }\n",
            "14:5 feature view `v`: unknown key `on_demand`",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: a_5n / 2 }\n",
            "14:19 this view has no result `a_5n`; did you mean `a_5m`?",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: a_5m / 2 % 2 }\n",
            "14:28 `%` needs whole numbers; write int(...)",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: 1 + 2 }\n",
            "14:16 derived `x`: the expression must use a result or a request value",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: x + a_5m }\n",
            "14:16 derived `x` depends on itself: `x` -> `x`; remove the cycle",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: y + a_5m, y: 2 * z, z: a_5m / y }\n",
            "14:29 derived `y` depends on itself: `y` -> `z` -> `y`; remove the cycle",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { a_5m: 2 * a_5m }\n",
            "14:16 the result `a_5m` already exists in line 16; rename one of the features",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: a_5m / 0.0000000000000000001 }\n",
            "14:26 `0.0000000000000000001` has more than 18 digits",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: a_5m / 99999999999999999999 }\n",
            "14:26 derived `x`: the number `99999999999999999999` is out of range",
        ),
        ("    source: s\n", "    source: s\n    derived: { x: [a_5m] }\n", "14:19 derived `x`: expected one value"),
        ("    source: s\n", "    source: s\n    derived: {}\n", "14:14 feature view `v`, `derived` is empty"),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: { default: 1 } }\n",
            "14:16 derived `x`: `expr` is missing; add, for example",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: { expr: a_5m * 2, default: 0.5 } }\n",
            "14:46 `default`: `0.5` has too many digits: values of this feature have no digits after the point",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: { expr: a_5m, defalt: 1 } }\n",
            "14:33 derived `x`: unknown key `defalt`; did you mean `default`?",
        ),
        (
            "    source: s\n",
            "    source: s\n    where: TRUE\n",
            "14:12 the source has no field `TRUE`; for the constant, write `true`",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: a_5m / request.amount }\n",
            "14:26 this view has no request value `amount`; declare it with its type, such as `request: { amount: text }`, int or decimal(2)",
        ),
        (
            "    source: s\n",
            "    source: s\n    request: { amount: int }\n    derived: { x: a_5m / request.amout }\n",
            "15:26 this view has no request value `amout`; did you mean `amount`?",
        ),
        (
            "    source: s\n",
            "    source: s\n    request: { amount: text }\n    derived: { x: a_5m / request.amount }\n",
            "15:26 this is text; expected a number",
        ),
        (
            "    source: s\n",
            "    source: s\n    request: { amount: float }\n    derived: { x: a_5m / request.amount }\n",
            "14:24 request value `amount`: float is not supported yet; use",
        ),
        (
            "    source: s\n",
            "    source: s\n    request: [amount]\n    derived: { x: a_5m / request.amount }\n",
            "14:14 feature view `v`, `request`: expected `key: value` lines",
        ),
        (
            "    source: s\n",
            "    source: s\n    request: { a b: int }\n",
            "14:16 `a b` is not a valid name for a request value",
        ),
        (
            "    source: s\n",
            "    source: s\n    request: { user_id: text }\n",
            "14:16 `user_id` is a join key of the view; choose another name for the request value",
        ),
        (
            "    source: s\n",
            "    source: s\n    request: { x: int }\n    where: request.x > 1\n",
            "15:12 `request.x` is a request value, which events do not have; it can only be used in `derived`",
        ),
        (
            "    source: s\n",
            "    source: s\n    derived: { x: a_5m / event.amount }\n",
            "14:26 this view has no result `event.amount`",
        ),
        ("[5m]", "[5q]", "15:35 feature `a`, `windows`: `5q` is not a duration"),
        ("    source: s\n", "    source: s\n    where: nope == 1\n", "14:12 the source has no field `nope`"),
        (
            "feature_views:",
            "feature_services: { one: [w] }\nfeature_views:",
            "10:27 there is no feature view `w`; did you mean `v`?",
        ),
        (
            "feature_views:",
            "feature_services: { one: [v, v] }\nfeature_views:",
            "10:30 feature service `one`: `v` is listed twice",
        ),
        (
            "feature_views:",
            "  s2: { kafka: { topic: t }, format: json, fields: { a: a }, event_timestamp: ts }\nfeature_views:",
            "10:25 topic `t` is already read by source `s`; define the views on that source, or use another topic",
        ),
    ] {
        assert!(base.contains(from), "{from}");
        assert_single_error(&base.replacen(from, to, 1), want);
    }
}

/// The results of an invalid feature are unknown, so their uses are not reported.
#[test]
fn invalid_feature_causes_no_follow_up_errors() {
    let text = with_features("a: { count: true, windows: [5q] }");
    assert_single_error(
        &text.replace("    source: s\n", "    source: s\n    derived: { x: a_5m / 2 }\n"),
        "16:35 feature `a`, `windows`",
    );
}

#[test]
fn duplicate_or_unknown_service_results_are_rejected() {
    let other = "  w:\n    entity: user\n    source: s\n    features: { a: { count: true, windows: [5m, 1h] } }\n";
    for (entries, want) in [
        (
            "[v, w]",
            "21:12 feature service `one`: both `v` and `w` have a result `a_5m`; rename the feature in one of them, for example to `w_a_5m`, or list individual results, for example `w:NAME`",
        ),
        ("[w:a_1h, v, w:a_1h]", "21:20 feature service `one`: `w:a_1h` is listed twice"),
        ("[w, w:a_1h]", "21:12 feature service `one`: `a_1h` of `w` is listed twice; remove one of the entries"),
        ("[w:a_1k]", "21:9 there is no result `a_1k` in feature view `w`; did you mean `a_1h`?"),
        ("[x:a_1h]", "21:9 there is no feature view `x`; did you mean"),
    ] {
        let text = with_features("a: { count: true, windows: [5m] }") + other;
        assert_single_error(&format!("{text}feature_services:\n  one: {entries}\n"), want);
    }
    let text = with_features("a: { count: true, windows: [5m] }") + other;
    assert_eq!(plan(&format!("{text}feature_services: {{ one: [w:a_1h, v] }}\n")).services[0].results.len(), 2);
}

#[test]
fn invalid_yaml_is_reported() {
    for (text, want) in [
        ("", "1:1 the file is empty"),
        ("# nothing\n", "1:1 the file is empty"),
        ("hello", "1:1 the file: expected `key: value` lines"),
        ("project: p\n  entities: x\n", "2:11 this is not valid YAML"),
        ("project: \"p\n", "1:10 this is not valid YAML"),
        ("project: &a p\nentities: *a\n", "1:"),
        ("project: *a\n", "1:10 this is not valid YAML"),
        ("project: !!str p\n", "1:10 a tag is not allowed"),
        ("? [a]\n: b\n", "1:3 a key must be a name; lists and maps belong after the `:`"),
        (
            "a: b\n---\nc: d\n",
            "2:1 a second YAML document begins here, but a definitions file has only one; remove `---`",
        ),
        (
            "a: {a: {a: {a: {a: {a: {a: {a: {a: {a: {a: {a: {a: {a: {a: {a: {a: b}}}}}}}}}}}}}}}}\n",
            "1:64 this is nested deeper than the limit of 16 levels",
        ),
    ] {
        let got = mistakes(text, None);
        assert!(got[0].starts_with(want), "{text}\nwanted: {want}\ngot: {got:#?}");
    }
    let bomb = "a: &a [x, x, x, x, x, x, x, x, x]\nb: &b [*a, *a, *a, *a, *a, *a, *a, *a, *a]\n";
    assert!(mistakes(bomb, None)[0].contains("an anchor is not allowed in definitions; write the value out"));
}

#[test]
fn filter_errors_are_located_in_every_scalar_style() {
    for (written, want) in [
        ("where: \"kind == 'x' && amount >> 3\"", "14:35 "),
        ("where: 'kind == \"it''s\" && amount >> 3'", "14:39 "),
        ("where: \"kind == \\\"x\\\" && amount >> 3\"", "14:37 "),
        ("where: kind == \"x\" &&\n      amount >> 3", "15:14 "),
        ("where: >-\n      kind == \"x\"\n      && amount >> 3", "16:17 "),
        ("where: >\n\n      amount >> 3", "16:14 "),
        ("where: |\n      kind == \"x\" &&\n      amount >> 3\n", "16:14 "),
    ] {
        let text = with_features("a: { count: true, windows: [5m] }");
        let text = text.replace("    source: s\n", &format!("    source: s\n    {written}\n"));
        let got = mistakes(&text, None);
        assert!(got.len() == 1 && got[0].starts_with(want), "{written}\n{got:#?}");
    }
}

#[test]
fn a_column_counts_characters_however_long_the_line() {
    let text = with_features("a: { count: true, windows: [5m] }");
    for (length, line_end) in [(1, "\n"), (254, "\r\n"), (255, "\n"), (256, "\r\n"), (400, "\n")] {
        let filter = format!("    where: kind == \"{}\" && amount >> 3\n", "ü€".repeat(length));
        let text = text.replace("    source: s\n", &format!("    source: s\n{filter}")).replace('\n', line_end);
        assert_single_error(&text, &format!("14:{} `where`: unexpected `>>`", 33 + 2 * length));
    }
}

#[test]
fn definitions_beyond_limits_are_rejected() {
    let many = |count: usize, line: &dyn Fn(usize) -> String| (0..count).map(line).collect::<Vec<_>>().join("\n");
    let measures = |count| many(count, &|at| format!("f{at}: {{ count: true, where: amount > {at}, windows: [5m] }}"));
    assert_eq!(plan(&with_features(&measures(63))).views[0].measures.len(), 64);
    assert_feature_error(
        &measures(64),
        "78:7 a view can have at most 64 different pairs of field and `where`, the view itself included; move features to another view",
    );
    let features = many(1025, &|at| format!("f{at}: {{ count: true, window: 5m }}"));
    assert_feature_error(&features, "1039:7 a view can have at most 1024 features; move some to another view");
    let results =
        many(1024, &|at| format!("f{at}: {{ count: true, windows: [{}] }}", ["5m", "5m, 1h"][usize::from(at == 9)]));
    assert_feature_error(&results, "1038:39 a view can have at most 1024 results; move some to another view");
    let long = format!("{}: {{ count: true, window: 5m }}", "x".repeat(129));
    assert_feature_error(&long, "15:7 the name of a feature can have at most 128 characters");
    let hops = many(17, &|at| format!("f{at}: {{ count: true, window: {}s, hop: {}s }}", 5 << (at + 1), 5 << at));
    assert_feature_error(&hops, "11:3 this view has 17 different hops; the limit is 16");
    let big = format!("# {}\n", "x".repeat(limits::DEFINITIONS_BYTES_MAX));
    assert_single_error(&big, "1:1 the file has 1048579 bytes; the limit is 1048576");
    let wrong = many(300, &|at| format!("f{at}: {{ sum: nope, windows: [5m] }}"));
    let found = compile(&with_features(&wrong), "d.yaml", None, ControlIndex(0)).unwrap_err();
    assert_eq!((found.list.len(), found.more), (100, 200));
    assert!(found.to_string().ends_with("d.yaml: and 200 more mistakes"));
    let views = many(1025, &|at| format!("  w{at}: {{}}"));
    assert_single_error(
        &with_features("").replace("  v:\n    entity: user\n    source: s\n    features:\n", &views),
        "1035:3 `feature_views` can have at most 1024 names; remove some",
    );
    let keys: Vec<String> = (0..9).map(|at| format!("k{at}")).collect();
    let fields: String = keys.iter().map(|key| format!("{key}: {key}, ")).collect();
    let text = with_features("a: { count: true, windows: [5m] }");
    let text = text
        .replace("[user_id]", &format!("[{}]", keys.join(", ")))
        .replace("fields: { ", &format!("fields: {{ {fields}"));
    assert_single_error(&text, "3:55 entity `user`, `join_keys`: the limit is 8 names; remove some");
}

/// The number of tiles is within its limit, but their total size is not.
#[test]
fn a_view_whose_entities_could_be_too_large_is_refused() {
    let often = |hop: &str| format!("often: {{ top_k: lower(kind), k: 3, windows: [5h], hop: {hop} }}");
    let want = "11:3 an entity of this view could have 39748592 bytes (3663 tiles of 10848 bytes, and its latest events); the limit is 33554432: use larger hops, shorter windows or a smaller `slack`, or move some features to another view";
    assert_feature_error(&often("5s"), want);
    let plan = plan(&with_features(&often("10s")));
    assert!(plan.largest_entity(&plan.views[0]).bytes() <= crate::limits::ENTITY_BYTES_MAX);
}

/// A tile of an exact window stores its rows, with all texts that its ladder aggregates.
#[test]
fn rows_of_exact_windows_count_towards_entity_size_limit() {
    let texts = |hop: &str| {
        format!(
            "a: {{ mode: lower(kind), windows: [1m], hop: {hop} }}\nb: {{ mode: upper(kind), windows: [1m], hop: {hop} }}"
        )
    };
    let want = "11:3 an entity of this view could have 40309888 bytes (367 tiles of 109776 bytes with up to 256 events of 344 bytes each, because windows are exact, and its latest events); the limit is 33554432: use larger hops, shorter windows or a smaller `slack`, or move some features to another view";
    assert_feature_error(&texts("exact"), want);
    let plan = plan(&with_features(&texts("1s")));
    assert!(plan.largest_entity(&plan.views[0]).bytes() <= crate::limits::ENTITY_BYTES_MAX);
}
