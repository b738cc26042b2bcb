//! The flags of settings, generated from the table of settings. The `server` crate validates their values together with
//! the other sources.

use std::ffi::OsString;
use std::sync::LazyLock;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use config::Inputs;
use config::kinds::Kind;
use config::show::explain;
use config::table::{Default, FLAG_ALIASES, SECTIONS, Section, Setting, by_flag, setting, settings};

/// The flags that `-h` shows. `--help` has all.
const COMMON: [&str; 12] = [
    "config",
    "data-dir",
    "log-level",
    "http-addr",
    "http-cert",
    "http-key",
    "backup-dir",
    "node-id",
    "initial-cluster",
    "join",
    "cluster-secret-file",
    "memory-budget",
];

/// Adds the second dash to long flags of `codeq serve` that have only one, as in Go programs: `-data-dir PATH`.
pub(crate) fn accept_single_dashes(mut args: Vec<OsString>) -> Vec<OsString> {
    if args.get(1).is_some_and(|command| command == "serve") {
        for arg in &mut args[2..] {
            let Some(text) = arg.to_str() else { continue };
            let flag = text.strip_prefix('-').and_then(|text| text.split('=').next());
            if flag.is_some_and(|flag| by_flag(flag).is_some()) {
                *arg = format!("-{text}").into();
            }
        }
    }
    args
}

/// The flags of settings on the command line.
#[derive(Clone, Debug)]
pub(crate) struct SettingFlags(pub(super) Vec<(String, String)>);

impl SettingFlags {
    /// These flags together with the environment of this process.
    pub(crate) fn with_environment(self) -> Inputs {
        let named = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        Inputs { flags: self.0, environment: named.collect() }
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingFlags, clap::Error> {
        let own = settings().map(|setting| (setting.name, setting.flag()));
        let aliases = FLAG_ALIASES.iter().map(|(alias, _)| (*alias, (*alias).to_owned()));
        let given = |(id, flag): (&str, String)| Some((flag, matches.get_one::<String>(id)?.clone()));
        Ok(SettingFlags(own.chain(aliases).filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = SettingFlags::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        // Several commands have these flags, and their help texts take much of the time of a start.
        static FLAGS: LazyLock<Vec<Arg>> = LazyLock::new(all_flags);
        command.args(FLAGS.iter())
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingFlags::augment_args(command)
    }
}

fn all_flags() -> Vec<Arg> {
    let of_section =
        |section: &'static Section| section.settings.iter().map(|one| flag(one).help_heading(section.title));
    let aliases = FLAG_ALIASES.iter().map(|(alias, name)| {
        let meant = setting(name).expect("aliases lead to settings");
        flag(meant).id(*alias).long(*alias).hide(true)
    });
    SECTIONS.iter().flat_map(of_section).chain(aliases).collect()
}

fn flag(setting: &'static Setting) -> Arg {
    let default = match setting.default {
        Default::Is(text) => format!(" [default: {text}]"),
        Default::Computed(how) => format!(" [default: {how}]"),
        Default::Absent => String::new(),
    };
    let placeholder = if setting.kind.is_secret() { "FILE" } else { setting.kind.placeholder() };
    let meaning =
        if setting.kind.is_secret() { format!("file with {}", setting.meaning) } else { setting.meaning.into() };
    let arg = Arg::new(setting.name)
        .long(setting.flag())
        .value_name(placeholder)
        .action(ArgAction::Set)
        .allow_hyphen_values(true)
        .value_parser(value_of)
        .hide_short_help(!COMMON.contains(&setting.flag().as_str()))
        .help(format!("{meaning}{default}"))
        .long_help(format!("{}{default}", explain(setting)));
    // Without a value, the flag means `true`.
    if matches!(setting.kind, Kind::Bool) {
        arg.num_args(0..=1).allow_hyphen_values(false).default_missing_value("true")
    } else {
        arg
    }
}

/// The value of a flag. Refuses another flag, which follows if the value is missing.
fn value_of(text: &str) -> Result<String, String> {
    let flag = text.strip_prefix("--").and_then(|text| text.split('=').next());
    match flag.filter(|flag| by_flag(flag).is_some()) {
        Some(flag) => Err(format!("the value is missing: --{flag} is another option")),
        None => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: long flags of the server work with one dash. Short flags, values and other commands do not change.
    #[test]
    fn long_flags_may_have_one_dash() {
        let read = |text: &str| {
            let args = accept_single_dashes(text.split(' ').map(OsString::from).collect());
            args.join(" ".as_ref()).into_string().expect("it was text")
        };
        assert_eq!(
            read("codeq serve -name n1 -data-dir=./data -api-addr :8080 --log-level info -h"),
            "codeq serve --name n1 --data-dir=./data --api-addr :8080 --log-level info -h"
        );
        for same in ["codeq serve -V", "codeq serve --node-id -n1", "codeq worker run -- ./send -name x", "codeq"] {
            assert_eq!(read(same), same);
        }
    }
}
