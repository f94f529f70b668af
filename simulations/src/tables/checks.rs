//! The invariants of the scenario, apart from the order of a table log.

use std::borrow::Cow;

use featuregrid_actors::expression::EvaluationTally;
use featuregrid_actors::joins::{JoinedEvaluator, JoinedRow};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use super::reference::{DELAY, KEEP, TTL};
use super::sources::{SimExports, USERS};
use super::world::{SimTable, TableWorld, VIEWS};
use crate::loaders::{LoaderWorld, RANGES};
use crate::report::CheckResult;

fn value(number: Option<i64>) -> Value {
    number.map_or(Value::Null, |number| Value::Int(number.into()))
}

impl TableWorld {
    fn read(&mut self, replica: usize, view: SimTable, user: &str, as_of: AsOf) -> FeatureReading {
        self.run.report.reads += 1;
        let key = self.plan.key_encoder().encode_read_key(&self.plan.views[view as usize], [user].into_iter());
        self.replicas[replica].read(view as usize, &key, as_of).readings.remove(0)
    }

    fn reached(&self, replica: usize, view: SimTable) -> Offset {
        self.replicas[replica].position(self.plan.views[view as usize].source).next
    }

    /// After a load, the table has what the producers or the files say.
    pub(super) fn check_mirror(&mut self, table: SimTable) -> CheckResult {
        self.follow(0, table, self.head(table).end);
        for user in (0..USERS).map(|number| format!("u{number}")) {
            let files = self.exports.0.range(self.run.now - DELAY - TTL..=self.run.now - DELAY).rev();
            let mut files = files.filter(|(_, (file, _))| self.erased.get(&user).is_none_or(|at| *at < file.modified));
            let wanted = match table {
                SimTable::Tastes => {
                    files.find(|(at, _)| SimExports::users(**at).any(|it| it == user)).map(|(_, it)| it.1)
                }
                SimTable::Profiles | SimTable::Spend => self.profiles.0.get(&user).copied(),
            };
            let found = self.read(0, table, &user, AsOf::Now { clock: self.run.now }).value;
            if found != value(wanted) {
                return Err(self
                    .run
                    .violation("table_mirrors_source", format!("{table:?} {user}: {found}, not {wanted:?}")));
            }
        }
        Ok(())
    }

    /// Lets a replica move on, and checks its answers.
    pub(super) fn exercise(&mut self, replica: usize) -> CheckResult {
        self.replicas[replica].snapshot_or_restore(40, &mut self.run)?;
        for view in VIEWS {
            let end = self.head(view).end;
            let reached = self.run.random.between(self.reached(replica, view) as i64, end as i64 + 20) as Offset;
            self.follow(replica, view, reached.min(end));
        }
        let user = format!("u{}", self.run.random.below(USERS));
        let time = self.run.now - Span(self.run.random.between(-DELAY.0, 3 * KEEP.0));
        SimTable::ALL.into_iter().try_for_each(|table| self.check_read(replica, table, &user, time))?;
        self.check_join(replica, &user)?;
        if self.run.random.chance(20) { self.check_states() } else { Ok(()) }
    }

    fn check_read(&mut self, replica: usize, table: SimTable, user: &str, time: Timestamp) -> CheckResult {
        let found = self.read(replica, table, user, AsOf::At(time));
        let position = self.replicas[replica].position(self.plan.views[table as usize].source);
        let log = &self.logs[table as usize];
        let holds = |since: Timestamp, at: Timestamp| table != SimTable::Tastes || at - since <= TTL;
        let in_force = log.in_force(user, position.next, time).filter(|it| holds(it.time, time));
        let wanted = in_force.and_then(|version| version.value);
        let from = position.max - KEEP;
        let is_unchanged = in_force.is_some_and(|row| {
            wanted.is_some() && holds(row.time, from) && log.versions(user, position.next).all(|it| it.time <= row.time)
        });
        if found.status == ValueStatus::OutOfRange && time < from && !is_unchanged {
            self.run.mark("out_of_range");
        } else if found.status == ValueStatus::OutOfRange || found.value != value(wanted) {
            self.run.report.differing += 1;
            let found = format!("{table:?} {user} at {time}: {} {:?}, not {wanted:?}", found.value, found.status);
            return Err(self.run.violation("reads_equal_oracle", found));
        }
        Ok(())
    }

    fn check_join(&mut self, replica: usize, user: &str) -> CheckResult {
        let now = AsOf::Now { clock: self.run.now };
        let readings = [SimTable::Profiles, SimTable::Spend].map(|view| self.read(replica, view, user, now));
        let reading = |read: usize, _| readings.get(read).map(|reading| reading.clone().map(Cow::Owned));
        let tally = EvaluationTally::default();
        let row = JoinedRow { as_of: self.run.now, sent: TypedRequestRow::default(), reading: &reading, tally: &tally };
        let found = JoinedEvaluator::new(&self.plan, &self.plan.joined_views[0]).results(row);
        let paid = self.logs[SimTable::Spend as usize].versions(user, self.reached(replica, SimTable::Spend)).count();
        let reached = self.reached(replica, SimTable::Profiles);
        let profile = self.logs[SimTable::Profiles as usize].in_force(user, reached, Timestamp::MAX);
        let wanted = [Some(paid as i64), profile.and_then(|version| version.value)].map(value);
        if found.iter().map(|result| &result.value).eq(&wanted) {
            return Ok(());
        }
        Err(self.run.violation("reads_equal_oracle", format!("checkout {user}: {found:?}, not {wanted:?}")))
    }

    /// At equal offsets, the replicas have equal pages.
    pub(super) fn check_states(&mut self) -> CheckResult {
        self.catch_up();
        for range in RangeId::split_evenly(RANGES) {
            let [one, other] = self.replicas.each_mut().map(|it| it.reloaded().snapshot(range).map(|part| part.pages));
            if one != other {
                return Err(self.run.violation("state_is_function_of_logs", format!("the pages of {range} differ")));
            }
        }
        Ok(())
    }
}
