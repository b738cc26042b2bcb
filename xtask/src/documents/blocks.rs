//! Reads the code blocks of a document, with their run instructions and their expected output.
//!
//! ```text
//! <!-- run: WORDS -->        instructions for the next block
//! ```

use anyhow::{Context, Result, bail};

use crate::repository::root;

/// The instruction of blocks that need containers.
pub(super) const CONTAINERS: &str = "docker";

/// A fenced code block.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// Line number of the fence, starting at 1.
    pub(crate) line: usize,
    /// The words after the fence: `sh`, `ini`, `python file=mail.py`, …
    pub(crate) language: String,
    /// The instructions in the comment before the block, or an empty string.
    pub(crate) how: String,
    pub(crate) text: String,
    /// Expected output: the next block, if its language is `text` and only empty lines separate the two.
    pub(crate) shown: Option<String>,
}

impl Block {
    /// The name under which a reader saves the block.
    pub(super) fn file(&self) -> Option<&str> {
        self.language.split(' ').find_map(|word| word.strip_prefix("file="))
    }

    /// Whether a reader does something with the block: runs it, saves it, or looks for it in another terminal.
    fn is_step(&self) -> bool {
        self.language == "sh" || self.file().is_some() || self.how == "printed"
    }

    /// Whether the block runs in the namespaces of the documents: it is not skipped, and needs no other environment.
    pub(super) fn runs_apart(&self) -> bool {
        let instruction = self.how.split(' ').next().unwrap_or_default();
        self.is_step() && !["skip", "kubernetes", "systemd", CONTAINERS].contains(&instruction)
    }
}

/// Returns the code blocks of a document.
///
/// # Errors
/// Fails if the document does not exist, or if no block follows a `run` comment.
pub(crate) fn blocks(path: &str) -> Result<Vec<Block>> {
    let text = std::fs::read_to_string(root().join(path)).with_context(|| format!("cannot read {path}"))?;
    blocks_of(&text).with_context(|| path.to_owned())
}

fn blocks_of(text: &str) -> Result<Vec<Block>> {
    let (mut blocks, mut how, mut open) = (Vec::<Block>::new(), String::new(), None::<Block>);
    // Whether only empty lines have followed the last block.
    let mut follows = false;
    for (number, line) in text.lines().enumerate() {
        match (&mut open, line.trim().strip_prefix("```")) {
            (Some(_), Some("")) => {
                let ended = open.take();
                match (ended, blocks.last_mut()) {
                    (Some(ended), Some(before)) if follows && ended.language == "text" => {
                        before.shown = Some(ended.text)
                    }
                    (ended, _) => blocks.extend(ended),
                }
                follows = true;
            }
            (Some(block), _) => {
                block.text.push_str(line);
                block.text.push('\n');
            }
            (None, Some(language)) => {
                let how = std::mem::take(&mut how);
                open =
                    Some(Block { line: number + 1, language: language.into(), how, text: String::new(), shown: None });
            }
            (None, None) if line.starts_with("<!-- run: ") => {
                let words = line.strip_prefix("<!-- run: ").and_then(|rest| rest.strip_suffix(" -->"));
                how = words
                    .with_context(|| format!("the comment on line {} does not end with ` -->`", number + 1))?
                    .into();
                follows = false;
            }
            (None, None) if !how.is_empty() => bail!("no block follows the `run` comment before line {}", number + 1),
            (None, None) => follows &= line.trim().is_empty(),
        }
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a block has its lines, its language, its instructions and its expected output. A `run` comment without a
    /// block is an error.
    #[test]
    fn blocks_have_what_stands_around_them() {
        let text = "words\n<!-- run: skip because -->\n```sh\na\n  b\n```\n\n```text\nc\n```\nwords\n```text\nd\n```\n";
        let block = |line, language: &str, how: &str, text: &str, shown: Option<&str>| Block {
            line,
            language: language.into(),
            how: how.into(),
            text: text.into(),
            shown: shown.map(Into::into),
        };
        let expected = [block(3, "sh", "skip because", "a\n  b\n", Some("c\n")), block(12, "text", "", "d\n", None)];
        assert_eq!(blocks_of(text).expect("it can be read"), expected);
        assert!(blocks_of("<!-- run: skip -->\nwords\n").is_err());
    }
}
