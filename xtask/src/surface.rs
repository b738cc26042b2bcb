//! `cargo xtask surface`: compares what the server and its command line offer with the last release.
//!
//! oasdiff compares the OpenAPI documents. The rest comes from the reference, which tests keep equal to the code, and
//! from the definitions for gRPC: each fact of the release must remain.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Result, ensure};
use harness::Client;

use crate::programs::{self, Folder, Program};
use crate::release::{self, RELEASE};
use crate::repository::{output, root};
use crate::tools::OASDIFF;

/// Each file, with the function that finds its facts.
const FILES: [(&str, fn(&str) -> BTreeSet<String>); 6] = [
    ("docs/reference/settings.md", table_facts),
    ("docs/reference/errors.md", table_facts),
    ("docs/reference/metrics.md", table_facts),
    ("docs/reference/cli.md", command_facts),
    ("crates/proto/proto/producer.proto", message_facts),
    ("crates/proto/proto/worker.proto", message_facts),
];

/// The columns that must stay as they are.
const FIXED: [&str; 3] = ["default", "status", "type"];

/// The columns with lists, which can grow.
const LISTS: [&str; 2] = ["labels", "flag, environment variable, other names"];

/// The facts of the release that have changed on purpose. The changelog has the step for each.
const CORRECTED: &[&str] = &[
    "`grpc.enforceTokenExpiry` has the default value of auth.strict",
    "`limits.batchClaim` has the default `10`",
    "`metrics.requireToken` has the default `false`",
    "`queue.retention.deadLettered` has the default `7d`",
    "Bulk options has --rate with Default: 100",
    "codeq export has --dead-letters",
    "codeq schedule edit has --counts-from-start",
    "codeq schedule edit has --counts-from-start with Values: false",
    "codeq schedule edit has --counts-from-start with Values: true",
    "codeq schedule set has --counts-from-start",
    "codeq schedule set has --counts-from-start with Values: false",
    "codeq schedule set has --counts-from-start with Values: true",
];

/// The same for the OpenAPI document: a route and the words of oasdiff on each line.
const CORRECTED_ROUTES: &str = "POST /v1/codeq/tasks/claim/batch deleted the `header` request parameter `prefer`
GET /metrics the endpoint no longer allows anonymous access and now only accepts `token`
";

/// Where our promise differs from the defaults of oasdiff. Clients must accept new values, such as new error codes.
const LEVELS: &str = "response-optional-property-removed err
request-property-default-value-changed err
request-parameter-default-value-changed err
api-operation-id-removed err
response-property-enum-value-added info
";

/// Prints each difference that can break a program of the release.
///
/// # Errors
/// Fails if there is one.
pub(crate) fn run(program: &Program) -> Result<()> {
    let mut is_compatible = has_compatible_routes(program)?;
    for (file, facts) in FILES {
        let released = facts(&output(Command::new("git").arg("show").arg(format!("{}:{file}", RELEASE.commit)))?);
        ensure!(!released.is_empty(), "cannot read {file} of the release");
        println!("{file}: {} facts", released.len());
        let current = facts(&std::fs::read_to_string(root().join(file))?);
        for lost in released.difference(&current).filter(|fact| !CORRECTED.contains(&fact.as_str())) {
            println!("  no longer true: {lost}");
            is_compatible = false;
        }
    }
    ensure!(
        is_compatible,
        "not compatible with {}; keep what it offers, or list the break in CORRECTED",
        RELEASE.version
    );
    Ok(())
}

fn has_compatible_routes(program: &Program) -> Result<bool> {
    let folder = Folder::new("surface")?;
    for (name, program) in [("released", release::program()?), ("current", program.path()?)] {
        let server = programs::start(&program, &folder.within(name), &[])?;
        let document = Client::connect(server.addr())?.get("/openapi.json")?.text();
        std::fs::write(folder.within(name).with_extension("json"), document)?;
        server.process.kill()?;
    }
    std::fs::write(folder.within("levels"), LEVELS)?;
    let arguments = ["breaking", "released.json", "current.json", "--fail-on", "WARN", "--severity-levels", "levels"];
    std::fs::write(folder.within("corrected"), CORRECTED_ROUTES)?;
    let corrected = ["--warn-ignore", "corrected", "--err-ignore", "corrected"];
    Ok(Command::new(OASDIFF.path()?).args(arguments).args(corrected).current_dir(&folder.0).status()?.success())
}

/// The name in each row of the tables, with its cells in the columns [`FIXED`] and [`LISTS`].
fn table_facts(page: &str) -> BTreeSet<String> {
    let (mut facts, mut columns) = (BTreeSet::new(), Vec::new());
    for row in page.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |")) {
        let cells: Vec<&str> = row.split(" | ").collect();
        if !row.starts_with('`') {
            columns = cells;
            continue;
        }
        for (column, cell) in columns.iter().zip(&cells) {
            if FIXED.contains(column) {
                facts.insert(format!("{} has the {column} {cell}", cells[0]));
            } else if LISTS.contains(column) {
                facts.extend(code_spans(cell).map(|item| format!("{} has `{item}`", cells[0])));
            }
        }
    }
    facts
}

/// Each command, and the names, values, default and variable of each of its options.
fn command_facts(page: &str) -> BTreeSet<String> {
    let (mut facts, mut command) = (BTreeSet::new(), "");
    for line in page.lines() {
        if line.starts_with("##") {
            command = line.trim_start_matches(['#', ' ']);
            facts.extend(command.starts_with("codeq").then(|| format!("{command} exists")));
        }
        let Some((usage, help)) = line.strip_prefix("- `").and_then(|line| line.split_once("`: ")) else { continue };
        for name in usage.split([',', ' ']).filter(|word| word.starts_with('-')) {
            facts.insert(format!("{command} has {name}"));
            for (label, values) in help.split(". ").filter_map(|sentence| sentence.split_once(": ")) {
                if ["Default", "Values", "Environment"].contains(&label) && values.starts_with('`') {
                    facts.extend(code_spans(values).map(|value| format!("{command} has {name} with {label}: {value}")));
                } else if let Some(value) = plain_value(values).filter(|_| label == "Default") {
                    facts.insert(format!("{command} has {name} with {label}: {value}"));
                }
            }
        }
    }
    facts
}

/// The value at the start of a sentence, such as `keep` or `1 hour`. A longer text is a description, which may be
/// reworded.
fn plain_value(text: &str) -> Option<&str> {
    let value = text.split(", ").next()?.trim_end_matches('.');
    (value.split(' ').count() <= 2).then_some(value)
}

/// Each field, value and method, with the definitions that contain it.
fn message_facts(definitions: &str) -> BTreeSet<String> {
    let (mut facts, mut within) = (BTreeSet::new(), Vec::new());
    for line in definitions.lines().filter_map(|line| line.split("//").next()).map(str::trim) {
        match line {
            "" => {}
            "}" => drop(within.pop()),
            _ if line.ends_with('{') => within.push(line),
            _ => drop(facts.insert(format!("{} {line}", within.join(" ")))),
        }
    }
    facts
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a change that breaks programs loses a fact, and an addition or a new wording does not.
    #[test]
    fn only_a_break_loses_a_fact() {
        for (name, old, new, is_break) in [
            ("settings", "| `./data` |", "| `./state` |", true),
            ("settings", ", `CODEQ_CONFIG_PATH`", "", true),
            ("settings", "`CODEQ_CONFIG_PATH`", "`CODEQ_FILE`, `CODEQ_CONFIG_PATH`", false),
            ("settings", "Log format", "Format of the log", false),
            ("errors", "`not_leader` | 307", "`not_leader` | 308", true),
            ("metrics", "`command`, `status`", "`queue`, `status`", true),
            ("cli", "Default: `5s`", "Default: `6s`", true),
            ("cli", "Default: keep.", "Default: clear.", true),
            ("cli", "Default: keep.", "Default: keep, and more.", false),
            ("cli", "Default: keep.", "Default: `keep`.", false),
            ("cli", "the voter with the most complete log", "the voter whose log is the most complete", false),
            ("cli", "`-q, --queue", "`--queue", true),
            ("cli", "`WAITING`, ", "", true),
            ("cli", "`WAITING`, ", "`WAITING`, `NEW`, ", false),
            ("worker", " = 2;", " = 99;", true),
        ] {
            let (file, facts) = FILES.iter().find(|(file, _)| file.contains(name)).unwrap();
            let text = std::fs::read_to_string(root().join(file)).unwrap();
            assert!(text.contains(old), "{file} lacks {old}");
            assert_eq!(!facts(&text).is_subset(&facts(&text.replacen(old, new, 1))), is_break, "{old} became {new}");
        }
    }
}
