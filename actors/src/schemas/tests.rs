//! Lookups against an in-memory store and scripted registries.

use featuregrid_protocol::schema::{ParsedSchema, SchemaDocument, SchemaKind};
use featuregrid_protocol::time::Span;

use super::*;
use crate::ports::objects::InMemoryObjects;
use crate::ports::{MonotonicTime, ObjectKey, RequestIdAllocator};

const NOT_FOUND: RegistryAnswer = Ok(KnownSchema { document: None });

fn found(name: &str) -> RegistryAnswer {
    Ok(KnownSchema { document: Some(SchemaDocument::new(SchemaKind::Avro, &format!("{name:?}"))) })
}

fn parsed(name: &str) -> Option<ParsedSchema> {
    found(name).unwrap().parse().ok()
}

fn lookup(id: u64) -> SchemaLookup {
    lookup_of(0, id, Some(Timestamp(-60_000_000)))
}

fn lookup_of(source: u16, id: u64, logged_at: Option<Timestamp>) -> SchemaLookup {
    let subject = SchemaSubject { topic: format!("topic-{source}"), is_key: false };
    let level = FormatLevel::NEWEST;
    SchemaLookup::new(NeededSchema { source: SourceId(source), id: SchemaId::Number(id), subject, level, logged_at })
}

fn has_only(known: u64) -> impl FnMut(SchemaId) -> RegistryAnswer {
    move |id| if id == SchemaId::Number(known) { found("long") } else { NOT_FOUND }
}

#[derive(Default)]
struct Fixture {
    objects: InMemoryObjects,
    micros: i64,
    drops_writes: bool,
}

impl Fixture {
    fn with_schema_1() -> Self {
        let mut fixture = Self::default();
        assert_eq!(fixture.run(&mut lookup(1), 5, has_only(1)), parsed("long"));
        fixture
    }

    /// Each step takes 100 ms and answers at most one request.
    fn run(
        &mut self,
        lookup: &mut SchemaLookup,
        steps: usize,
        mut registry: impl FnMut(SchemaId) -> RegistryAnswer,
    ) -> Option<ParsedSchema> {
        for _ in 0..steps {
            self.micros += 100_000;
            let now = MonotonicTime(self.micros);
            match lookup.poll(now, &mut RequestIdAllocator::new(0, 0)) {
                Some(LookupRequest::Store(put @ StoreRequest::Put { .. })) if self.drops_writes => {
                    lookup.on_store(now, &put.unanswered());
                }
                Some(LookupRequest::Store(request)) => lookup.on_store(now, &self.objects.perform(now, &request)),
                Some(LookupRequest::Registry(id)) => lookup.on_registry(now, Timestamp(self.micros), registry(id)),
                None => {}
            }
        }
        lookup.result().map(|schema| ParsedSchema::clone(schema))
    }
}

#[test]
fn stored_schema_is_used_without_the_registry() {
    let mut again = lookup(1);
    assert_eq!(Fixture::with_schema_1().run(&mut again, 9, |_| panic!("the registry was asked")), parsed("long"));
    assert!(again.is_finished() && !again.was_absent());
}

#[test]
fn outage_and_unusable_schema_store_nothing() {
    for answer in [Err("timeout".to_owned()), found("no such type")] {
        let mut fixture = Fixture::with_schema_1();
        let mut waiting = lookup(2);
        assert_eq!(fixture.run(&mut waiting, 200, |_| answer.clone()), None);
        assert!(waiting.was_absent() && fixture.objects.object(&ObjectKey::Schema(SchemaId::Number(2))).is_none());
        assert_eq!(fixture.run(&mut waiting, 10, |_| found("string")), parsed("string"));
    }
}

#[test]
fn loser_of_a_race_uses_the_stored_schema() {
    let mut fixture = Fixture::default();
    let mut slow = lookup(1);
    assert_eq!(fixture.run(&mut slow, 2, |_| found("string")), None, "an answer is not used before it is stored");
    fixture.run(&mut lookup(1), 9, has_only(1));
    assert_eq!(fixture.run(&mut slow, 9, |_| found("string")), parsed("long"));
}

#[test]
fn only_new_ids_wait_while_the_store_takes_no_writes() {
    let mut fixture = Fixture { drops_writes: true, ..Fixture::with_schema_1() };
    assert_eq!(fixture.run(&mut lookup(2), 50, has_only(2)), None);
    assert_eq!(fixture.run(&mut lookup(1), 1, has_only(2)), parsed("long"));
}

#[test]
fn id_becomes_unknown_when_its_record_is_five_seconds_old() {
    let mut fixture = Fixture::with_schema_1();
    let now = Timestamp(fixture.micros);
    let mut young = lookup_of(0, 2, Some(now));
    assert_eq!(fixture.run(&mut young, 50, has_only(1)), None);
    assert_eq!(fixture.run(&mut young, 15, has_only(1)), Some(ParsedSchema::Unknown));
    for (id, logged_at) in [(3, now), (4, now + Span::seconds(60)), (5, Timestamp::MAX)] {
        assert_eq!(fixture.run(&mut lookup_of(0, id, Some(logged_at)), 8, has_only(1)), Some(ParsedSchema::Unknown));
    }
    assert_eq!(fixture.run(&mut lookup(2), 9, has_only(2)), Some(ParsedSchema::Unknown), "it stays unknown");
    assert_eq!(fixture.run(&mut lookup_of(0, 6, None), 200, has_only(1)), None, "a client cannot spoil an id");
}

#[test]
fn not_found_counts_only_from_a_registry_with_the_latest_schema_of_the_source() {
    let mut fixture = Fixture::with_schema_1();
    assert_eq!(fixture.run(&mut lookup(9), 99, |_| NOT_FOUND), None, "emptied");
    let replaced = |id| if id == SchemaId::Number(1) { found("string") } else { NOT_FOUND };
    assert_eq!(fixture.run(&mut lookup(9), 99, replaced), None, "replaced");
    assert_eq!(fixture.run(&mut lookup_of(1, 9, Some(Timestamp::MAX)), 99, has_only(1)), None, "another source");
    fixture.run(&mut lookup(2), 9, has_only(2));
    assert_eq!(fixture.run(&mut lookup(9), 99, has_only(1)), None, "restored from an old backup");
    let mut during_failover = lookup(9);
    fixture.run(&mut during_failover, 2, |_| NOT_FOUND);
    assert_eq!(fixture.run(&mut during_failover, 9, |_| found("long")), parsed("long"));
}

#[test]
fn each_topic_has_its_own_meaning_of_a_number_unless_level_two_stored_it() {
    let mut fixture = Fixture::with_schema_1();
    assert_eq!(fixture.run(&mut lookup_of(1, 1, None), 9, |_| found("string")), parsed("string"));
    for (source, name) in [(0, "long"), (1, "string")] {
        assert_eq!(fixture.run(&mut lookup_of(source, 1, None), 9, |_| panic!("asked")), parsed(name));
    }

    let mut old = SchemaLookup::new(NeededSchema { level: FormatLevel::TWO, ..lookup(2).needed().clone() });
    fixture.run(&mut old, 9, has_only(2));
    assert_eq!(fixture.run(&mut lookup_of(1, 2, None), 9, |_| panic!("asked")), parsed("long"));
}

#[test]
fn schema_that_level_two_cannot_compile_is_stored_only_after_the_upgrade() {
    let text = "syntax = 'proto3'; import 'google/type/month.proto'; message M { google.type.Month m = 1; }";
    let answer = |_| Ok(KnownSchema { document: Some(SchemaDocument::new(SchemaKind::Protobuf, text)) });
    let mut fixture = Fixture::default();
    let mut old = SchemaLookup::new(NeededSchema { level: FormatLevel::TWO, ..lookup(1).needed().clone() });
    assert_eq!(fixture.run(&mut old, 20, answer), None);
    assert!(old.delay().unwrap().to_string().contains("featuregrid upgrade"));
    assert!(fixture.run(&mut lookup(1), 9, answer).is_some());
}
