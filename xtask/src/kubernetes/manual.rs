//! Finds the blocks of the manual that have the instruction `kubernetes NAME`.

use anyhow::{Context, Result};

use crate::documents::blocks;

const PAGES: [&str; 2] = ["docs/operate/kubernetes.md", "docs/operate/backups.md"];

/// Returns the text of the block `name`.
pub(super) fn block(name: &str) -> Result<String> {
    let found = named_blocks()?.into_iter().find(|(known, _)| known == name);
    Ok(found.with_context(|| format!("no block `kubernetes {name}` in {PAGES:?}"))?.1)
}

fn named_blocks() -> Result<Vec<(String, String)>> {
    let all = PAGES.into_iter().map(blocks).collect::<Result<Vec<_>>>()?.into_iter().flatten();
    Ok(all.filter_map(|block| Some((block.how.strip_prefix("kubernetes ")?.to_owned(), block.text))).collect())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::repository::output;

    /// Goal: the manual has no block that `cargo xtask documents` leaves to this command and that no scenario uses.
    #[test]
    fn every_block_is_used() {
        for (name, _) in named_blocks().unwrap() {
            let call = format!(r#"(follow|block)\("{name}"\)"#);
            let found = output(Command::new("grep").args(["-rE", &call, "xtask/src/kubernetes"]));
            assert!(found.is_ok(), "no scenario uses the block {name}");
        }
    }
}
