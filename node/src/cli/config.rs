//! `featuregrid config`: prints the reference file, the effective settings or their schema.

use std::process::ExitCode;

use clap::Subcommand;
use featuregrid_base::say;
use featuregrid_server::config::{EffectiveSettings, reference, registry_settings, schema};
use serde_json::json;

use super::output::{OutputFormat, table};
use super::serve;

/// `featuregrid config`
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Print a configuration file that documents every setting, or print the settings that are in effect.
    ///
    /// The reference is a configuration file with every setting, its meaning, range and default. With --effective,
    /// takes the flags of `featuregrid serve`; exit code 0 only if they are valid.
    Show(Box<ConfigShowArguments>),
    /// Print the JSON schema for configuration files, for use in an editor.
    Schema,
}

/// `featuregrid config show`
#[derive(Debug, clap::Args)]
pub(super) struct ConfigShowArguments {
    /// Print the effective value of each setting and its origin: default, file, environment or flag.
    #[arg(long)]
    effective: bool,
    /// Output format for --effective.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
    #[command(flatten)]
    serve: serve::ServeArguments,
}

/// Exit code 0 only if `featuregrid serve` would take the settings.
pub(super) fn run(command: &ConfigCommand) -> anyhow::Result<ExitCode> {
    let ConfigCommand::Show(show) = command else {
        say!("{:#}", schema());
        return Ok(ExitCode::SUCCESS);
    };
    if !show.effective {
        say!("{}", reference().trim_end());
        return Ok(ExitCode::SUCCESS);
    }

    let effective = show.serve.effective()?;
    match show.output {
        OutputFormat::Json => say!("{}", as_json(&effective)),
        OutputFormat::Table => {
            let row = |(name, setting): (String, &featuregrid_server::config::SettingValue)| {
                vec![name, setting.display(), setting.origin.to_string()]
            };
            table(&["setting", "value", "from"], &effective.iter().map(row).collect::<Vec<_>>());
        }
    }
    registry_settings(&effective)?;
    Ok(ExitCode::SUCCESS)
}

fn as_json(effective: &EffectiveSettings) -> serde_json::Value {
    let member = |(name, setting): (String, &featuregrid_server::config::SettingValue)| {
        let value = setting.value.as_ref().map(|_| setting.display());
        (name, json!({ "value": value, "from": setting.origin.to_string() }))
    };
    serde_json::Value::Object(effective.iter().map(member).collect())
}
