//! Merges defaults, file, environment and flags, and records the origin of each value.
//!
//! librdkafka's settings are merged one by one, so that a password may come from the environment and the rest from the
//! file.

use std::collections::BTreeMap;
use std::fmt;

use featuregrid_base::secrets::{may_contain_secret, printable_name};
use featuregrid_kafka::KafkaSettings;
use featuregrid_protocol::diagnostics::location::{LocatedText, TextLocation};

use super::ConfigError;
use super::catalogue::sinks::CONNECTION_KEYS;
use super::catalogue::{SettingSpec, VARIABLE_PREFIX, advice, settings};
use super::file::{self, ConfigEntry};
use super::values::SettingKind;

/// The setting that groups all librdkafka settings.
const KAFKA: &str = "kafka.settings";
const CONNECTIONS: &str = "connections.";
/// Error messages never quote a line that contains one of these fragments, so that a secret stays hidden even if its
/// key is misspelled. API tokens begin with `fg1_`. The punctuation matches URLs, and `NAME=VALUE` lines of headers and
/// Kafka settings.
const SECRET_FRAGMENTS: &[&str] = &["tok", "passw", "secret", "key", "headers", "auth", "pem", "fg1_", "://", "@", "="];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingOrigin {
    Default,
    File {
        file: String,
        /// The line number, starting at 1.
        line: usize,
    },
    Environment(String),
    Flag(String),
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { file, line } => write!(f, "{file}:{line}"),
            Self::Environment(name) => write!(f, "environment {name}"),
            Self::Flag(flag) => write!(f, "flag {flag}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlagValue {
    /// `section.key`.
    pub name: &'static str,
    /// For example `--ranges`.
    pub flag: &'static str,
    pub value: String,
}

/// An effective value and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingValue {
    /// The value, or `None` if the setting is not set.
    pub value: Option<String>,
    pub origin: SettingOrigin,
    kind: SettingKind,
}

impl SettingValue {
    /// The value for output, with secrets hidden.
    #[must_use]
    pub fn display(&self) -> String {
        self.value.as_deref().map_or_else(|| "~".to_owned(), |value| self.kind.display(value))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSettings {
    values: BTreeMap<&'static str, SettingValue>,
    /// The librdkafka settings, by their librdkafka names.
    kafka: BTreeMap<String, SettingValue>,
    /// The connection settings, by `connections.NAME.KEY`.
    connections: BTreeMap<String, SettingValue>,
}

impl EffectiveSettings {
    /// Merges the defaults, the file (its name and text), the environment and the flags.
    ///
    /// # Errors
    /// Every unknown name and every value that is out of range, with its place and what to write instead.
    pub fn resolve(
        file: Option<(&str, &str)>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: &[FlagValue],
    ) -> Result<Self, ConfigError> {
        let mut layers = SettingsMerger::default();
        for setting in settings() {
            layers.put_by_name(setting.name, setting.default.map(str::to_owned), SettingOrigin::Default);
        }
        if let Some((name, text)) = file {
            layers.file(name, text);
        }
        layers.environment(environment);
        for FlagValue { name, flag, value } in flags {
            layers.put_by_name(name, Some(value.clone()), SettingOrigin::Flag((*flag).to_owned()));
        }

        let SettingsMerger { values, kafka, connections, errors } = layers;
        if errors.is_empty() { Ok(Self { values, kafka, connections }) } else { Err(ConfigError(errors)) }
    }

    /// The value of a setting; `None` where it is not set.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).or_else(|| self.connections.get(name))?.value.as_deref()
    }

    #[must_use]
    pub fn origin(&self, name: &str) -> SettingOrigin {
        self.values
            .get(name)
            .or_else(|| self.connections.get(name))
            .map_or(SettingOrigin::Default, |layer| layer.origin.clone())
    }

    /// librdkafka's settings, by their own names.
    pub fn kafka(&self) -> impl Iterator<Item = (&str, &SettingValue)> {
        self.kafka.iter().map(|(name, layer)| (name.as_str(), layer))
    }

    /// The names of the connections, each as often as it has settings.
    pub fn connections(&self) -> impl Iterator<Item = &str> {
        self.connections
            .iter()
            .filter(|(_, setting)| setting.value.is_some())
            .filter_map(|(name, _)| name.split('.').nth(1))
    }

    /// Every setting in the order of the reference, with `kafka.settings` expanded.
    pub fn iter(&self) -> impl Iterator<Item = (String, &SettingValue)> {
        let mut all = Vec::new();
        for setting in settings() {
            if setting.name == KAFKA && !self.kafka.is_empty() {
                all.extend(self.kafka().map(|(name, value)| (format!("{KAFKA}.{}", printable_name(name)), value)));
            } else if let Some(value) = self.values.get(setting.name) {
                all.push((setting.name.to_owned(), value));
            }
        }
        all.extend(self.connections.iter().map(|(name, value)| (name.clone(), value)));
        all.into_iter()
    }
}

/// Applies the layers in rising precedence, and collects all errors. In its methods, `place` is the prefix of an error
/// message.
#[derive(Default)]
struct SettingsMerger {
    values: BTreeMap<&'static str, SettingValue>,
    kafka: BTreeMap<String, SettingValue>,
    /// The connection settings, by `connections.NAME.KEY`.
    connections: BTreeMap<String, SettingValue>,
    errors: Vec<String>,
}

impl SettingsMerger {
    fn file(&mut self, name: &str, text: &str) {
        let origin = |line| SettingOrigin::File { file: name.to_owned(), line };
        let quote = |line: usize| {
            let shown = text.lines().nth(line - 1).filter(|content| !is_sensitive_line(content));
            shown.map_or_else(String::new, |content| format!("\n  {line} | {content}"))
        };

        let entries = match file::parse(text) {
            Ok(entries) => entries,
            Err(LocatedText { at: TextLocation { line, column }, value: why }) => {
                return self.errors.push(format!("{name}:{line}:{column}: {why}{}", quote(line)));
            }
        };

        for ConfigEntry { name: key, value, at: TextLocation { line, column } } in entries {
            let place = format!("{name}:{line}:{column}: ");
            if let Some(kafka) = key.strip_prefix(KAFKA).and_then(|rest| rest.strip_prefix('.')) {
                self.put_kafka(kafka, value, origin(line), &place);
                continue;
            }
            match SettingSpec::of(&key) {
                None if key.starts_with(CONNECTIONS) => self.put_connection(key, value, origin(line), &place),
                // An empty section is allowed.
                None if value.is_none() && is_section(&key) => {}
                None => {
                    let meant = advice(&key, |setting| setting.name.to_owned());
                    // The value of a section may have been meant for any of its settings, also a secret one.
                    let quoted = if is_section(&key) { String::new() } else { quote(line) };
                    let key = printable_name(&key);
                    self.errors.push(format!("{place}there is no setting `{key}`; {meant}{quoted}"))
                }
                Some(setting) => self.put_setting(setting, value, origin(line), &place, &quote(line)),
            }
        }
    }

    fn environment(&mut self, environment: impl IntoIterator<Item = (String, String)>) {
        // Yields the setting's name, the variable's name and the value.
        let as_setting = |(name, value): (String, String)| {
            let rest = name.strip_prefix(VARIABLE_PREFIX)?;
            // Variables without `__`, such as FEATUREGRID_LOG, are not settings.
            let (section, key) = rest.split_once("__")?;
            Some((format!("{section}.{key}").to_lowercase(), name, value))
        };
        let mut variables: Vec<_> = environment.into_iter().filter_map(as_setting).collect();
        variables.sort();

        for (key, name, value) in variables {
            self.put_variable(key, name, value);
        }
    }

    /// Applies the environment variable `name`, such as `FEATUREGRID_NODE__RANGES`, whose `key` is `node.ranges`.
    fn put_variable(&mut self, key: String, name: String, text: String) {
        // Templates render unset values as empty variables.
        let value = if text.is_empty() { None } else { Some(text) };
        let place = format!("environment {name}: ");

        // The second condition refuses a variable in the wrong case, such as `FEATUREGRID_node__ranges`.
        if let Some(setting) = SettingSpec::of(&key)
            && setting.variable() == name
        {
            self.put_setting(setting, value, SettingOrigin::Environment(name), &place, "");
        } else if key.starts_with(CONNECTIONS) {
            // Turn `connections.NAME__KEY` into `connections.NAME.KEY`.
            let dotted_key = match key.rsplit_once("__") {
                Some((connection, field)) => [connection, field].join("."),
                None => key,
            };
            self.put_connection(dotted_key, value, SettingOrigin::Environment(name), &place);
        } else {
            let meant = advice(&key, SettingSpec::variable);
            self.errors.push(format!("environment {name}: there is no setting `{key}`; {meant}"));
        }
    }

    /// Applies a default or a flag.
    fn put_by_name(&mut self, name: &'static str, value: Option<String>, origin: SettingOrigin) {
        let place = format!("{origin}: ");
        match SettingSpec::of(name) {
            Some(setting) => self.put_setting(setting, value, origin, &place, ""),
            None => self.errors.push(format!("{place}there is no setting `{name}`")),
        }
    }

    /// Sets one librdkafka setting from the file, or removes it if `value` is `None`. An error does not quote the line,
    /// which may contain a secret.
    fn put_kafka(&mut self, name: &str, value: Option<String>, origin: SettingOrigin, place: &str) {
        let Some(value) = value else {
            if name.contains(':') {
                self.errors.push(format!("{place}{KAFKA}: `{}` needs a space after its colon", printable_name(name)));
            }
            self.kafka.remove(name);
            return;
        };
        match KafkaSettings::parse([format!("{name}={value}").as_str()]) {
            Ok(_) => self.insert_kafka(name, value, origin),
            Err(error) => self.errors.push(format!("{place}{KAFKA}: {error}")),
        }
    }

    /// Sets one key of a connection. An error does not quote the line, which may contain a secret.
    fn put_connection(&mut self, name: String, value: Option<String>, origin: SettingOrigin, place: &str) {
        let key = name.splitn(3, '.').nth(2);
        let Some((_, kind, _)) = CONNECTION_KEYS.into_iter().find(|(known, ..)| key == Some(known)) else {
            let keys = CONNECTION_KEYS.map(|(key, ..)| key).join(", ");
            let name = printable_name(&name);
            return self.errors.push(format!("{place}there is no setting `{name}`; a connection has the keys {keys}"));
        };

        if let Some(text) = &value
            && let Err(why) = kind.check(text)
        {
            return self.errors.push(format!("{place}{name}: {why}"));
        }
        self.connections.insert(name, SettingValue { value, origin, kind });
    }

    fn insert_kafka(&mut self, name: &str, value: String, origin: SettingOrigin) {
        let kind = match name {
            "ssl.key.location" => SettingKind::SecretFile,
            _ if KafkaSettings::is_secret(name) => SettingKind::Secret,
            _ => SettingKind::Text,
        };
        self.kafka.insert(name.to_owned(), SettingValue { value: Some(value), origin, kind });
    }

    /// Validates and stores a value. An error message is `place`, the reason, and then `line`: the text of the
    /// offending line in the file, or nothing if there is none to quote.
    fn put_setting(
        &mut self,
        setting: &SettingSpec,
        value: Option<String>,
        origin: SettingOrigin,
        place: &str,
        line: &str,
    ) {
        if let Some(value) = &value
            && let Err(why) = setting.kind.check(value)
        {
            self.errors.push(format!("{place}{}: {why}{line}", setting.name));
            return;
        }
        if value.is_none() && setting.default.is_some() {
            self.errors.push(format!("{place}{} cannot be null; remove it to use its default{line}", setting.name));
            return;
        }

        if setting.kind == SettingKind::KafkaSettings {
            let text = value.unwrap_or_default();
            // Parsing cannot fail, because `check` has accepted the text.
            for (name, value) in KafkaSettings::parse(text.lines()).unwrap_or_default().into_pairs() {
                self.insert_kafka(&name, value, origin.clone());
            }
            // The group itself gets only an empty placeholder, which is listed if there are no Kafka settings.
            self.values.entry(setting.name).or_insert(SettingValue { value: None, origin, kind: setting.kind });
            return;
        }
        self.values.insert(setting.name, SettingValue { value, origin, kind: setting.kind });
    }
}

/// A line without a key may continue a secret of several lines.
fn is_sensitive_line(line: &str) -> bool {
    let line = line.to_lowercase();
    !line.contains(':')
        || SECRET_FRAGMENTS.iter().any(|fragment| line.contains(fragment))
        || line.split(": ").any(may_contain_secret)
}

fn is_section(name: &str) -> bool {
    name == "connections" || settings().any(|setting| setting.name.split('.').next() == Some(name))
}
