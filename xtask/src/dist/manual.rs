//! The manual as a release installs it. The sources are not installed, so links to them become plain text.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use pulldown_cmark::{Event, Options, Parser, Tag};

use crate::repository::{output, root};

/// The files and folders of the manual.
const PARTS: [&str; 3] = ["README.md", "CHANGELOG.md", "docs"];

/// Returns the path and the content of each file.
///
/// # Errors
/// Fails if a file cannot be read.
pub(super) fn files() -> Result<Vec<(String, Vec<u8>)>> {
    let listed = output(Command::new("git").arg("ls-files").args(PARTS))?;
    let installed: BTreeSet<&str> = listed.lines().collect();
    let mut files = Vec::new();
    for path in &installed {
        let mut bytes = fs::read(root().join(path)).with_context(|| format!("cannot read {path}"))?;
        if path.ends_with(".md") {
            bytes = without_dead_links(path, &String::from_utf8(bytes)?, &installed).into();
        }
        files.push(((*path).to_owned(), bytes));
    }
    Ok(files)
}

/// Replaces each link to a file that is not `installed` with its text.
fn without_dead_links(page: &str, text: &str, installed: &BTreeSet<&str>) -> String {
    let mut result = String::new();
    let mut copied = 0;
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        let Event::Start(Tag::Link { dest_url, .. }) = event else { continue };
        let is_dead = target(page, &dest_url).is_some_and(|path| !installed.contains(path.as_str()));
        if let Some((words, _)) = text[range.clone()].rsplit_once("](").filter(|_| is_dead) {
            result.extend([&text[copied..range.start], &words[1..]]);
            copied = range.end;
        }
    }
    result + &text[copied..]
}

/// The path of the file to which `link` on `page` leads. `None` for a link within the page or to the web.
fn target(page: &str, link: &str) -> Option<String> {
    let file = link.split('#').next().filter(|file| !file.is_empty() && !file.contains(':'))?;
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in file.split('/') {
        match part {
            "." => {}
            ".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: only links to files that are not installed are removed, and their text stays.
    #[test]
    fn links_to_sources_become_text() {
        let installed = BTreeSet::from(["README.md", "docs/start.md"]);
        let kept = "[a](../README.md#run) [b](start.md) [c](#here) [d](https://example.com/) `[e](code.md)`";
        let text = format!("The [`Go` SDK](../sdks/go/README.md#use), {kept}.");
        assert_eq!(without_dead_links("docs/start.md", &text, &installed), format!("The `Go` SDK, {kept}."));
    }
}
