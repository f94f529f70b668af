//! The settings of the section `node`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};
use featuregrid_protocol::limits::{DURATION_MAX, RANGES_MAX};
use featuregrid_protocol::time::Span;

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "node.definitions",
        kind: SettingKind::Text,
        default: None,
        meaning: "The definitions: sources, views and feature services. Required.",
        range: "path to a YAML file, or to a folder of them",
        flag: Some(SettingFlag {
            name: "--definitions",
            value_name: "DEFINITIONS",
            group: FlagGroup::Ingest,
            help: "Definitions: a YAML file, or a folder of them",
        }),
    },
    SettingSpec {
        name: "node.var",
        kind: SettingKind::Lines,
        default: None,
        meaning: "Values for variables in the definitions. These values override those from node.vars.",
        range: "NAME=VALUE, one per line",
        flag: Some(SettingFlag {
            name: "--var",
            value_name: "NAME=VALUE",
            group: FlagGroup::Ingest,
            help: "Value of a variable in the definitions; may be repeated",
        }),
    },
    SettingSpec {
        name: "node.vars",
        kind: SettingKind::Lines,
        default: None,
        meaning: "Files with values for variables in the definitions. Later files override earlier ones.",
        range: "paths to YAML files, one per line",
        flag: Some(SettingFlag {
            name: "--vars",
            value_name: "FILE",
            group: FlagGroup::Ingest,
            help: "YAML file with variable values; may be repeated",
        }),
    },
    SettingSpec {
        name: "node.only",
        kind: SettingKind::Switch,
        default: Some("false"),
        meaning: "Apply only the objects that belong to one owner (team). The definition files specify the owner. \
            Other owners' objects are left unchanged when the node starts.",
        range: "true or false",
        flag: Some(SettingFlag {
            name: "--only",
            value_name: "ONLY",
            group: FlagGroup::Ingest,
            help: "Apply only the objects that belong to the owner declared in the definitions",
        }),
    },
    SettingSpec {
        name: "node.data",
        kind: SettingKind::Text,
        default: None,
        meaning: "This node's data folder, which contains its caches. If Kafka is not used, the folder also contains \
            the log. The object store is kept there unless you set store.url. Dead letters are kept there unless you \
            set kafka.dead_letters. The folder is created if it is missing, and only one process can use it at a time. \
            Required.",
        range: "path to a folder",
        flag: Some(SettingFlag {
            name: "--data",
            value_name: "DATA",
            group: FlagGroup::Serve,
            help: "Data folder; only one process can use it at a time",
        }),
    },
    SettingSpec {
        name: "node.ranges",
        kind: SettingKind::PowerOfTwo(RANGES_MAX),
        default: Some("256"),
        meaning: "Number of key ranges in a new cluster. Ranges are the unit of placement, ownership and snapshots. \
            Later changes to this setting are ignored, with a warning. To increase the number, run `featuregrid ranges \
            split`.",
        range: "a power of two, 1 to 16384",
        flag: Some(SettingFlag {
            name: "--ranges",
            value_name: "RANGES",
            group: FlagGroup::Ingest,
            help: "Number of key ranges in a new cluster, a power of two; use `ranges split` to increase it later",
        }),
    },
    SettingSpec {
        name: "node.shards",
        kind: SettingKind::Count(1, RANGES_MAX),
        default: None,
        meaning: "Number of shards, which are the workers that process this node's ranges in parallel. Defaults to \
            four per core, and never exceeds the number of ranges. The number of shards does not affect feature \
            values, and may differ between nodes and across restarts.",
        range: "1 to 16384",
        flag: Some(SettingFlag {
            name: "--shards",
            value_name: "SHARDS",
            group: FlagGroup::Ingest,
            help: "Number of shards on this node; defaults to four per core",
        }),
    },
    SettingSpec {
        name: "node.memory_limit",
        kind: SettingKind::Size,
        default: None,
        meaning: "Memory that the whole process may use. Defaults to the memory of the container or machine. Queues \
            and caches are sized according to this limit. At 70% of the limit, the node evicts more entities to disk. \
            At 85%, it pauses ingest. Set a limit if the node shares a machine with other processes.",
        range: "a size of at least 256MiB, for example 16GiB",
        flag: Some(SettingFlag {
            name: "--memory-limit",
            value_name: "MEMORY_LIMIT",
            group: FlagGroup::Ingest,
            help: "Memory for the whole process; defaults to the memory of the container or machine",
        }),
    },
    SettingSpec {
        name: "node.memory_budget",
        kind: SettingKind::Budget,
        default: Some("half"),
        meaning: "Limit for entity state in memory. At 75% of the limit, the least recently used entities are evicted \
            to disk (see node.disk_budget). An evicted entity is reloaded when a record or a read needs it. When the \
            limit is reached, the node stops consuming events until there is room, but still answers reads.",
        range: "`half` (of node.memory_limit), or a size of at least 1 byte, for example 8GiB",
        flag: Some(SettingFlag {
            name: "--memory-budget",
            value_name: "MEMORY_BUDGET",
            group: FlagGroup::Ingest,
            help: "Memory for entity state: a size such as 8GiB, or `half` for half of --memory-limit; ingest pauses \
                when it is used up",
        }),
    },
    SettingSpec {
        name: "node.disk_budget",
        kind: SettingKind::BudgetOrOff,
        default: Some("half"),
        meaning: "Disk limit for the caches in node.data. The space is split equally between evicted entities and \
            copies of snapshots. The copies reduce downloads from the bucket after a restart. Both caches can be \
            rebuilt. If the disk is full, the node stops writing to the caches and keeps entities in memory.",
        range: "`half` (of the free disk space at startup), `off`, or a size of at least 1 byte, for example 50GiB",
        flag: Some(SettingFlag {
            name: "--disk-budget",
            value_name: "DISK_BUDGET",
            group: FlagGroup::Ingest,
            help: "Disk space for caches in --data: a size such as 50GiB, `half` for half of the free space, or `off`",
        }),
    },
    SettingSpec {
        name: "node.log_keep",
        kind: SettingKind::DurationOr("forever", Span::seconds(1), DURATION_MAX),
        default: Some("forever"),
        meaning: "How long to keep events in the local log when Kafka is not used, measured from each event's log \
            timestamp. An event is always kept until snapshots, sinks and the event history have processed it. For a \
            row that was pushed to a table, the retention period starts only when the row is replaced or deleted.",
        range: "1s to 36500d, or forever",
        flag: Some(SettingFlag {
            name: "--log-keep",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "How long to keep events in the local log when Kafka is not used",
        }),
    },
    SettingSpec {
        name: "node.dead_letters_keep",
        kind: SettingKind::DurationOr("forever", Span::seconds(1), DURATION_MAX),
        default: Some("forever"),
        meaning: "How long to keep dead letters in node.data, measured from each record's log timestamp. A dead-letter \
            topic has its own retention in Kafka.",
        range: "1s to 36500d, or forever",
        flag: Some(SettingFlag {
            name: "--dead-letters-keep",
            value_name: "TIME",
            group: FlagGroup::Serve,
            help: "How long to keep dead letters in --data",
        }),
    },
    SettingSpec {
        name: "node.one_partition_after_the_other",
        kind: SettingKind::Switch,
        default: Some("false"),
        meaning: "Read one partition to its end before starting the next. This mode is slower, and exists only to test \
            that the reading order does not affect feature values.",
        range: "true or false",
        flag: Some(SettingFlag {
            name: "--one-partition-after-the-other",
            value_name: "ONE_PARTITION_AFTER_THE_OTHER",
            group: FlagGroup::Ingest,
            help: "Read each partition to its end before starting the next (for tests)",
        }),
    },
    SettingSpec {
        name: "node.drill",
        kind: SettingKind::Switch,
        default: Some("false"),
        meaning: "Run in drill mode, which tests a backup while production keeps running. The node's object store must \
            be a fresh copy that no production node has used. The node reads the topics, but writes nothing to Kafka \
            or to any sink, and communicates only with other nodes in drill mode.",
        range: "true or false",
        flag: Some(SettingFlag {
            name: "--drill",
            value_name: "DRILL",
            group: FlagGroup::Serve,
            help: "Run on a copy of the store, and write nothing to Kafka or to any sink",
        }),
    },
    SettingSpec {
        name: "node.name",
        kind: SettingKind::Text,
        default: None,
        meaning: "Name of this node, unique in the cluster. A node keeps its identity as long as it keeps its name, \
            even if its address changes. The default name combines the machine's host name with the port from \
            gossip.listen.",
        range: "a name",
        flag: Some(SettingFlag {
            name: "--name",
            value_name: "NAME",
            group: FlagGroup::Serve,
            help: "Name of the node, unique in its cluster; defaults to the host name and port",
        }),
    },
    SettingSpec {
        name: "node.zone",
        kind: SettingKind::Text,
        default: None,
        meaning: "Availability zone of this node. The replicas of a range are placed in different zones where \
            possible.",
        range: "a name",
        flag: Some(SettingFlag {
            name: "--zone",
            value_name: "ZONE",
            group: FlagGroup::Serve,
            help: "Availability zone; the replicas of a range are placed in different zones",
        }),
    },
    SettingSpec {
        name: "node.weight",
        kind: SettingKind::Count(1, 1000),
        default: Some("1"),
        meaning: "Relative share of ranges that this node owns: a node of weight 2 owns twice as many as a node of \
            weight 1.",
        range: "1 to 1000",
        flag: Some(SettingFlag {
            name: "--weight",
            value_name: "WEIGHT",
            group: FlagGroup::Serve,
            help: "Share of the ranges: a node of weight 2 owns twice as many as one of weight 1",
        }),
    },
];
