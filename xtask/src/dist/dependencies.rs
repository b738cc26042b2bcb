//! The packages of other projects that the binary contains: crates, and those of the embedded dashboard.
//!
//! The crates of this workspace are parts of the program, not dependencies. Unrelated crates have their names in the
//! registry.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use data_encoding::{BASE64, HEXLOWER};
use serde::Deserialize;

use crate::repository::{Packages, cargo, output, root};

/// The program's dependencies.
#[derive(Default)]
pub(super) struct Dependencies {
    /// By package URL.
    pub(super) all: BTreeMap<String, Dependency>,
    /// The package URLs of those that the program uses directly.
    pub(super) direct: BTreeSet<String>,
}

/// A package of another project.
pub(super) struct Dependency {
    pub(super) name: String,
    pub(super) version: String,
    /// An SPDX expression.
    pub(super) licence: String,
    /// The algorithm, and the hexadecimal checksum of the published archive.
    pub(super) checksum: (&'static str, String),
    /// The package URLs of its dependencies.
    pub(super) needs: BTreeSet<String>,
    /// The sources of a crate. `None` for a package of the dashboard, whose built files are committed.
    pub(super) sources: Option<PathBuf>,
}

/// The name and the version of a crate.
type Crate<'a> = (&'a str, &'a str);

impl Dependencies {
    /// Reads the lock files.
    ///
    /// # Errors
    /// Fails if a lock file is outdated, or a package names no licence.
    pub(super) fn read() -> Result<Dependencies> {
        let mut dependencies = Dependencies::default();
        dependencies.add_crates()?;
        dependencies.add_dashboard()?;
        Ok(dependencies)
    }

    fn add_crates(&mut self) -> Result<()> {
        // `cargo metadata` resolves the features of the whole workspace, `cargo tree` those of the binary on this
        // platform.
        let options = ["--locked", "--package", "codeq", "--edges", "normal,no-proc-macro", "--prefix", "depth"];
        let tree = output(cargo().arg("tree").args(options))?;
        let graph = graph_of(&tree);
        let lock: CargoLock = toml::from_str(&fs::read_to_string(root().join("Cargo.lock"))?)?;
        // Without the filter, cargo would download the crates of all other platforms.
        let packages = Packages::read(&["--filter-platform", "host-tuple"])?;

        let mut waiting = vec![("codeq", env!("CARGO_PKG_VERSION"))];
        let mut seen = BTreeSet::new();
        let checksum = |(name, version): Crate<'_>| {
            lock.package.iter().find(|locked| locked.name == name && locked.version == version)?.checksum.clone()
        };
        while let Some((name, version)) = waiting.pop() {
            if !seen.insert((name, version)) {
                continue;
            }
            let needs = graph.get(&(name, version)).with_context(|| format!("`cargo tree` does not list {name}"))?;
            waiting.extend(needs);
            let foreign = needs.iter().filter(|need| checksum(**need).is_some());
            let needs = foreign.map(|(name, version)| url("cargo", name, version)).collect();
            let Some(checksum) = checksum((name, version)) else {
                self.direct.extend(needs);
                continue;
            };
            let package = packages.all.values().find(|package| package.name == name && package.version == version);
            let package = package.with_context(|| format!("`cargo metadata` does not list {name}"))?;
            let licence = package.license.as_ref().with_context(|| format!("{name} names no licence"))?;
            let dependency = Dependency {
                name: name.into(),
                version: version.into(),
                // Older packages separate alternatives by a slash.
                licence: licence.split('/').map(str::trim).collect::<Vec<_>>().join(" OR "),
                checksum: ("SHA-256", checksum),
                needs,
                sources: Some(root().join(&package.folder)),
            };
            self.all.insert(url("cargo", name, version), dependency);
        }
        Ok(())
    }

    fn add_dashboard(&mut self) -> Result<()> {
        let lock: NpmLock = serde_json::from_str(&fs::read_to_string(root().join("dashboard/package-lock.json"))?)?;
        let url_of = |name: &String| {
            let package = lock.packages.get(&format!("node_modules/{name}"));
            Ok(url("npm", name, &package.with_context(|| format!("the lock file lacks {name}"))?.version))
        };
        for (path, package) in lock.packages.iter().filter(|(_, package)| !package.dev) {
            let needs = package.dependencies.keys().map(url_of).collect::<Result<_>>()?;
            let Some(name) = path.strip_prefix("node_modules/") else {
                self.direct.extend(needs);
                continue;
            };
            ensure!(!name.contains("node_modules"), "the dashboard contains two versions of {name}");
            let checksum =
                package.integrity.strip_prefix("sha512-").with_context(|| format!("{name} has no SHA-512"))?;
            let dependency = Dependency {
                name: name.into(),
                version: package.version.clone(),
                licence: package.license.clone().with_context(|| format!("{name} names no licence"))?,
                checksum: ("SHA-512", HEXLOWER.encode(&BASE64.decode(checksum.as_bytes())?)),
                needs,
                sources: None,
            };
            self.all.insert(url("npm", name, &package.version), dependency);
        }
        Ok(())
    }
}

/// Returns the dependencies of each crate in lines such as `2serde v1.0.0 (*)`, which begin with their depth.
fn graph_of(tree: &str) -> BTreeMap<Crate<'_>, BTreeSet<Crate<'_>>> {
    let mut graph: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut ancestors = Vec::new();
    for (depth, found) in tree.lines().filter_map(parse_line) {
        ancestors.truncate(depth);
        if let Some(parent) = ancestors.last() {
            graph.entry(*parent).or_default().insert(found);
        }
        graph.entry(found).or_default();
        ancestors.push(found);
    }
    graph
}

fn parse_line(line: &str) -> Option<(usize, Crate<'_>)> {
    let (depth, rest) = line.split_at(line.find(|character: char| !character.is_ascii_digit())?);
    let mut words = rest.split_whitespace();
    Some((depth.parse().ok()?, (words.next()?, words.next()?.strip_prefix('v')?)))
}

/// The package URL.
fn url(registry: &str, name: &str, version: &str) -> String {
    format!("pkg:{registry}/{}@{}", name.replace('@', "%40"), version.replace('+', "%2B"))
}

#[derive(Deserialize)]
struct CargoLock {
    package: Vec<LockedCrate>,
}

#[derive(Deserialize)]
struct LockedCrate {
    name: String,
    version: String,
    /// `None` for a package of this workspace.
    checksum: Option<String>,
}

#[derive(Deserialize)]
struct NpmLock {
    /// By folder. The dashboard itself has the empty one.
    packages: BTreeMap<String, NpmPackage>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NpmPackage {
    version: String,
    integrity: String,
    license: Option<String>,
    /// Whether only tools and tests need it.
    dev: bool,
    dependencies: BTreeMap<String, String>,
}
