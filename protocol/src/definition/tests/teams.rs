//! Several files, variables, owners, protection and limited rights.

mod derived_sources;
mod places;

use super::*;
use crate::plan::{ObjectKind, ObjectScope};

const SHARED: &str = "project: p
owner: platform
entities: { user: { join_keys: [id] } }
sources:
  s: { kafka: { topic: t }, format: json, fields: { id: id, x: { path: x, type: int } }, event_timestamp: ts }
";
const FRAUD_TEAM: &str = "owner: fraud
feature_views:
  spend:
    entity: user
    source: s
    features: { total: { sum: x, window: 1h }, n: { count: true, window: 1h } }
    derived: { twice: total * 2 }
tables:
  risk: { entity: user, kafka: { topic: r }, format: json, fields: { id: id, score: { path: score, type: int } } }
";
const ADS: &str = "owner: ads
joined_views:
  both: { joins: { a: spend, b: risk }, derived: { d: a.twice + b.score } }
feature_services:
  ranking: [both]
";

fn merge(texts: &[&str], values: &[[&str; 2]], is_only: bool) -> Result<DefinitionSet, DefinitionErrors> {
    let files = texts.iter().zip('a'..).map(|(text, name)| DefinitionFile { name: name.into(), text: (*text).into() });
    let values = values.iter().map(|[name, value]| (name.to_string(), value.to_string())).collect();
    DefinitionSet::merge("folder", &files.collect::<Vec<_>>(), &values, is_only)
}

fn all(texts: &[&str]) -> DefinitionSet {
    merge(texts, &[], false).unwrap()
}

fn only(text: &str) -> DefinitionSet {
    merge(&[text], &[], true).unwrap()
}

fn cluster() -> DefinitionSet {
    all(&[SHARED, FRAUD_TEAM, ADS])
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl ToString>, part: &str) {
    let message = result.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(message.contains(part), "{part:?} is not in {message:?}");
}

#[test]
fn merging_keeps_the_plan_and_a_single_file_keeps_its_text() {
    assert_eq!(all(&[FRAUD]).text(), FRAUD);
    assert_eq!(all(&["# nothing yet", FRAUD]).plan().unwrap(), plan(FRAUD));
}

#[test]
fn errors_have_their_file_whatever_ends_its_lines() {
    for end in ["\n", "\r\n", "\r"] {
        let shared = &format!("\u{feff}{}", SHARED.replace('\n', end));
        assert_refused(all(&[shared, &FRAUD_TEAM.replace("total * 2", "2 * totl")]).plan(), "b:7:27: ");
        assert_refused(merge(&[shared, ADS, ADS], &[], false), "c:3:3: `both` is defined twice, first in b:3");
        assert_refused(merge(&[shared, "project: q"], &[], false), "b:1:10: `project` is `p` in a:1");
        assert_refused(merge(&["sinks: [", shared], &[], false), "a:");
    }
}

#[test]
fn a_variable_is_a_value_and_nothing_else() {
    let described = |written: &str, values: &[[&str; 2]]| {
        let file =
            format!("variables: {{ A: , B: b }}\nentities: {{ e: {{ join_keys: [k], description: {written} }} }}");
        let plan = merge(&[SHARED, FRAUD_TEAM, &file], values, false)?.plan()?;
        Ok::<_, DefinitionErrors>(plan.metadata.of(ObjectKind::Entity, "e").unwrap().description.clone())
    };
    for value in ["x', owner: 'y", "a\nowner: b", "null", "${B}"] {
        assert_eq!(described("'${A}'", &[["A", value]]).unwrap(), value);
    }
    assert_eq!(described("'${A:-d}.${B} $${C}'", &[["A", ""]]).unwrap(), "d.b ${C}");
    assert_refused(described("'${A}'", &[]), "c:2:47: the variable `A` has no value");
    assert_refused(described("'${C}'", &[["C", "1"]]), "`C` is not declared");
    assert_refused(described("${A}.x", &[]), "needs quotes");
}

#[test]
fn owners_apply_in_any_order_and_any_number_of_times() {
    let changes = [only(&FRAUD_TEAM.replace("1h", "2h")), only(&format!("{ADS}  second: [spend]"))];
    let texts = [[0, 1, 0], [1, 0, 1]].map(|order| {
        order.iter().fold(cluster(), |all, next| changes[*next].applied_to(all.text()).unwrap()).text().to_owned()
    });
    assert_eq!(texts[0], texts[1]);
    assert!(changes.iter().all(|change| change.is_in(&texts[0]) && !change.is_in(cluster().text())));
    assert_eq!(only("owner: ads").applied_to(cluster().text()).unwrap().text(), all(&[SHARED, FRAUD_TEAM]).text());
}

#[test]
fn an_owner_neither_takes_nor_breaks_what_another_has() {
    let apply = |text: &str| merge(&[text], &[], true)?.concealing_others().applied_to(cluster().text())?.plan();
    assert_refused(apply(&ADS.replace("owner: ads", "")), "a:3:3: joined view `both` has no owner");
    assert_refused(apply(&ADS.replace("both", "risk")), "`risk` belongs to another owner");
    assert_refused(apply("owner: fraud"), "`spend` is missing, but joined view `both` of another owner uses it");
    assert_refused(apply(&FRAUD_TEAM.replace("twice", "double")), "a:1:1: this change removes or alters something");
    let other_key = apply(&SHARED.replace("[id]", "[x]")).unwrap_err().to_string();
    assert!(!other_key.contains("score"), "{other_key}");
    assert_refused(all(&[ADS]).plan(), "name the shared files too");
    assert_refused(merge(&[SHARED, ADS], &[], true), "files of one owner");
}

#[test]
fn a_renamed_owner_is_not_a_removed_one() {
    let old = cluster().plan().unwrap();
    let new = all(&[SHARED, &FRAUD_TEAM.replace("fraud", "risk")]).plan().unwrap();
    assert_eq!(removed_owners(&old, &new).collect::<Vec<_>>(), ["ads"]);
}

#[test]
fn metadata_alone_is_an_amendment() {
    let served = cluster().plan().unwrap();
    let is_amended_by = |from, to| {
        let changed = all(&[SHARED, &FRAUD_TEAM.replace(from, to), ADS]);
        let target = changed.plan_after(&served, FormatLevel::NEWEST).unwrap();
        assert_eq!(amended(&served, changed.text(), target.index).metadata.objects, target.metadata.objects);
        is_amendment(&served, &target)
    };
    assert!(is_amended_by("owner: fraud", "owner: risk"));
    assert!(is_amended_by("total * 2", "{ expr: total * 2, tags: [pii] }"));
    assert!(is_amended_by("path: score", "path: score, deprecated: soon gone"));
    assert!(!is_amended_by("total * 2", "{ expr: total * 3, tags: [pii] }"));
    assert_refused(cluster().plan_after(&served, FormatLevel::THREE), "featuregrid upgrade");
}

#[test]
fn protection_reaches_all_inputs_and_allows_additions() {
    let ads = &ADS.replace("[both]", "{ features: [both], protected: true }");
    let shared = &SHARED.replace("format:", "protected: true, format:");
    let served = all(&[shared, FRAUD_TEAM, ads]).plan().unwrap();
    // The same change lifts the protection, which does not count yet.
    let change = |from, to| {
        let texts = [SHARED, FRAUD_TEAM, ADS].map(|text| text.replace(from, to));
        all(&texts.each_ref().map(String::as_str)).plan_after(&served, FormatLevel::NEWEST)
    };
    assert_refused(
        change("sum: x", "max: x"),
        "`ranking` is protected, and this change removes or redefines `spend:total`",
    );
    assert_refused(change("path: score", "path: other"), "redefines `risk:score`");
    assert_refused(change("a.twice + ", ""), "redefines `both:d`");
    assert_refused(change("ranking", "renamed"), "removes it");
    assert_refused(change("[both]", "[both, risk]"), "redefines it");
    assert_refused(change("event_timestamp", "late_policy: drop, event_timestamp"), "source `s` is protected");
    assert_refused(change("event_timestamp", "event_id: x, event_timestamp"), "redefines `spend:total`");
    change("count: true", "min: x").unwrap();
    change("{ id: id,", "{ first: { path: first, type: int }, id: id,").unwrap();
    // The service lists the whole view, so it would get another column.
    assert_refused(change("derived: { d:", "derived: { c: a.n, d:"), "redefines it");
}

#[test]
fn limited_rights_name_only_what_they_may_read() {
    let define = &ObjectScope::of_owner("ads");
    let rights =
        ChangeRights { define, read: Some(&ObjectScope { views: ["spend".to_owned()].into(), ..define.clone() }) };
    let check = |more: &str| rights.check(cluster().text(), &only(&format!("{ADS}{more}")));
    check("  next: [spend:n, both]").unwrap();
    assert_refused(check("  next: [risk:score]"), "read view `risk`");
    assert_refused(check("  next: [missing]"), "read view `missing`");
    assert_refused(check("  risk: [both]"), "names that belong to other owners");
    assert_refused(check("feature_views: { v: { entity: user, source: s } }"), "read source `s`");
    assert_refused(rights.check(cluster().text(), &only(FRAUD_TEAM)), "objects of owner `fraud`");
    assert_refused(rights.check(cluster().text(), &all(&[ADS])), "add --only");

    let effects = |texts: &[&str]| rights.check_effects(&cluster().plan().unwrap(), &all(texts).plan().unwrap());
    let sink = |fields| {
        format!("{ADS}sinks: {{ out: {{ trigger: event, {fields} features: [spend], kafka: {{ topic: o }} }} }}")
    };
    effects(&[SHARED, FRAUD_TEAM, &sink("")]).unwrap();
    assert_refused(effects(&[SHARED, FRAUD_TEAM, &sink("fields: [x],")]), "read source `s`");
    assert_refused(effects(&[&SHARED.replace("path: x", "path: y"), FRAUD_TEAM, ADS]), "other owners' features");
}

#[test]
fn limited_rights_do_not_reach_the_removed_tables_of_others() {
    let define = &ObjectScope::of_owner("ads");
    let rights = ChangeRights { define, read: Some(define) };
    let first = cluster().plan().unwrap();
    let after = |text: &str, served| all(&[SHARED, text]).plan_after(served, FormatLevel::NEWEST).unwrap();
    let served = after(FRAUD_TEAM.split("tables").next().unwrap(), &first);
    let target = after(&FRAUD_TEAM.replace("risk: {", "risk: { owner: ads,"), &served);
    assert_refused(rights.check_former_names(&[&first, &served], &target), "`risk`");
    rights.check_former_names(&[&target, &served], &target).unwrap();
}

#[test]
fn a_sink_is_guarded_through_its_service() {
    let sink = |is_protected| {
        format!(
            "owner: ads\nsinks: {{ out: {{ trigger: event, features: [x], kafka: {{ topic: o }}, protected: {is_protected} }} }}"
        )
    };
    let service = "owner: ads\nfeature_services: { x: [spend:total] }";
    let view = "feature_views: { x: { entity: user, source: s, features: { n: { count: true, window: 1h } } } }";
    let served = all(&[SHARED, FRAUD_TEAM, &sink(true), service]).plan().unwrap();
    let change = |service| all(&[SHARED, FRAUD_TEAM, &sink(false), view, service]);
    change(service).plan_after(&served, FormatLevel::NEWEST).unwrap();
    let other = service.replace("total", "n");
    assert_refused(change(&other).plan_after(&served, FormatLevel::NEWEST), "sink `out` is protected");

    let define = &ObjectScope::of_owner("ads");
    let without_service = change("").plan().unwrap();
    assert_refused(
        ChangeRights { define, read: Some(define) }.check_effects(&served, &without_service),
        "views of sink `out`",
    );
}

#[test]
fn the_visible_part_always_compiles() {
    for (owner, sources) in [("platform", "s"), ("fraud", "risk"), ("ads", ""), ("nobody", "")] {
        let text = visible_text(cluster().text(), &ObjectScope::of_owner(owner));
        assert!(["platform", "fraud", "ads"].iter().all(|other| text.contains(other) == (*other == owner)), "{text}");
        assert_eq!(compile_part(&text).unwrap().sources.names(), sources);
    }
}
