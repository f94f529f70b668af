//! The rights to topics and files that several teams use.

use super::*;
use crate::plan::{DataPlace, DeclaredPlaces, PlaceRights, PlaceScope};

const TOPIC: &str = "kafka: { topic: r }, format: json";

fn table(owner: &str, name: &str, place: &str) -> String {
    let fields = "fields: { id: id, n: { path: n, type: int } }";
    format!("owner: {owner}\ntables: {{ {name}: {{ entity: user, {place}, {fields} }} }}")
}

fn files(path: &str) -> String {
    format!("files: {{ connection: c, path: {path} }}")
}

/// The places after these versions of the definitions, each of which also has `SHARED`.
fn declared(versions: &[&[&str]]) -> DeclaredPlaces {
    let mut plans = vec![all(&[SHARED, versions[0][0]]).plan().unwrap()];
    for texts in versions {
        let set = all(&[&[SHARED], *texts].concat());
        plans.push(set.plan_after(&plans[plans.len() - 1], FormatLevel::NEWEST).unwrap());
    }
    DeclaredPlaces::of(&plans)
}

fn topics(names: &[&str]) -> PlaceScope {
    PlaceScope { topics: names.iter().map(ToString::to_string).collect(), ..PlaceScope::default() }
}

#[test]
fn the_first_object_keeps_its_topic_through_later_objects_and_renames() {
    let [first, renamed] = ["risk", "risk2"].map(|name| table("fraud", name, TOPIC));
    let later = table("ads", "copy", TOPIC);
    let topic = &DataPlace::Topic("r".to_owned());
    let holders = |versions: &[&[&str]]| {
        let places = declared(versions);
        let holds = |scope| [places.opens(topic, &scope), places.admits(topic, &scope)];
        ["fraud", "ads"].map(|owner| holds(ObjectScope::of_owner(owner)))
    };
    assert_eq!(holders(&[&[&first], &[&first, &later]]), [[true; 2], [false; 2]]);
    assert_eq!(holders(&[&[&first], &[&first, &later], &[&renamed, &later]]), [[true; 2], [false; 2]]);
    assert_eq!(holders(&[&[&first], &[&first, &later], &[&later]]), [[false; 2], [true; 2]]);
    let unrelated = table("fraud", "other", &files("x.csv"));
    assert_eq!(holders(&[&[&unrelated], &[&first, &later]]), [[true, false]; 2], "declared together");
}

#[test]
fn a_reader_needs_the_first_object_or_a_grant_and_a_sink_needs_the_first_object() {
    let check = |text: &str, allowed: &[&str], shared: &[&str]| {
        let rights = PlaceRights {
            declared: &DeclaredPlaces::of([&cluster().plan().unwrap()]),
            define: &ObjectScope::of_owner("ads"),
            allowed: &topics(allowed),
            shared: &topics(shared),
        };
        check_places(rights, cluster().text(), &only(&format!("{ADS}{text}")))
    };
    let reader = |topic| format!("tables: {{ copy: {{ kafka: {{ topic: {topic} }} }} }}");
    let sink = |topic| format!("sinks: {{ out: {{ features: [ranking], kafka: {{ topic: {topic} }} }} }}");
    assert_refused(check(&reader("t"), &[], &[]), "use topic `t`");
    assert_refused(check(&reader("t"), &["t"], &["r"]), "only: { topics: t }");
    check(&reader("t"), &["ads_*"], &["t"]).unwrap();
    assert_refused(check(&sink("r"), &[], &["r"]), "use topic `r`");
    for object in [&reader as &dyn Fn(&'static str) -> String, &sink] {
        check(&object("new"), &[], &[]).unwrap();
        check(&object("ads_new"), &["ads_*"], &[]).unwrap();
        assert_refused(check(&object("new"), &["ads_*"], &[]), "its grant of `define` is for topic `ads_*`");
    }
}

#[test]
fn files_are_guarded_in_every_folder_that_overlaps_them() {
    let [own, whole] =
        [("ads", "daily/ads"), ("fraud", "daily")].map(|(owner, path)| table(owner, owner, &files(path)));
    let places = declared(&[&[&own], &[&own, &whole]]);
    let opens = |owner, path| places.opens(&DataPlace::files(&format!("c/{path}")), &ObjectScope::of_owner(owner));
    for path in ["daily", "/daily//risk/", "./daily/risk/1.csv", ""] {
        assert!(!opens("ads", path), "{path}");
    }
    assert!(opens("ads", "daily/ads/1.csv") && opens("ads", "daily2") && opens("fraud", "daily/risk"));
    assert!(!opens("fraud", "daily/ads"));
}

#[test]
fn an_existing_reader_is_named_and_can_be_applied_only_unchanged() {
    let [first, later] = [("fraud", "risk"), ("ads", "copy")].map(|(owner, name)| table(owner, name, TOPIC));
    let rights = PlaceRights {
        declared: &declared(&[&[&first], &[&first, &later]]),
        define: &ObjectScope::of_owner("ads"),
        allowed: &PlaceScope::default(),
        shared: &PlaceScope::default(),
    };
    let check = |text: &str| check_places(rights, all(&[SHARED, &first, &later]).text(), &only(text));
    check(&later).unwrap();
    check(&later.replace("entity: user", "entity: user, description: copied")).unwrap();
    assert_refused(check(&later.replace("path: n", "path: secret")), "use topic `r` for table `copy`");
    assert_eq!(rights.refusals().count(), 1);
    assert_eq!(PlaceRights { shared: &topics(&["r"]), ..rights }.refusals().count(), 0);
}
