//! The settings of the section `sinks`, and those of each entry of `connections`.

use featuregrid_protocol::limits;
use featuregrid_protocol::time::Span;

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "sinks.buffer",
        kind: SettingKind::Size,
        default: Some("64MiB"),
        meaning: "Memory per sink for records that are waiting for a model or a destination. When the buffer is full, \
            further events wait in the log.",
        range: "a size",
        flag: Some(SettingFlag {
            name: "--sink-buffer",
            value_name: "SIZE",
            group: FlagGroup::Serve,
            help: "Memory per sink for records waiting for a model or a destination",
        }),
    },
    SettingSpec {
        name: "sinks.keep_files",
        kind: SettingKind::DurationOr("forever", Span::seconds(86_400), limits::DURATION_MAX),
        default: Some("forever"),
        meaning: "How long to keep the Parquet files that sinks write to the object store, based on the date in their \
            path.",
        range: "1d to 36500d, or forever",
        flag: Some(SettingFlag {
            name: "--sink-keep-files",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "How long to keep the Parquet files that sinks write",
        }),
    },
    SettingSpec {
        name: "sinks.keep_dead_letters",
        kind: SettingKind::DurationOr("forever", Span::seconds(86_400), limits::DURATION_MAX),
        default: Some("forever"),
        meaning: "How long to keep sink dead letters. Expired dead letters can no longer be replayed.",
        range: "1d to 36500d, or forever",
        flag: Some(SettingFlag {
            name: "--sink-keep-dead-letters",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "How long to keep sink dead letters",
        }),
    },
];

/// The settings of a connection, each as (key, kind, description).
pub(in crate::config) const CONNECTION_KEYS: [(&str, SettingKind, &str); 9] = [
    (
        "url",
        SettingKind::Secret,
        "http://, https://, redis://, rediss:// or kafka://HOST:PORT,HOST:PORT; for tables, s3://, gs://, az:// or file://",
    ),
    ("user", SettingKind::Text, "User name for HTTP basic authentication or for Redis"),
    ("password", SettingKind::Secret, "The user's password, or file:PATH"),
    ("token", SettingKind::Secret, "For HTTP and gRPC: a bearer token, or file:PATH"),
    ("ca", SettingKind::Text, "PEM file with the CA certificates to trust instead of the system's"),
    ("proxy", SettingKind::Secret, "For HTTP and gRPC: a proxy, as http://HOST:PORT or http://USER:PASSWORD@HOST:PORT"),
    (
        "headers",
        SettingKind::Secret,
        "For HTTP and gRPC: headers to add to every request, as NAME=VALUE, one per line. Use file:PATH to read one \
         value, or the whole list, from a file",
    ),
    ("cluster", SettingKind::Switch, "Whether the URL points to a Redis cluster"),
    ("settings", SettingKind::Secret, "For Kafka: librdkafka settings as NAME=VALUE, one per line"),
];
