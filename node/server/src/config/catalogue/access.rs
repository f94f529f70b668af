//! The settings of the section `access`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "access.file",
        kind: SettingKind::Text,
        default: None,
        meaning: "File with the issuers, API tokens and grants that decide who may do what on the ports for clients. \
            It is read again each second. Without it, every caller may do everything.",
        range: "path of a YAML file",
        flag: Some(SettingFlag {
            name: "--access",
            value_name: "FILE",
            group: FlagGroup::Serve,
            help: "File that decides who may do what; turns access control on",
        }),
    },
    SettingSpec {
        name: "access.audit",
        kind: SettingKind::Text,
        default: Some("log"),
        meaning: "Where the node records refusals, and the calls that need the role define, operate or erase. If it \
            cannot write the file, it refuses those calls. You can rename the file at any time.",
        range: "log, off, or the path of a file; needs access.file",
        flag: Some(SettingFlag {
            name: "--access-audit",
            value_name: "WHERE",
            group: FlagGroup::Serve,
            help: "Where the audit log goes: log, off, or a file",
        }),
    },
    SettingSpec {
        name: "access.insecure",
        kind: SettingKind::Switch,
        default: Some("false"),
        meaning: "Accept credentials without TLS on other addresses than loopback. For a node behind a proxy that \
            ends TLS.",
        range: "true or false",
        flag: Some(SettingFlag {
            name: "--access-insecure",
            value_name: "ACCESS_INSECURE",
            group: FlagGroup::Serve,
            help: "Accept credentials without TLS, also from the network",
        }),
    },
    SettingSpec {
        name: "access.service_account",
        kind: SettingKind::Text,
        default: Some("/var/run/secrets/kubernetes.io/serviceaccount"),
        meaning: "Folder with the files token and ca.crt, with which the node fetches the keys of an issuer that has \
            `kubernetes: true`.",
        range: "path of a folder",
        flag: Some(SettingFlag {
            name: "--access-service-account",
            value_name: "DIR",
            group: FlagGroup::Serve,
            help: "Folder with the pod's token and ca.crt, for a Kubernetes issuer",
        }),
    },
    SettingSpec {
        name: "access.token",
        kind: SettingKind::Secret,
        default: None,
        meaning: "API token or JWT that commands send to a node, only over TLS or to loopback. If it is not set, they \
            use FEATUREGRID_TOKEN. A node does not use it.",
        range: "the token, or file:PATH",
        flag: None,
    },
];
