//! The programs and scenarios of the last release that do not run unchanged.
//!
//! Each exception applies a step of the changelog, as a user would. Any other failure is a broken promise.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::release::RELEASE;

/// The edits that one entry of the changelog requires.
struct Exception {
    /// Words of that entry, under "Action required".
    changelog: &'static str,
    /// Each with a file of the release, a text that it contains once, and the replacement.
    edits: &'static [(&'static str, &'static str, &'static str)],
}

const EXCEPTIONS: &[Exception] = &[
    Exception {
        changelog: "a key or a secret in a file that all users can read",
        edits: &[("docs/use/webhooks.md", "base64)\" > secret\n", "base64)\" > secret\nchmod o-r secret\n")],
    },
    Exception {
        changelog: "a short or well-known token",
        edits: &[(
            "sdks/conformance/harness/runs.py",
            "(self._scene, *settings)",
            "(self._scene, \"--env=dev\", *settings)",
        )],
    },
];

/// Writes the sources of the release into `folder`, and applies the exceptions.
///
/// # Errors
/// Fails if the sources lack a file or a text that an exception names.
pub(crate) fn extract_edited(folder: &Path) -> Result<()> {
    RELEASE.extract(folder)?;
    for Exception { changelog, edits } in EXCEPTIONS {
        for (file, old, new) in *edits {
            let replaced = replace(&folder.join(file), old, new);
            replaced.with_context(|| format!("cannot apply the exception \"{changelog}\" to {file}"))?;
        }
    }
    Ok(())
}

fn replace(file: &Path, old: &str, new: &str) -> Result<()> {
    let text = std::fs::read_to_string(file)?;
    let count = text.matches(old).count();
    ensure!(count == 1, "the file contains `{old}` {count} times instead of once");
    Ok(std::fs::write(file, text.replace(old, new))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::root;

    /// Goal: each exception quotes an entry that the changelog has added under "Action required" since the release.
    #[test]
    fn each_exception_names_its_entry_in_the_changelog() {
        let text = std::fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
        let (newer, _) = text.split_once(&format!("\n## {} ", RELEASE.version)).unwrap();
        let sections = newer.split("\n### ").filter(|section| section.starts_with("Action required"));
        let entries = sections.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
        for Exception { changelog, .. } in EXCEPTIONS {
            assert!(entries.contains(changelog), "\"Action required\" in CHANGELOG.md lacks \"{changelog}\"");
        }
    }
}
