//! The settings of the section `schema_registry`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "schema_registry.url",
        kind: SettingKind::Text,
        default: None,
        meaning: "URL of a Confluent-compatible schema registry, for Avro and Protobuf records that have a schema id. \
            Apicurio's URL ends in /apis/ccompat/v7. All nodes of a cluster must use the same registry. The first time \
            the registry returns a schema for an id, that schema is saved in the object store. The saved schema never \
            changes.",
        range: "an http:// or https:// URL without a password",
        flag: Some(SettingFlag {
            name: "--schema-registry",
            value_name: "URL",
            group: FlagGroup::Ingest,
            help: "Schema registry for Avro and Protobuf records",
        }),
    },
    SettingSpec {
        name: "schema_registry.user",
        kind: SettingKind::Text,
        default: None,
        meaning: "User name or API key for HTTP basic authentication.",
        range: "a name; needs schema_registry.password_file",
        flag: Some(SettingFlag {
            name: "--schema-registry-user",
            value_name: "NAME",
            group: FlagGroup::Ingest,
            help: "User name or API key for the schema registry",
        }),
    },
    SettingSpec {
        name: "schema_registry.password_file",
        kind: SettingKind::SecretFile,
        default: None,
        meaning: "File with the password or API secret. It is read for each request, so you can replace it at any time.",
        range: "path to a file",
        flag: Some(SettingFlag {
            name: "--schema-registry-password-file",
            value_name: "FILE",
            group: FlagGroup::Ingest,
            help: "File with the schema registry password",
        }),
    },
    SettingSpec {
        name: "schema_registry.token_file",
        kind: SettingKind::SecretFile,
        default: None,
        meaning: "File with a bearer token, to use instead of a user name and password. The file is read for each \
            request, so you can replace it at any time.",
        range: "path to a file",
        flag: Some(SettingFlag {
            name: "--schema-registry-token-file",
            value_name: "FILE",
            group: FlagGroup::Ingest,
            help: "File with a bearer token for the schema registry",
        }),
    },
    SettingSpec {
        name: "schema_registry.proxy",
        kind: SettingKind::Secret,
        default: None,
        meaning: "HTTP proxy for requests to the registry. The variables HTTP_PROXY and HTTPS_PROXY are not used.",
        range: "http://HOST:PORT or http://USER:PASSWORD@HOST:PORT",
        flag: None,
    },
    SettingSpec {
        name: "schema_registry.ca",
        kind: SettingKind::Text,
        default: None,
        meaning: "CA certificates used to verify the registry. If no file is set, the system's CA certificates are \
            used.",
        range: "path to a PEM file",
        flag: Some(SettingFlag {
            name: "--schema-registry-ca",
            value_name: "FILE",
            group: FlagGroup::Ingest,
            help: "CA certificates for verifying the schema registry",
        }),
    },
];
