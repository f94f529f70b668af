//! Parses and validates user settings for librdkafka, and lists those that featuregrid reserves.

use std::collections::BTreeMap;
use std::fmt;

use featuregrid_base::secrets::{may_contain_secret, printable_name};
use featuregrid_protocol::diagnostics::suggest;
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaConfRes;
use thiserror::Error;

use super::native;
use super::sign_in::SIGN_IN_SETTINGS;

/// User settings for both consumers and producers; librdkafka ignores those that do not apply to a client.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KafkaSettings(BTreeMap<String, String>);

/// Why a setting was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KafkaSettingsError {
    /// No `=`, or nothing before it.
    #[error("`{0}` is not a setting; write NAME=VALUE, for example security.protocol=SASL_SSL")]
    Malformed(String),
    /// The text after this secret setting is not quoted, because it may be the rest of the value.
    #[error("the text after `{0}` is not a setting; write each NAME=VALUE on one line, and give a key as a file")]
    SplitSecret(String),
    /// One of the two would be ignored.
    #[error("`{0}` is given twice; keep one of them")]
    Duplicate(String),
    /// No such name.
    #[error("librdkafka has no setting `{name}`; {advice}")]
    Unknown {
        name: String,
        /// The nearest name, or where they are listed.
        advice: String,
    },
    /// Featuregrid depends on its value.
    #[error("`{name}` cannot be set: {why}")]
    Reserved {
        name: String,
        /// What depends on it.
        why: &'static str,
    },
    /// The value or the combination cannot work.
    #[error("Kafka settings: {why}")]
    Refused { why: String },
}

// The reasons for which settings are reserved, as shown in the error.
const OWN_BROKERS: &str = "use --brokers";
const OWN_OFFSETS: &str = "featuregrid stores offsets with its state; it does not use committed offsets, and halts a partition instead of resetting it";
const OWN_GROUP: &str = "partitions are assigned without a consumer group";
const OWN_COMMITTED: &str = "only committed records are read, so that an aborted transaction changes no value";
const OWN_END: &str = "consumers need it to detect that they have caught up";
const OWN_CREATE: &str = "a misspelled topic must be an error, not a new topic";
const OWN_PRODUCER: &str =
    "producers are idempotent and wait for all replicas, so that an acknowledged record is in the log exactly once";
const OWN_PARTITION: &str = "records are partitioned in the same way as by the Java producer (murmur2 of the key)";

/// Settings that featuregrid reserves, including aliases.
const RESERVED: &[(&str, &str)] = &[
    ("bootstrap.servers", OWN_BROKERS),
    ("metadata.broker.list", OWN_BROKERS),
    ("auto.offset.reset", OWN_OFFSETS),
    ("enable.auto.commit", OWN_OFFSETS),
    ("auto.commit.enable", OWN_OFFSETS),
    ("auto.commit.interval.ms", OWN_OFFSETS),
    ("enable.auto.offset.store", OWN_OFFSETS),
    ("offset.store.method", OWN_OFFSETS),
    ("group.protocol", OWN_GROUP),
    ("group.instance.id", OWN_GROUP),
    ("group.remote.assignor", OWN_GROUP),
    ("partition.assignment.strategy", OWN_GROUP),
    ("isolation.level", OWN_COMMITTED),
    ("enable.partition.eof", OWN_END),
    ("allow.auto.create.topics", OWN_CREATE),
    ("enable.idempotence", OWN_PRODUCER),
    ("acks", OWN_PRODUCER),
    ("request.required.acks", OWN_PRODUCER),
    ("transactional.id", OWN_PRODUCER),
    ("partitioner", OWN_PARTITION),
    ("sticky.partitioning.linger.ms", OWN_PARTITION),
];

/// Displayed in place of a secret.
pub const HIDDEN: &str = "(hidden)";

/// Substrings that mark a setting's value as secret.
const SECRET: &[&str] = &["password", "secret", "pem", "jaas", "token", "sasl.oauthbearer.config"];

impl KafkaSettings {
    /// Parses and checks `NAME=VALUE` pairs; the value may contain `=`.
    pub fn parse<'t>(pairs: impl IntoIterator<Item = &'t str>) -> Result<Self, KafkaSettingsError> {
        let mut settings = BTreeMap::new();
        let mut last_secret: Option<&str> = None;
        for pair in pairs {
            if let Some(secret) = last_secret.filter(|_| !begins_with_name(pair)) {
                return Err(KafkaSettingsError::SplitSecret(printable_name(secret)));
            }
            let (name, value) = pair
                .split_once('=')
                .map(|(name, value)| (name.trim(), value.trim()))
                .filter(|(name, _)| !name.is_empty())
                .ok_or_else(|| KafkaSettingsError::Malformed(redacted(&printable_name(pair.trim()))))?;
            if settings.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(KafkaSettingsError::Duplicate(printable_name(name)));
            }
            last_secret = (Self::is_secret(name) || may_contain_secret(value)).then_some(name);
        }
        let settings = Self(settings);
        settings.check()?;
        Ok(settings)
    }

    /// Wraps settings without validation; see [`Self::check`].
    #[must_use]
    pub fn of(settings: BTreeMap<String, String>) -> Self {
        Self(settings)
    }

    /// Checks that librdkafka accepts every name and value, and that none is reserved.
    pub fn check(&self) -> Result<(), KafkaSettingsError> {
        for (name, value) in self.native() {
            if let Some((_, why)) = RESERVED.iter().find(|(reserved, _)| reserved == name) {
                return Err(KafkaSettingsError::Reserved { name: name.clone(), why });
            }
            if let Err(error) = ClientConfig::new().set(name, value).create_native_config() {
                return Err(match error {
                    KafkaError::ClientConfig(RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN, ..) => unknown(name),
                    error => refused(&error),
                });
            }
        }
        Ok(())
    }

    #[must_use]
    pub fn is_secret(name: &str) -> bool {
        SECRET.iter().any(|part| name.contains(part))
    }

    /// All settings, with secrets in clear text.
    pub fn into_pairs(self) -> impl Iterator<Item = (String, String)> {
        self.0.into_iter()
    }

    /// Every setting, secrets hidden.
    pub fn shown(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| {
            let is_hidden = Self::is_secret(name) || may_contain_secret(value);
            (name.as_str(), if is_hidden { HIDDEN } else { value.as_str() })
        })
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The settings for librdkafka, which exclude the OAuth settings that featuregrid handles itself.
    fn native(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().filter(|(name, _)| !SIGN_IN_SETTINGS.contains(&name.as_str()))
    }

    pub(super) fn apply(&self, config: &mut ClientConfig) {
        // Firewalls and load balancers drop idle connections without telling either end.
        config.set("socket.keepalive.enable", "true");
        for (name, value) in self.native() {
            config.set(name, value);
        }
    }
}

impl fmt::Debug for KafkaSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.shown()).finish()
    }
}

/// Converts a configuration error of librdkafka.
pub(super) fn refused(error: &KafkaError) -> KafkaSettingsError {
    let why = match error {
        // librdkafka quotes an invalid value, or a part of the value.
        KafkaError::ClientConfig(_, _, name, value) if may_contain_secret(value) => {
            format!("{name}: the value is not valid; write one NAME=VALUE per flag or line")
        }
        // The binding's message would include the value, which may be a secret.
        KafkaError::ClientConfig(_, message, name, _) => format!("{name}: {message}"),
        KafkaError::ClientCreation(message) => message.clone(),
        other => other.to_string(),
    };
    KafkaSettingsError::Refused { why }
}

/// Whether `pair` has the shape of a setting, unlike a line of a key or of a password.
fn begins_with_name(pair: &str) -> bool {
    let is_of_name = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_');
    let Some(name) = pair.split_once('=').map(|(name, _)| name.trim()) else { return false };
    // Only a few settings, such as `debug`, have no dot.
    name.bytes().all(is_of_name) && (name.contains('.') || native::setting_names().iter().any(|known| known == name))
}

/// Truncates a malformed setting, which may contain a secret.
fn redacted(pair: &str) -> String {
    let shown: String = pair.chars().take(24).collect();
    if shown.len() < pair.len() { format!("{shown}...") } else { shown }
}

fn unknown(name: &str) -> KafkaSettingsError {
    let names = native::setting_names();
    let advice = match suggest::closest(name, names.iter().map(String::as_str).chain(SIGN_IN_SETTINGS.iter().copied()))
    {
        Some(near) => format!("did you mean `{near}`?"),
        None => "CONFIGURATION.md of librdkafka lists all settings".to_owned(),
    };
    KafkaSettingsError::Unknown { name: printable_name(name), advice }
}

#[cfg(test)]
mod tests;
