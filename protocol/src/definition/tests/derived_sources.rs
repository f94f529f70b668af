//! Derived sources: their plans, the ids of their lookups, and their errors.

use super::*;
use crate::plan::DerivedPlan;
use crate::time::Span;

const SHOP: &str = "project: p
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user, merchant_id: merchant, amount: { path: amount, type: int } }
    event_timestamp: ts
  enriched:
    from: payments
    with:
      merchant: merchants
      before: user_history
    fields:
      category: merchant.category
      is_above: amount > before.usual
tables:
  merchants:
    entity: merchant
    kafka: { topic: merchants }
    format: json
    fields: { merchant_id: id, category: { path: category, type: text } }
feature_views:
  user_history:
    entity: user
    source: payments
    features:
      usual: { mean: amount, window: 30d }
      recent: { last_n: amount, n: 3, window: 1d }
  by_user: { entity: user, source: enriched, features: { above: { count: true, where: is_above, window: 1d } } }
";

fn edited(old: &str, new: &str) -> String {
    assert!(SHOP.contains(old), "{old}");
    SHOP.replace(old, new)
}

fn enriched(text: &str) -> DerivedPlan {
    let plan = plan(text);
    plan.sources.derived(plan.sources.id_of("enriched").unwrap()).unwrap().clone()
}

/// The ids of the inputs that are looked up in the table and in the view.
fn ids(text: &str) -> [u64; 2] {
    let derived = enriched(text);
    [0, 1].map(|input| derived.inputs[input].id.0)
}

/// Each case is an edit of the shop, and its only error.
fn assert_errors(cases: &[(&str, &str, &str)]) {
    let found: Vec<_> = cases.iter().map(|(old, new, _)| mistakes(&edited(old, new), None).join("\n")).collect();
    assert_eq!(found, Vec::from_iter(cases.iter().map(|(.., error)| *error)));
}

#[test]
fn only_a_table_from_a_topic_is_awaited_by_default() {
    let waits = |text: &str| Vec::from_iter(enriched(text).lookups.iter().map(|lookup| lookup.wait));
    assert_eq!(waits(SHOP), [Span::seconds(2), Span(0)]);
    assert_eq!(waits(&edited("kafka: { topic: merchants }", "files: { connection: c, path: m }")), [Span(0); 2]);
}

/// Derived logs, fills and the event history have them. With other ids, all stored values would count as unfilled.
#[test]
fn ids_of_lookups_never_change() {
    assert_eq!(ids(SHOP), [0x1e7e_0ae3_a313_b5ed, 0xda69_41ed_a687_86ce]);
}

#[test]
fn an_id_depends_only_on_what_decides_the_value() {
    for (old, new, wanted) in [
        ("before", "earlier", [false, false]),
        ("amount >", "amount >=", [false, false]),
        ("from: payments", "from: payments\n    every: 5s", [false, false]),
        ("n: 3", "n: 4", [false, false]),
        ("{ user_id: user,", "{ added: added, user_id: user,", [false, false]),
        ("merchant: merchants", "merchant: { view: merchants, key: { merchant_id: merchant_id } }", [false, false]),
        ("merchant: merchants", "merchant: { view: merchants, key: { merchant_id: user_id } }", [true, false]),
        ("merchant: merchants", "merchant: { view: merchants, wait: 3s }", [true, false]),
        ("merchant_id: merchant,", "merchant_id: shop,", [true, false]),
        ("path: category", "path: kind", [true, false]),
        ("window: 30d", "window: 7d", [false, true]),
        ("path: amount", "path: cents", [false, true]),
        ("source: payments", "source: payments\n    where: amount > 0", [false, true]),
    ] {
        let [before, after] = [SHOP, &edited(old, new)].map(ids);
        assert_eq!([0, 1].map(|input| before[input] != after[input]), wanted, "{new}");
    }
}

#[test]
fn the_parent_is_the_source_of_a_topic() {
    let second = "  second: { from: enriched, with: { seen: by_user }, fields: { streak: seen.above } }\ntables:";
    assert_errors(&[
        (
            "from: payments",
            "from: payment",
            "12:11 source `enriched`, `from`: there is no source `payment`; did you mean `payments`?",
        ),
        (
            "from: payments",
            "from: enriched",
            "12:11 source `enriched`, `from`: `enriched` is this source itself, which is a cycle; name a source that reads a topic",
        ),
        (
            "from: payments",
            "from: merchants",
            "12:11 source `enriched`, `from`: `merchants` is a table; name a source that reads a topic, and put the table \
             under `with`",
        ),
        (
            "tables:",
            second,
            "19:19 source `second`, `from`: `enriched` is itself derived; name its parent, and put its views under \
             `with`",
        ),
    ]);
}

#[test]
fn cycles_are_refused() {
    assert_errors(&[
        (
            "before: user_history",
            "before: by_user",
            "15:15 lookup `before`: `by_user` depends on source `enriched` itself, which is a cycle; look up a view \
             of the parent, or move this lookup to a second derived source",
        ),
        (
            "merchant: merchants",
            "merchant: { view: merchants, key: { merchant_id: category } }",
            "14:56 lookup `merchant`: `category` is not available here; a lookup can use only those above it, so that \
             there is no cycle; change their order",
        ),
        (
            "tables:",
            "      a: b + 1\n      b: a + 1\ntables:",
            "19:7 the field `a` is computed from fields that use each other, which is a cycle; write one without the \
             others",
        ),
    ]);
}

#[test]
fn errors_of_lookups_and_fields_say_what_to_write() {
    assert_errors(&[
        (
            "category: merchant.",
            "amount: merchant.",
            "17:7 the field `amount` is inherited from `payments`; remove or rename this one, or give the parent's field a different name",
        ),
        (
            "merchant.category",
            "merchent.category",
            "17:17 this source has no lookup `merchent`; did you mean `merchant`?",
        ),
        (
            "merchant.category",
            "merchant.categry",
            "17:17 there is no result `categry` in `merchants`; did you mean `category`?",
        ),
        (
            "merchant.category",
            "amount + 1",
            "14:7 no field uses lookup `merchant`; add one such as `category: merchant.category`, or remove the \
             lookup",
        ),
        (
            "before.usual",
            "before.recent",
            "18:26 `before.recent` is a list of at most 3 items, each a whole number; a lookup returns single values, \
             so compute one in its view, or read this in a joined view",
        ),
        (
            "merchant_id: merchant,",
            "shop: merchant,",
            "14:17 lookup `merchant`: the source has no field `merchant_id`, a join key of `merchants`; add `key: { \
             merchant_id: FIELD }`",
        ),
    ]);
}

#[test]
fn settings_have_limits() {
    assert_errors(&[
        (
            "from: payments",
            "from: payments\n    every: 99ms",
            "13:12 source `enriched`, `every`: 99ms is out of range; write 100ms to 1m",
        ),
        (
            "merchant: merchants",
            "merchant: { view: merchants, wait: 11m }",
            "14:42 lookup `merchant`, `wait`: 11m is out of range; write 0s to 10m",
        ),
    ]);
}

#[test]
fn keys_have_at_most_four_rounds() {
    let with_rounds = |rounds: usize| {
        let lookup = |at| format!("      m{at}: {{ view: merchants, key: {{ merchant_id: m{}.category }} }}\n", at - 1);
        let lookups = format!("m1: merchants\n{}", String::from_iter((2..=rounds).map(lookup)));
        edited("merchant: merchants\n", &lookups).replace("merchant.category", &format!("m{rounds}.category"))
    };
    assert_eq!(enriched(&with_rounds(4)).needs(3), [2]);
    let advice = "put the key into an earlier table, or use a second derived source";
    let error = format!("18:7 lookup `m5` needs more than the limit of 4 rounds of lookups for its key; {advice}");
    assert_eq!(mistakes(&with_rounds(5), None), [error]);
}

#[test]
fn the_parent_cannot_change() {
    let parent = &SHOP[SHOP.find("  payments:").unwrap()..SHOP.find("  enriched:").unwrap()];
    let both = edited("tables:", &(parent.replace("payments", "refunds") + "tables:"));
    let errors = mistakes(&both.replace("from: payments", "from: refunds"), Some(&plan(&both)));
    assert!(errors.len() == 1 && errors[0].contains("derived from `payments`"), "{errors:?}");
}
