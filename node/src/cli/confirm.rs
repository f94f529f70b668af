//! Asks for confirmation on a terminal before a destructive change. Scripts only get the warnings, and are never
//! blocked by a prompt.

use std::io::{IsTerminal, Write};

use anyhow::ensure;

#[derive(Debug, Default, clap::Args)]
pub(super) struct ConfirmArguments {
    /// Do not ask for confirmation before a destructive action.
    #[arg(long, short = 'y')]
    yes: bool,
}

impl ConfirmArguments {
    pub(super) fn would_ask(&self) -> bool {
        !self.yes && std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
    }

    /// Fails unless the person agrees to the warnings that were just printed.
    pub(super) fn ask(&self) -> anyhow::Result<()> {
        if !self.would_ask() {
            return Ok(());
        }

        write!(std::io::stderr(), "Continue? [y/N] ")?;
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        ensure!(matches!(&*answer.trim().to_lowercase(), "y" | "yes"), "cancelled; nothing has changed");
        Ok(())
    }
}
