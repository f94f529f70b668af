//! The settings of the section `console`.

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "console.listen",
        kind: SettingKind::AddressOrOff,
        default: Some("127.0.0.1:7480"),
        meaning: "Address of the web console. If tls.ca is set, the console is off unless you set this address. If the \
            address is already in use, the node behaves as described for serve.feast.",
        range: "HOST:PORT, or off",
        flag: Some(SettingFlag {
            name: "--console",
            value_name: "CONSOLE",
            group: FlagGroup::Serve,
            help: "Address for the web console, or off",
        }),
    },
    SettingSpec {
        name: "console.roles",
        kind: SettingKind::SomeOf(&["auto", "read", "define", "operate"]),
        default: Some("auto"),
        meaning: "Roles that the console may use. Without the operate role, the console shows no entity keys or \
            records. With `auto`, the console has the read, define and operate roles if it listens on a loopback \
            address. On any other address, it has only the read role.",
        range: "auto, or a comma-separated list of roles (read, define, operate)",
        flag: Some(SettingFlag {
            name: "--console-roles",
            value_name: "ROLES",
            group: FlagGroup::Serve,
            help: "Roles that the console may use",
        }),
    },
    SettingSpec {
        name: "console.hosts",
        kind: SettingKind::Text,
        default: None,
        meaning: "Host names that browsers may use to reach the console, in addition to localhost and IP addresses.",
        range: "host names, separated by commas",
        flag: Some(SettingFlag {
            name: "--console-hosts",
            value_name: "HOSTS",
            group: FlagGroup::Serve,
            help: "Host names that browsers may use to reach the console",
        }),
    },
];
