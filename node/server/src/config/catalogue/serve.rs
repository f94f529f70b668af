//! The settings of the section `serve`.

use featuregrid_protocol::limits;
use featuregrid_protocol::time::Span;

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "serve.listen",
        kind: SettingKind::Address,
        default: Some("127.0.0.1:7450"),
        meaning: "Address of the gRPC API, which the command-line tools also use.",
        range: "HOST:PORT; port 0 selects a free port",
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
        name: "serve.http_events",
        kind: SettingKind::Switch,
        default: Some("false"),
        meaning: "Accept events at POST /events/SOURCE, for example from Pub/Sub or Amazon Data Firehose. This \
            endpoint uses the same port as serve.feast. Without access control, anyone who can reach that port can \
            push events.",
        range: "true or false",
        flag: Some(SettingFlag {
            name: "--http-events",
            value_name: "HTTP_EVENTS",
            group: FlagGroup::Serve,
            help: "Accept events over HTTP, on the same port as --feast",
        }),
    },
    SettingSpec {
        name: "serve.metrics",
        kind: SettingKind::AddressOrOff,
        default: Some("127.0.0.1:9464"),
        meaning: "Address that serves the Prometheus endpoint /metrics and the probes /livez and /readyz. If the \
            address is already in use, the node behaves as described for serve.feast.",
        range: "HOST:PORT, or off",
        flag: Some(SettingFlag {
            name: "--metrics",
            value_name: "METRICS",
            group: FlagGroup::Serve,
            help: "Address for /metrics, /livez and /readyz, or off",
        }),
    },
    SettingSpec {
        name: "serve.max_reads",
        kind: SettingKind::Count(1, 65_536),
        default: Some("4096"),
        meaning: "Maximum number of running or queued reads on this node. Further reads are refused immediately, and \
            their clients try another node. A large request counts as several reads.",
        range: "1 to 65536",
        flag: Some(SettingFlag {
            name: "--max-reads",
            value_name: "READS",
            group: FlagGroup::Serve,
            help: "Maximum number of running or queued reads; further reads are refused",
        }),
    },
    SettingSpec {
        name: "serve.outage_staleness",
        kind: SettingKind::DurationOr("off", Span::seconds(1), limits::DURATION_MAX),
        default: Some("off"),
        meaning: "Allows the node to serve stale state if the brokers or a source are unavailable when it starts. The \
            value is the maximum age of that state. A read can override this limit with `max_staleness`. While the \
            brokers are unavailable, the node reports that it is ready, provided that its state is within this \
            limit.",
        range: "1s to 36500d, or off",
        flag: Some(SettingFlag {
            name: "--outage-staleness",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "Maximum age of the stale state to serve if the brokers are unavailable at startup; use off to serve \
                none",
        }),
    },
];
