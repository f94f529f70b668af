//! Builds a training set in steps, which an engine such as Spark runs as parallel tasks. A task reads an inbox and
//! writes an outbox, and the engine delivers each message to its *target*, a task of a later step.
//!
//! The work is divided in three ways:
//!
//! - The *spine*, the list of requested keys and times, is split into *parts*. Each of its rows causes *queries*.
//! - The events are split into *groups* of files. Events may also come from a *frame*, a data frame of the engine.
//! - The keys are split into *buckets*. A bucket receives the decoded events and the queries of its keys, and computes
//!   the values with the same code as on a single machine.
//!
//! `TrainingStep` describes each step. The steps run in this order:
//!
//! ```text
//! begin, then for each round of joins:
//!     keys -> plan -> decode -> link -> queries -> clocks -> replay
//! within decode, for lookups that are computed:
//!     decode -> lookups -> decode -> link -> answer -> decode
//! and at the end: finish, table
//! ```
//!
//! *Lookups* are the values that a derived source reads from other views and adds to its events. For lookups, `decode`
//! runs three times. The first run only sends the reads that its events need. The second decodes the looked-up sources,
//! from which `answer` evaluates these reads. The third repeats the first with the answers.
//!
//! `clocks` serves the queries that may see only the records that had arrived by a *cutoff*. The step finds the newest
//! event time among these records.
//!
//! Invariant: the content that a step sends to a target depends only on the rows that it gets, not on their order in
//! the spine. Queries are named by their content. So a task that is retried changes nothing.

mod clocks;
mod decode;
mod driver;
mod lookups;
mod messages;
mod replay;
mod spine;

use std::path::Path;
use std::sync::Arc;

use featuregrid_protocol::plan::Plan;

use self::messages::{StepInbox, StepOutbox};
use crate::TrainingOptions;
use crate::checks::{HistoryChecks, HistoryFindings};
use crate::events::EventInput;
use crate::report::TrainingReport;
use crate::spine::Spine;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TrainingStep {
    /// Checks the columns of an empty spine, writes an empty table and counts the rounds.
    Begin,
    /// Sums up a part of the spine.
    Keys,
    /// Checks the whole spine, and lists the groups of files.
    Plan,
    /// Decodes a group of files, or a file with a part of a frame.
    Decode,
    /// Checks that each group began where the one before it ended.
    Link,
    /// Lists the groups of files that a derived source looks up.
    Lookups,
    /// Evaluates the reads of lookups in a bucket.
    Answer,
    /// Sends the queries of a part of the spine to their buckets.
    Queries,
    /// Finds the event time that a group had reached at the cutoffs of queries.
    Clocks,
    /// Evaluates the queries of a bucket.
    Replay,
    /// Adds up the counts and warnings.
    Finish,
    /// Writes a part of the spine with its results.
    Table,
}

/// One run of a step.
pub struct StepTask<'a> {
    pub plan: Arc<Plan>,
    /// A path `-` stands for a frame, whose parts are passed to [`TrainingStep::Decode`] as files.
    pub events: &'a [EventInput],
    pub options: TrainingOptions,
    pub checks: HistoryChecks,
    /// Reads the part of the spine, for the steps that have one.
    pub spine: &'a dyn Fn(&Plan) -> anyhow::Result<Spine>,
    pub output: &'a Path,
    /// The number of this task's part of the spine or of a frame.
    pub number: u32,
    /// Counted from 0. A second round is needed for joins whose keys are results of the first.
    pub round: usize,
    pub buckets: u32,
    /// The approximate number of records in a group of files.
    pub group_records: u64,
}

/// What a step tells the engine, apart from its messages.
#[derive(Debug)]
pub enum StepOutcome {
    Sent,
    Rounds(usize),
    Warnings(Vec<String>),
    Report(Box<(TrainingReport, HistoryFindings)>),
}

impl StepTask<'_> {
    /// Reads the messages of the file `inbox`, and writes new ones to `outbox`.
    ///
    /// # Errors
    /// As [`build`](crate::build).
    pub fn run(self, step: TrainingStep, inbox: &Path, outbox: &Path) -> anyhow::Result<StepOutcome> {
        let inbox = StepInbox::open(inbox)?;
        let Some(past) = inbox.past.clone() else { return self.run_with(step, inbox, outbox) };

        // `past` contains the cluster's imports and erasures. The step `plan` has read them from the store, and every
        // later task applies them to its spine and its definitions.
        let read_spine = self.spine;
        let spine = |plan: &Plan| {
            let mut spine = read_spine(plan)?;
            // A spine row with a *token* reproduces a past read, and must not see rows that were appended to an import
            // later.
            past.limit_tokens(&mut spine, &[]);
            Ok(spine)
        };
        // Erasures must be fetched from the store, and only matter for decoding.
        let plan = match step {
            TrainingStep::Decode => past.apply(&self.plan, self.events)?,
            _ => past.apply_without_erasures(&self.plan),
        };
        StepTask { plan: Arc::new(plan), spine: &spine, ..self }.run_with(step, inbox, outbox)
    }

    fn run_with(&self, step: TrainingStep, inbox: StepInbox, outbox: &Path) -> anyhow::Result<StepOutcome> {
        let mut outbox = StepOutbox::create(outbox)?;
        let sent = |()| StepOutcome::Sent;
        let outcome = match step {
            TrainingStep::Begin => self.begin().map(StepOutcome::Rounds),
            TrainingStep::Keys => self.send_keys(inbox, &mut outbox).map(sent),
            TrainingStep::Plan => self.plan_groups(inbox, &mut outbox).map(StepOutcome::Warnings),
            TrainingStep::Decode => self.decode(inbox, &mut outbox).map(sent),
            TrainingStep::Link => self.link(inbox, &mut outbox).map(sent),
            TrainingStep::Lookups => self.plan_lookups(inbox, &mut outbox).map(sent),
            TrainingStep::Answer => self.answer(inbox, &mut outbox).map(sent),
            TrainingStep::Queries => self.send_queries(inbox, &mut outbox).map(sent),
            TrainingStep::Clocks => clocks::find(inbox, &mut outbox).map(sent),
            TrainingStep::Replay => self.replay(inbox, &mut outbox).map(sent),
            TrainingStep::Finish => self.finish(inbox).map(|report| StepOutcome::Report(Box::new(report))),
            TrainingStep::Table => self.write_table(inbox).map(sent),
        }?;

        outbox.close()?;
        Ok(outcome)
    }
}
