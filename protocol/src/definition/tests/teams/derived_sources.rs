//! A derived source of one owner, over the source and the views of others.

use super::*;

const GROWTH: &str = "owner: growth
sources:
  d:
    from: s
    with: { row: risk, before: { view: spend, key: { id: row.score } } }
    fields: { mean: before.total }
feature_views:
  above: { entity: user, source: d, features: { most: { max: mean, window: 1h }, all: { count: true, window: 1h } } }
";

fn with_growth(text: &str) -> DefinitionSet {
    all(&[SHARED, FRAUD_TEAM, text])
}

#[test]
fn it_needs_the_right_to_read_its_parent_and_all_that_it_looks_up() {
    let define = &ObjectScope::of_owner("growth");
    let check = |views: &[&str], sources: &[&str]| {
        let [views, sources] = [views, sources].map(|names| names.iter().map(ToString::to_string).collect());
        ChangeRights { define, read: Some(&ObjectScope { views, sources, ..define.clone() }) }
            .check(cluster().text(), &only(GROWTH))
    };
    check(&["spend", "risk"], &["s"]).unwrap();
    assert_refused(check(&["spend", "risk"], &[]), "read source `s`");
    assert_refused(check(&["spend"], &["s"]), "read view `risk`");
    assert_refused(check(&["risk"], &["s"]), "read view `spend`");
    assert!(compile_part(&visible_text(with_growth(GROWTH).text(), define)).unwrap().views.is_empty());
}

#[test]
fn its_owner_may_remove_it_and_keeps_its_name() {
    let served = with_growth(GROWTH);
    assert_refused(only("owner: fraud").applied_to(served.text()), "but source `d` of another owner uses it");
    let first = served.plan().unwrap();
    let removed =
        only("owner: growth").applied_to(served.text()).unwrap().plan_after(&first, FormatLevel::NEWEST).unwrap();
    assert_eq!(removed_owners(&first, &removed).collect::<Vec<_>>(), ["growth"]);
    assert!(changes(&first, &removed).iter().all(|change| change.kind == ChangeKind::Removed));
    let add = |owner| {
        let target = with_growth(&GROWTH.replace("growth", owner)).plan().unwrap();
        ChangeRights { define: &ObjectScope::of_owner(owner), read: None }
            .check_former_names(&[&first, &removed], &target)
    };
    add("growth").unwrap();
    assert_refused(add("ads"), "use the name `d`");
}

#[test]
fn inputs_include_lookups_and_their_keys() {
    let sink = "sinks: { out: { trigger: event, fields: [mean], features: [above:all], kafka: { topic: o } } }";
    let plan = with_growth(&[GROWTH, sink].concat()).plan().unwrap();
    let inputs = |of: Vec<_>| {
        Vec::from_iter(plan.lineage().with_inputs(of).into_iter().map(|it| plan.reads().feature_reference(it)))
    };
    let named = |name: &str| plan.reads().all_results().filter(|it| plan.reads().result_name(*it) == name).collect();
    assert_eq!(inputs(named("all")), ["above:all"]);
    assert_eq!(inputs(named("most")), ["above:most", "risk:score", "spend:total"]);
    assert_eq!(inputs(plan.lineage().results_of_sink(&plan.sinks[0])), ["above:all", "risk:score", "spend:total"]);
}

#[test]
fn protection_reaches_its_lookups_and_allows_new_ones() {
    let served = with_growth(&GROWTH.replace("from: s", "from: s\n    protected: true")).plan().unwrap();
    let change = |fraud: &str, growth: &str| all(&[SHARED, fraud, growth]).plan_after(&served, FormatLevel::NEWEST);
    assert_refused(change(&FRAUD_TEAM.replace("sum: x", "max: x"), GROWTH), "redefines `spend:total`");
    assert_refused(change(FRAUD_TEAM, &GROWTH.replace("view: spend", "view: spend, wait: 1s")), "redefines it");
    let more = GROWTH.replace("row: risk", "row: { view: risk }, own: spend");
    change(FRAUD_TEAM, &more.replace("before.total", "{ expr: before.total }, earlier: own.n")).unwrap();
}

#[test]
fn deprecated_lookup_is_reported() {
    let plan = all(&[SHARED, &FRAUD_TEAM.replace("sum: x", "sum: x, deprecated: use n"), GROWTH]).plan().unwrap();
    assert_eq!(deprecated_uses(&plan), ["source `d`: feature `spend:total` is deprecated: use n"]);
}
