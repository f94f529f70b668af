//! The hidden flags by which `featuregrid.spark` runs one step of a training set.

use std::path::PathBuf;

use featuregrid_training::steps::TrainingStep;

#[derive(Debug, clap::Args)]
pub(super) struct StepArguments {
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
    #[arg(long, hide = true, default_value_t = 0)]
    pub(super) round: usize,
    #[arg(long, hide = true, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1 << 19))]
    pub(super) buckets: u32,
    #[arg(long, hide = true, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) group_records: u64,
}
