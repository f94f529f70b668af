//! The settings of the section `serve`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "serve.listen",
        kind: SettingKind::Address,
        default: Some("127.0.0.1:7450"),
        meaning: "Address of the gRPC API, which the command line uses, too.",
        range: "HOST:PORT; port 0 takes a free one",
        flag: Some(SettingFlag {
            name: "--listen",
            value_name: "LISTEN",
            group: FlagGroup::Serve,
            help: "Address for gRPC clients",
        }),
    },
    SettingSpec {
        name: "serve.feast",
        kind: SettingKind::AddressOrOff,
        default: Some("127.0.0.1:6566"),
        meaning: "Address of Feast's HTTP API (`online_store: {type: remote}`). If the default address is in use, \
            the node logs a warning and disables the endpoint. If an address that you set is in use, the node \
            does not start.",
        range: "HOST:PORT, or off",
        flag: Some(SettingFlag {
            name: "--feast",
            value_name: "FEAST",
            group: FlagGroup::Serve,
            help: "Address for Feast clients (`online_store: {type: remote}`), or off",
        }),
    },
    SettingSpec {
        name: "serve.metrics",
        kind: SettingKind::AddressOrOff,
        default: Some("127.0.0.1:9464"),
        meaning: "Address of /metrics for Prometheus and of the probes /livez and /readyz. An address in use is \
            handled as for serve.feast.",
        range: "HOST:PORT, or off",
        flag: Some(SettingFlag {
            name: "--metrics",
            value_name: "METRICS",
            group: FlagGroup::Serve,
            help: "Address for /metrics, /livez and /readyz, or off",
        }),
    },
];
