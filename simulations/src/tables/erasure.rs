//! The scenario `erasure_tables`: users are erased from tables whose topic and files still have them (PROTOCOLS X).

use std::cell::RefCell;

use featuregrid_actors::tables::LoadMode;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::erasure::{ErasureKey, ErasureRequest};
use featuregrid_protocol::position::ActivationPoint;

use super::reference::has_user;
use super::sources::USERS;
use super::step;
use super::world::{DEFINITIONS, SimTable, TableWorld, VIEWS};
use crate::definitions::plan_after;
use crate::loaders::erasure::{self, LogRewrite};
use crate::loaders::{self, LoaderWorld};
use crate::report::{CheckResult, RunReport};

const ERASURES: usize = 4;
/// The steps before the first erasure, and after each.
const PHASE_STEPS: usize = 12;

/// The seed alone determines the run.
pub fn run_erasures(seed: u64, trace: Option<&mut String>) -> RunReport {
    let world = RefCell::new(TableWorld::new(seed));
    let verdict = run_phase(&world).and_then(|()| (0..ERASURES).try_for_each(|_| erase_user(&world)));
    world.into_inner().run.finish(verdict, trace)
}

fn run_phase(world: &RefCell<TableWorld>) -> CheckResult {
    let mut loaders = [None, None];
    for _ in 0..PHASE_STEPS {
        step(world, &mut loaders)?;
        VIEWS.into_iter().for_each(|view| world.borrow_mut().log_rewrite(view).run_partly());
    }
    world.borrow_mut().check_states()
}

fn erase_user(world: &RefCell<TableWorld>) -> CheckResult {
    let value = format!("u{}", world.borrow_mut().run.random.below(USERS));
    let key = ErasureKey { join_key: "user".to_owned(), value };
    let request = erasure::hold(world, &SimTable::ALL, &key)?;
    world.borrow_mut().erase(&key, request)?;
    for table in SimTable::ALL {
        // Soon, a later record of the user would hide the erased one (trace X5).
        let compares = world.borrow_mut().run.random.chance(600);
        if compares && loaders::load(world, table, &mut None, LoadMode::Compare)? {
            world.borrow_mut().check_mirror(table)?;
        }
    }
    run_phase(world)?;
    VIEWS.into_iter().try_for_each(|view| world.borrow_mut().log_rewrite(view).complete(|it| has_user(it, &key.value)))
}

impl TableWorld {
    fn erase(&mut self, key: &ErasureKey, request: Box<ErasureRequest>) -> CheckResult {
        self.profiles.0.remove(&key.value);
        self.erased.insert(key.value.clone(), self.run.now);
        self.logs.iter_mut().for_each(|log| log.erase(&key.value));

        self.catch_up();
        erasure::evict_one(&mut self.replicas, &mut self.run);
        let change = ControlChange::Erase { definitions: DEFINITIONS.to_owned(), request };
        let at = ActivationPoint::furthest(self.replicas[0].positions().iter());
        self.plan = plan_after(Some(&self.plan), change, &at);
        self.replicas.iter_mut().for_each(|replica| replica.activate(&self.plan));
        erasure::check_bases(&mut self.replicas, key, &mut self.run)
    }

    fn log_rewrite(&mut self, view: SimTable) -> LogRewrite<'_> {
        let source = self.view(view).source;
        LogRewrite { plan: &self.plan, source, segments: &mut self.logs[view as usize].segments, run: &mut self.run }
    }
}
