//! Rules about crates: allowed dependencies between them, and forbidden ones.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::{Package, Packages, Repository};
use crate::tidy::rule::{Rule, Violation};

pub(crate) const RULES: &[Rule] = &[
    Rule {
        name: "arrows",
        instead: "move the code to a crate that may depend on both, or add a trait to base. For a new dependency, \
                  first state its reason in ARCHITECTURE.md, then list it in the code map there, or for tests in \
                  TESTS_USE (xtask/src/tidy/crates.rs)",
        check: arrows,
    },
    Rule {
        name: "absences",
        instead: "use it in a crate outside the core, and pass a value to the core: bytes, a timestamp, an event",
        check: absences,
    },
    Rule {
        name: "homes",
        instead: "use it through the crate that wraps it, or add your crate to HOMES (xtask/src/tidy/crates.rs) with \
                  the reason",
        check: homes,
    },
    Rule {
        name: "features",
        instead: "make it a setting, so that there is only one build to test and ship. An optional dependency is a \
                  feature too",
        check: features,
    },
    Rule {
        name: "descriptions",
        instead: "add `description = \"…\"` to its Cargo.toml, with a one-line description of the crate",
        check: descriptions,
    },
];

/// Crates that the tests and benchmarks of a crate may use, in addition to those in its row of the code map.
const TESTS_USE: &[(&str, &[&str])] = &[
    // They compare it with the reference model.
    ("crates/queue", &["history", "sim"]),
    // They run on the simulated disk.
    ("crates/storage", &["harness", "sim"]),
    ("crates/replica", &["sim"]),
    ("crates/cluster", &["harness", "history", "sim"]),
    // They speak gRPC as clients do, and inspect data directories as an operator does.
    ("crates/server", &["harness", "proto", "storage", "tls"]),
    // They run against a real server.
    ("crates/client", &["harness", "testserver"]),
    ("crates/cli", &["harness"]),
    ("examples/hello-cluster", &["harness"]),
    ("examples/checksum_tree", &["testserver"]),
    ("examples/crawl", &["testserver"]),
];

/// The core runs without an async runtime and sockets: it must not depend on these packages, directly or indirectly.
/// Tests are exempt.
const CORE: &[&str] = &["base", "queue", "consensus", "replica"];
const NEVER: &[&str] = &["tokio", "mio", "async-std", "smol", "futures-executor", "hyper", "axum", "tonic"];

/// External packages that only some crates may use directly. Tests are exempt.
struct Home {
    of: &'static [&'static str],
    /// The crates that may use them, by their [`short_name`].
    homes: &'static [&'static str],
    because: &'static str,
}

const HOMES: &[Home] = &[
    Home {
        of: &["raft", "slog"],
        homes: &["consensus"],
        because: "only consensus uses the Raft library; other crates use its types",
    },
    Home {
        of: &["protobuf", "raft-proto"],
        homes: &[],
        because: "messages and entries have their own encoding; the protobuf parser has RUSTSEC-2024-0437",
    },
    Home {
        of: &["rustls", "tokio-rustls", "rustls-pki-types", "rustls-pemfile", "rcgen", "x509-parser"],
        homes: &["tls"],
        because: "only tls decides which certificates are trusted; other crates use its types",
    },
    Home { of: &["rusqlite", "libsqlite3-sys"], homes: &["storage"], because: "only storage opens files" },
    Home {
        of: &["serde_json"],
        homes: &[
            "api",
            "auth",
            "cli",
            "client",
            "cluster",
            "config",
            "grpc-api",
            "http-api",
            "observe",
            "queue",
            "relay",
            "service",
            "harness",
            "system-tests",
            "hello-cluster",
            "xtask",
        ],
        because: "only public interfaces and the rare properties of tasks use JSON",
    },
    Home {
        of: &["http", "http-body", "http-body-util", "hyper", "hyper-util", "axum", "tonic", "h2"],
        homes: &[
            "auth",
            "background",
            "cli",
            "client",
            "cluster",
            "config",
            "grpc-api",
            "http-api",
            "observe",
            "server",
            "transport",
            "hello-cluster",
        ],
        because: "only public interfaces use HTTP",
    },
    Home {
        of: &["anyhow", "eyre", "color-eyre"],
        homes: &["cli", "harness", "system-tests", "xtask"],
        because: "a library returns its own error enum, so that callers can handle each error",
    },
    Home {
        of: &["rand", "fastrand", "oorandom"],
        homes: &[],
        because: "use base::rng for seeded numbers and getrandom for secrets",
    },
    Home {
        of: &["getrandom"],
        // `cli` only enables its features.
        homes: &["auth", "background", "cli", "client", "cluster", "http-api", "observe", "service"],
        because: "the core receives its random numbers as arguments",
    },
];

/// Compares the dependencies that cargo reports with the code map in ARCHITECTURE.md. The map names crates by their
/// folders.
fn arrows(repository: &Repository) -> Vec<Violation> {
    let packages = &repository.packages;
    let map = repository.text("ARCHITECTURE.md").unwrap_or_default();
    let map: BTreeMap<&str, BTreeSet<&str>> = map.lines().filter_map(map_row).collect();
    let mut violations = Vec::new();
    for package in packages.ours() {
        let mut found = |what: String| violations.push(Violation::new(&package.folder, what));
        let Some(listed) = map.get(package.folder.as_str()) else {
            found("has no row in the code map".into());
            continue;
        };
        let needs = folders_of_ours(packages, &package.needs);
        if *listed != needs {
            found(format!("depends on {needs:?}, but the code map lists {listed:?}"));
        }
        let of_tests =
            TESTS_USE.iter().find(|(folder, _)| *folder == package.folder).map_or(&[][..], |(_, names)| names);
        for name in folders_of_ours(packages, &package.tests_need) {
            if !listed.contains(name) && !of_tests.contains(&name) {
                found(format!("its tests depend on {name}"));
            }
        }
    }
    violations
}

/// Parses a row of the code map, `| `crates/x` | … | base, y |`: the folder of a crate, and its dependencies.
fn map_row(line: &str) -> Option<(&str, BTreeSet<&str>)> {
    let cells: Vec<&str> = line.trim().trim_matches('|').split('|').map(str::trim).collect();
    let [path, _, knows] = cells.as_slice() else { return None };
    let folder = path.strip_prefix('`')?.strip_suffix('`')?;
    Some((folder, knows.split(", ").filter(|name| *name != "nothing").collect()))
}

fn folders_of_ours<'a>(packages: &'a Packages, ids: &[String]) -> BTreeSet<&'a str> {
    let ours = ids.iter().filter(|id| packages.is_ours(id)).filter_map(|id| packages.all.get(id));
    ours.map(short_name).collect()
}

/// The name of a crate in the code map and in the tables above: the last part of its folder.
fn short_name(package: &Package) -> &str {
    package.folder.rsplit('/').next().unwrap_or_default()
}

fn absences(repository: &Repository) -> Vec<Violation> {
    let packages = &repository.packages;
    let core = packages.ours().filter(|package| CORE.contains(&package.name.as_str()));
    let reached =
        core.flat_map(|package| reached_from(packages, package).into_iter().map(|name| (&package.name, name)));
    reached
        .filter(|(_, name)| NEVER.contains(name))
        .map(|(of, name)| Violation::new(of, format!("reaches {name}")))
        .collect()
}

/// Returns the names of all direct and indirect dependencies of a package.
fn reached_from<'a>(packages: &'a Packages, package: &'a Package) -> BTreeSet<&'a str> {
    let mut seen: BTreeSet<&str> = BTreeSet::new();
    let mut open: Vec<&String> = package.needs.iter().collect();
    while let Some(id) = open.pop() {
        if seen.insert(id) {
            open.extend(packages.all.get(id).into_iter().flat_map(|package| &package.needs));
        }
    }
    seen.into_iter().map(|id| packages.name(id)).collect()
}

fn homes(repository: &Repository) -> Vec<Violation> {
    let packages = &repository.packages;
    let mut violations = Vec::new();
    for package in packages.ours() {
        // One of our crates may have the name of an external one.
        for name in package.needs.iter().filter(|id| !packages.is_ours(id)).map(|id| packages.name(id)) {
            for home in HOMES.iter().filter(|home| home.of.contains(&name)) {
                if !home.homes.contains(&short_name(package)) {
                    violations.push(Violation::new(&package.name, format!("uses {name}: {}", home.because)));
                }
            }
        }
    }
    violations
}

fn features(repository: &Repository) -> Vec<Violation> {
    // That package must have the feature of the one that it replaces.
    let ours = repository.packages.ours().filter(|package| package.name != "protobuf-build");
    ours.flat_map(|package| {
        package.features.iter().map(|feature| Violation::new(&package.name, format!("has a feature `{feature}`")))
    })
    .collect()
}

fn descriptions(repository: &Repository) -> Vec<Violation> {
    let without = |package: &&Package| package.description.as_ref().is_none_or(|text| text.trim().is_empty());
    let ours = repository.packages.ours();
    ours.filter(without).map(|package| Violation::new(&package.name, "has no description")).collect()
}

#[cfg(test)]
mod tests {
    use crate::tidy::planted::{check, packages, repository};

    #[test]
    fn an_arrow_that_points_the_wrong_way_is_found() {
        let map = "| crate | is | knows of ours |\n|---|---|---|\n| `crates/base` | ids | nothing |\n\
                   | `crates/queue` | rules | base, sim |\n| `crates/storage` | disk | base |\n\
                   | `crates/sim` | runs | storage |\n";
        let ours = ["base", "queue", "storage", "sim", "stray"];
        let rows: &[(&str, &[&str], &[&str])] = &[
            ("base", &["bytes"], &["queue"]),
            ("queue", &["base", "storage"], &[]),
            ("storage", &["base"], &["sim"]),
            ("sim", &["storage"], &[]),
            ("stray", &[], &[]),
            ("bytes", &[], &[]),
        ];
        let planted = repository(&[("ARCHITECTURE.md", map)], packages(&ours, rows));
        let expected = [
            "crates/base: its tests depend on queue",
            r#"crates/queue: depends on {"base", "storage"}, but the code map lists {"base", "sim"}"#,
            "crates/stray: has no row in the code map",
        ];
        check("arrows", &planted, &expected);
    }

    #[test]
    fn what_must_be_absent_is_found_however_far_away() {
        let rows: &[(&str, &[&str], &[&str])] = &[
            ("replica", &["helpful"], &[]),
            ("queue", &[], &["tokio"]),
            ("helpful", &["deep"], &[]),
            ("deep", &["tokio"], &[]),
            ("tokio", &[], &[]),
        ];
        let planted = repository(&[], packages(&["replica", "queue"], rows));
        check("absences", &planted, &["replica: reaches tokio"]);
    }

    #[test]
    fn a_crate_named_away_from_its_home_is_found() {
        let rows: &[(&str, &[&str], &[&str])] = &[
            ("consensus", &["raft", "http"], &["serde_json"]),
            ("http", &[], &[]),
            ("codeq-cluster", &["raft"], &[]),
            ("raft", &["rand"], &[]),
            ("rand", &[], &[]),
            ("serde_json", &[], &[]),
        ];
        let planted = repository(&[], packages(&["consensus", "codeq-cluster", "http"], rows));
        check(
            "homes",
            &planted,
            &["codeq-cluster: uses raft: only consensus uses the Raft library; other crates use its types"],
        );
    }

    #[test]
    fn a_feature_is_found() {
        let mut packages = packages(&["queue"], &[("queue", &[], &[])]);
        packages.all.get_mut("queue").expect("it is there").features.push("fast".into());
        check("features", &repository(&[], packages), &["queue: has a feature `fast`"]);
    }

    #[test]
    fn a_crate_without_description_is_found() {
        let mut packages = packages(&["queue"], &[("queue", &[], &[])]);
        packages.all.get_mut("queue").expect("it is there").description = None;
        check("descriptions", &repository(&[], packages), &["queue: has no description"]);
    }
}
