//! Checks the risk of each kind of source and lookup.

use super::*;
use crate::definition::{change_warnings, compile};
use crate::ids::ControlIndex;

const USUAL: &str = "event_timestamp: ts, event_id: id";
const BY_APPEND: &str = "event_timestamp: { from: record, path: timestamp }, event_id: id";

/// `settings` belong to the parent, and `view` to the only view of the derived source.
fn plan(settings: &str, view: &str) -> Plan {
    let definitions = format!(
        "
version: 2
project: shop
entities:
  user: {{ join_keys: [user] }}
  shop: {{ join_keys: [shop] }}
  city: {{ join_keys: [city] }}
  kind: {{ join_keys: [kind] }}
  region: {{ join_keys: [region] }}
tables:
  kinds:
    entity: shop
    files: {{ connection: exports, path: kinds.csv }}
    fields: {{ shop: shop, kind: {{ path: kind, type: text }} }}
  homes:
    entity: user
    files: {{ connection: exports, path: homes.csv }}
    timestamp: since
    fields: {{ user: user, city: {{ path: city, type: text }} }}
  regions:
    entity: city
    files: {{ connection: exports, path: regions.csv }}
    fields: {{ city: city, region: {{ path: region, type: text }} }}
sources:
  payments: {{ kafka: {{ topic: payments }}, format: json, fields: {{ user: user, shop: shop, position: {{ from: record, path: offset, type: int }} }}, {settings} }}
  enriched:
    from: payments
    with: {{ seller: kinds, home: homes, area: {{ view: regions, key: {{ city: home.city }} }} }}
    fields: {{ kind: seller.kind, city: home.city, region: area.region }}
feature_views:
  spend: {{ source: enriched, {view}, features: {{ n: {{ count: true, where: \"city == 'Rome'\", window: 1h }} }} }}
"
    );
    compile(&definitions, "shop", None, ControlIndex(0)).unwrap_or_else(|errors| panic!("{errors}"))
}

fn risk(plan: &Plan) -> Option<CopyRisk<'_>> {
    CopyRisk::of(plan, plan.sources.id_of("payments").unwrap())
}

#[test]
fn id_must_be_known_until_a_copy_is_late() {
    let with = |settings: &str| plan(settings, "entity: user");
    assert_eq!(risk(&with(USUAL)), None);
    assert_eq!(risk(&with("event_timestamp: ts")), Some(CopyRisk::NoId));
    assert_eq!(risk(&with(BY_APPEND)), Some(CopyRisk::NewEventTime));

    let hour = format!("{USUAL}, allowed_lateness: 1h");
    assert_eq!(risk(&with(&format!("{hour}, dedup_window: 1h"))), None);
    assert_eq!(risk(&with(&format!("{hour}, dedup_window: 59m"))), Some(CopyRisk::ShortWindow));
}

#[test]
fn input_matters_if_it_decides_the_key_or_the_filter_and_can_change() {
    use ChangingInput::{Lookup, Record};
    let cases = [
        (USUAL, "entity: user", None),
        (USUAL, "entity: kind", None),
        (USUAL, "entity: city", Some(Lookup)),
        (USUAL, "entity: region", Some(Lookup)),
        (USUAL, "entity: user, where: \"city != 'Oslo'\"", Some(Lookup)),
        (BY_APPEND, "entity: kind", Some(Record)),
        (USUAL, "entity: user, where: \"position > 5\"", Some(Record)),
    ];
    for (settings, view, input) in cases {
        let plan = plan(settings, view);
        assert_eq!(risk(&plan), input.map(|input| CopyRisk::ChangingKey { view: "spend", input }), "{view}");
        assert_eq!(copy_warnings(&plan).len(), usize::from(input.is_some()), "{view}");
    }
    assert!(copy_warnings(&plan("event_timestamp: ts", "entity: city")).is_empty());
}

#[test]
fn only_the_change_that_introduces_a_changing_key_warns_about_it() {
    let stable = plan(USUAL, "entity: user");
    let changing = plan(USUAL, "entity: city");
    let warns = |old, new| change_warnings(old, new).concat().contains("despite its `event_id`");
    assert!(warns(None, &changing));
    assert!(warns(Some(&stable), &changing));
    assert!(!warns(Some(&changing), &changing));
}
