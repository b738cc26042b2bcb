//! Reads JSON from an argument, a file or standard input.

use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use serde_json::value::RawValue;

/// The JSON value in `text`, or from standard input if `text` is `-`. `what` names it in an error.
pub(crate) fn read_json(what: &str, text: &str) -> anyhow::Result<Box<RawValue>> {
    let given = if text == "-" { read_stdin()? } else { text.to_owned() };
    ensure!(
        !given.trim().is_empty(),
        "the {what} is missing; give JSON such as '{{}}' as an argument, or on standard input"
    );
    parse(&given).map_err(|error| {
        if let Some(name) = text.strip_prefix('@').filter(|name| !name.is_empty()) {
            anyhow!("{error}\nhint: to read the file, replace {text} with: - < {name}")
        } else if Path::new(text).is_file() {
            anyhow!("{error}\nhint: to read the file, replace its name with: - < {text}")
        } else if given.trim_start().starts_with(['{', '[', '"']) {
            error
        } else {
            anyhow!("{error}\nhint: put a JSON string in double quotes: '\"hello\"'")
        }
    })
}

/// Like [`read_json`] for an object, so that any other text can name a file.
pub(crate) fn read_document(text: &str) -> anyhow::Result<Box<RawValue>> {
    if text == "-" {
        parse(&read_stdin()?)
    } else if text.trim_start().starts_with(['{', '[']) {
        parse(text)
    } else {
        let bytes = std::fs::read(text).with_context(|| format!("{text:?} is no JSON object and no readable file"))?;
        let content = base::text::decode(&bytes).with_context(|| format!("cannot decode {text}"))?;
        parse(&content).with_context(|| text.to_owned())
    }
}

pub(crate) fn read_stdin() -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?;
    base::text::decode(&bytes).context("cannot decode standard input")
}

fn parse(text: &str) -> anyhow::Result<Box<RawValue>> {
    serde_json::from_str(text.trim()).map_err(|why| {
        // The parser of values counts the leading lines too, and names a trailing comma as such.
        let why = serde_json::from_str::<serde_json::Value>(text.trim_end()).err().unwrap_or(why);
        let line = text.lines().nth(why.line().saturating_sub(1)).unwrap_or_default();
        anyhow!("invalid JSON ({why}): {}", line.trim().chars().take(60).collect::<String>())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_fits_its_mistake() {
        let error = |text: &str| read_json("payload", text).unwrap_err().to_string();
        assert_eq!(error("\n{\"a\":\n[1,]}"), "invalid JSON (trailing comma at line 3 column 4): [1,]}");
        assert!(error("hello").contains("double quotes"));
        assert!(error("Cargo.toml").ends_with("- < Cargo.toml"));
        assert!(error("@mail.json").ends_with("replace @mail.json with: - < mail.json"));
        assert!(read_document("absent.json").unwrap_err().to_string().contains("no readable file"));
    }
}
