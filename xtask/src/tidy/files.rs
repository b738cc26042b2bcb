//! Rules about files: their header, name, size and content.

use std::collections::{BTreeMap, BTreeSet};

use crate::planted::BUGS;
use crate::repository::Repository;
use crate::tidy::rule::{Rule, Violation};

pub(crate) const RULES: &[Rule] = &[
    Rule {
        name: "file-heads",
        instead: "start the file with a `//!` comment: its purpose, its guarantees, and what it does not do",
        check: file_heads,
    },
    Rule {
        name: "line-width",
        instead: "wrap it by hand, because rustfmt leaves comments, strings and macros alone; `\\` continues a string",
        check: line_width,
    },
    Rule {
        name: "module-names",
        instead: "name the module after its content; move general code to base, under a specific name",
        check: module_names,
    },
    Rule {
        name: "file-size",
        instead: "generate the file when needed, or store it outside the repository; git keeps large files forever",
        check: file_size,
    },
    Rule {
        name: "no-shell-scripts",
        instead: "write it as a command of xtask; only .ci/run is a script, so that CI can start on a bare machine",
        check: no_shell_scripts,
    },
    Rule {
        name: "planted-bugs",
        instead: "apply the patch's change to the current code by hand, and write the patch again with `git diff`",
        check: planted_bugs,
    },
    Rule {
        name: "built-dashboard",
        instead: "run `npm ci && npm run build` in dashboard/, and commit dashboard/dist",
        check: built_dashboard,
    },
    Rule {
        name: "one-version",
        instead: "use the version of the workspace in Cargo.toml: packages of all languages are released together",
        check: one_version,
    },
    Rule { name: "own-paths", instead: "use a path that does not depend on one machine", check: own_paths },
];

/// Maximum size of a file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of characters in a line of Rust: `max_width` in rustfmt.toml.
const COLUMNS_MAX: usize = 120;

/// A word of this length, such as a URL or a key, excuses its line, because it cannot be wrapped.
const LONG_WORD: usize = 80;

/// Module names without meaning.
const EMPTY_NAMES: &[&str] =
    &["util", "utils", "common", "helper", "helpers", "manager", "managers", "misc", "stuff", "shared"];

/// Files that name the current version, each with the text before it.
const VERSIONED: &[(&str, &str)] = &[
    ("deploy/helm/codeq/Chart.yaml", "appVersion: \""),
    ("docs/use/spring-boot.md", "<version>"),
    ("sdks/go/identity.go", "const Version = \""),
    ("sdks/java/README.md", "<version>"),
    ("sdks/java/README.md", "/codeq-"),
    ("sdks/java/examples/spring-boot/pom.xml", "codeq-spring-boot-starter</artifactId>\n      <version>"),
    ("sdks/java/pom.xml", "<artifactId>codeq</artifactId>\n  <version>"),
    ("sdks/java/src/main/java/codeq/Identity.java", "VERSION = \""),
    ("sdks/python/pyproject.toml", "\nversion = \""),
    ("sdks/python/src/codeq/version.py", "\nVERSION = \""),
    ("sdks/spring-boot/pom.xml", "codeq-spring-boot-starter</artifactId>\n  <version>"),
    ("sdks/typescript/README.md", "/codeq-"),
    ("sdks/typescript/examples/express/package.json", "/codeq-"),
    ("sdks/typescript/package.json", "\"version\": \""),
    ("sdks/typescript/src/version.ts", "VERSION = \""),
];

fn file_heads(repository: &Repository) -> Vec<Violation> {
    let without = repository.texts(".rs").filter(|(_, text)| !text.starts_with("//! "));
    without.map(|(path, _)| Violation::new(path, "does not start with //!")).collect()
}

fn line_width(repository: &Repository) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, text) in repository.texts(".rs") {
        for (number, line) in text.lines().enumerate() {
            let columns = line.chars().count();
            if columns > COLUMNS_MAX && !line.split_whitespace().any(|word| word.chars().count() >= LONG_WORD) {
                violations.push(Violation::in_line(path, number + 1, format!("has {columns} columns")));
            }
        }
    }
    violations
}

fn module_names(repository: &Repository) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, source) in repository.sources() {
        let parts = path.split('/').map(|part| part.strip_suffix(".rs").unwrap_or(part));
        if let Some(name) = parts.clone().find(|part| EMPTY_NAMES.contains(part)) {
            violations.push(Violation::new(path, format!("has the name {name}")));
        }
        for pair in source.names.windows(2) {
            let [word, name] = pair else { continue };
            if word.parts == ["mod"] && EMPTY_NAMES.contains(&name.parts[0].as_str()) {
                violations.push(Violation::in_line(path, name.line, format!("has a module {}", name.parts[0])));
            }
        }
    }
    violations
}

fn file_size(repository: &Repository) -> Vec<Violation> {
    let large = repository.files.iter().filter(|(_, file)| file.bytes > FILE_BYTES_MAX);
    large
        .map(|(path, file)| Violation::new(path, format!("has {} bytes, more than {FILE_BYTES_MAX}", file.bytes)))
        .collect()
}

fn no_shell_scripts(repository: &Repository) -> Vec<Violation> {
    let is_script = |path: &str, text: &str| {
        let head = text.lines().next().unwrap_or_default();
        path.ends_with(".sh") || path.ends_with(".bash") || (head.starts_with("#!") && !head.starts_with("#!["))
    };
    let scripts = repository.texts("").filter(|(path, text)| *path != ".ci/run" && is_script(path, text));
    scripts.map(|(path, _)| Violation::new(path, "is a shell script")).collect()
}

/// The lines that each patch changes must exist in the current code.
fn planted_bugs(repository: &Repository) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, patch) in repository.texts(".patch").filter(|(path, _)| path.starts_with(BUGS)) {
        for file in patch.split("\n--- a/").skip(1) {
            let (name, hunks) = file.split_once('\n').unwrap_or_default();
            let text = repository.text(name).unwrap_or_default();
            let found = |hunk: &str| {
                let lines = hunk.lines().skip(1).filter(|line| !line.starts_with(['+', '\\']));
                let lines: Vec<&str> = lines.map(|line| line.get(1..).unwrap_or_default()).collect();
                text.contains(&lines.join("\n"))
            };
            if !hunks.split("\n@@ ").skip(1).all(found) {
                violations.push(Violation::new(path, format!("does not apply to {name}")));
            }
        }
    }
    violations
}

/// The files from which the dashboard is built, relative to its folder.
const DASHBOARD_SOURCES: &[&str] =
    &["index.html", "package.json", "package-lock.json", "tsconfig.json", "vite.config.ts", "src/", "public/"];

/// The server embeds `dashboard/dist`, which the build has marked with the digests of its sources.
fn built_dashboard(repository: &Repository) -> Vec<Violation> {
    let is_source = |path: &str| {
        let listed = |source: &&str| if source.ends_with('/') { path.starts_with(*source) } else { path == *source };
        DASHBOARD_SOURCES.iter().any(listed)
    };
    let files = repository.files.iter().filter_map(|(path, file)| {
        let path = path.strip_prefix("dashboard/").filter(|path| is_source(path))?;
        Some((path, file.sha256.as_deref()?))
    });
    let now: BTreeMap<&str, &str> = files.collect();
    let built = repository.text("dashboard/dist/sources.sha256").unwrap_or_default();
    let built: BTreeMap<&str, &str> =
        built.lines().filter_map(|line| line.split_once("  ")).map(|(digest, path)| (path, digest)).collect();
    let paths: BTreeSet<&str> = now.keys().chain(built.keys()).copied().collect();
    let changed = paths.into_iter().filter(|path| now.get(path) != built.get(path));
    changed
        .map(|path| Violation::new(format!("dashboard/{path}"), "has changed since the dashboard was built"))
        .collect()
}

fn one_version(repository: &Repository) -> Vec<Violation> {
    let manifest = repository.text("Cargo.toml").unwrap_or_default();
    let version = manifest.lines().find_map(|line| line.strip_prefix("version = \"")?.strip_suffix('"'));
    let version = version.unwrap_or_default();
    let others = VERSIONED.iter().filter(|(path, before)| {
        let text = repository.text(path);
        text.is_some_and(|text| !text.contains(&format!("{before}{version}")))
    });
    others.map(|(path, _)| Violation::new(*path, format!("does not name the version {version}"))).collect()
}

/// Finds paths of a developer's machine. Documents must not name temporary folders either, because they differ between
/// systems.
fn own_paths(repository: &Repository) -> Vec<Violation> {
    let folders = ["home", "root", "Users", "work"].map(|folder| format!("/{folder}/"));
    let mut violations = Vec::new();
    for (path, text) in repository.texts("") {
        // Programs write the lock file and the golden files.
        if path == "Cargo.lock" || path.contains("/testdata/") {
            continue;
        }
        let is_document = path.ends_with(".md");
        for (number, line) in text.lines().enumerate() {
            let words = line.split(|character: char| !(character.is_alphanumeric() || "/._-~".contains(character)));
            for word in words {
                let own = folders.iter().any(|folder| word.starts_with(folder))
                    || (is_document && (word == "/tmp" || word.starts_with("/tmp/") || word == "/work"));
                if own {
                    violations.push(Violation::in_line(path, number + 1, format!("contains {word}")));
                }
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use crate::tidy::planted::{check, planted};

    #[test]
    fn a_file_without_head_is_found() {
        let files = planted(&[("crates/a/src/a.rs", "use b;"), ("crates/a/src/lib.rs", "//! What it is.\n")]);
        check("file-heads", &files, &["crates/a/src/a.rs: does not start with //!"]);
    }

    #[test]
    fn a_wide_line_is_found() {
        let full = format!("//!{}", " µs".repeat(39));
        let wide = format!("{full}.");
        let url = format!("{full} https://example.com/{}", "x".repeat(60));
        let files = planted(&[("xtask/src/a.rs", &format!("{full}\n{wide}\n{url}\n")), ("README.md", &wide)]);
        check("line-width", &files, &["xtask/src/a.rs:2: has 121 columns"]);
    }

    #[test]
    fn names_that_say_nothing_are_found() {
        let files = planted(&[
            ("crates/a/src/util.rs", ""),
            ("crates/a/src/helpers/b.rs", ""),
            ("crates/a/src/c.rs", "fn f(common: u8) {}\nmod common { }"),
        ]);
        let expected = [
            "crates/a/src/c.rs:2: has a module common",
            "crates/a/src/helpers/b.rs: has the name helpers",
            "crates/a/src/util.rs: has the name util",
        ];
        check("module-names", &files, &expected);
    }

    #[test]
    fn a_large_file_is_found() {
        let text = "x".repeat((1 << 20) + 1);
        check(
            "file-size",
            &planted(&[("a.bin", &text), ("b.bin", "")]),
            &["a.bin: has 1048577 bytes, more than 1048576"],
        );
    }

    #[test]
    fn a_script_is_found() {
        let script = "#!/usr/bin/env bash\ntrue";
        let files = planted(&[("scripts/go", script), (".ci/run", script), ("a.rs", "#![expect(a)]"), ("b.sh", "")]);
        check("no-shell-scripts", &files, &["b.sh: is a shell script", "scripts/go: is a shell script"]);
    }

    #[test]
    fn a_patch_that_does_not_apply_is_found() {
        let patch = |line: &str| {
            format!(
                "It forgets.\n\n--- a/crates/a/src/a.rs\n+++ b/crates/a/src/a.rs\n@@ -2,3 +2,2 @@ fn f\n b;\n-{line}\n \
                 \n+d;\n"
            )
        };
        let files = planted(&[
            ("crates/a/src/a.rs", "//! A.\nb;\nc;\n\n"),
            ("tools/sim/bugs/good.patch", &patch("c;")),
            ("tools/sim/bugs/old.patch", &patch("e;")),
        ]);
        let expected = ["tools/sim/bugs/old.patch: does not apply to crates/a/src/a.rs"];
        check("planted-bugs", &files, &expected);
    }

    #[test]
    fn an_outdated_dashboard_is_found() {
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let files = planted(&[
            ("dashboard/src/a.ts", ""),
            ("dashboard/src/b.ts", "new"),
            ("dashboard/test/a.ts", "not a part of it"),
            ("dashboard/dist/sources.sha256", &format!("{empty}  src/a.ts\n{empty}  src/b.ts\n{empty}  src/c.ts\n")),
        ]);
        let what = "has changed since the dashboard was built";
        let expected = [format!("dashboard/src/b.ts: {what}"), format!("dashboard/src/c.ts: {what}")];
        check("built-dashboard", &files, &[&expected[0], &expected[1]]);
    }

    #[test]
    fn another_version_is_found() {
        let files = planted(&[
            ("Cargo.toml", "[workspace.package]\nversion = \"1.3.0\""),
            ("sdks/python/pyproject.toml", "[project]\nversion = \"1.2.0\""),
            ("sdks/typescript/package.json", "{\"version\": \"1.3.0\"}"),
            ("sdks/typescript/src/version.ts", "export const VERSION = \"1.2.0\";"),
        ]);
        let expected = [
            "sdks/python/pyproject.toml: does not name the version 1.3.0",
            "sdks/typescript/src/version.ts: does not name the version 1.3.0",
        ];
        check("one-version", &files, &expected);
    }

    #[test]
    fn paths_of_a_machine_are_found() {
        let home = format!("/{}/me/x", "home");
        let files = planted(&[
            ("README.md", "Write to `/tmp/data`.\nA route is `/v1/work/x`, a folder `/var/lib/codeq`."),
            ("crates/a/src/a.rs", &format!("const A: &str = \"{home}\";\nconst B: &str = \"/tmp/x\";")),
        ]);
        check(
            "own-paths",
            &files,
            &["README.md:1: contains /tmp/data", &format!("crates/a/src/a.rs:1: contains {home}")],
        );
    }
}
