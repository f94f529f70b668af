//! The settings of the section `backfill`.

use featuregrid_protocol::time::Span;

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "backfill.rate",
        kind: SettingKind::Count(1, 1_000_000_000),
        default: None,
        meaning: "Records per second that this node reads for a backfill or an import. If it is not set, a backfill uses \
        the processor time that reads and live ingest leave.",
        range: "1 to 1000000000",
        flag: Some(SettingFlag {
            name: "--backfill-rate",
            value_name: "RECORDS",
            group: FlagGroup::Serve,
            help: "Records per second that a backfill may read",
        }),
    },
    SettingSpec {
        name: "backfill.repair",
        kind: SettingKind::DurationOr("off", Span::seconds(1), Span::seconds(6 * 3600)),
        default: Some("1m"),
        meaning: "The first pause between two repairs of a derived source, which replace its approximate lookups. It \
            doubles up to 6h while new ones appear. With off, their flags stay until `apply --refill`.",
        range: "1s to 6h, or off",
        flag: Some(SettingFlag {
            name: "--backfill-repair",
            value_name: "PAUSE",
            group: FlagGroup::Serve,
            help: "The first pause between two repairs of a derived source, or off",
        }),
    },
    SettingSpec {
        name: "backfill.repairs_per_day",
        kind: SettingKind::Count(1, 1_000_000),
        default: Some("4"),
        meaning: "The average number of repairs that the cluster may run in a day. Up to 8 are saved up. A long repair \
            uses one for every 15 minutes.",
        range: "1 to 1000000",
        flag: Some(SettingFlag {
            name: "--repairs-per-day",
            value_name: "COUNT",
            group: FlagGroup::Serve,
            help: "The average number of repairs that the cluster may run in a day",
        }),
    },
];
