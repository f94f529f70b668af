//! The declaration of every setting, one file for each section. Defaults, flags, environment variables, the reference
//! file and the JSON schema are derived from it.

mod node;
mod gossip;
mod store;
mod history;
mod backfill;
mod serve;
mod tls;
mod access;
mod console;
mod health;
mod schema_registry;
mod kafka;
pub(super) mod sinks;

use featuregrid_protocol::diagnostics::suggest;

use super::values::SettingKind;

pub(super) const VARIABLE_PREFIX: &str = "FEATUREGRID_";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingSpec {
    /// `section.key`.
    pub name: &'static str,
    pub kind: SettingKind,
    /// A setting with a default cannot be unset.
    pub default: Option<&'static str>,
    pub meaning: &'static str,
    /// The allowed values, in words.
    pub range: &'static str,
    pub flag: Option<SettingFlag>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingFlag {
    /// The flag's name, including its leading dashes.
    pub name: &'static str,
    pub value_name: &'static str,
    pub group: FlagGroup,
    /// One line for `-h`; `--help` prints the setting's meaning.
    pub help: &'static str,
}

/// Which commands take a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagGroup {
    /// The commands that build state from a log.
    Ingest,
    /// The commands that open an object store.
    Store,
    /// `serve`, and the commands that check its settings.
    Serve,
}

/// All settings, in the order of the reference file.
pub fn settings() -> impl Iterator<Item = &'static SettingSpec> {
    [
        node::SETTINGS,
        gossip::SETTINGS,
        store::SETTINGS,
        history::SETTINGS,
        backfill::SETTINGS,
        serve::SETTINGS,
        tls::SETTINGS,
        access::SETTINGS,
        console::SETTINGS,
        health::SETTINGS,
        schema_registry::SETTINGS,
        kafka::SETTINGS,
        sinks::SETTINGS,
    ]
    .into_iter()
    .flatten()
}

impl SettingSpec {
    pub(super) fn of(name: &str) -> Option<&'static Self> {
        settings().find(|setting| setting.name == name)
    }

    /// `FEATUREGRID_NODE__RANGES` for `node.ranges`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("{VARIABLE_PREFIX}{}", self.name.replacen('.', "__", 1).to_uppercase())
    }
}

/// Suggests a correction for an unknown setting name. `spell` formats the suggestion as a file key or as an environment
/// variable.
pub(super) fn advice(name: &str, spell: impl Fn(&SettingSpec) -> String) -> String {
    let key = name.rsplit('.').next().unwrap_or(name);
    // The right key under the wrong section, or under none, is more common than a typo.
    let same_key = settings().find(|setting| setting.name.rsplit('.').next() == Some(key));
    let closest = || SettingSpec::of(suggest::closest(name, settings().map(|setting| setting.name))?);
    // The name itself may be right, if only its spelling as a variable was wrong.
    match SettingSpec::of(name).or(same_key).or_else(closest) {
        Some(near) => format!("did you mean `{}`?", spell(near)),
        None => "`featuregrid config show` prints all settings".to_owned(),
    }
}
