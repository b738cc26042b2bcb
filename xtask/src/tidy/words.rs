//! Rules about the names that code uses.
//!
//! Clippy bans single types, functions and macros (`clippy.toml`, `clippy-core.toml`). The bans here are those that it
//! cannot express: of a whole module, a variant or an attribute, in one folder of a crate, or only in or outside tests.

use crate::repository::{Repository, crate_of};
use crate::rust::Name;
use crate::tidy::rule::{Rule, Violation};

pub(crate) const RULES: &[Rule] = &[
    Rule {
        name: "files-in-storage",
        instead: "add a function to storage, the only crate that opens and syncs files and reports their errors",
        check: |repository| FILES.violations(repository),
    },
    Rule {
        name: "no-log-in-queue",
        instead: "pass timestamps, an operation and its position to the state machine; it must not depend on the log",
        check: |repository| LOG_IN_QUEUE.violations(repository),
    },
    Rule {
        name: "http-in-cluster",
        instead: "move it to crates/cluster/src/http/: the rest of cluster must not use HTTP or JSON",
        check: |repository| HTTP_IN_CLUSTER.violations(repository),
    },
    Rule {
        name: "no-lease-reads",
        instead: "use ReadOnlyOption::Safe: a lease-based read returns outdated state if the clock is wrong",
        check: |repository| Ban::everywhere(&["LeaseBased"]).violations(repository),
    },
    Rule {
        name: "no-ignored-tests",
        instead: "assert today's behaviour and say why it is wrong, or delete the test",
        check: |repository| Ban::everywhere(&["#ignore"]).violations(repository),
    },
    Rule {
        name: "no-sleeps-in-tests",
        instead: "wait for an event, or poll with harness::eventually, which pauses between its attempts. To test time \
                  itself, advance a manual clock, or add the file to the exceptions with the reason",
        check: |repository| SLEEPS_IN_TESTS.violations(repository),
    },
    Rule {
        name: "one-home-for-systems",
        instead: "add a function to crates/system, for Linux and for macOS",
        check: |repository| SYSTEMS.violations(repository),
    },
    Rule {
        name: "full-syncs",
        instead: "call open_for_writing, without which SQLite does not flush the drive's cache on macOS",
        check: |repository| SQLITE_FOR_WRITING.violations(repository),
    },
    Rule {
        name: "one-program",
        instead: "use a setting, so that tests and releases run the same code",
        check: |repository| Ban::everywhere(&["debug_assertions"]).violations(repository),
    },
];

const FILES: Ban = Ban {
    names: &["std::fs", "tokio::fs", "std::os::unix::fs"],
    within: |path| crate_of(path).is_some_and(|name| name != "storage"),
    code: Code::Shipped,
    except: &[
        ("crates/*/build.rs", "the build compresses the dashboard, which the server embeds"),
        ("crates/*config/", "settings and tokens can be in files, which the server reads at start"),
        ("crates/auth/src/issuer_client.rs", "an issuer can have its own authority, and require a token from a file"),
        ("crates/*/artifacts/files.rs", "artifacts can be files in a directory that clients share"),
        ("crates/client/src/credentials.rs", "a client can read its token from a file"),
        ("crates/relay/src/encryption.rs", "the URL of a database names the files of its certificates"),
        ("crates/system/", "/proc has the memory and the descriptors of the process, and files get holes"),
        ("crates/*/reload.rs", "the server reloads certificates and tokens when their files change"),
        ("crates/cli/*/endpoint.rs", "a command reads its token from a file"),
        ("crates/cli/*/profile.rs", "commands read the addresses of servers from a profile"),
        ("crates/cli/*/codeq_profile.rs", "commands read and write codeQ's profiles"),
        ("crates/cli/*/compat/", "codeQ's commands read certificates and the body of a login from files"),
        ("crates/cli/*/dev_cluster.rs", "codeq dev announces the addresses of its nodes to other commands"),
        ("crates/cli/*/input.rs", "the definition of a batch can be in a file"),
        ("crates/cli/*/moving/", "tasks are exported to a file, and imported from it"),
        ("crates/cli/*/records/", "tasks are read from a file of records, and wait in a temporary file"),
        ("crates/cli/*/disk_set.rs", "exports and files of records have more keys than fit into memory"),
        ("crates/cli/*/pipes.rs", "standard input is copied to a temporary file"),
        ("crates/cli/*/snapshot_stream.rs", "standard output takes the place of a file"),
        ("crates/cli/*/serve/owner.rs", "it opens no file, and only asks who owns them"),
        ("crates/cli/*/used_steps.rs", "the steps of an attempt are processes, which share their names in files"),
        ("crates/cli/*/shell.rs", "manual pages are written to a folder of the user's choice"),
        ("crates/cli/*/certificates.rs", "certificates and keys are created for other machines"),
        ("crates/cli/*/new_file.rs", "certificates and credentials are written to new files"),
        ("crates/cli/*/worker/", "a worker looks up the program that it runs, and process information"),
        ("crates/cli/*/dev/", "codeq dev stores the addresses of its nodes next to their data directories"),
        ("tools/fuzz/", "file parsers receive files as input"),
        ("tools/protobuf-build/", "it generates code during the build"),
        ("tools/system-tests/", "the tests fill, damage and delete the files of nodes"),
        ("tools/harness/", "the output of a process goes to a file, and /proc has its state"),
    ],
};

const LOG_IN_QUEUE: Ban = Ban {
    names: &["base::log", "crate::log", "consensus", "storage", "replica"],
    within: |path| path.starts_with("crates/queue/"),
    code: Code::All,
    except: &[],
};

const HTTP_IN_CLUSTER: Ban = Ban {
    names: &["serde_json", "serde", "hyper", "hyper_util", "axum", "tonic"],
    within: |path| path.starts_with("crates/cluster/src/") && !path.starts_with("crates/cluster/src/http/"),
    code: Code::Shipped,
    except: &[],
};

const SYSTEMS: Ban = Ban {
    names: &["target_os", "target_vendor", "target_family", "os::linux", "os::macos"],
    within: |path| path.starts_with("crates/") && !path.starts_with("crates/system/"),
    code: Code::Shipped,
    except: &[],
};

const SQLITE_FOR_WRITING: Ban = Ban {
    names: &["Connection::open"],
    within: |path| path.starts_with("crates/storage/src/") && path != "crates/storage/src/connection.rs",
    code: Code::Shipped,
    except: &[],
};

const SLEEPS_IN_TESTS: Ban = Ban {
    names: &["thread::sleep", "thread::park_timeout", "time::sleep", "time::sleep_until", "yield_now"],
    within: |_| true,
    code: Code::Tests,
    except: &[
        ("crates/cli/tests/it/disputes.rs", "no event shows that a dispute remains undecided"),
        ("crates/client/src/race.rs", "the attempts of its test end before and after a head start"),
        ("crates/*/bad_input.rs", "the test needs a client that sends its bytes slowly"),
        ("crates/cluster/tests/it/time.rs", "its thread advances the manual clock no faster than real time"),
    ],
};

/// Names that some code must not use.
struct Ban {
    names: &'static [&'static str],
    /// Whether the rule applies to the file at this path.
    within: fn(&str) -> bool,
    /// Whether the rule applies to shipped code, tests, or both.
    code: Code,
    /// The paths that are exempt, as patterns for [`starts_like`], each with the reason.
    except: &'static [(&'static str, &'static str)],
}

enum Code {
    Shipped,
    Tests,
    All,
}

impl Ban {
    fn everywhere(names: &'static [&'static str]) -> Ban {
        Ban { names, within: |_| true, code: Code::All, except: &[] }
    }

    fn violations(&self, repository: &Repository) -> Vec<Violation> {
        let excepted = |path: &str| self.except.iter().any(|(pattern, _)| starts_like(path, pattern));
        let concerns = |name: &&Name| match self.code {
            Code::Shipped => !name.in_test,
            Code::Tests => name.in_test,
            Code::All => true,
        };
        let mut violations = Vec::new();
        for (path, source) in repository.sources().filter(|(path, _)| (self.within)(path) && !excepted(path)) {
            for banned in self.names {
                for name in source.uses(banned).filter(concerns) {
                    violations.push(Violation::in_line(path, name.line, format!("uses {}", name.parts.join("::"))));
                }
            }
        }
        violations
    }
}

/// Whether a path starts with a pattern, in which one `*` stands for any text.
fn starts_like(path: &str, pattern: &str) -> bool {
    let (start, later) = pattern.split_once('*').unwrap_or((pattern, ""));
    path.strip_prefix(start).is_some_and(|rest| rest.contains(later))
}

#[cfg(test)]
mod tests {
    use crate::tidy::planted::{check, planted};

    #[test]
    fn files_opened_outside_storage_are_found() {
        let files = planted(&[
            ("crates/cluster/src/a.rs", "fn f() { std::fs::create_dir(p) }"),
            ("crates/storage/src/a.rs", "use std::fs::File;"),
            ("crates/cli/src/local/dev/a.rs", "use std::fs::File;"),
            ("tools/sim/src/dev/a.rs", "use std::fs::File;"),
        ]);
        let expected =
            ["crates/cluster/src/a.rs:1: uses std::fs::create_dir", "tools/sim/src/dev/a.rs:1: uses std::fs::File"];
        check("files-in-storage", &files, &expected);
    }

    #[test]
    fn the_log_is_found_in_queue() {
        let files = planted(&[("crates/queue/src/a.rs", "use base::{log::Entry, time};")]);
        check("no-log-in-queue", &files, &["crates/queue/src/a.rs:1: uses base::log::Entry"]);
    }

    #[test]
    fn json_is_found_in_cluster_outside_its_http_module() {
        let files = planted(&[
            ("crates/cluster/src/a.rs", "use serde_json::Value;"),
            ("crates/cluster/src/http/a.rs", "use serde_json::Value;"),
        ]);
        check("http-in-cluster", &files, &["crates/cluster/src/a.rs:1: uses serde_json::Value"]);
    }

    #[test]
    fn reads_that_trust_a_clock_are_found() {
        let files = planted(&[("crates/consensus/src/a.rs", "const A: B = ReadOnlyOption::LeaseBased;")]);
        check("no-lease-reads", &files, &["crates/consensus/src/a.rs:1: uses ReadOnlyOption::LeaseBased"]);
    }

    #[test]
    fn ignored_tests_are_found() {
        let files = planted(&[
            ("crates/a/src/a.rs", "#[test]\n#[ignore = \"slow\"]\nfn f() { let ignore = 1; }"),
            ("crates/b/src/a.rs", "#[cfg_attr(miri, ignore)]\nfn f() {}"),
        ]);
        check("no-ignored-tests", &files, &["crates/a/src/a.rs:2: uses #ignore", "crates/b/src/a.rs:1: uses #ignore"]);
    }

    #[test]
    fn sleeps_are_found_in_tests_only() {
        let files = planted(&[
            ("crates/a/tests/it.rs", "use std::thread;\nfn f() { thread::sleep(d) }"),
            (
                "crates/a/src/a.rs",
                "fn f() { std::thread::sleep(d) }\n#[cfg(test)] mod tests { fn f() { tokio::time::sleep(d).await } }",
            ),
        ]);
        let expected = ["crates/a/src/a.rs:2: uses tokio::time::sleep", "crates/a/tests/it.rs:2: uses thread::sleep"];
        check("no-sleeps-in-tests", &files, &expected);
    }

    #[test]
    fn busy_loops_are_found_in_tests() {
        let files = planted(&[("crates/a/tests/it.rs", "async fn f() { tokio::task::yield_now().await }")]);
        check("no-sleeps-in-tests", &files, &["crates/a/tests/it.rs:1: uses tokio::task::yield_now"]);
    }

    #[test]
    fn code_for_one_system_is_found_outside_its_crate() {
        let text = "#[cfg(target_os = \"linux\")]\nfn f() {}";
        let files = planted(&[("crates/cli/src/a.rs", text), ("crates/system/src/a.rs", text)]);
        check("one-home-for-systems", &files, &["crates/cli/src/a.rs:1: uses target_os"]);
    }

    #[test]
    fn a_database_without_full_syncs_is_found() {
        let text = "fn f() { Connection::open(path) }";
        let files = planted(&[("crates/storage/src/a.rs", text), ("crates/storage/src/connection.rs", text)]);
        check("full-syncs", &files, &["crates/storage/src/a.rs:1: uses Connection::open"]);
    }

    #[test]
    fn code_that_differs_in_debug_builds_is_found() {
        let text = "fn f() { if cfg!(debug_assertions) {} }";
        let expected = ["crates/a/src/a.rs:1: uses debug_assertions"];
        check("one-program", &planted(&[("crates/a/src/a.rs", text)]), &expected);
    }
}
