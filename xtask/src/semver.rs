//! `cargo xtask semver`: compares the public items of the released crates with the last release.
//!
//! cargo-semver-checks would compile the dependencies of each crate twice more. So it gets finished descriptions, which
//! rustdoc writes from the libraries that the tests and `cargo xtask upgrade` have compiled. They lack the items that a
//! crate re-exports from another one.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::programs::Folder;
use crate::repository::{cargo, root};
use crate::tools::SEMVER_CHECKS;
use crate::upgrade::{LATEST, released_cargo};

const CRATES: [&str; 3] = ["codeq_client", "codeq_cluster", "codeq_testserver"];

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
    let describe = |test: &mut Command, descriptions: &Path| -> Result<()> {
        test.args(["--quiet", "--doc"]).env("RUSTDOC", &rustdoc);
        test.env("CRATES", CRATES.join("|")).env("DESCRIPTIONS", descriptions);
        ensure!(test.status().context("cannot run cargo")?.success(), "{test:?} failed");
        Ok(())
    };
    let current = folder.within("current");
    describe(cargo().args(["test", "--locked", "--workspace"]).current_dir(root()), &current)?;
    // Like the released program, the descriptions of a release are made once.
    let baseline = LATEST.program(None).with_file_name(format!("surface-{}", SEMVER_CHECKS.version));
    if !baseline.exists() {
        let made = folder.within("baseline");
        describe(&mut released_cargo(&LATEST, "test", &folder.within("target"))?, &made)?;
        std::fs::rename(made, &baseline)?;
    }

    let mut broken = Vec::new();
    for name in CRATES {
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
