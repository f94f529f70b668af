//! The flags of settings, built from their declarations in `featuregrid_server::config`.

use std::marker::PhantomData;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use featuregrid_server::config::{FlagGroup, FlagValue, SettingFlag, SettingKind, SettingSpec, settings};

/// Names the group of setting flags that a command accepts, such as those of the object store. The group is a constant
/// of a type, because clap builds the flags from the type alone.
pub(super) trait HasFlagGroup {
    const GROUP: FlagGroup;
}

/// The values given for the flags of `A`'s group. Validation happens later, together with the configuration file and
/// the environment.
#[derive(Debug)]
pub(super) struct SettingFlags<A> {
    pub(super) values: Vec<FlagValue>,
    group: PhantomData<A>,
}

fn flags_of(group: FlagGroup) -> impl Iterator<Item = (&'static SettingSpec, SettingFlag)> {
    settings().filter_map(|setting| Some((setting, setting.flag?))).filter(move |(_, flag)| flag.group == group)
}

fn id(flag: SettingFlag) -> &'static str {
    flag.name.trim_start_matches('-')
}

fn argument(setting: &SettingSpec, flag: SettingFlag) -> Arg {
    // The default appears only in the help text: a clap default would override the file and the environment.
    let default = match setting.default {
        Some(value) if setting.kind != SettingKind::Switch => format!(" [default: {value}]"),
        _ => String::new(),
    };
    let help = format!("{}{default}", flag.help);
    let SettingSpec { name, meaning, range, .. } = setting;
    let long_help = format!("{meaning}\n\n[values: {range}]{default} [setting: {name}] [env: {}]", setting.variable());

    let argument = Arg::new(id(flag)).long(id(flag)).help(help).long_help(long_help);
    match setting.kind {
        SettingKind::Switch => argument.num_args(0).default_missing_value("true").action(ArgAction::Set),
        SettingKind::Lines => argument.value_name(flag.value_name).action(ArgAction::Append).value_parser(one_line),
        SettingKind::KafkaSettings => argument.value_name(flag.value_name).action(ArgAction::Append),
        _ => argument.value_name(flag.value_name),
    }
}

fn one_line(text: &str) -> Result<String, &'static str> {
    if text.contains('\n') {
        Err("a line break would begin another value; write it in a file")
    } else {
        Ok(text.to_owned())
    }
}

impl<A: HasFlagGroup> Args for SettingFlags<A> {
    fn augment_args(command: Command) -> Command {
        command.args(flags_of(A::GROUP).map(|(setting, flag)| argument(setting, flag)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<A: HasFlagGroup> FromArgMatches for SettingFlags<A> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = flags_of(A::GROUP).filter_map(|(setting, flag)| {
            // A repeated flag becomes one value with a line for each occurrence.
            let lines: Vec<String> = matches.get_many(id(flag))?.cloned().collect();
            Some(FlagValue { name: setting.name, flag: flag.name, value: lines.join("\n") })
        });
        Ok(Self { values: values.collect(), group: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.values.extend(Self::from_arg_matches(matches)?.values);
        Ok(())
    }
}
