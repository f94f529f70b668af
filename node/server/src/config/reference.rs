//! The reference file: a configuration with every setting, its meaning, range and default.

use super::catalogue::sinks::CONNECTION_KEYS;
use super::catalogue::{SettingSpec, settings};

const HEAD: &str = "\
# All settings of `featuregrid serve` with their defaults. `featuregrid config show` prints this file.
#
# Put only the settings that you change into a file of your own, and name it with --config or FEATUREGRID_CONFIG.
# Precedence: flags, environment variables, your file, defaults. The variable of `section.key` is FEATUREGRID_SECTION__KEY,
# for example FEATUREGRID_NODE__MEMORY_BUDGET for node.memory_budget. `featuregrid config show --effective` prints the values
# in force and where each was set. `~` means: not set.
";
const CONNECTIONS: &str = "
# The addresses behind the `connection` of a sink or a model. Variables: FEATUREGRID_CONNECTIONS__NAME__KEY.
# URLs, passwords, tokens and settings are never printed.
# connections:
#   NAME:
";
const LINE_WIDTH: usize = 130;

#[must_use]
pub fn reference() -> String {
    let mut text = HEAD.to_owned();
    let mut previous_section = "";
    for setting in settings() {
        let Some((section, key)) = setting.name.split_once('.') else { continue };
        text.push('\n');
        if section != previous_section {
            text += &format!("{section}:\n");
            previous_section = section;
        }
        text += &comment(setting.meaning);
        text += &comment(&facts(setting));
        text += &format!("  {key}: {}\n", setting.default.unwrap_or("~"));
    }

    text += CONNECTIONS;
    text.extend(CONNECTION_KEYS.map(|(key, _, meaning)| format!("#     {:12} # {meaning}.\n", format!("{key}: ~"))));
    text
}

fn facts(setting: &SettingSpec) -> String {
    let unit = setting.kind.unit().map(|unit| format!(" Unit: {unit}.")).unwrap_or_default();
    let flag = setting.flag.map(|flag| format!(" Flag: {}.", flag.name)).unwrap_or_default();
    format!("Range: {}.{unit} Default: {}.{flag}", setting.range, setting.default.unwrap_or("not set"))
}

/// Wraps `text` into indented YAML comment lines.
fn comment(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < LINE_WIDTH => line.extend([" ", word]),
            _ => lines.push(format!("  # {word}")),
        }
    }
    lines.join("\n") + "\n"
}
