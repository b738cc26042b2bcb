//! Rules about documents: the paths and links in them must exist.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::documents::DOCUMENTS;
use crate::repository::{CRATE_FOLDERS, Repository, crate_of};
use crate::sdks::SDK_DOCUMENTS;
use crate::tidy::rule::{Rule, Violation};

pub(crate) const RULES: &[Rule] = &[
    Rule {
        name: "named-paths",
        instead: "correct the path, or delete the sentence if the file no longer exists",
        check: named_paths,
    },
    Rule { name: "links", instead: "link to an existing file or heading", check: links },
    Rule { name: "quotes", instead: "copy the code from the file again", check: quotes },
    Rule {
        name: "test-command",
        instead: "name the test command of `cargo xtask ci` in README.md, so that contributors run the same tests as \
                  CI",
        check: test_command,
    },
    Rule {
        name: "shell-lines",
        instead: "add the document to DOCUMENTS in xtask/src/documents/mod.rs; for an SDK, run its commands in \
                  xtask/src/sdks/languages.rs and list it there",
        check: shell_lines,
    },
];

/// The parts of a document that the rules check.
#[derive(Default)]
struct Document {
    /// Code spans, with their line numbers.
    spans: Vec<(usize, String)>,
    /// Targets of links and images, with their line numbers.
    links: Vec<(usize, String)>,
    /// Anchors of its headings.
    anchors: BTreeSet<String>,
}

impl Document {
    fn read(text: &str) -> Document {
        let mut document = Document::default();
        let mut heading: Option<String> = None;
        let options = Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH;
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        for (event, range) in Parser::new_ext(text, options).into_offset_iter() {
            let line = line_ends.partition_point(|end| *end < range.start) + 1;
            match event {
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::End(TagEnd::Heading(_)) => {
                    let anchor = anchor(&heading.take().unwrap_or_default());
                    // Repeated headings get a numbered anchor.
                    let twice = (1..).map(|number| format!("{anchor}-{number}"));
                    let free =
                        std::iter::once(anchor.clone()).chain(twice).find(|name| !document.anchors.contains(name));
                    document.anchors.extend(free);
                }
                Event::Code(code) => {
                    heading.iter_mut().for_each(|heading| heading.push_str(&code));
                    document.spans.push((line, code.into_string()));
                }
                Event::Text(words) => heading.iter_mut().for_each(|heading| heading.push_str(&words)),
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    document.links.push((line, dest_url.into_string()));
                }
                _ => {}
            }
        }
        document
    }
}

/// Returns the anchor of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|character| character.is_alphanumeric() || " -_".contains(*character));
    kept.flat_map(char::to_lowercase).map(|character| if character == ' ' { '-' } else { character }).collect()
}

/// A code block after `<!-- from: PATH -->` consists of parts of that file, with two empty lines between them.
fn quotes(repository: &Repository) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, text) in repository.texts(".md") {
        for (at, start) in text.match_indices("\n<!-- from: ") {
            let (source, rest) = text[at + start.len()..].split_once(" -->\n```").unwrap_or_default();
            let code = rest.split_once('\n').and_then(|(_, rest)| rest.split_once("\n```")).map(|(code, _)| code);
            let is_quoted = |(code, original): (&str, &str)| code.split("\n\n\n").all(|part| original.contains(part));
            if !code.zip(repository.text(source)).is_some_and(is_quoted) {
                let line = text[..at].matches('\n').count() + 2;
                violations.push(Violation::in_line(path, line, format!("has code that is not in {source}")));
            }
        }
    }
    violations
}

fn named_paths(repository: &Repository) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, text) in repository.texts(".md") {
        for (line, span) in Document::read(text).spans {
            if names_a_missing_path(repository, path, &span) {
                violations.push(Violation::in_line(path, line, format!("refers to {span}, which does not exist")));
            }
        }
    }
    // Comments in the code also refer to documents. The tests of these rules contain paths that do not exist on
    // purpose.
    for (path, text) in repository.texts(".rs").filter(|(path, _)| !path.starts_with("xtask/src/tidy/")) {
        for (number, line) in text.lines().enumerate() {
            let Some((_, comment)) = line.split_once("//") else { continue };
            let words = comment.split(|character: char| !(character.is_alphanumeric() || "/._-".contains(character)));
            for word in words.map(|word| word.trim_end_matches('.')) {
                if word.starts_with("docs/") && !repository.has(word) {
                    violations.push(Violation::in_line(
                        path,
                        number + 1,
                        format!("refers to {word}, which does not exist"),
                    ));
                }
            }
        }
    }
    violations
}

/// Whether a code span looks like a path in this repository but does not exist.
fn names_a_missing_path(repository: &Repository, document: &str, span: &str) -> bool {
    let plain = |character: char| character.is_ascii_alphanumeric() || "/._-".contains(character);
    if span.is_empty() || !span.chars().all(plain) || span.starts_with('/') {
        return false;
    }
    let span = span.strip_prefix("./").unwrap_or(span);
    let folder = document.rsplit_once('/').map_or("", |(folder, _)| folder);
    let beside = format!("{folder}/{span}");
    let exists = |path: &str| repository.has(path);
    let Some((first, rest)) = span.split_once('/') else {
        // For a bare file name, some source file or document must have that name.
        let ours = [".rs", ".md"].iter().any(|ending| span.ends_with(ending) && span.len() > ending.len());
        let named_so = |path: &String| path.rsplit('/').next() == Some(span);
        return ours && !repository.files.keys().any(named_so);
    };
    // The path may be relative to the root, to the document or to a crate: `queue/src/lease.rs`, `testdata/lease`.
    let crates = crates(repository);
    let in_a_crate = crates.contains(first) && rest.starts_with("src");
    let of_some_crate = matches!(first, "testdata" | "src" | "benches" | "tests");
    if !(in_a_crate || of_some_crate || is_top_level(repository, first)) {
        return false;
    }
    let exists_among_crates = |path: &str| CRATE_FOLDERS.iter().any(|folder| exists(&format!("{folder}/{path}")));
    !(exists(span)
        || exists(&beside)
        || (in_a_crate && exists_among_crates(span))
        || (of_some_crate && crates.iter().any(|name| exists_among_crates(&format!("{name}/{span}")))))
}

fn crates(repository: &Repository) -> BTreeSet<&str> {
    repository.files.keys().filter_map(|path| crate_of(path)).collect()
}

/// Whether this is a top-level folder, existing or planned.
fn is_top_level(repository: &Repository, name: &str) -> bool {
    const PLANNED: &[&str] =
        &["crates", "tools", "xtask", "docs", "deploy", "examples", "sdks", "dashboard", ".ci", ".cargo", ".github"];
    PLANNED.contains(&name) || repository.has(&format!("{name}/"))
}

fn links(repository: &Repository) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, text) in repository.texts(".md") {
        let document = Document::read(text);
        for (line, target) in &document.links {
            if target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            let (file, fragment) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() { Some(path.to_owned()) } else { resolve(path, file) };
            let missing = format!("links to {target}, which does not exist");
            let Some(file) = file.filter(|file| repository.has(file)) else {
                violations.push(Violation::in_line(path, *line, missing));
                continue;
            };
            let has_anchor =
                || repository.text(&file).is_some_and(|text| Document::read(text).anchors.contains(fragment));
            if !fragment.is_empty() && !has_anchor() {
                violations.push(Violation::in_line(path, *line, missing));
            }
        }
    }
    violations
}

/// Returns the target of a relative link, or `None` if it is outside the repository.
fn resolve(document: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = document.split('/').collect();
    parts.pop();
    if target.starts_with('/') {
        parts.clear();
    }
    for part in target.split('/').filter(|part| !part.is_empty() && *part != ".") {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

fn test_command(repository: &Repository) -> Vec<Violation> {
    let command = crate::ci::TEST;
    let Some(readme) = repository.text("README.md") else {
        return vec![Violation::new("README.md", "does not exist")];
    };
    let said = readme.lines().any(|line| line.trim() == command) || readme.contains(&format!("`{command}`"));
    if said { Vec::new() } else { vec![Violation::new("README.md", format!("does not contain `{command}`"))] }
}

/// Finds shell commands in documents that no test runs.
fn shell_lines(repository: &Repository) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, text) in repository.texts(".md") {
        let is_run = DOCUMENTS.contains(&path) || SDK_DOCUMENTS.contains(&path);
        let shell = ["```sh", "```bash", "```shell", "```console"];
        let line = text.lines().position(|line| shell.contains(&line.trim()));
        if let Some(line) = line.filter(|_| !is_run) {
            violations.push(Violation::in_line(path, line + 1, "has shell commands that no test runs"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use crate::tidy::planted::{check, planted};

    #[test]
    fn a_quote_that_differs_from_its_file_is_found() {
        let quote = |code: &str| format!("\n<!-- from: a.py -->\n```python\n{code}\n```\n");
        let readme = quote("one\n\n\nthree") + &quote("four");
        let files = planted(&[("README.md", &readme), ("a.py", "one\n\n\ntwo\n\n\nthree\n")]);
        check("quotes", &files, &["README.md:10: has code that is not in a.py"]);
    }

    #[test]
    fn a_path_that_does_not_exist_is_found() {
        let readme = "See `crates/queue/src/lease.rs`, `queue/src/lease.rs`, `lease.rs`, `docs/` and \
                      `testdata/lease/late`.\n\
                      Gone: `crates/queue/src/gone.rs`, `queue/src/gone.rs`, `gone.rs`, `docs/gone.md`, \
                      `testdata/gone`.\n\
                      No paths: `GET /v1/codeq/tasks`, `/v1/codeq`, `application/json`, `codeq/dev`, `a.b`, \
                      `target/release/codeq`.\n\n\
                      ```\ncrates/not/checked.rs\n```\n";
        let files = planted(&[
            ("README.md", readme),
            ("docs/a.md", "`b.md`\n`sim/src/disk.rs`, `sim/src/gone.rs`"),
            ("tools/sim/src/disk.rs", ""),
            ("crates/queue/src/lease.rs", "//! Source: docs/a.md.\n//! Source: docs/b.md; more."),
            ("crates/queue/testdata/lease/late", ""),
        ]);
        let expected = [
            "README.md:2: refers to crates/queue/src/gone.rs, which does not exist",
            "README.md:2: refers to docs/gone.md, which does not exist",
            "README.md:2: refers to gone.rs, which does not exist",
            "README.md:2: refers to queue/src/gone.rs, which does not exist",
            "README.md:2: refers to testdata/gone, which does not exist",
            "crates/queue/src/lease.rs:2: refers to docs/b.md, which does not exist",
            "docs/a.md:1: refers to b.md, which does not exist",
            "docs/a.md:2: refers to sim/src/gone.rs, which does not exist",
        ];
        check("named-paths", &files, &expected);
    }

    #[test]
    fn a_link_into_nothing_is_found() {
        let files = planted(&[
            (
                "README.md",
                "# Run `it`, twice\n[a](docs/a.md) [b](docs/a.md#what-it-is) [c](#run-it-twice) \
                 [d](https://x.example)\n\
                 [e](docs/e.md) [f](docs/a.md#gone) [g](../out.md) [h](#gone)",
            ),
            ("docs/a.md", "## What it is\n[up](../README.md) ![picture](p.png)"),
        ]);
        let expected = [
            "README.md:3: links to #gone, which does not exist",
            "README.md:3: links to ../out.md, which does not exist",
            "README.md:3: links to docs/a.md#gone, which does not exist",
            "README.md:3: links to docs/e.md, which does not exist",
            "docs/a.md:2: links to p.png, which does not exist",
        ];
        check("links", &files, &expected);
    }

    #[test]
    fn a_readme_with_another_test_command_is_found() {
        let said = planted(&[("README.md", "```sh\ncargo test --workspace\n```")]);
        check("test-command", &said, &[]);
        let other = planted(&[("README.md", "`cargo test --all`")]);
        check("test-command", &other, &["README.md: does not contain `cargo test --workspace`"]);
        check("test-command", &planted(&[]), &["README.md: does not exist"]);
    }

    #[test]
    fn a_document_that_nothing_runs_is_found() {
        let shell = "# A\n\n```sh\nls\n```\n";
        let files =
            planted(&[("README.md", shell), ("docs/forgotten.md", shell), ("docs/words.md", "```text\nls\n```\n")]);
        check("shell-lines", &files, &["docs/forgotten.md:3: has shell commands that no test runs"]);
    }
}
