//! `featuregrid reference`: prints the tables of the manual that no other command prints. `.ci/generate` calls it.

use std::process::ExitCode;

use featuregrid_base::say;
use featuregrid_protocol::expression::functions;
use featuregrid_server::telemetry::names;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum ReferenceTable {
    Functions,
    Metrics,
}

pub(super) fn run(table: ReferenceTable) -> ExitCode {
    let markdown = match table {
        ReferenceTable::Functions => functions::markdown(),
        ReferenceTable::Metrics => names::markdown(),
    };
    say!("{}", markdown.trim_end());
    ExitCode::SUCCESS
}
