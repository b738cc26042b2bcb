//! Selects the pages of the last release's manual that must run with the new server and the new SDK.
//!
//! A page whose examples have not changed is left out, because the current page runs the same commands. The blocks for
//! containers, systemd and Kubernetes use files of the checkout, and do not run.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::documents::blocks::{Block, blocks};
use crate::exceptions::extract_edited;
use crate::release::RELEASE;
use crate::repository::{output, root};
use crate::sdks::SDK_DOCUMENTS;

/// Extracts the release into `folder`, and returns the paths of its pages whose examples differ from the current ones.
/// `only` restricts the pages, unless it is empty.
pub(super) fn changed(folder: &Path, only: &[String]) -> Result<Vec<String>> {
    extract_edited(folder)?;
    let list = ["ls-tree", "-r", "--name-only", RELEASE.commit, "README.md", "docs"];
    let listed = output(Command::new("git").args(list))?;
    let mut pages: Vec<&str> =
        listed.lines().filter(|page| page.ends_with(".md") && !SDK_DOCUMENTS.contains(page)).collect();
    for name in only {
        ensure!(pages.contains(&name.as_str()), "the manual of {} has no page {name}", RELEASE.version);
    }
    pages.retain(|page| only.is_empty() || only.iter().any(|name| name == page));
    let (mut changed, mut unchanged) = (Vec::new(), 0);
    for page in pages {
        let path = folder.join(page).display().to_string();
        let released = examples(&path)?;
        if released.is_empty() {
            continue;
        }
        if root().join(page).exists() && examples(page)? == released {
            unchanged += 1;
        } else {
            changed.push(path);
        }
    }
    println!(
        "the examples of {} pages have changed since {}, and those of {unchanged} have not",
        changed.len(),
        RELEASE.version
    );
    Ok(changed)
}

/// Returns the blocks of a page that run, without their line numbers.
fn examples(page: &str) -> Result<Vec<Block>> {
    Ok(blocks(page)?.into_iter().filter(Block::runs_apart).map(|block| Block { line: 0, ..block }).collect())
}
