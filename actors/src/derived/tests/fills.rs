//! What the fills of a backfill compute, and which views it must rebuild for them.

use std::collections::BTreeMap;
use std::ops::Range;

use featuregrid_protocol::backfill::BackfillRequest;
use featuregrid_protocol::definition::compile_backfill;
use featuregrid_protocol::import::{ImportChange, ImportId, ImportScope};
use featuregrid_protocol::position::OffsetVector;

use super::*;
use crate::backfill::fills::{changes_lookups, outdated_views};

const ALL_TIME: Range<Timestamp> = Timestamp::MIN..Timestamp::MAX;

/// The shop with a second derived source, which looks up a view of the first.
fn chain() -> String {
    let source = "  chained: { from: payments, with: { seen: by_user }, fields: { streak: seen.above } }\ntables:";
    let view = "  streaks: { entity: user, source: chained, features: { longest: { max: streak, window: 1d } } }\n";
    SHOP.replace("tables:", source).replace("is_above, window: 1d", "is_above, window: 1d, hop: 1h") + view
}

struct PlannedFills {
    /// By the name of the source.
    fills: BTreeMap<String, FillPlan>,
    /// By the name of the lookup.
    recomputed: BTreeMap<String, Range<Timestamp>>,
    rebuilt: Vec<String>,
}

fn planned(edit: impl FnOnce(&mut BackfillRequest)) -> PlannedFills {
    let served = plan(&chain());
    let mut request = BackfillRequest { definitions: chain().into(), ..BackfillRequest::default() };
    edit(&mut request);
    let target = loop {
        let target = compile_backfill(&request, "d.yaml", &served, ControlIndex(1)).unwrap();
        let outdated = outdated_views(&served, &target, &request);
        if outdated.is_subset(&request.rebuild) {
            break target;
        }
        request.rebuild.extend(outdated);
    };
    let mut fills = BTreeMap::new();
    let mut recomputed = BTreeMap::new();
    for (source, fill) in FillPlan::all(&served, &target, &request) {
        let derived = target.sources.derived(source).unwrap();
        for input in &derived.inputs {
            let name = derived.lookups[input.lookup].name.clone();
            recomputed.extend(fill.recomputed.get(&input.id).map(|times| (name, times.clone())));
        }
        fills.insert(target.source(source).unwrap().name.clone(), fill);
    }
    PlannedFills { fills, recomputed, rebuilt: request.rebuild.into_iter().collect() }
}

fn for_all_time(lookups: &[&str]) -> BTreeMap<String, Range<Timestamp>> {
    lookups.iter().map(|name| ((*name).to_owned(), ALL_TIME)).collect()
}

/// Payments until noon.
fn import(scope: ImportScope) -> ImportChange {
    ImportChange {
        source: plan(&chain()).sources.id_of("payments").unwrap(),
        scope,
        id: ImportId(1),
        until: at("12:00:00"),
        rows: 1,
        oldest: Some(at("11:00:00")),
        newest: at("11:00:00"),
        gap: None,
        missing_before: Timestamp::MIN,
        log_ends: OffsetVector::default(),
    }
}

#[test]
fn a_view_of_the_parent_alone_needs_no_fill() {
    let view = "  counts: { entity: user, source: payments, features: { n: { count: true, window: 1d } } }\n";
    assert!(planned(|request| request.definitions = (chain() + view).into()).fills.is_empty());
}

#[test]
fn a_changed_expression_recomputes_only_the_lookups_of_its_views() {
    let planned =
        planned(|request| request.definitions = chain().replace("amount > before", "amount >= before").into());
    assert_eq!(planned.fills["enriched"], FillPlan::default());
    assert_eq!(planned.recomputed, for_all_time(&["seen"]));
}

#[test]
fn a_changed_lookup_is_computed_for_all_events_and_can_be_read_meanwhile() {
    let waiting = chain().replace("merchant: merchants", "merchant: { view: merchants, wait: 5s }");
    let planned = planned(|request| request.definitions = waiting.into());
    assert_eq!(planned.recomputed, for_all_time(&["merchant"]));
    assert!(planned.fills["enriched"].outdated.is_empty());
}

#[test]
fn a_refill_reaches_the_end_of_a_chain() {
    let planned = planned(|request| _ = request.fill.refill.insert("enriched".to_owned()));
    assert_eq!(planned.recomputed, for_all_time(&["merchant", "before", "seen"]));
    assert_eq!(planned.rebuilt, ["by_category", "by_user", "streaks"]);
}

#[test]
fn a_rebuilt_view_outdates_its_lookups() {
    let planned = planned(|request| _ = request.rebuild.insert("user_history".to_owned()));
    assert_eq!(planned.recomputed, for_all_time(&["before", "seen"]));
    assert!(planned.fills.values().all(|fill| fill.outdated == fill.recomputed));
    assert_eq!(planned.rebuilt, ["by_user", "streaks", "user_history"]);
}

#[test]
fn a_repair_includes_the_views_that_inherit_marks_and_lists_no_value() {
    let planned = planned(|request| {
        request.fill.repair.insert("enriched".to_owned());
        request.rebuild.insert("by_user".to_owned());
    });
    assert_eq!(Vec::from_iter(planned.fills.into_values()), [FillPlan::default(), FillPlan::default()]);
    assert_eq!(planned.rebuilt, ["by_user", "streaks"]);
}

#[test]
fn an_import_outdates_the_lookups_whose_windows_reach_it() {
    let planned = planned(|request| request.import = Some(import(ImportScope::All)));
    let until = |lookup: &str, time| (lookup.to_owned(), Timestamp::MIN..Timestamp::parse(time).unwrap());
    assert_eq!(
        planned.recomputed,
        [until("before", "2026-02-01T00:00:00Z"), until("seen", "2026-02-02T01:00:00Z")].into()
    );
    assert!(planned.fills.values().all(|fill| fill.imported == Some(Timestamp::MIN..at("12:00:00"))));
    assert_eq!(planned.rebuilt, ["by_user", "streaks"]);
}

#[test]
fn an_interval_after_all_events_changes_none_of_their_lookups() {
    let import = import(ImportScope::Interval { from: at("10:00:00"), rows: 0..0, newest_before: Timestamp::MIN });
    let changes = |newest| changes_lookups(&plan(&chain()), &import, |_, _| at(newest));
    assert_eq!(["09:59:59", "10:00:01"].map(changes), [false, true]);
}
