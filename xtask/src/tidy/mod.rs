//! `cargo xtask tidy`: checks the repository's own rules, which no other tool covers. The rules are in tables; each
//! says how to fix a violation.
//!
//! Every rule has a test that plants a violation and checks that the rule finds it.

mod advisories;
mod crates;
mod documents;
mod files;
mod lints;
mod modules;
mod rule;
mod words;

use anyhow::{Result, ensure};

use crate::repository::Repository;
use crate::tidy::rule::Rule;

/// Returns every rule, grouped by subject.
pub(crate) fn rules() -> impl Iterator<Item = &'static Rule> {
    [crates::RULES, modules::RULES, words::RULES, files::RULES, documents::RULES, lints::RULES, advisories::RULES]
        .into_iter()
        .flatten()
}

/// Checks every rule and prints the violations.
///
/// # Errors
/// Fails if a rule is violated or the repository cannot be read.
pub(crate) fn run() -> Result<()> {
    let repository = Repository::read()?;
    let mut found = 0;
    for rule in rules() {
        let violations = rule.violations(&repository);
        for violation in &violations {
            println!("{violation} [{}]", rule.name);
        }
        if !violations.is_empty() {
            println!("  fix: {}\n", rule.instead);
        }
        found += violations.len();
    }
    ensure!(found == 0, "found {found} violations; fix them as described above");
    println!("{} rules hold for {} files", rules().count(), repository.files.len());
    Ok(())
}

/// Shared test code: small repositories with planted violations.
#[cfg(test)]
mod planted {
    use std::collections::BTreeMap;

    use crate::repository::{File, Package, Packages, Repository};
    use crate::tidy::rules;

    pub(super) fn repository(files: &[(&str, &str)], packages: Packages) -> Repository {
        let files: BTreeMap<String, File> = files
            .iter()
            .map(|(path, text)| {
                ((*path).to_owned(), File::new(path, text.as_bytes().to_vec()).expect("it can be read"))
            })
            .collect();
        Repository { files, packages }
    }

    /// Creates a repository with these files and without packages.
    pub(super) fn planted(files: &[(&str, &str)]) -> Repository {
        repository(files, Packages::default())
    }

    /// Creates packages from rows of a name, its dependencies and its test dependencies. Names in `ours` belong to the
    /// workspace, all others to the registry.
    pub(super) fn packages(ours: &[&str], rows: &[(&str, &[&str], &[&str])]) -> Packages {
        let mut packages =
            Packages { ours: ours.iter().map(|name| (*name).to_owned()).collect(), ..Packages::default() };
        for (name, needs, tests_need) in rows {
            let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            let package = Package {
                name: (*name).into(),
                folder: format!("crates/{name}"),
                version: "1.0.0".into(),
                license: Some("MIT".into()),
                description: Some("something".into()),
                needs: list(needs),
                tests_need: list(tests_need),
                ..Package::default()
            };
            packages.all.insert((*name).into(), package);
        }
        packages
    }

    /// Returns the violations that a rule finds.
    pub(super) fn found(rule: &str, repository: &Repository) -> Vec<String> {
        let rule = rules().find(|known| known.name == rule).expect("the rule exists");
        rule.violations(repository).iter().map(ToString::to_string).collect()
    }

    /// Checks that a rule finds exactly the planted violations, one per line.
    pub(super) fn check(rule: &str, repository: &Repository, expected: &[&str]) {
        assert_eq!(found(rule, repository), expected, "rule {rule}");
    }

    /// Goal: every rule in the tables has a test that plants a violation.
    #[test]
    fn every_rule_has_a_planted_violation() {
        let tests = [
            include_str!("crates.rs"),
            include_str!("modules.rs"),
            include_str!("words.rs"),
            include_str!("files.rs"),
            include_str!("documents.rs"),
            include_str!("lints.rs"),
            include_str!("advisories.rs"),
        ];
        let tests = tests.map(|text| text.split_whitespace().collect::<String>());
        for rule in rules() {
            let call = format!("(\"{}\",&", rule.name);
            assert!(tests.iter().any(|text| text.contains(&call)), "no test plants a violation of {}", rule.name);
        }
    }
}
