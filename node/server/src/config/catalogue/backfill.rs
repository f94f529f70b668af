//! The settings of the section `backfill`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[SettingSpec {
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
}];
