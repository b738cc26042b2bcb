//! Generates the command-line reference in `docs/reference/cli.md` from the clap definitions. The test fails if the
//! page is out of date; `cargo xtask reference` updates it.
//!
//! Options that many commands share are described once, at the top of the page. The help heading of an option
//! identifies its group.

use std::fmt::Write as _;
use std::io::Write as _;

use clap::{Arg, Command, CommandFactory};

use crate::commands::Cli;
use crate::exit;
use crate::remote::endpoint;
use crate::tasks::{filter, operation};

/// Groups of shared options: the help heading and the introduction. `codeq task cancel-many` has all of them.
const SHARED: [(&str, &str); 3] = [
    (endpoint::HEADING, "Commands that connect to a server accept these options, before or after the command name."),
    (filter::HEADING, "A task must match all filters. A filter given several times matches any of its values."),
    (operation::HEADING, "Commands that change many tasks run as a background [operation](#codeq-operation)."),
];

#[test]
fn the_page_of_commands_is_what_clap_knows() {
    let mut whole = Cli::command();
    whole.build();
    let mut page = String::from(
        "# Command-line reference\n\n\
         `codeq help COMMAND` prints the help of a command. `codeq man --out DIR` writes manual pages. See also the\n\
         [guide](../use/command-line.md).\n",
    );
    let all_shared = whole.find_subcommand("task").and_then(|task| task.find_subcommand("cancel-many"));
    let all_shared = all_shared.expect("the command exists");
    for (heading, introduction) in SHARED {
        write!(page, "\n## {heading}\n\n{introduction}\n\n").expect("writing to a String never fails");
        list(all_shared.get_arguments().filter(|arg| arg.get_help_heading() == Some(heading)), &mut page);
    }
    page.push_str(
        "\n## Output format\n\nCommands that print tables accept `-o, --output <FORMAT>` with `table` (default) or \
         `json`. `leader`,\n`member list` and `status` also accept `wide`, a table with more columns.\n\n`--field \
         <NAME,…>` prints only these fields of the JSON output: one line per item, with tabs between the\nfields. \
         Text has no quotes, and its control characters are escaped. `id` is the ID of any item, also where\nthe \
         JSON has `taskId`, `batchId` or `operationId`. Dots select nested fields: `counts.failed`,\n\
         `nextRuns.0.at`. An absent field is printed as empty text. It causes a warning if no item has it, but does\n\
         not change the exit status.\n\n`--field` is an option of `leader`, `member list`, `events`, `token create`, \
         `token list`, `worker list`,\n`worker drain`, and the subcommands of `task`, `queue`, `tenant`, `batch`, \
         `schedule`, `dlq`, `webhook` and `operation`.\n",
    );
    let statuses = exit::HELP.trim_start_matches("Exit status:\n");
    write!(page, "\n## Exit status\n\n```text\n{statuses}\n```\n").expect("writing to a String never fails");
    let commands = whole.get_subcommands().filter(|command| command.get_name() != "help");
    commands.for_each(|command| describe(command, &mut page));
    let mut mint = goldenfile::Mint::new("../../docs/reference");
    let mut file = mint.new_goldenfile("cli.md").expect("the folder exists");
    file.write_all(page.as_bytes()).expect("the page can be written");
}

/// Adds the entry of a command and its subcommands.
fn describe(command: &Command, page: &mut String) {
    if command.is_hide_set() {
        return;
    }
    let name = command.get_bin_name().unwrap_or_else(|| command.get_name());
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let depth = name.split(' ').count();
    write!(page, "\n{} {name}\n\n{}\n", "#".repeat(depth.min(4)), sentence(about))
        .expect("writing to a String never fails");
    // `codeq leader` also works without a subcommand.
    if !command.has_subcommands() || !command.is_subcommand_required_set() {
        describe_usage(command, page);
    }
    let below = command.get_subcommands().filter(|below| below.get_name() != "help");
    below.for_each(|below| describe(below, page));
}

/// Adds the examples of a command, or its usage if it has none, and the options that only this command has.
fn describe_usage(command: &Command, page: &mut String) {
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ").to_owned();
    let examples = command.get_after_help().map_or(usage, ToString::to_string);
    write!(page, "\n```text\n{examples}\n```\n").expect("writing to a String never fails");
    let is_own = |arg: &&Arg| {
        let is_common = ["help", "version", "output", "fields"].contains(&arg.get_id().as_str());
        !arg.is_hide_set() && !is_common && arg.get_help_heading().is_none()
    };
    if command.get_arguments().any(|arg| is_own(&arg)) {
        page.push('\n');
        list(command.get_arguments().filter(is_own), page);
    }
    let has = |heading: &str| command.get_arguments().any(|arg| arg.get_help_heading() == Some(heading));
    if has(operation::HEADING) {
        page.push_str("\nAccepts [task filters](#task-filters) and [bulk options](#bulk-options).\n");
    } else if has(filter::HEADING) {
        page.push_str("\nAccepts [task filters](#task-filters).\n");
    }
    if command.get_arguments().any(|arg| arg.get_long() == Some("config")) {
        page.push_str("\nAccepts every [setting](settings.md) as an option.\n");
    }
}

/// Adds the full stop that clap removes.
fn sentence(text: String) -> String {
    if text.is_empty() || text.ends_with('.') { text } else { text + "." }
}

/// Adds a list of options and arguments.
fn list<'a>(args: impl Iterator<Item = &'a Arg>, page: &mut String) {
    for arg in args {
        let takes = arg.get_action().takes_values();
        let mut names: Vec<String> = arg.get_short().map(|short| format!("-{short}")).into_iter().collect();
        names.extend(arg.get_long().map(|long| format!("--{long}")));
        let mut shown = names.join(", ");
        if takes {
            let values = arg.get_value_names().unwrap_or_default().iter().map(|name| format!("<{name}>"));
            shown = format!("{shown} {}", values.collect::<Vec<_>>().join(" ")).trim().into();
        }
        let mut text = sentence(arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default());
        let values: Vec<String> =
            arg.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
        if takes && !values.is_empty() {
            write!(text, " Values: {}.", values.join(", ")).expect("writing to a String never fails");
        }
        let defaults = arg.get_default_values().iter().filter(|value| !value.is_empty());
        let defaults: Vec<String> = defaults.map(|value| format!("`{}`", value.display())).collect();
        if takes && !defaults.is_empty() {
            write!(text, " Default: {}.", defaults.join(", ")).expect("writing to a String never fails");
        }
        if let Some(variable) = arg.get_env() {
            write!(text, " Environment: `{}`.", variable.display()).expect("writing to a String never fails");
        }
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        writeln!(page, "- `{shown}`: {text}").expect("writing to a String never fails");
    }
}
