//! Displays settings: the effective values, a template of the configuration file, and the reference page.

use std::fmt::Write;

use crate::kinds::Kind;
use crate::table::{Default, FLAG_ALIASES, SECTIONS, Section, Setting};
use crate::values::Values;
use crate::{codeq, opentelemetry};

/// A setting with its effective value. Secrets are shown as `set`.
#[derive(Clone, Debug)]
pub struct ShownSetting {
    /// The setting.
    pub setting: &'static Setting,
    /// Heading of its group.
    pub section: &'static str,
    /// Its value.
    pub value: String,
    /// Where the value comes from.
    pub origin: String,
}

/// Every setting, in display order.
pub fn list(values: &Values) -> Vec<ShownSetting> {
    let of_section = |section: &'static Section| {
        section.settings.iter().map(|setting| ShownSetting {
            setting,
            section: section.title,
            value: values.shown(setting.name),
            origin: values.get(setting.name).origin.to_string(),
        })
    };
    SECTIONS.iter().flat_map(of_section).collect()
}

/// Every setting with its value and, if `origin`, its scope and origin.
pub fn table(values: &Values, origin: bool) -> String {
    text_of(&list(values), origin)
}

/// A line for each setting.
pub fn text_of(shown: &[ShownSetting], origin: bool) -> String {
    let name_width = shown.iter().map(|shown| shown.setting.name.len()).max().unwrap_or_default();
    let width = shown.iter().map(|shown| shown.value.chars().count()).max().unwrap_or_default();
    // Longer values shift the later columns in their own line only.
    let width = width.min(100);
    let mut out = String::new();
    for ShownSetting { setting, value, origin: from, .. } in shown {
        let line = if origin {
            format!("{:name_width$}  {value:width$}  {:7}  {from}", setting.name, setting.scope.name())
        } else {
            format!("{:name_width$}  {value}", setting.name)
        };
        writeln!(out, "{}", line.trim_end()).expect("writing to a string cannot fail");
    }
    out.pop();
    out
}

/// A YAML file with every setting commented out, with its description, allowed values and default.
pub fn template() -> String {
    let mut out = String::from(
        "# Settings of codeq with their defaults. To change a setting, remove the # in front of it. Start the server \
         with\n\
         #   codeq serve --config codeq.yaml\n\
         # Flags and environment variables take precedence over this file. ${NAME} is replaced with the environment \
         variable NAME.\n",
    );
    for section in SECTIONS {
        writeln!(out, "\n# --- {} ---", section.title).expect("writing to a string cannot fail");
        for setting in section.settings.iter().filter(|setting| setting.name != "config") {
            writeln!(out, "\n# {}", explain(setting)).expect("writing to a string cannot fail");
            if let Default::Computed(how) = setting.default {
                writeln!(out, "# Default: {how}.").expect("writing to a string cannot fail");
            }
            let value = match setting.default {
                Default::Is(text) if matches!(setting.kind, Kind::Addr) => format!(" \"{text}\""),
                Default::Is(text) => format!(" {text}"),
                Default::Absent | Default::Computed(_) => String::new(),
            };
            writeln!(out, "#{}:{value}", setting.name).expect("writing to a string cannot fail");
        }
    }
    out.pop();
    out
}

/// Describes a setting: meaning, allowed values, other names.
pub fn explain(setting: &Setting) -> String {
    let mut text = format!("{}. Value: {}.", capital(setting.meaning), setting.kind.allowed());
    match setting.file_variable() {
        Some(variable) => {
            write!(text, " Environment: {}, or {variable} for the path of a file with the value.", setting.variable())
        }
        None => write!(text, " Environment: {}.", setting.variable()),
    }
    .expect("writing to a string cannot fail");
    let codeq = codeq::names_of(setting.name);
    if !codeq.is_empty() {
        write!(text, " codeQ: {}.", codeq.join(", ")).expect("writing to a string cannot fail");
    }
    let aliases = FLAG_ALIASES.iter().filter(|(_, name)| *name == setting.name);
    let foreign = aliases.map(|(alias, _)| format!("--{alias}"));
    let foreign: Vec<String> = foreign
        .chain(codeq::foreign_names_of(setting.name).chain(opentelemetry::names_of(setting.name)).map(str::to_owned))
        .collect();
    if !foreign.is_empty() {
        write!(text, " Other programs: {}.", foreign.join(", ")).expect("writing to a string cannot fail");
    }
    text
}

fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

/// The reference page of all settings, in Markdown.
pub fn reference() -> String {
    let mut out = String::from(
        "# Settings\n\n\
         A setting can be set with a flag, an environment variable, or the configuration file (`--config`), in this \
         order of\n\
         precedence. In the file, use the name of the setting (`http.addr: \":8080\"`) or nested keys. A value with\n\
         several items, such as `http.trustedProxies`, can be an array there.\n\n\
         In the file, `${NAME}` is the value of an environment variable, which must be set, and `$$` is a dollar \
         sign. Nothing else is\n\
         expanded: `$NAME`, `~` and the quotes of an environment file stay in the value, and the text after a YAML \
         tag is the value.\n\
         The server warns of tags, and of such paths. It refuses a secret that is only a reference, such as `$NAME`, \
         `$(NAME)`, `%NAME%`,\n\
         `{{ name }}`, `!ENV NAME`, or `${NAME}` outside the file.\n\n\
         `codeq config show --origin` prints all values with their origins, `codeq config template` prints a file with \
         all\n\
         settings, and `codeq config check` validates the settings.\n\n\
         *Scope*: `node` applies to one process and changes at a restart. `live` also changes in\n\
         the configuration file and takes effect on SIGHUP or `POST /cluster/reload`. `cluster` applies to all \
         replicas: the leader\n\
         writes its value to the log. `fixed` is recorded when the data directory is created and cannot change \
         afterwards.\n",
    );
    for section in SECTIONS {
        let rows = section.settings.iter().map(|setting| {
            let default = match setting.default {
                Default::Is(text) => format!("`{text}`"),
                Default::Absent => "none".into(),
                Default::Computed(how) => how.into(),
            };
            let cells = [
                format!("`{}`", setting.name),
                capital(setting.meaning),
                setting.kind.allowed(),
                default,
                setting.scope.name().into(),
                names(setting),
            ];
            format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
        });
        let head = "| setting | description | allowed values | default | scope | flag, environment variable, other \
                    names |\n|---|---|---|---|---|---|\n";
        write!(out, "\n## {}\n\n{head}{}", section.title, rows.collect::<String>())
            .expect("writing to a string cannot fail");
    }
    out
}

/// The flag, environment variables and other names of a setting.
fn names(setting: &Setting) -> String {
    let aliases = FLAG_ALIASES.iter().filter(|(_, name)| *name == setting.name);
    let own = [format!("--{}", setting.flag()), setting.variable()].into_iter().chain(setting.file_variable());
    let others = codeq::names_of(setting.name).into_iter().chain(codeq::foreign_names_of(setting.name));
    let all = own.chain(aliases.map(|(alias, _)| format!("--{alias}"))).chain(others.map(str::to_owned));
    all.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}
