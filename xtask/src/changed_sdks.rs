//! `cargo xtask changed-sdks`: runs the quick tests of each SDK that differs from `main`.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::repository::output;

/// The folders in `sdks`, each with the SDK whose steps check it. `cargo test` covers the Rust SDK.
const FOLDERS: [(&str, &str); 6] = [
    ("conformance", "python"),
    ("go", "go"),
    ("java", "java"),
    ("python", "python"),
    ("spring-boot", "java"),
    ("typescript", "typescript"),
];

/// Tests the changed SDKs with the program of the tests.
///
/// # Errors
/// Fails if git fails, the program does not build, or a test fails.
pub(crate) fn run() -> Result<()> {
    let git = |arguments: &[&str]| output(Command::new("git").args(arguments));
    let base = git(&["merge-base", "HEAD", "origin/main"]).or_else(|_| git(&["merge-base", "HEAD", "main"]));
    let base = base.context("this clone has no branch `main` to compare with; fetch it")?;
    let changed = git(&["diff", "--name-only", base.trim()])? + &git(&["ls-files", "--others", "--exclude-standard"])?;
    let languages = languages(&changed);
    if languages.is_empty() {
        println!("no SDK has changed");
        return Ok(());
    }
    let mut sdks = Command::new(std::env::current_exe()?);
    let status = sdks.args(["sdks", "--quick"]).args(&languages).status()?;
    ensure!(status.success(), "the tests of {} failed", languages.join(", "));
    Ok(())
}

/// Returns the SDKs that these files affect, one path a line.
fn languages(changed: &str) -> Vec<&'static str> {
    let has_changed = |folder: &str| changed.lines().any(|path| path.starts_with(&format!("sdks/{folder}/")));
    let changed = FOLDERS.into_iter().filter(|(folder, _)| has_changed(folder));
    let mut languages: Vec<&str> = changed.map(|(_, language)| language).collect();
    languages.sort_unstable();
    languages.dedup();
    languages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::root;

    #[test]
    fn a_change_selects_its_languages() {
        assert_eq!(
            languages("sdks/spring-boot/pom.xml\nsdks/java/a\ndocs/sdks/go/a\nsdks/python/a"),
            ["java", "python"]
        );
        assert!(languages("crates/client/src/lib.rs\n").is_empty());
    }

    #[test]
    fn every_folder_of_the_sdks_is_known() {
        let folders = std::fs::read_dir(root().join("sdks")).unwrap().map(|entry| entry.unwrap().path());
        for folder in folders.filter(|path| path.is_dir()) {
            let name = folder.file_name().unwrap().to_str().unwrap();
            assert!(name.starts_with('.') || FOLDERS.iter().any(|(known, _)| *known == name), "add {name} to FOLDERS");
        }
    }
}
