//! Counts the outcomes of the events of `featuregrid push --events` over all batches, and prints the summary.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_base::say;
use featuregrid_base::terminal::{escaped_line, thousands};
use featuregrid_files::push::FileEvent;
use featuregrid_protocol::wire::v1::{EventProblem, PushManyResponse};
use serde_json::json;

use crate::cli::output::{OutputFormat, print_warnings};

/// The number of examples that are shown for each kind of problem.
const EXAMPLES_MAX: usize = 5;
/// Late events cannot be deduplicated, because an event id is only remembered while its event would not be late.
const REPEATED_EVENTS: &str =
    "do not replay late events that were pushed before: they would count twice, also with an `event_id`";

#[derive(Default)]
struct ProblemTally {
    count: u64,
    examples: Vec<String>,
}

impl ProblemTally {
    fn add(&mut self, batch: &[FileEvent], problems: &[EventProblem]) {
        self.count += problems.len() as u64;
        let example =
            |problem: &EventProblem| Some(format!("{}: {}", batch.get(problem.index as usize)?.place, problem.message));
        self.examples.extend(problems.iter().filter_map(example).take(EXAMPLES_MAX - self.examples.len()));
    }

    fn lines(&self, what: &str) -> Vec<String> {
        let more = self.count - self.examples.len() as u64;
        let mut lines = self.examples.clone();
        if more > 0 {
            lines.push(format!("{} more {what}", thousands(more)));
        }
        lines
    }
}

#[derive(Default)]
pub(super) struct PushTally {
    pub(super) appended: u64,
    /// The events that were not appended. The three tallies below are subsets of `appended`.
    invalid: ProblemTally,
    late: ProblemTally,
    /// The events whose lateness depends on how they interleave with those of another producer.
    maybe_late: ProblemTally,
    /// The events with values that were rounded or unusable.
    partly_used: ProblemTally,
    /// The fields that no appended event has contained. `None` before the first appended event.
    missing_fields: Option<Vec<String>>,
    /// The next offset of each partition after the appended events.
    token: BTreeMap<u32, u64>,
    deprecations: BTreeSet<String>,
}

impl PushTally {
    pub(super) fn events(&self) -> u64 {
        self.appended + self.invalid.count
    }

    pub(super) fn add(&mut self, batch: &[FileEvent], reply: PushManyResponse) {
        self.appended += u64::from(reply.appended);
        self.invalid.add(batch, &reply.invalid);
        self.late.add(batch, &reply.late);
        self.maybe_late.add(batch, &reply.maybe_late);
        self.partly_used.add(batch, &reply.warnings);
        self.token.extend(reply.token.unwrap_or_default().offsets);
        self.deprecations.extend(reply.deprecations);

        if reply.appended > 0 {
            let missing = self.missing_fields.get_or_insert_with(|| reply.missing_fields.clone());
            missing.retain(|field| reply.missing_fields.contains(field));
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let missing = self.missing_fields.iter().flatten();
        [
            self.deprecations.iter().map(|sentence| escaped_line(sentence)).collect(),
            self.invalid.lines("are invalid, and were not appended"),
            self.late.lines("are late; sort events by time before a push, or add past ones with an import"),
            Vec::from_iter((self.late.count > 0).then(|| REPEATED_EVENTS.to_owned())),
            self.maybe_late.lines("may be late; `featuregrid dlq ls --reason late` lists those that are"),
            self.partly_used.lines("have values that were rounded or could not be used"),
            missing.map(|field| format!("no event has the field `{field}`; check its path")).collect(),
        ]
        .concat()
    }

    pub(super) fn print(&self, output: OutputFormat) {
        let warnings = self.warnings();
        print_warnings(&warnings);

        let Self { appended, late, maybe_late, invalid, token, .. } = self;
        match output {
            OutputFormat::Json => say!(
                "{}",
                json!({
                    "appended": appended, "late": late.count, "maybe_late": maybe_late.count, "invalid": invalid.count,
                    "token": token, "warnings": warnings,
                })
            ),
            OutputFormat::Table => {
                let doubt =
                    if maybe_late.count > 0 { format!(", maybe late {}", maybe_late.count) } else { String::new() };
                say!(
                    "events {} = appended {appended} (late {}{doubt}) + invalid {}",
                    self.events(),
                    late.count,
                    invalid.count
                );
            }
        }
    }
}
