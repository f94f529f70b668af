//! The settings of the section `history`.

use featuregrid_protocol::limits;
use featuregrid_protocol::time::Span;

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "history.every",
        kind: SettingKind::DurationOr("off", Span::seconds(1), Span::seconds(3600)),
        default: Some("5m"),
        meaning: "Interval at which new events are written to store.url as Parquet files. This event history lets \
            training sets use events that the topic no longer retains. To write the files, the node reads the topic a \
            second time. If store.url is not set, nothing is written.",
        range: "1s to 1h, or off",
        flag: Some(SettingFlag {
            name: "--history-every",
            value_name: "INTERVAL",
            group: FlagGroup::Serve,
            help: "Interval at which new events are written to --store as Parquet, or off",
        }),
    },
    SettingSpec {
        name: "history.keep",
        kind: SettingKind::DurationOr("forever", Span::seconds(86_400), limits::DURATION_MAX),
        default: Some("forever"),
        meaning: "How long to keep event history files, based on the date in their path.",
        range: "1d to 36500d, or forever",
        flag: Some(SettingFlag {
            name: "--history-keep",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "How long to keep the event history's Parquet files",
        }),
    },
    SettingSpec {
        name: "history.compact_after",
        kind: SettingKind::DurationOr("off", Span::seconds(3600), limits::DURATION_MAX),
        default: Some("off"),
        meaning: "How long to wait after a day ends before merging each partition's files for that day. During the \
            merge, other tools that read the files may briefly see duplicate rows. Has no effect if history.every is \
            off.",
        range: "1h to 36500d, or off",
        flag: Some(SettingFlag {
            name: "--history-compact-after",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "Delay after the end of a day before that day's Parquet files are merged, or off",
        }),
    },
];
