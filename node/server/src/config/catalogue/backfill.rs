//! The settings of the section `backfill`.

use featuregrid_protocol::time::Span;

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "backfill.rate",
        kind: SettingKind::Count(1, 1_000_000_000),
        default: None,
        meaning: "Maximum number of records per second that this node reads for a backfill or an import. If no limit \
            is set, a backfill uses the CPU time left over from reads and live ingest.",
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
        meaning: "Initial delay between repairs of a derived source. A repair is an automatic backfill that replaces \
            approximate lookup results. If new approximate results keep appearing, the delay keeps doubling, up to 6h. \
            With `off`, the affected values stay flagged until you run `apply --refill`.",
        range: "1s to 6h, or off",
        flag: Some(SettingFlag {
            name: "--backfill-repair",
            value_name: "PAUSE",
            group: FlagGroup::Serve,
            help: "Initial delay between repairs of a derived source, or off",
        }),
    },
    SettingSpec {
        name: "backfill.repairs_per_day",
        kind: SettingKind::Count(1, 1_000_000),
        default: Some("4"),
        meaning: "Average number of repairs that the cluster may run per day. Any unused allowance carries over, up to \
            a total of 8 repairs. For a long repair, every 15 minutes of running time counts as one repair.",
        range: "1 to 1000000",
        flag: Some(SettingFlag {
            name: "--repairs-per-day",
            value_name: "COUNT",
            group: FlagGroup::Serve,
            help: "Average number of repairs that the cluster may run per day",
        }),
    },
];
