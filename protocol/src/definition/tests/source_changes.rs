//! Sources that are removed, declared again, stopped and resumed.

use super::*;
use crate::backfill::BackfillRequest;
use crate::control::{ControlChange, ControlEntry};
use crate::ids::{Offset, PartitionId, SourceId};
use crate::position::{ActivationPoint, OffsetVector, PartitionPosition, PartitionPositions};
use crate::range::RangeId;
use crate::source_change::{Continuation, PartitionBinding, PartitionResumption, Resumption, SourceChange};
use crate::time::Timestamp;

const FIRST: SourceId = SourceId(0);
const PARTITION: PartitionId = PartitionId(0);

/// Definitions in which each source has a view, and a topic of its own name.
fn with_sources(names: &[&str]) -> String {
    let source = |name| {
        format!("  {name}: {{ kafka: {{ topic: {name} }}, format: json, fields: {{ id: id }}, event_timestamp: ts }}\n")
    };
    let view = |name| {
        format!("  of_{name}: {{ entity: e, source: {name}, features: {{ n: {{ count: true, window: 1h }} }} }}\n")
    };
    let sources: String = names.iter().map(source).collect();
    let views: String = names.iter().map(view).collect();
    format!("project: p\nentities: {{ e: {{ join_keys: [id] }} }}\nsources:\n{sources}feature_views:\n{views}")
}

/// The plan after an entry that is activated at offset `next` of the first partition.
fn activated(previous: &Plan, change: ControlChange, next: Offset) -> Plan {
    let index = ControlIndex(previous.index.0 + 1);
    let entry = ControlEntry { index, change, coordinator: Default::default(), nonce: Default::default() };
    let at = ActivationPoint::start(OffsetVector([(PARTITION, next)].into()));
    next_plan(Some(previous), &entry, FormatLevel::NEWEST, &at).unwrap_or_else(|errors| panic!("{errors}"))
}

fn declaring(previous: &Plan, names: &[&str]) -> Plan {
    let change =
        ControlChange::Definitions { definitions: with_sources(names), start_offsets: OffsetVector::default() };
    activated(previous, change, 100)
}

fn changing(previous: &Plan, change: SourceChange) -> Plan {
    activated(previous, ControlChange::Sources { definitions: with_sources(&["a", "b"]), change }, 100)
}

fn stopped(until: Offset) -> Plan {
    let until = OffsetVector([(PARTITION, until)].into());
    changing(
        &plan(&with_sources(&["a", "b"])),
        SourceChange::Stop { sources: [FIRST].into(), until, unreachable: [].into() },
    )
}

fn at(next: Offset) -> PartitionPositions {
    [(PARTITION, PartitionPosition::start(next))].into()
}

#[test]
fn removal_must_name_its_source() {
    let served = plan(&with_sources(&["a", "b"]));
    let refusal = |names: &[&str], removed: &str, level| {
        let set = DefinitionSet::of_text(with_sources(names), "d.yaml").removing(&[removed.to_owned()]);
        set.plan_after(&served, level).err().map(|errors| errors.to_string()).unwrap_or_default()
    };
    assert_eq!(refusal(&["b"], "a", FormatLevel::NEWEST), "");
    assert!(refusal(&["b"], "a", FormatLevel::FOUR).contains("featuregrid upgrade"));
    assert!(refusal(&["b"], "c", FormatLevel::NEWEST).contains("--remove-source a"));
    assert!(refusal(&["a", "b"], "a", FormatLevel::NEWEST).contains("still declared"));
}

#[test]
fn ranges_skip_to_the_end_of_a_removed_source() {
    let removed = declaring(&plan(&with_sources(&["a", "b"])), &["b"]);
    assert!(removed.sources[FIRST].has_ended());
    let mut positions = at(40);
    removed.skip_lost_records(&mut positions);
    assert_eq!(positions[&PARTITION].next, 100);
}

#[test]
fn name_that_returns_is_another_source() {
    let returned = declaring(&declaring(&plan(&with_sources(&["a", "b"])), &["b"]), &["a", "b"]);
    assert_eq!(returned.sources.id_of("a"), Some(SourceId(2)));
    assert_eq!([FIRST, SourceId(2)].map(|id| returned.sources[id].stored_name()), ["a", "a.2"]);
}

#[test]
fn no_source_gets_the_id_of_a_backfill() {
    let mut served = plan(&with_sources(&["s0"]));
    for number in 1..limits::SOURCES_EVER_MAX {
        let name = format!("s{number}");
        served = declaring(&served, &[&name]);
        let partition = PartitionId::of(served.sources.id_of(&name).unwrap(), 0).unwrap();
        assert!(!partition.is_backfill() && partition.backfill().live() == partition, "{name}");
    }
    assert!(
        mistakes(&with_sources(&["more"]), Some(&served))[0]
            .contains("at most 256 sources and tables over its lifetime")
    );
}

#[test]
fn stop_is_at_the_furthest_known_offset() {
    for (stored, limit) in [(90, 100), (120, 120)] {
        assert_eq!(stopped(stored).sources[FIRST].stop_offsets().unwrap().get(PARTITION), limit);
    }
}

#[test]
fn gap_flags_only_its_source_and_admits_only_the_snapshots() {
    let continuation = Continuation::Skip { position: PartitionPosition::start(500), usual: 95, exceptions: [].into() };
    let partitions = [(0, PartitionResumption { binding: PartitionBinding::default(), continuation })].into();
    let resumption = Resumption { topic: "a".to_owned(), id: None, partitions, newest_lost: Some(Timestamp(7)) };
    let change = SourceChange::Resume([(FIRST, resumption)].into());
    let resumed = changing(&stopped(0), change.clone());

    let missing = [FIRST, SourceId(1)].map(|id| resumed.feature_coverage().newest_missing(id, ControlIndex(0)));
    assert_eq!(missing, [Timestamp(7), Timestamp::MIN]);
    let range = RangeId::split_evenly(1)[0];
    assert_eq!([90, 95, 100].map(|next| resumed.admits_replica(range, &at(next))), [false, true, false]);
    assert_eq!([90, 95, 100].map(|next| change.is_overtaken_by(range, &at(next))), [false, false, true]);
}

const SUCCESSOR: SourceId = SourceId(2);

/// The plan after a backfill that replaces `a`, whose `topic` and `event_timestamp` become these.
fn replacing(served: &Plan, topic: &str, timestamp: &str) -> Plan {
    let text = with_sources(&["a", "b"]).replace("topic: a", &format!("topic: {topic}"));
    let text = text.replacen("event_timestamp: ts", &format!("event_timestamp: {timestamp}"), 1);
    let request = BackfillRequest {
        definitions: text.as_str().into(),
        replace: ["a".to_owned()].into(),
        ..BackfillRequest::default()
    };
    let planned = DefinitionSet::of_text(text, "d.yaml").plan_backfill(&request, served, FormatLevel::NEWEST);
    planned.unwrap_or_else(|errors| panic!("{errors}"))
}

#[test]
fn tokens_carry_over_to_a_successor_with_the_same_topic() {
    let served = plan(&with_sources(&["a", "b"]));
    let followed = |target: &Plan| {
        let mut token = OffsetVector([(PARTITION, 7), (PARTITION.in_source(SourceId(1)), 9)].into());
        target.sources.follow_replacements(SUCCESSOR, &mut token);
        token.0.get(&PARTITION.in_source(SUCCESSOR)).copied()
    };

    let corrected = replacing(&served, "a", "time");
    assert_eq!(corrected.sources.id_of("a"), Some(SUCCESSOR));
    assert!(corrected.sources.continues(SUCCESSOR, FIRST));
    assert_eq!(followed(&corrected), Some(7));

    let elsewhere = replacing(&served, "other", "ts");
    assert_eq!(elsewhere.sources[SUCCESSOR].predecessor(), Some(FIRST));
    assert!(!elsewhere.sources.continues(SUCCESSOR, FIRST));
    assert_eq!(followed(&elsewhere), None);
}

#[test]
fn clients_see_a_successor_only_after_its_switch() {
    let described = |plan: &Plan| {
        let sources = crate::wire::v1::Description::from(plan).sources;
        Vec::from_iter(sources.into_iter().filter(|source| source.name == "a").map(|source| source.id))
    };
    let mut served = plan(&with_sources(&["a", "b"]));
    let target = replacing(&served, "a", "time");
    crate::definition::activation::add_pending_sources(&mut served, &target);
    assert_eq!(described(&served), [u32::from(FIRST.0)]);
    assert_eq!(described(&target).last(), Some(&u32::from(SUCCESSOR.0)));
}

#[test]
fn successor_skips_every_replay_until_its_switch() {
    let target = replacing(&plan(&with_sources(&["a", "b"])), "a", "time");
    assert_eq!(target.sources[SUCCESSOR].skips_replays_before(PARTITION.in_source(SUCCESSOR)), Offset::MAX);
    assert_eq!(target.sources[FIRST].skips_replays_before(PARTITION), 0);
}
