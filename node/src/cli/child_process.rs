//! Keeps a command from outliving the program that has started it.

use super::INTERRUPTED;

/// Ends this process when stdin is closed, as happens when its parent is killed.
#[expect(clippy::disallowed_methods, reason = "it must also end a process whose tasks hang")]
pub(super) fn end_with_stdin() -> std::io::Result<()> {
    let wait = || {
        // An error also means that the parent is gone.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(INTERRUPTED.into());
    };
    std::thread::Builder::new().name("stdin".to_owned()).spawn(wait).map(drop)
}
