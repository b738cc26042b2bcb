//! Lists the subcommands of a command under headings in its help. clap has only one heading for all of them.

use clap::Command;

use crate::output::table::columns_from;

/// Headings, each with the names of its subcommands.
pub(crate) type Headings = &'static [(&'static str, &'static [&'static str])];

/// Replaces the list of subcommands in the help of `command`.
pub(crate) fn with_headings(command: Command, headings: Headings) -> Command {
    let width = headings.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or_default();
    let row = |name: &&str| {
        let about = command.find_subcommand(name).and_then(Command::get_about);
        vec![(*name).to_owned(), about.expect("a heading lists commands with a description").to_string()]
    };
    let section = |(heading, names): &(&str, &[&str])| {
        let rows: Vec<Vec<String>> = names.iter().map(row).collect();
        format!("{heading}:\n  {}\n\n", columns_from(&[width], &rows).join("\n  "))
    };
    let sections: String = headings.iter().map(section).collect();
    let parts = ["{about-with-newline}\n{usage-heading} {usage}\n\n", &sections, "Options:\n{options}{after-help}"];
    command.help_template(parts.concat())
}
