//! Input of the rules, read once: the files that git tracks or would add, their Rust tokens, and the packages that
//! cargo reports.
//!
//! It is a plain value, so that a test can plant a violation.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use data_encoding::HEXLOWER;
pub(crate) use harness::root;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::rust::Source;

/// The repository, as the rules see it.
pub(crate) struct Repository {
    /// Keys are paths relative to the root, with `/`.
    pub(crate) files: BTreeMap<String, File>,
    pub(crate) packages: Packages,
}

/// A file that git tracks or would add.
pub(crate) struct File {
    pub(crate) bytes: u64,
    /// `None` if the file is not UTF-8.
    pub(crate) text: Option<String>,
    /// Set for Rust files only.
    pub(crate) source: Option<Source>,
    /// As hexadecimal digits. Set for files of the dashboard only.
    pub(crate) sha256: Option<String>,
}

/// Every package in the lock file that is built for some platform, including the packages of this workspace.
#[derive(Default)]
pub(crate) struct Packages {
    pub(crate) all: BTreeMap<PackageId, Package>,
    /// The packages of this workspace.
    pub(crate) ours: Vec<PackageId>,
}

pub(crate) type PackageId = String;

#[derive(Clone, Debug, Default)]
pub(crate) struct Package {
    pub(crate) name: String,
    /// Relative to the root, for example `crates/cli`. For a package of another project, where its sources are.
    pub(crate) folder: String,
    pub(crate) version: String,
    pub(crate) license: Option<String>,
    pub(crate) description: Option<String>,
    pub(crate) features: Vec<String>,
    /// Dependencies, including those of build scripts.
    pub(crate) needs: Vec<PackageId>,
    /// Dependencies of tests, benchmarks and examples only.
    pub(crate) tests_need: Vec<PackageId>,
}

impl Repository {
    /// Reads the repository.
    ///
    /// # Errors
    /// Fails if git or cargo cannot be run, or if the lock file is outdated.
    pub(crate) fn read() -> Result<Repository> {
        let root = root();
        let listed = output(Command::new("git").args([
            "ls-files",
            "--cached",
            "--others",
            "--exclude-standard",
            "-z",
            "--deduplicate",
        ]))?;
        let mut files = BTreeMap::new();
        for path in listed.split('\0').filter(|path| !path.is_empty()) {
            // Skip files that are deleted but not yet committed.
            let Ok(bytes) = std::fs::read(root.join(path)) else { continue };
            files.insert(path.to_owned(), File::new(path, bytes)?);
        }
        ensure!(!files.is_empty(), "git lists no files; run this command in a clone of the repository");
        Ok(Repository { files, packages: Packages::read(&[])? })
    }

    /// Returns the path and text of every UTF-8 file whose path ends with `suffix`.
    pub(crate) fn texts<'a>(&'a self, suffix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let with_suffix = self.files.iter().filter(move |(path, _)| path.ends_with(suffix));
        with_suffix.filter_map(|(path, file)| Some((path.as_str(), file.text.as_deref()?)))
    }

    /// Returns the path and tokens of every Rust file.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (&str, &Source)> {
        self.files.iter().filter_map(|(path, file)| Some((path.as_str(), file.source.as_ref()?)))
    }

    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        self.files.get(path)?.text.as_deref()
    }

    /// Whether `path` is an existing file or folder.
    pub(crate) fn has(&self, path: &str) -> bool {
        let path = path.trim_end_matches('/');
        let folder = format!("{path}/");
        path.is_empty()
            || self.files.contains_key(path)
            || self.files.range(folder.clone()..).next().is_some_and(|(first, _)| first.starts_with(&folder))
    }
}

impl File {
    pub(crate) fn new(path: &str, content: Vec<u8>) -> Result<File> {
        let bytes = content.len() as u64;
        let sha256 = path.starts_with("dashboard/").then(|| HEXLOWER.encode(&Sha256::digest(&content)));
        let text = String::from_utf8(content).ok();
        let source = match &text {
            Some(text) if path.ends_with(".rs") => Some(Source::parse(path, text)?),
            _ => None,
        };
        Ok(File { bytes, text, source, sha256 })
    }
}

impl Packages {
    /// Reads the packages, with these options of `cargo metadata`.
    ///
    /// # Errors
    /// Fails if cargo cannot be run, or if the lock file is outdated.
    pub(crate) fn read(options: &[&str]) -> Result<Packages> {
        let json = output(cargo().args(["metadata", "--format-version", "1", "--locked"]).args(options))?;
        let metadata: Metadata = serde_json::from_str(&json).context("cannot parse the output of `cargo metadata`")?;
        let root = root();
        let mut all: BTreeMap<PackageId, Package> = BTreeMap::new();
        for read in metadata.packages {
            let folder = read.manifest_path.parent().unwrap_or(&read.manifest_path);
            let package = Package {
                folder: folder.strip_prefix(&root).unwrap_or(folder).to_string_lossy().into_owned(),
                name: read.name,
                version: read.version,
                license: read.license,
                description: read.description,
                features: read.features.into_keys().collect(),
                ..Package::default()
            };
            all.insert(read.id, package);
        }
        for node in metadata.resolve.nodes {
            let package = all.get_mut(&node.id).context("`cargo metadata` resolves a package that it does not list")?;
            for dependency in node.deps {
                let of_tests = |kind: &DependencyKind| kind.kind.as_deref() == Some("dev");
                if dependency.dep_kinds.iter().any(of_tests) {
                    package.tests_need.push(dependency.pkg.clone());
                }
                if !dependency.dep_kinds.iter().all(of_tests) {
                    package.needs.push(dependency.pkg);
                }
            }
        }
        Ok(Packages { all, ours: metadata.workspace_members })
    }

    /// The packages of this workspace.
    pub(crate) fn ours(&self) -> impl Iterator<Item = &Package> {
        self.ours.iter().filter_map(|id| self.all.get(id))
    }

    pub(crate) fn is_ours(&self, id: &str) -> bool {
        self.ours.iter().any(|ours| ours == id)
    }

    pub(crate) fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.all.get(id).map_or(id, |package| &package.name)
    }
}

/// The folders with the crates of the product and of its test tools.
pub(crate) const CRATE_FOLDERS: [&str; 2] = ["crates", "tools"];

/// Returns the name of the crate's folder, if a file is in one of the [`CRATE_FOLDERS`].
pub(crate) fn crate_of(path: &str) -> Option<&str> {
    let (folder, rest) = path.split_once('/')?;
    let (name, _) = rest.split_once('/')?;
    CRATE_FOLDERS.contains(&folder).then_some(name)
}

/// The cargo that runs this program, with its original environment.
pub(crate) fn cargo() -> Command {
    as_its_user(Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())))
}

/// Removes the variables that cargo adds and that describe this package. Build scripts that read them would run again
/// after every switch between `cargo xtask` and `cargo build`.
pub(crate) fn as_its_user(mut command: Command) -> Command {
    let set_by_cargo =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "CARGO";
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(set_by_cargo)) {
        command.env_remove(name);
    }
    command
}

/// Runs a command in the root folder and returns its output.
///
/// # Errors
/// Fails if the command cannot be run or fails.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let shown = format!("{command:?}");
    let output = command.current_dir(root()).output().with_context(|| format!("cannot run {shown}"))?;
    ensure!(output.status.success(), "{shown} failed:\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).with_context(|| format!("the output of {shown} is not valid UTF-8"))
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<ReadPackage>,
    workspace_members: Vec<PackageId>,
    resolve: Resolve,
}

#[derive(Deserialize)]
struct ReadPackage {
    id: PackageId,
    name: String,
    version: String,
    license: Option<String>,
    description: Option<String>,
    features: BTreeMap<String, Vec<String>>,
    manifest_path: PathBuf,
}

#[derive(Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: PackageId,
    deps: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    pkg: PackageId,
    dep_kinds: Vec<DependencyKind>,
}

#[derive(Deserialize)]
struct DependencyKind {
    kind: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: `make help` describes every target for newcomers in one line.
    #[test]
    fn every_target_of_make_has_a_description() {
        let help = include_str!("../../Makefile");
        let told: Vec<&str> = help.lines().filter_map(|line| line.split_once(" ## ")?.0.split(':').next()).collect();
        for target in ["help", "install", "run", "build", "test", "test-unit", "test-e2e", "lint", "fmt", "clean"] {
            assert!(told.contains(&target), "no line for {target}: {help}");
        }
    }

    /// Goal: cargo does not receive the variables that describe this package. A test runs with the same variables as
    /// `cargo xtask`.
    #[test]
    fn cargo_starts_with_the_environment_of_its_user() {
        assert!(std::env::var_os("CARGO_PKG_NAME").is_some(), "cargo runs the tests");
        let command = cargo();
        let removed: Vec<_> = command.get_envs().filter(|(_, value)| value.is_none()).map(|(name, _)| name).collect();
        for name in ["CARGO", "CARGO_PKG_NAME", "CARGO_MANIFEST_DIR"] {
            assert!(removed.contains(&name.as_ref()), "{name} is not among {removed:?}");
        }
    }
}
