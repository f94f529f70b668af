//! The settings of the section `tls`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "tls.ca",
        kind: SettingKind::Text,
        default: None,
        meaning: "CA certificates used to verify nodes and clients. Setting this enables mutual TLS, both between \
            nodes and for gRPC clients. Command-line tools read the tls settings from the environment, or from the \
            file that FEATUREGRID_CONFIG points to. You can replace the certificate and key files at any time. After \
            one second, new connections use the new files. Feast's API and /metrics use TLS only if access.file is \
            also set. If you set tls.ca without access.file, Feast's API would be unencrypted, so it is off by \
            default. To turn it on, set serve.feast explicitly.",
        range: "path to a PEM file",
        flag: Some(SettingFlag {
            name: "--tls-ca",
            value_name: "FILE",
            group: FlagGroup::Serve,
            help: "CA certificates (PEM) for verifying nodes and clients; enables mutual TLS",
        }),
    },
    SettingSpec {
        name: "tls.certificate",
        kind: SettingKind::Text,
        default: None,
        meaning: "Certificate chain of this node or client: its own certificate first, then the intermediate ones.",
        range: "path to a PEM file; needs tls.key",
        flag: Some(SettingFlag {
            name: "--tls-certificate",
            value_name: "FILE",
            group: FlagGroup::Serve,
            help: "Certificate chain of this node (PEM)",
        }),
    },
    SettingSpec {
        name: "tls.key",
        kind: SettingKind::SecretFile,
        default: None,
        meaning: "Private key for tls.certificate.",
        range: "path to a PEM file",
        flag: Some(SettingFlag {
            name: "--tls-key",
            value_name: "FILE",
            group: FlagGroup::Serve,
            help: "Private key for --tls-certificate (PEM)",
        }),
    },
    SettingSpec {
        name: "tls.name",
        kind: SettingKind::Text,
        default: Some("featuregrid"),
        meaning: "DNS name in the certificates of all nodes. Nodes and clients verify a node's certificate against \
            this name instead of the node's address.",
        range: "a host name",
        flag: Some(SettingFlag {
            name: "--tls-name",
            value_name: "NAME",
            group: FlagGroup::Serve,
            help: "DNS name in the certificates of all nodes",
        }),
    },
    SettingSpec {
        name: "tls.clients",
        kind: SettingKind::OneOf(&["required", "optional"]),
        default: Some("required"),
        meaning: "Whether gRPC clients must present a certificate. With `optional`, a client can use an API token or a \
            JWT instead. Nodes always present certificates to each other.",
        range: "required or optional (optional needs access.file)",
        flag: Some(SettingFlag {
            name: "--tls-clients",
            value_name: "RULE",
            group: FlagGroup::Serve,
            help: "Whether client certificates are required or optional for gRPC",
        }),
    },
];
