//! Tests of which leases are deleted, including trace C13.

use featuregrid_protocol::ids::{ControlIndex, Epoch, Nonce};
use featuregrid_protocol::lease::LeaseState::{Active, Fenced, Released};
use featuregrid_protocol::lease::{Lease, LeaseState};

use super::*;
use crate::ownership::script::*;

/// One node, whose starts have left leases in these states, and one range.
struct CollectorScript {
    collector: LeaseCollector,
    ended: EndedLeases,
    store: ScriptedStore,
}

impl CollectorScript {
    fn new(states: &[LeaseState], age: Span) -> Self {
        let mut store = ScriptedStore::default();
        for (boot, state) in (1..).zip(states) {
            let (key, lease) = lease(incarnation(1, boot), *state);
            store.put(key, &lease);
        }
        let settings = GarbageSettings { every: Span::seconds(10), age };
        Self {
            collector: LeaseCollector::new(settings, RequestIdAllocator::new(1, 1)),
            ended: EndedLeases::default(),
            store,
        }
    }

    fn set_manifest(&mut self, owner: Option<u64>, released_to: Option<u64>) {
        let manifest = Manifest {
            range: RangeId::WHOLE,
            epoch: Epoch(1),
            owner: owner.map(|boot| incarnation(1, boot)),
            released_to: released_to.map(|boot| incarnation(1, boot)),
            positions: BTreeMap::new(),
            index: ControlIndex(0),
            parts: Vec::new(),
            nonce: Nonce(1),
        };
        self.store.put(ObjectKey::Manifest(manifest.range), &manifest);
    }

    fn leases_left_at(&mut self, now: MonotonicTime) -> Vec<u64> {
        let Self { collector, ended, store } = self;
        let mut effects = Vec::new();
        collector.advance(now, 1, ended, &mut effects);
        store.serve(effects, |reply, out| {
            assert!(collector.reply(now, reply));
            collector.advance(now, 1, ended, out);
        });
        (1..10).filter(|boot| store.read::<Lease>(&ObjectKey::Lease(incarnation(1, *boot))).is_some()).collect()
    }
}

#[test]
fn ended_leases_are_deleted_once_expired_except_for_the_newest() {
    let mut script = CollectorScript::new(&[Released, Fenced, Active, Released], Span(0));
    script.set_manifest(None, None);
    assert_eq!(script.leases_left_at(ms(0)), [1, 2, 3, 4]);
    assert_eq!(script.leases_left_at(ms(3_000)), [3, 4]);
    assert_eq!(script.collector.abandoned(), [incarnation(1, 3)]);
}

#[test]
fn c13_lease_stays_while_a_manifest_is_missing_or_names_its_holder() {
    let mut script = CollectorScript::new(&[Released, Active], Span(0));
    assert_eq!(script.leases_left_at(ms(0)), [1, 2]);
    script.set_manifest(None, Some(1));
    assert_eq!(script.leases_left_at(ms(11_000)), [1, 2]);
    script.set_manifest(Some(1), None);
    assert_eq!(script.leases_left_at(ms(22_000)), [1, 2]);
    script.set_manifest(Some(2), None);
    assert_eq!(script.leases_left_at(ms(33_000)), [2]);
}

#[test]
fn lease_below_the_garbage_age_stays() {
    let mut script = CollectorScript::new(&[Released, Active], Span::seconds(1));
    script.set_manifest(Some(2), None);
    script.leases_left_at(ms(0));
    assert_eq!(script.leases_left_at(ms(5_000)), [1, 2]);
}
