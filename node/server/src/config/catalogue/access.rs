//! The settings of the section `access`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "access.file",
        kind: SettingKind::Text,
        default: None,
        meaning: "File with the JWT issuers, API tokens and grants that control access to the client ports. The file \
            is reloaded every second. Without it, every caller has full access.",
        range: "path to a YAML file",
        flag: Some(SettingFlag {
            name: "--access",
            value_name: "FILE",
            group: FlagGroup::Serve,
            help: "File with access rules; enables access control",
        }),
    },
    SettingSpec {
        name: "access.audit",
        kind: SettingKind::Text,
        default: Some("log"),
        meaning: "Destination of the audit log. The audit log records all refused calls, and all calls that require \
            the define, operate or erase role. If the node cannot write to the audit file, it refuses calls that \
            require these roles. You can rotate the file at any time by renaming it.",
        range: "log, off, or the path to a file; needs access.file",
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
        meaning: "Accept credentials without TLS on non-loopback addresses. Use this for a node behind a proxy that \
            terminates TLS.",
        range: "true or false",
        flag: Some(SettingFlag {
            name: "--access-insecure",
            value_name: "ACCESS_INSECURE",
            group: FlagGroup::Serve,
            help: "Accept credentials without TLS, even over the network",
        }),
    },
    SettingSpec {
        name: "access.service_account",
        kind: SettingKind::Text,
        default: Some("/var/run/secrets/kubernetes.io/serviceaccount"),
        meaning: "Folder that contains the Kubernetes service account's `token` and `ca.crt` files. The node uses \
            these files to fetch the keys for any JWT issuer that has `kubernetes: true`.",
        range: "path to a folder",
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
        meaning: "API token or JWT that command-line tools send to a node. The token is sent only over TLS or to a \
            loopback address. Defaults to FEATUREGRID_TOKEN. Nodes do not use this setting.",
        range: "the token, or file:PATH",
        flag: None,
    },
];
