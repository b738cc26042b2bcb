//! `cargo xtask semver`: compares the public items of the released crates with the last release.
//!
//! cargo-semver-checks would compile the dependencies of each crate twice more. So it gets finished descriptions, which
//! rustdoc writes from the libraries that the tests and the build of the release have compiled. It does not follow
//! re-exports into other crates, so it also gets those crates, reduced to what the released ones re-export.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::programs::Folder;
use crate::releases::{LATEST, released_cargo};
use crate::repository::{cargo, root};
use crate::tools::SEMVER_CHECKS;

const CRATES: [&str; 3] = ["codeq_client", "codeq_cluster", "codeq_testserver"];

/// The crates whose items they re-export.
const INTERNAL: [&str; 6] = ["api", "base", "consensus", "replica", "storage", "tls"];

/// Takes the place of rustdoc in `cargo test --doc`, the only command that passes compiled libraries to rustdoc. It
/// runs no test, and describes each of `$CRATES` in `$DESCRIPTIONS`.
const RUSTDOC: &str = r#"#!/usr/bin/env bash
[[ "$*" =~ --crate-name\ ($CRATES)\  ]] || exit 0
for argument; do shift; [ "$argument" = --test ] || set -- "$@" "$argument"; done
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --out-dir "$DESCRIPTIONS" \
    --document-private-items --document-hidden-items --cap-lints allow
"#;

/// Compares all released crates.
///
/// # Errors
/// Fails if a crate does not build, or has a change that a minor release must not have.
pub(crate) fn run() -> Result<()> {
    let tool = SEMVER_CHECKS.path()?;
    let folder = Folder::new("semver")?;
    let rustdoc = folder.within("rustdoc");
    std::fs::write(&rustdoc, RUSTDOC)?;
    std::fs::set_permissions(&rustdoc, std::fs::Permissions::from_mode(0o755))?;
    let all = || CRATES.into_iter().chain(INTERNAL);
    let describe = |test: &mut Command, descriptions: &Path| -> Result<()> {
        test.args(["--quiet", "--doc"]).env("RUSTDOC", &rustdoc);
        test.env("CRATES", all().collect::<Vec<_>>().join("|")).env("DESCRIPTIONS", descriptions);
        ensure!(test.status().context("cannot run cargo")?.success(), "{test:?} failed");
        reduce_to_reexports(descriptions)
    };
    let current = folder.within("current");
    describe(cargo().args(["test", "--locked", "--workspace"]).current_dir(root()), &current)?;
    // Like the released program, the descriptions of a release are made once. Their format is that of one rustdoc.
    let baseline = LATEST.program(None).with_file_name(concat!("surface-", env!("CARGO_PKG_RUST_VERSION")));
    if !baseline.exists() {
        let made = folder.within("baseline");
        // With the program, the dependencies have the features with which they are compiled already.
        let packages = all().chain(["codeq"]).map(|name| format!("--package={}", name.replace('_', "-")));
        describe(released_cargo(&LATEST, &folder.within("target"))?.arg("test").args(packages), &made)?;
        std::fs::rename(made, &baseline)?;
    }

    let mut broken = Vec::new();
    for name in all() {
        println!("{name}");
        let file = format!("{name}.json");
        let mut check = Command::new(&tool);
        // Before 1.0, the version numbers alone would permit every change.
        check.args(["semver-checks", "--release-type", "minor"]);
        check.arg("--baseline-rustdoc").arg(baseline.join(&file)).arg("--current-rustdoc").arg(current.join(&file));
        if !check.status().context("cannot run cargo-semver-checks")?.success() {
            broken.push(name);
        }
    }
    ensure!(broken.is_empty(), "not compatible with {}: {}; see above", LATEST.version, broken.join(", "));
    Ok(())
}

/// Rewrites the description of each internal crate, so that its root offers exactly the re-exported items.
fn reduce_to_reexports(descriptions: &Path) -> Result<()> {
    let file = |name: &str| descriptions.join(name).with_extension("json");
    let read = |name: &str| -> Result<Value> { Ok(serde_json::from_slice(&std::fs::read(file(name))?)?) };
    // Each `pub use` of another crate's item, with the path of its definition.
    let mut reexports = Vec::new();
    for name in CRATES {
        let released = read(name)?;
        for (_, item) in entries(&released["index"]).filter(|(_, item)| item["visibility"] == "public") {
            let definition = &released["paths"][item["inner"]["use"]["id"].to_string()];
            if definition["path"][0].as_str().is_some_and(|origin| !CRATES.contains(&origin)) {
                reexports.push((item.clone(), definition.clone()));
            }
        }
    }
    for name in INTERNAL {
        let (mut internal, mut offered) = (read(name)?, Vec::new());
        for (mut item, definition) in reexports.extract_if(.., |(_, definition)| definition["path"][0] == name) {
            let is_it = |other: &Value| other["path"] == definition["path"] && other["kind"] == definition["kind"];
            // A crate's tests also link its compiled library, whose items have the same paths.
            let found = entries(&internal["paths"]).find(|(_, other)| other["crate_id"] == 0 && is_it(other));
            let (defined, _) = found.with_context(|| format!("{name} does not define {definition}"))?;
            let unused_id = u32::MAX - offered.len() as u32;
            (item["id"], item["inner"]["use"]["id"]) = (json!(unused_id), json!(defined.parse::<u32>()?));
            internal["index"][unused_id.to_string()] = item;
            offered.push(unused_id);
        }
        let root = internal["root"].to_string();
        internal["index"][root]["inner"]["module"]["items"] = json!(offered);
        std::fs::write(file(name), internal.to_string())?;
    }
    let unknown: Vec<String> = reexports.iter().map(|(_, definition)| definition["path"].to_string()).collect();
    ensure!(unknown.is_empty(), "add the crates of these re-exports to INTERNAL: {}", unknown.join(", "));
    Ok(())
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
