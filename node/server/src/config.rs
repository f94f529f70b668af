//! The settings of a node.
//!
//! [`catalogue`] declares each of them. [`EffectiveSettings::resolve`] merges and checks the texts of defaults, file,
//! environment and flags, in rising precedence; [`NodeConfig::of`] converts them to types.

mod bucket;
mod access;
mod catalogue;
mod file;
mod layers;
mod process;
mod reference;
mod registry;
mod schema;
mod sinks;
mod values;

use std::path::{Path, PathBuf};

use featuregrid_access::AccessSettings;
use featuregrid_base::memory::parse_size;
use featuregrid_files::definition_file::DefinitionInput;
use featuregrid_files::schemas::RegistrySettings;
use featuregrid_kafka::{GroupName, KafkaSettings};
use featuregrid_object_store::prices::PriceList;
use featuregrid_object_store::settings::{BucketOptions, StoreLocation, StoreSettings};
use featuregrid_protocol::store_copy::StoreUse;
use featuregrid_protocol::time::Span;
use thiserror::Error;

pub use self::access::client_credential;
pub use self::catalogue::{FlagGroup, SettingFlag, SettingSpec, settings};
pub use self::layers::{EffectiveSettings, FlagValue, SettingOrigin, SettingValue};
pub use self::process::effective;
pub use self::reference::reference;
pub use self::registry::registry_settings;
pub use self::schema::schema;
pub use self::values::SettingKind;
use crate::cluster::gossip::{ClusterKeyring, GossipProfile};
use crate::cluster::peers::ClusterSettings;
use crate::disk::OBJECTS;
use crate::health::{HealthSettings, SampleRate};
use crate::history::HistorySettings;
use crate::node::retention::LocalRetention;
use crate::serve::{ConsoleOptions, HttpEvents};
use crate::sinks::SinkSettings;
use crate::tls::{ClientCertificates, TlsIdentity, TlsSettings};

/// The default of `node.ranges`.
pub const RANGES: u32 = 256;
/// The default of `serve.listen`, and the address that commands connect to.
pub const ADDRESS: &str = "127.0.0.1:7450";

/// All errors in the settings.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}", .0.join("\n"))]
pub struct ConfigError(pub Vec<String>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the user set the address. Only then is a failure to bind an error, because another node may be using the
    /// default address.
    pub is_explicit: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskBudget {
    /// Half of the free disk space.
    Half,
    Bytes(u64),
    Off,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// `node.definitions`, with `node.var`, `node.vars` and `node.only`.
    pub definitions: Option<DefinitionInput>,
    /// `node.data`
    pub data: Option<PathBuf>,
    /// `node.ranges`
    pub ranges: u32,
    /// Whether the user set `node.ranges`.
    pub has_explicit_ranges: bool,
    /// `node.shards`; `None` depends on the number of cores.
    pub shards: Option<usize>,
    /// `node.memory_limit`; `None` means the limit of the container or machine.
    pub memory_limit: Option<usize>,
    /// `node.memory_budget`; `None` is half of the memory.
    pub memory_budget: Option<usize>,
    /// `node.disk_budget`
    pub disk_budget: DiskBudget,
    /// `node.one_partition_after_the_other`
    pub one_after_the_other: bool,
    /// `node.drill`
    pub store_use: StoreUse,
    /// The section `gossip`, with name, zone and weight; `None` for a single node.
    pub grid: Option<ClusterSettings>,
    /// `store.url`; `None` is the folder in `node.data`.
    pub store: Option<StoreLocation>,
    /// The other settings of `store`.
    pub bucket: BucketOptions,
    /// `store.snapshot_interval`
    pub snapshot_interval: Span,
    /// `store.garbage_age`
    pub garbage_age: Span,
    /// `store.prices`
    pub prices: Option<PriceList>,
    /// The section `history`; `None` if the history is off or there is no `store.url`.
    pub history: Option<HistorySettings>,
    /// `backfill.rate`
    pub backfill_rate: Option<u32>,
    /// `backfill.repair`; `None` if repairs are off.
    pub repair_pause: Option<Span>,
    pub repairs_per_day: u32,
    pub local_retention: LocalRetention,
    /// `serve.listen`
    pub listen: String,
    /// `serve.feast`; `None` is off. With TLS and without access control, that is the default.
    pub feast: Option<ListenAddress>,
    /// `serve.http_events`
    pub http_events: HttpEvents,
    /// `serve.metrics`; `None` is off.
    pub metrics: Option<ListenAddress>,
    /// `serve.max_reads`
    pub max_reads: usize,
    /// `serve.outage_staleness`; `None` is off.
    pub outage_staleness: Option<Span>,
    /// `console.listen`; `None` is off. With TLS, that is the default.
    pub console: Option<ListenAddress>,
    /// The other settings of `console`.
    pub console_options: ConsoleOptions,
    pub health: HealthSettings,
    /// The section `tls`; `None` without TLS.
    pub tls: Option<TlsSettings>,
    /// `tls.clients`
    pub client_certificates: ClientCertificates,
    /// The section `access`; `None` without `access.file`.
    pub access: Option<AccessSettings>,
    /// The section `schema_registry`; `None` without a registry.
    pub schema_registry: Option<RegistrySettings>,
    /// `kafka.brokers`
    pub brokers: Option<String>,
    /// `kafka.settings`
    pub kafka_settings: KafkaSettings,
    /// `kafka.dead_letters`
    pub dead_letters: Option<String>,
    /// `kafka.group`
    pub group: GroupName,
    /// The sections `sinks` and `connections`.
    pub sinks: SinkSettings,
}

impl NodeConfig {
    /// Converts checked texts to types. A text that does not parse as a number, size or duration is therefore a
    /// keyword, such as `half`, `off` or `forever`, and usually becomes `None`.
    ///
    /// # Errors
    /// Settings that contradict each other.
    pub fn of(effective: &EffectiveSettings) -> Result<Self, ConfigError> {
        let mut config = Self::without_access(effective)?;

        if config.http_events == HttpEvents::On {
            let Some(feast) = &mut config.feast else {
                let origin = effective.origin("serve.http_events");
                let why = format!("{origin}: serve.http_events needs the HTTP port; set serve.feast (--feast)");
                return Err(ConfigError(vec![why]));
            };
            // The node must not start without the port, even if that has its default address.
            feast.is_explicit = true;
        }

        // Access control depends on the listen addresses.
        let ports = [
            Some(&config.listen),
            config.feast.as_ref().map(|listen| &listen.address),
            config.metrics.as_ref().map(|listen| &listen.address),
        ];
        config.access = access::access_settings(effective, ports)?;
        let console_address = config.console.as_ref().map(|console| &console.address);
        access::check_console(effective, config.access.as_ref().zip(console_address))?;

        if config.brokers.is_none()
            && let Some((name, origin)) = setting_that_needs_kafka(effective)
        {
            let why = format!("{origin}: {name} needs Kafka; set kafka.brokers (--brokers)");
            return Err(ConfigError(vec![why]));
        }
        Ok(config)
    }

    fn without_access(effective: &EffectiveSettings) -> Result<Self, ConfigError> {
        let text = |name: &str| effective.get(name).map(str::to_owned);
        let listen = |name: &str| {
            let address = text(name).filter(|address| address != "off")?;
            Some(ListenAddress { address, is_explicit: effective.origin(name) != SettingOrigin::Default })
        };
        let missing = |name: &str| ConfigError(vec![format!("{name} is not set; set it")]);

        let ranges = effective.get("node.ranges").and_then(|text| text.parse().ok());
        let span = |name| effective.get(name).and_then(|text| Span::parse(text).ok()).ok_or_else(|| missing(name));
        let budget = effective.get("node.memory_budget").ok_or_else(|| missing("node.memory_budget"))?;
        let disk_budget = match effective.get("node.disk_budget").ok_or_else(|| missing("node.disk_budget"))? {
            "off" => DiskBudget::Off,
            text => parse_size(text).map_or(DiskBudget::Half, |bytes| DiskBudget::Bytes(bytes as u64)),
        };
        let kafka = effective.kafka().filter_map(|(name, layer)| Some((name.to_owned(), layer.value.clone()?)));
        // With TLS, a port that client certificates do not protect is off unless the user sets its address. Feast's
        // clients present no certificate, but access control can protect their port.
        let has_tls = effective.get("tls.ca").is_some();
        let is_console_on_by_default = !has_tls;
        let is_feast_on_by_default = !has_tls || effective.get("access.file").is_some();

        Ok(Self {
            definitions: definition_input(effective),
            data: text("node.data").map(PathBuf::from),
            ranges: ranges.ok_or_else(|| missing("node.ranges"))?,
            has_explicit_ranges: effective.origin("node.ranges") != SettingOrigin::Default,
            shards: effective.get("node.shards").and_then(|text| text.parse().ok()),
            memory_limit: effective.get("node.memory_limit").and_then(|text| parse_size(text).ok()),
            memory_budget: parse_size(budget).ok(),
            disk_budget,
            one_after_the_other: effective.get("node.one_partition_after_the_other") == Some("true"),
            store_use: if effective.get("node.drill") == Some("true") { StoreUse::Drill } else { StoreUse::Production },
            grid: grid(effective)?,
            store: text("store.url").and_then(|text| StoreLocation::parse(&text).ok()),
            bucket: bucket::options(effective)?,
            snapshot_interval: span("store.snapshot_interval")?,
            garbage_age: span("store.garbage_age")?,
            prices: (effective.get("store.prices") != Some("off")).then_some(PriceList::UsEast1),
            history: text("store.url").and_then(|_| history(effective)),
            local_retention: local_retention(effective),
            repair_pause: effective.get("backfill.repair").and_then(|text| Span::parse(text).ok()),
            repairs_per_day: effective
                .get("backfill.repairs_per_day")
                .and_then(|text| text.parse().ok())
                .ok_or_else(|| missing("backfill.repairs_per_day"))?,
            backfill_rate: effective.get("backfill.rate").and_then(|text| text.parse().ok()),
            listen: text("serve.listen").ok_or_else(|| missing("serve.listen"))?,
            feast: listen("serve.feast").filter(|address| address.is_explicit || is_feast_on_by_default),
            http_events: match effective.get("serve.http_events") {
                Some("true") => HttpEvents::On,
                _ => HttpEvents::Off,
            },
            metrics: listen("serve.metrics"),
            max_reads: effective
                .get("serve.max_reads")
                .and_then(|text| text.parse().ok())
                .ok_or_else(|| missing("serve.max_reads"))?,
            outage_staleness: effective.get("serve.outage_staleness").and_then(|text| Span::parse(text).ok()),
            console: listen("console.listen").filter(|address| address.is_explicit || is_console_on_by_default),
            console_options: ConsoleOptions {
                roles: effective.get("console.roles").filter(|roles| *roles != "auto").map(list),
                hosts: effective.get("console.hosts").map(list).unwrap_or_default(),
            },
            health: health(effective).ok_or_else(|| missing("health"))?,
            tls: tls(effective)?,
            client_certificates: match effective.get("tls.clients") {
                Some("optional") => ClientCertificates::Optional,
                _ => ClientCertificates::Required,
            },
            access: None,
            sinks: sinks::sink_settings(effective)?,
            schema_registry: registry_settings(effective)?,
            brokers: text("kafka.brokers"),
            kafka_settings: KafkaSettings::of(kafka.collect()),
            dead_letters: text("kafka.dead_letters"),
            group: match effective.get("kafka.group") {
                Some("off") => GroupName::Off,
                Some(name) if name != "auto" => GroupName::Named(name.to_owned()),
                _ => GroupName::OfProject,
            },
        })
    }

    /// The object store of a node that keeps everything else in `data`.
    #[must_use]
    pub fn store(&self, data: &Path) -> StoreSettings {
        let place = self.store.clone().unwrap_or_else(|| StoreLocation::Folder(data.join(OBJECTS)));
        StoreSettings { location: place, options: self.bucket.clone(), prices: self.prices }
    }
}

fn definition_input(effective: &EffectiveSettings) -> Option<DefinitionInput> {
    let lines = |name| effective.get(name).unwrap_or_default().lines();
    effective.get("node.definitions").map(|path| DefinitionInput {
        paths: vec![path.into()],
        assignments: lines("node.var").map(String::from).collect(),
        variable_files: lines("node.vars").map(PathBuf::from).collect(),
        is_only: effective.get("node.only") == Some("true"),
    })
}

/// The name and the origin of a setting that is set and only makes sense with Kafka.
fn setting_that_needs_kafka(effective: &EffectiveSettings) -> Option<(&'static str, SettingOrigin)> {
    if let Some((_, value)) = effective.kafka().next() {
        return Some(("kafka.settings", value.origin.clone()));
    }
    let name = "kafka.dead_letters";
    effective.get(name).is_some().then(|| (name, effective.origin(name)))
}

/// Splits a comma-separated list, dropping empty items.
fn list(text: &str) -> Vec<String> {
    text.split(',').map(|item| item.trim().to_owned()).filter(|item| !item.is_empty()).collect()
}

fn health(effective: &EffectiveSettings) -> Option<HealthSettings> {
    let span = |name: &str| Span::parse(effective.get(name)?).ok();
    Some(HealthSettings {
        rate: SampleRate::parse(effective.get("health.sample")?).ok()?,
        interval: span("health.every")?,
        retention: span("health.keep")?,
        threshold: effective.get("health.drift")?.parse().ok()?,
        counts_after_push: effective.get("health.push")? == "after",
    })
}

fn local_retention(effective: &EffectiveSettings) -> LocalRetention {
    let span = |name: &str| Span::parse(effective.get(name)?).ok();
    LocalRetention { log: span("node.log_keep"), dead_letters: span("node.dead_letters_keep") }
}

/// The event history settings, or `None` if the history is off.
fn history(effective: &EffectiveSettings) -> Option<HistorySettings> {
    let span = |name: &str| Span::parse(effective.get(name)?).ok();
    Some(HistorySettings {
        interval: span("history.every")?,
        retention: span("history.keep"),
        compact_after: span("history.compact_after"),
    })
}

/// The cluster settings, or `None` for a single node.
fn grid(effective: &EffectiveSettings) -> Result<Option<ClusterSettings>, ConfigError> {
    let text = |name: &str| effective.get(name).map(str::to_owned);
    let Some(listen) = text("gossip.listen").filter(|listen| listen != "off") else { return Ok(None) };

    let refused =
        |why: &str| Err(ConfigError(vec![format!("{}: gossip.listen: {why}", effective.origin("gossip.listen"))]));
    if text("store.url").is_none() {
        return refused("a cluster needs an object store; set store.url (--store)");
    }
    if text("kafka.brokers").is_none() {
        return refused("a cluster needs Kafka; set kafka.brokers (--brokers)");
    }

    let keys = text("gossip.keys");
    if let Some(Err(error)) = keys.as_deref().map(ClusterKeyring::load) {
        return Err(ConfigError(vec![format!("{}: gossip.keys: {error:#}", effective.origin("gossip.keys"))]));
    }
    if keys.is_none() && effective.get("gossip.insecure") != Some("true") {
        return refused(
            "anyone who can reach the gossip port could join the cluster; set gossip.keys \
             (FEATUREGRID_GOSSIP__KEYS), or use --insecure",
        );
    }

    Ok(Some(ClusterSettings {
        name: text("node.name"),
        zone: text("node.zone").unwrap_or_default(),
        weight: effective.get("node.weight").and_then(|text| text.parse().ok()).unwrap_or(1),
        replicas: effective.get("gossip.copies").and_then(|text| text.parse().ok()).unwrap_or(2),
        listen,
        advertise: text("gossip.advertise"),
        seeds: effective.get("gossip.seeds").map(list).unwrap_or_default(),
        keys,
        profile: if effective.get("gossip.profile") == Some("mid") { GossipProfile::Mid } else { GossipProfile::Fast },
    }))
}

/// The CA and the own certificate of a node or client; `None` without TLS.
///
/// # Errors
/// Settings that contradict each other.
pub fn tls(effective: &EffectiveSettings) -> Result<Option<TlsSettings>, ConfigError> {
    let file = |name: &str| effective.get(name).map(PathBuf::from);
    let identity = match (file("tls.certificate"), file("tls.key")) {
        (Some(certificate), Some(key)) => Some(TlsIdentity { certificate, key }),
        (None, None) => None,
        (certificate, _) => {
            let [there, missing] = if certificate.is_some() { ["certificate", "key"] } else { ["key", "certificate"] };
            let why = format!("{}: tls.{there} needs tls.{missing}", effective.origin(&format!("tls.{there}")));
            return Err(ConfigError(vec![why]));
        }
    };

    let Some(ca) = file("tls.ca") else {
        if identity.is_none() {
            return Ok(None);
        }
        let why = format!(
            "{}: tls.certificate needs tls.ca to verify other certificates",
            effective.origin("tls.certificate")
        );
        return Err(ConfigError(vec![why]));
    };
    Ok(Some(TlsSettings { ca, identity, name: effective.get("tls.name").unwrap_or_default().to_owned() }))
}

#[cfg(test)]
mod tests;
