//! `featuregrid snapshot`: lists snapshots (`ls`), checks their integrity (`verify`) and waits for them (`wait`).

mod ls;
mod verify;
mod wait;

use std::process::ExitCode;

use clap::Subcommand;

/// `featuregrid snapshot`
#[derive(Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// List the latest snapshot of each range.
    ///
    /// Reads the object store; no node needs to run.
    Ls(ls::SnapshotListArguments),
    /// Check that all the stored data needed for restores, backfills and training sets is present and intact.
    ///
    /// Reads the control log, snapshots, schemas, table logs, event history and imports, even while nodes are running,
    /// and writes nothing. Prints a line that names each damaged or missing object; exit code 0 only if there is none.
    Verify(verify::SnapshotVerifyArguments),
    /// Wait until the latest snapshots contain everything that is in the log now.
    Wait(wait::SnapshotWaitArguments),
}

pub(super) async fn run(command: SnapshotCommand) -> anyhow::Result<ExitCode> {
    match command {
        SnapshotCommand::Ls(arguments) => ls::run(arguments).await,
        SnapshotCommand::Verify(arguments) => verify::run(arguments).await,
        SnapshotCommand::Wait(arguments) => wait::run(arguments).await,
    }
}
