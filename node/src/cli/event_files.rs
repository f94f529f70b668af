//! The flags and warnings that `eval` and `training-set` share.

use clap::ValueEnum;
use featuregrid_actors::training::{EventOrder, TrainingMode};
use featuregrid_server::training::{TrainingOptions, TrainingSet};

#[derive(Debug, clap::Args)]
pub(super) struct EventFileArguments {
    /// Order in which events count [default: time for CSV, Parquet and JSON arrays without `offset`, else arrival].
    #[arg(long, value_enum)]
    order: Option<OrderArgument>,
    /// Memory to use, for example 8GiB [default: half of the memory].
    ///
    /// If the events of all keys do not fit, the files are read several times, each time for another part of the keys.
    #[arg(long, value_parser = featuregrid_server::config::size)]
    memory: Option<usize>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OrderArgument {
    /// By event time, whatever the order of the rows: no event is late.
    Time,
    /// As in the files, like records of a topic: an event far behind earlier rows is late.
    Arrival,
}

impl EventFileArguments {
    pub(super) fn options(&self, known: TrainingMode) -> TrainingOptions {
        let order = self.order.map(|order| match order {
            OrderArgument::Time => EventOrder::Time,
            OrderArgument::Arrival => EventOrder::Arrival,
        });
        TrainingOptions { known, order, memory: super::memory_budget(self.memory) }
    }
}

pub(super) fn print_warnings(set: &TrainingSet) {
    for warning in &set.warnings {
        eprintln!("warning: {warning}");
    }
}
