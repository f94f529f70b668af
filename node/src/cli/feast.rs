//! `featuregrid feast`: runs `featuregrid-feast` of the Python package, which reads registries with Feast's own library.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::bail;

const PROGRAM: &str = "featuregrid-feast";

/// `featuregrid feast`
#[derive(Debug, clap::Args)]
pub(super) struct FeastArguments {
    /// Arguments to pass to `featuregrid-feast`, for example `import REPO`. Use `import --help` to list the import
    /// flags.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process, so that signals and the exit code need no forwarding.
pub(super) fn run(arguments: &FeastArguments) -> anyhow::Result<ExitCode> {
    // The platform wheel installs both programs into one folder, which need not be in PATH.
    let beside = std::env::current_exe().ok().map(|path| path.with_file_name(PROGRAM)).filter(|path| path.is_file());
    let program = beside.unwrap_or_else(|| PathBuf::from(PROGRAM));
    let error = Command::new(&program).args(&arguments.arguments).exec();
    bail!(
        "cannot start {}: {error}; it is part of the Python package: in a clone, run `pip install \"./protocol/python[feast]\"`",
        program.display()
    )
}
