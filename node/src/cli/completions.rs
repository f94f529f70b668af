//! `featuregrid completions`: a script that makes a shell complete commands and flags.

use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory as _;
use featuregrid_base::say;

/// `featuregrid completions`
///
/// bash: source <(featuregrid completions bash); do the same for zsh and fish, or save it in the completions folder.
#[derive(Debug, clap::Args)]
pub(super) struct CompletionsArguments {
    /// The shell to generate completions for.
    #[arg(value_enum)]
    shell: clap_complete::Shell,
}

pub(super) fn run(arguments: &CompletionsArguments) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut super::CliArguments::command(), "featuregrid", &mut script);
    let script = String::from_utf8(script).context("the completion script is not UTF-8")?;
    say!("{}", script.trim_end());
    Ok(ExitCode::SUCCESS)
}
