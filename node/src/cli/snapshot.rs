//! `featuregrid snapshot`: lists snapshots (`ls`), checks their integrity (`verify`) and waits for them (`wait`).

mod ls;
mod verify;
mod wait;

use std::process::ExitCode;

use clap::Subcommand;

/// `featuregrid snapshot`
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List the latest snapshot of each range.
    ///
    /// Reads the object store; no node needs to run.
    Ls(ls::Arguments),
    /// Check the checksums of all snapshots.
    ///
    /// Reads the object store, also while nodes run, and writes nothing. Prints a line with range, part and bytes for each damage; exit code
    /// 0 only if there is none.
    Verify(verify::Arguments),
    /// Wait until the latest snapshots contain everything that is in the log now.
    Wait(wait::Arguments),
}

pub(super) async fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Ls(arguments) => ls::run(arguments).await,
        Command::Verify(arguments) => verify::run(arguments).await,
        Command::Wait(arguments) => wait::run(arguments).await,
    }
}
