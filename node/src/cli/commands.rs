//! `featuregrid commands`: generates the command reference from the clap definitions.

use std::fmt::Write as _;
use std::process::ExitCode;

use clap::{Arg, Command, CommandFactory as _};
use featuregrid_base::say;

use super::help::GROUPS;

/// Flags that other commands share with this one are listed only in its section.
const SERVE: &str = "serve";

/// `featuregrid commands`
#[derive(Debug, clap::Args)]
pub(super) struct CommandsArguments {
    /// Print the reference in Markdown; this is the default.
    #[arg(long)]
    markdown: bool,
}

pub(super) fn run(_: &CommandsArguments) -> ExitCode {
    say!("{}", markdown().trim_end());
    ExitCode::SUCCESS
}

/// Generates the page docs/reference/commands.md.
fn markdown() -> String {
    let program = super::CliArguments::command();
    let mut page = String::from(
        "# Commands

This page lists the `featuregrid` commands, with their flags and defaults. `featuregrid COMMAND -h` prints the same
summary, and `--help` adds more detail. The [glossary](../concepts/glossary.md) defines terms such as *spine*, *range*
and *backfill*.

Commands write their results to stdout. Logs and errors go to stderr. The exit code is 0 if the command succeeded and
its checks passed.

If a command's table lists `-o`, you can use `-o json` to print the result as JSON. Three commands are exceptions. For
`init` and `training-set`, `-o` specifies the file to write, so use `--report json` to print the summary as JSON. For
`ops`, `-o` applies only to `--verify`.

Every command accepts the following flag:

",
    );
    table(&mut page, program.get_arguments());
    for (title, names) in GROUPS {
        let _ = writeln!(page, "\n## {title}"); // writing to a string cannot fail
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            section(&mut page, command.get_name(), command, program.find_subcommand(SERVE));
        }
    }
    page
}

/// Writes the section of a command, and one for each of its subcommands.
fn section(page: &mut String, name: &str, command: &Command, serve: Option<&Command>) {
    if !command.is_subcommand_required_set() {
        flags(page, name, command, serve);
    }
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        section(page, &format!("{name} {}", subcommand.get_name()), subcommand, serve);
    }
}

/// Writes a command's heading and its table of flags. Flags that it shares with `serve` are only named.
fn flags(page: &mut String, name: &str, command: &Command, serve: Option<&Command>) {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let _ = writeln!(page, "\n### {name}\n\n{about}.");

    let serve_flags: Vec<&Arg> = match serve {
        Some(serve) if serve.get_name() != name => visible(serve).collect(),
        // The section of `serve` itself lists all its flags.
        _ => Vec::new(),
    };
    let (shared, specific): (Vec<&Arg>, Vec<&Arg>) =
        visible(command).partition(|arg| serve_flags.iter().any(|flag| is_same(arg, flag)));
    if !specific.is_empty() {
        page.push('\n');
        table(page, specific.into_iter());
    }
    if !shared.is_empty() {
        let serve = format!("[{SERVE}](#{SERVE})");
        let names = match shared.len() == serve_flags.len() {
            true => format!("all {serve} flags"),
            false => {
                format!("these {serve} flags: {}", shared.into_iter().map(name_of).collect::<Vec<_>>().join(", "))
            }
        };
        let _ = writeln!(page, "\nThis command also accepts {names}.");
    }
}

fn visible(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set())
}

/// Whether a flag has the same name and meaning in two commands.
fn is_same(one: &Arg, other: &Arg) -> bool {
    one.get_long() == other.get_long()
        && one.get_help().map(ToString::to_string) == other.get_help().map(ToString::to_string)
}

fn table<'a>(page: &mut String, arguments: impl Iterator<Item = &'a Arg>) {
    page.push_str("| flag | meaning | default |\n|---|---|---|\n");
    for arg in arguments {
        let (meaning, default) = meaning(arg);
        let cells = [name_of(arg), meaning, default].map(|cell| cell.replace('|', "\\|"));
        let _ = writeln!(page, "| {} |", cells.join(" | "));
    }
}

/// `` `-o`, `--output` ``, or the value name of a positional argument.
fn name_of(arg: &Arg) -> String {
    let Some(long) = arg.get_long() else {
        let name = match arg.get_value_names() {
            Some([first, ..]) => first.as_str(),
            _ => arg.get_id().as_str(),
        };
        return format!("`{name}`");
    };

    let short = arg.get_short().map(|short| format!("`-{short}`"));
    let aliases = arg.get_visible_aliases().unwrap_or_default();
    let long_forms = std::iter::once(long).chain(aliases).map(|name| format!("`--{name}`"));
    short.into_iter().chain(long_forms).collect::<Vec<_>>().join(", ")
}

/// Returns the table cells "meaning" (the help text and the possible values) and "default". Some help texts state the
/// default themselves, as `[default: ...]`.
fn meaning(arg: &Arg) -> (String, String) {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let (mut meaning, documented_default) = match help.split_once(" [default: ") {
        Some((meaning, default)) => (meaning.to_owned(), default.trim_end_matches(']').to_owned()),
        None => (help, String::new()),
    };

    let takes_value = arg.get_action().takes_values();
    let values = arg.get_possible_values();
    if takes_value && !values.is_empty() {
        let values: Vec<String> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
        let _ = write!(meaning, ": {}", values.join(", "));
    }

    let defaults = arg.get_default_values();
    if arg.is_required_set() {
        return (meaning, "required".to_owned());
    }
    if !takes_value || defaults.is_empty() {
        // A single word is a literal value and is set as code. Several words are a description.
        let is_value = !documented_default.is_empty() && !documented_default.contains(' ');
        return (meaning, if is_value { format!("`{documented_default}`") } else { documented_default });
    }
    (meaning, defaults.iter().map(|value| format!("`{}`", value.to_string_lossy())).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_listed_on_the_page() {
        let program = super::super::CliArguments::command();
        let mut commands: Vec<&str> =
            program.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(commands, listed);
    }
}
