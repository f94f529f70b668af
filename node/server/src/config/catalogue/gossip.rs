//! The settings of the section `gossip`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "gossip.listen",
        kind: SettingKind::AddressOrOff,
        default: Some("off"),
        meaning: "Address for UDP and TCP traffic between nodes. Use `off` for a single node. All nodes in a cluster \
            must use the same store.url, topics and gossip.keys.",
        range: "HOST:PORT, or off",
        flag: Some(SettingFlag {
            name: "--gossip",
            value_name: "HOST:PORT",
            group: FlagGroup::Serve,
            help: "Address to listen on for traffic from other nodes (TCP and UDP), or off for a single node",
        }),
    },
    SettingSpec {
        name: "gossip.advertise",
        kind: SettingKind::Text,
        default: None,
        meaning: "Host name or address that other nodes use to reach this node. Defaults to the host in gossip.listen. \
            If that host is 0.0.0.0, the default is the local address that is used to reach the first seed.",
        range: "a host name or an address",
        flag: Some(SettingFlag {
            name: "--advertise",
            value_name: "HOST",
            group: FlagGroup::Serve,
            help: "Host name or address at which other nodes reach this node",
        }),
    },
    SettingSpec {
        name: "gossip.seeds",
        kind: SettingKind::Addresses,
        default: None,
        meaning: "Nodes to contact first; they provide the addresses of the other nodes. You can give a single DNS \
            name that resolves to several nodes, such as the name of a headless Kubernetes service.",
        range: "a comma-separated list of HOST:PORT",
        flag: Some(SettingFlag {
            name: "--seeds",
            value_name: "HOST:PORT,...",
            group: FlagGroup::Serve,
            help: "Gossip addresses of one or more nodes, through which this node discovers the rest",
        }),
    },
    SettingSpec {
        name: "gossip.keys",
        kind: SettingKind::Secret,
        default: None,
        meaning: "Keys that encrypt traffic between nodes. The first key is used to encrypt, and all keys are used to \
            decrypt. To rotate the key, change this setting on all nodes three times: first to `OLD,NEW`, then to \
            `NEW,OLD`, and finally to `NEW`. Changes to a key file take effect without a restart. Keys are never \
            printed. This setting has no flag, because command lines are visible to other users of the machine.",
        range: "a comma-separated list of 32-byte keys in base64, or file:PATH",
        flag: None,
    },
    SettingSpec {
        name: "gossip.insecure",
        kind: SettingKind::Switch,
        default: Some("false"),
        meaning: "Run without gossip.keys. Any process that can reach the port can then join the cluster. Intended for \
            testing on a single machine.",
        range: "true or false",
        flag: Some(SettingFlag {
            name: "--insecure",
            value_name: "INSECURE",
            group: FlagGroup::Serve,
            help: "Run without an encryption key for traffic between nodes",
        }),
    },
    SettingSpec {
        name: "gossip.profile",
        kind: SettingKind::OneOf(&["fast", "mid"]),
        default: Some("fast"),
        meaning: "How quickly an unresponsive node is considered down: after 0.5 to 1 s with `fast`, or after 2 to 3 s \
            with `mid`. Use `mid` for machines or networks that often stall.",
        range: "fast or mid",
        flag: Some(SettingFlag {
            name: "--gossip-profile",
            value_name: "GOSSIP_PROFILE",
            group: FlagGroup::Serve,
            help: "Failure detection: fast (about 1 s) or mid (2 to 3 s, for machines that stall)",
        }),
    },
    SettingSpec {
        name: "gossip.copies",
        kind: SettingKind::Count(1, 7),
        default: Some("2"),
        meaning: "Replication factor: the number of nodes that hold each range, including its owner. The other nodes \
            can take over if the owner fails. The value must be the same on all nodes. If the cluster has fewer nodes \
            than this number, every node holds all ranges.",
        range: "1 to 7",
        flag: Some(SettingFlag {
            name: "--copies",
            value_name: "NODES",
            group: FlagGroup::Serve,
            help: "Number of replicas of each range, including the owner",
        }),
    },
];
