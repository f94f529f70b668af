//! The caches change no plan, and spare the work and the memory of repeated definitions.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::backfill::{BackfillEnd, BackfillRequest};
use crate::control::ControlChange;
use crate::definition::next_plan;
use crate::erasure::{ErasureKey, ErasureSalt};
use crate::ids::{Incarnation, Nonce, PartitionId, SourceId};
use crate::import::{ImportChange, ImportId, ImportScope, SourceImport};
use crate::position::OffsetVector;
use crate::time::Timestamp;

const SHOP: &str = "
project: shop
entities:
  user: { join_keys: [user_id] }
  shop: { join_keys: [shop_id] }
tables:
  shops: { entity: shop, kafka: { topic: shops }, format: json, fields: { shop_id: id, kind: { path: kind, type: text } } }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { user_id: buyer, shop_id: shop }, event_timestamp: ts }
  with_kinds: { from: payments, with: { seller: shops }, fields: { kind: seller.kind } }
feature_views:
  visits: { entity: user, source: payments, features: { n: { count: true, window: 1d } } }
sinks:
  scores: { trigger: event, features: [visits], kafka: { topic: scores } }
";

#[derive(Default)]
struct CompiledLog {
    compiler: ControlLogCompiler,
    text: String,
    plans: Vec<Plan>,
}

impl CompiledLog {
    fn new() -> Self {
        let mut log = Self::default();
        log.apply(SHOP.to_owned());
        log
    }

    /// Also checks the plan against that of the compiler without caches.
    fn activate(&mut self, change: ControlChange) {
        self.text = change.definitions().to_owned();
        let index = ControlIndex(self.plans.len() as u64);
        let entry = ControlEntry { index, change, coordinator: Incarnation::default(), nonce: Nonce(0) };
        let at = ActivationPoint::start(OffsetVector([(PartitionId(0), index.0)].into()));
        let plan = self.compiler.next_plan(self.plans.last(), &entry, FormatLevel::NEWEST, &at).unwrap();
        assert_eq!(plan, next_plan(self.plans.last(), &entry, FormatLevel::NEWEST, &at).unwrap());
        self.plans.push(plan);
    }

    fn apply(&mut self, definitions: String) {
        self.activate(ControlChange::Definitions { definitions, start_offsets: OffsetVector::default() });
    }

    fn erase(&mut self, join_key: &str) {
        let key = ErasureKey { join_key: join_key.to_owned(), value: self.plans.len().to_string() };
        let request = self.plans.last().unwrap().erasures.request(&[key], ErasureSalt::default(), Timestamp(0));
        self.activate(ControlChange::Erase { definitions: self.text.clone(), request: Box::new(request) });
    }

    fn backfill(&mut self, request: BackfillRequest, end: Option<BackfillEnd>) {
        let request = BackfillRequest { definitions: self.text.as_str().into(), ..request };
        self.activate(ControlChange::backfill(
            FormatLevel::NEWEST,
            self.text.clone(),
            OffsetVector::default(),
            request,
        ));
        if let Some(end) = end {
            self.activate(ControlChange::EndBackfill { definitions: self.text.clone(), end });
        }
    }

    fn rebuild(&mut self, view: &str, end: Option<BackfillEnd>) {
        self.backfill(BackfillRequest { rebuild: [view.to_owned()].into(), ..BackfillRequest::default() }, end);
    }

    fn append(&mut self) {
        let newest = Timestamp(self.plans.len() as i64);
        let until = Timestamp(newest.0 + 1);
        let import = SourceImport { id: ImportId(1), until, rows: 1, newest, newest_missing: Timestamp::MIN };
        let import = ImportChange { scope: ImportScope::Addition, ..ImportChange::replacing_all(SourceId(0), import) };
        self.backfill(
            BackfillRequest { import: Some(import), ..BackfillRequest::default() },
            Some(BackfillEnd::Switched),
        );
    }
}

#[test]
fn daily_imports_and_erasures_compile_and_hold_their_definitions_once() {
    // Each import gives a derived source a new fill, so the next entry is planned again from the parsed text.
    for (text, compilations_max) in [(SHOP.replace("  with_kinds", "  # with_kinds"), 3), (SHOP.to_owned(), 101)] {
        let mut log = CompiledLog::default();
        log.apply(text);
        for _ in 0..100 {
            log.append();
            log.erase("user_id");
        }
        assert!(log.compiler.compilations() <= compilations_max, "{}", log.compiler.compilations());
        assert!(log.plans.iter().all(|plan| plan.views.is_shared_with(&log.plans[0].views)));
    }
}

#[test]
fn rebuilt_view_shares_its_features() {
    let mut log = CompiledLog::new();
    log.rebuild("visits", Some(BackfillEnd::Switched));
    let [before, after] = [0, 2].map(|index| log.plans[index].view("visits").unwrap());
    assert!(before != after && before.features.is_shared_with(&after.features));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_log_has_the_same_plans_as_without_caches(steps in vec(0..14_u8, 0..30)) {
        let mut log = CompiledLog::new();
        for step in steps {
            match step {
                0 => log.apply(SHOP.to_owned()),
                1 => log.apply(SHOP.replace("1d", "9d")),
                2 => log.apply(SHOP.replace("buyer", "customer")),
                3 => log.apply(SHOP.replace("  with_kinds", "  # with_kinds").replace("scores", "ranks")),
                4 => log.rebuild("visits", Some(BackfillEnd::Switched)),
                5 => log.rebuild("shops", Some(BackfillEnd::Cancelled)),
                6 => log.rebuild("visits", None),
                7 | 8 => log.append(),
                9 => log.erase("shop_id"),
                _ => log.erase("user_id"),
            }
        }
    }
}
