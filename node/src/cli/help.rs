//! The groups of commands, in `--help` and in the manual.

use std::fmt::Write as _;

use clap::Command;

/// Each title with its commands in order.
pub(super) const GROUPS: [(&str, &[&str]); 5] = [
    ("First steps", &["demo", "init", "serve", "push", "get", "completions"]),
    ("Definitions", &["validate", "test", "plan", "apply", "definitions", "import", "eval", "schema", "ops", "feast"]),
    ("Reading", &["training-set", "explain", "events", "health", "usage", "console"]),
    (
        "Operating",
        &[
            "status", "doctor", "config", "members", "ranges", "move", "drain", "upgrade", "sources", "tables",
            "sinks", "access", "dlq", "erase", "snapshot", "store", "state", "actor",
        ],
    ),
    ("Testing", &["produce", "load", "chaos", "selftest", "bench", "sim"]),
];

/// Installs a help template that lists the commands by group. clap itself supports only a single list.
pub(super) fn with_groups(program: Command) -> Command {
    // Formatting a style as `{heading}` turns it on, and `{heading:#}` turns it off.
    let heading = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();

    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        let _ = writeln!(template, "\n{heading}{title}:{heading:#}"); // writing to a string cannot fail
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(template, "  {literal}{:width$}{literal:#}  {about}", command.get_name());
        }
    }
    let _ = writeln!(template, "\n{heading}Options:{heading:#}\n{{options}}");
    program.help_template(template)
}
