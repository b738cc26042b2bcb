//! Collects the licence texts and copyright notices of the dependencies, which must accompany the binary.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::dist::dependencies::{Dependencies, Dependency};
use crate::repository::root;

/// The name of the collection.
pub(super) const FILE: &str = "THIRD-PARTY-LICENSES.txt";

/// The beginnings of the names of files with a licence or a notice.
const NAMES: [&str; 6] = ["license", "licence", "unlicense", "copying", "copyright", "notice"];

/// Crates that are published without their licence, each with a crate of the same repository that has it.
const SIBLINGS: [(&str, &str); 1] = [("tonic-prost", "tonic")];

const INTRODUCTION: &str = "\
codeq contains the following software of other projects. Each text follows the packages to which it applies.
It also contains SQLite, which is in the public domain.
";

/// Returns each text once, after the names of the packages that have it.
///
/// # Errors
/// Fails if the text of a package cannot be found.
pub(super) fn collect(dependencies: &Dependencies) -> Result<String> {
    let apache = read(&root().join("LICENSE"))?;
    // The build of the dashboard collects the texts of its packages.
    let of_dashboard = read(&root().join("dashboard/dist/licences.txt"))?;
    let mut packages_by_text = BTreeMap::from([(apache.clone(), vec!["The Rust standard library".to_owned()])]);
    for Dependency { name, version, licence, sources, .. } in dependencies.all.values() {
        let mut texts = Vec::new();
        if let Some(folder) = sibling_sources(dependencies, name).or(sources.as_ref()) {
            texts = licence_files(folder)?.iter().map(|path| read(path)).collect::<Result<_>>()?;
        } else if of_dashboard.contains(&format!("{name} {version}\n")) {
            texts.push(of_dashboard.clone());
        }
        if texts.is_empty() {
            // Unlike that of MIT or BSD, this text names no author, so it is the same for every package.
            let allows_apache = licence.split(" OR ").any(|choice| choice == "Apache-2.0");
            ensure!(allows_apache, "{name} {version} has no text of its licence {licence}");
            texts.push(apache.clone());
        }
        for text in texts {
            packages_by_text.entry(text).or_default().push(format!("{name} {version} ({licence})"));
        }
    }
    let mut sections: Vec<_> = packages_by_text.into_iter().map(|(text, packages)| (packages, text)).collect();
    sections.sort();
    let mut all = INTRODUCTION.to_owned();
    let rule = "=".repeat(80);
    for (mut packages, text) in sections {
        packages.dedup();
        writeln!(all, "\n{rule}\n{}\n{rule}\n\n{text}", packages.join("\n"))?;
    }
    Ok(all)
}

fn sibling_sources<'a>(dependencies: &'a Dependencies, name: &str) -> Option<&'a PathBuf> {
    let (_, sibling) = SIBLINGS.iter().find(|(known, _)| *known == name)?;
    dependencies.all.values().find(|dependency| dependency.name == *sibling)?.sources.as_ref()
}

/// Searches all subfolders, because code that a crate bundles has its own licence.
fn licence_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if entry.file_type()?.is_dir() {
            files.extend(licence_files(&entry.path())?);
        } else if NAMES.iter().any(|start| name.starts_with(start)) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

fn read(path: &Path) -> Result<String> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).replace("\r\n", "\n").trim_matches('\n').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: every dependency is listed, and so are the authors of bundled code. A package whose text is missing
    /// stops the release.
    #[test]
    fn every_dependency_has_a_text() {
        let mut dependencies = Dependencies::read().expect("the lock files are current");
        let all = collect(&dependencies).expect("all texts are found");
        for Dependency { name, version, .. } in dependencies.all.values() {
            assert!(all.contains(&format!("\n{name} {version} (")), "{name} is missing");
        }
        assert!(all.contains("Daan Leijen"), "the author of mimalloc's C sources is missing");

        let preact = dependencies.all.values_mut().find(|found| found.name == "preact").expect("it is a dependency");
        preact.version = "0.0.0".into();
        let error = collect(&dependencies).expect_err("the dashboard has no text of this version");
        assert_eq!(error.to_string(), "preact 0.0.0 has no text of its licence MIT");
    }
}
