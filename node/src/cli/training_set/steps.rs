//! The hidden flags with which the Python module `featuregrid.spark` builds a training set on Spark.
//!
//! The work is divided into steps, such as decoding events. Each Spark task runs one step on its share of the data,
//! by starting `featuregrid training-set --step`. Tasks exchange messages through files.
//!
//! A task may get one part of the *spine* (the input table of keys and times), or of a *frame* (a Spark data frame of
//! events).

use std::path::PathBuf;

use featuregrid_training::steps::TrainingStep;

#[derive(Debug, clap::Args)]
pub(super) struct StepArguments {
    // The step to run. Without this flag, one process builds the whole training set.
    #[arg(long, hide = true, value_enum, requires_all = ["inbox", "outbox"])]
    pub(super) step: Option<TrainingStep>,
    /// The file with the messages for this task.
    #[arg(long, hide = true, requires = "step")]
    pub(super) inbox: Option<PathBuf>,
    /// The file for the messages that it sends.
    #[arg(long, hide = true, requires = "step")]
    pub(super) outbox: Option<PathBuf>,
    /// The number of its part of the spine, or of a frame.
    #[arg(long, hide = true, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..1 << 19))]
    pub(super) task: u32,
    // The pass over the events, counted from 0. A join whose key is a feature needs a second pass.
    #[arg(long, hide = true, default_value_t = 0)]
    pub(super) round: usize,
    // The number of buckets over which the entity keys are spread.
    #[arg(long, hide = true, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1 << 19))]
    pub(super) buckets: u32,
    // The approximate number of records in a group of event files, which is the unit of decoding.
    #[arg(long, hide = true, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) group_records: u64,
}
