//! The settings of the section `kafka`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "kafka.brokers",
        kind: SettingKind::Addresses,
        default: None,
        meaning: "Bootstrap servers. If they are not set, the node uses a local log file in node.data, and you add \
            events with `featuregrid push`.",
        range: "a comma-separated list of HOST:PORT",
        flag: Some(SettingFlag {
            name: "--brokers",
            value_name: "BROKERS",
            group: FlagGroup::Ingest,
            help: "Kafka bootstrap servers; without them, the log is a file in --data",
        }),
    },
    SettingSpec {
        name: "kafka.settings",
        kind: SettingKind::KafkaSettings,
        default: None,
        meaning: "Settings for the node's Kafka consumers and producers, using librdkafka's names. Secrets are never \
            printed. Settings from the configuration file, the environment and flags are merged. For example, a \
            password can come from FEATUREGRID_KAFKA__SETTINGS while the other settings come from the configuration \
            file. To read sasl.password or sasl.oauthbearer.client.secret from a separate file, use the value \
            file:PATH. That file is reread every second.",
        range: "a YAML map (set a value to `~` to remove that setting), or one NAME=VALUE per line",
        flag: Some(SettingFlag {
            name: "--kafka-setting",
            value_name: "NAME=VALUE",
            group: FlagGroup::Ingest,
            help: "A librdkafka setting; may be repeated",
        }),
    },
    SettingSpec {
        name: "kafka.dead_letters",
        kind: SettingKind::Text,
        default: None,
        meaning: "Topic for dead-letter records; created if it is missing. If no topic is set, dead letters are \
            written to a file in node.data.",
        range: "name of a topic; needs kafka.brokers",
        flag: Some(SettingFlag {
            name: "--dead-letters",
            value_name: "DEAD_LETTERS",
            group: FlagGroup::Ingest,
            help: "Topic for dead-letter records, created if it is missing; by default, dead letters are written to a \
                file in --data",
        }),
    },
    SettingSpec {
        name: "kafka.group",
        kind: SettingKind::Text,
        default: Some("auto"),
        meaning: "Consumer group to which the node commits the offsets of its snapshots, so that monitoring tools show \
            the lag. No consumer joins the group, and the node does not read these offsets. If Kafka uses ACLs, the \
            node needs READ permission on the group.",
        range: "auto (featuregrid-PROJECT), name of a group, or off",
        flag: Some(SettingFlag {
            name: "--kafka-group",
            value_name: "GROUP",
            group: FlagGroup::Serve,
            help: "Consumer group to which snapshot offsets are committed, for lag monitoring: a name, auto \
                (featuregrid-PROJECT) or off",
        }),
    },
];
