//! The settings of the section `health`.

use featuregrid_protocol::limits;
use featuregrid_protocol::time::Span;

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "health.sample",
        kind: SettingKind::SampleRate,
        default: Some("100/s"),
        meaning: "Sampling rate for feature health monitoring: the number of served rows per view that each node \
            samples.",
        range: "ROWS/s, all or off",
        flag: Some(SettingFlag {
            name: "--health-sample",
            value_name: "RATE",
            group: FlagGroup::Serve,
            help: "Sampling rate for the served rows of each view: ROWS/s, all or off",
        }),
    },
    SettingSpec {
        name: "health.push",
        kind: SettingKind::OneOf(&["before", "after"]),
        default: Some("before"),
        meaning: "Which values to sample for feature health when an event is pushed: those from before the event, or \
            those from after it. Choose the values that your models use as inputs.",
        range: "before or after",
        flag: Some(SettingFlag {
            name: "--health-push",
            value_name: "SIDE",
            group: FlagGroup::Serve,
            help: "Which feature values to sample for health monitoring: those from before or after a pushed event",
        }),
    },
    SettingSpec {
        name: "health.every",
        kind: SettingKind::Duration(Span::seconds(1), Span::seconds(3600)),
        default: Some("5m"),
        meaning: "Interval at which a node stores its profiles (the distributions of the values that it has served), \
            and reads the other nodes' profiles.",
        range: "1s to 1h",
        flag: Some(SettingFlag {
            name: "--health-every",
            value_name: "INTERVAL",
            group: FlagGroup::Serve,
            help: "Interval at which nodes exchange their health profiles",
        }),
    },
    SettingSpec {
        name: "health.keep",
        kind: SettingKind::Duration(Span::seconds(86_400), limits::DURATION_MAX),
        default: Some("14d"),
        meaning: "How long to keep feature health profiles.",
        range: "1d to 36500d",
        flag: Some(SettingFlag {
            name: "--health-keep",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "How long to keep health profiles",
        }),
    },
    SettingSpec {
        name: "health.drift",
        kind: SettingKind::Number,
        default: Some("0.25"),
        meaning: "Population stability index above which a feature is considered to have drifted.",
        range: "a number above 0",
        flag: Some(SettingFlag {
            name: "--health-drift",
            value_name: "PSI",
            group: FlagGroup::Serve,
            help: "Population stability index above which a feature is considered to have drifted",
        }),
    },
];
