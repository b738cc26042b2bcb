//! The tiers of checks. Each step is a shell command that also runs alone.
//!
//! In `check`, `ci` and `release`, all seeds are fixed and no step asserts an upper bound on a duration, so a slow
//! machine makes them slower, never wrong. No step is repeated, and one that lacks a program or a permission fails.

use crate::ci::inputs::{
    CLUSTER_TESTS, CORE, GO_SUITE, JAVA_SUITE, PYTHON_SUITE, Paths, RELAY, RELEASED, SDKS, SERVER, SIMULATOR, SUITES,
    TYPESCRIPT_SUITE, UPKEEP,
};

/// The README's command.
pub(crate) const TEST: &str = "cargo test --workspace";

/// The job that builds the program for the steps after it.
pub(super) const BUILD: &str = "build";

/// The job that builds the packages of a release. It always runs, because other commands replace its files.
pub(super) const DIST: &str = "dist";

/// One shell command of a job.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Step {
    pub(super) job: &'static str,
    pub(super) command: &'static str,
    /// The step runs only if a file of these inputs has changed since its last pass. Empty: it always runs.
    pub(super) inputs: &'static [Paths],
}

pub(super) const fn step(job: &'static str, command: &'static str) -> Step {
    Step { job, command, inputs: &[] }
}

impl Step {
    const fn after_changes_of(self, inputs: &'static [Paths]) -> Step {
        Step { inputs, ..self }
    }
}

/// A part of a tier. It begins when the stage before it has ended.
pub(super) enum Stage {
    /// Steps that run in their order. The first failure ends the tier.
    Gate(&'static [Step]),
    /// Lanes that run side by side, each with its steps in their order. A failure stops nothing.
    Lanes(&'static [&'static [Step]]),
}

impl Stage {
    pub(super) fn lanes(&self) -> &[&'static [Step]] {
        match self {
            Stage::Gate(steps) => std::slice::from_ref(steps),
            Stage::Lanes(lanes) => lanes,
        }
    }
}

pub(super) fn steps(tier: &[Stage]) -> Vec<Step> {
    tier.iter().flat_map(|stage| stage.lanes().concat()).collect()
}

const STYLE: Stage = Stage::Gate(&[step("check", "cargo fmt --all --check"), step("check", "cargo xtask tidy")]);

/// `--test '*'` adds the system tests, which `cargo test` leaves out.
const CLIPPY: Step = step("check", "cargo clippy --workspace --all-targets --test '*' --locked -- -D warnings");

const TESTS: Step = step("check", TEST);
const ALERT_RULES: Step = step("packages", "go -C deploy/monitoring/test test -count=1 .");
const CHART: Step = step("packages", "cargo xtask chart");

/// Before each commit. It needs no root, and installs no program.
pub(super) const CHECK: &[Stage] = &[STYLE, Stage::Gate(&[CLIPPY, TESTS])];

/// For each change, on the development build. A step that mostly waits runs beside one that computes. With `nice`,
/// steps that only compute get the time that the other lanes leave.
pub(super) const CI: &[Stage] = &[
    STYLE,
    Stage::Gate(&[
        step("manifests", "cargo xtask tool cargo-deny --locked check bans licenses sources"),
        step("manifests", "cargo xtask tool actionlint"),
        step("manifests", "make help | grep '^test-unit '"),
        CLIPPY,
        step(BUILD, "cargo build --locked --workspace --bins --examples --tests --test system"),
    ]),
    Stage::Lanes(&[
        &[TESTS],
        &[step("documents", "cargo xtask documents")],
        // This step builds the released program, which later ones use.
        &[step("releases", "nice -n 19 cargo xtask surface")],
    ]),
    // The first step of the simulator builds it.
    Stage::Lanes(&[CLUSTERS, DEPLOYMENT, &[simulation("nice -n 19 cargo xtask sim --regress")]]),
    // Beside the load of the clusters, the servers of these tests would answer too late.
    Stage::Lanes(&[&[suite("cargo xtask sdks java --part suite", &[SUITES, JAVA_SUITE])], OTHER_SUITES, COMPUTATIONS]),
    Stage::Lanes(&[PARALLEL_TESTS]),
];

const fn of_core(job: &'static str, command: &'static str) -> Step {
    step(job, command).after_changes_of(&[CORE, UPKEEP, CLUSTER_TESTS])
}

const fn simulation(command: &'static str) -> Step {
    step("simulator", command).after_changes_of(&[CORE, SIMULATOR])
}

const fn suite(command: &'static str, inputs: &'static [Paths]) -> Step {
    step("suites", command).after_changes_of(inputs)
}

const CLUSTERS: &[Step] = &[
    step("releases", "cargo xtask upgrade --only old-leader"),
    step("faults", "cargo xtask faults --quick --only kill-server --only kill-leader"),
    of_core("full", "cargo xtask full --quick"),
    of_core("backlog", "cargo xtask backlog --tasks 80000 --starts 1 --kills 2"),
    of_core(
        "backlog",
        "cargo xtask backlog --tasks 80000 --starts 1 --kills 1 --keys fairness --no-backup --no-replace",
    ),
    of_core("age", "cargo xtask age --seeds 3 --days 20"),
];

const DEPLOYMENT: &[Step] = &[
    step("releases", "cargo xtask documents --released").after_changes_of(&[
        SERVER,
        RELEASED,
        &["README.md", "docs", "sdks/python/src", "xtask/src/documents"],
    ]),
    step("workflows", "cargo xtask workflows --seeds 6").after_changes_of(&[SERVER, CLUSTER_TESTS]),
    step("relay", "cargo xtask relay --quick").after_changes_of(&[RELAY]),
    step("dashboard", "cargo xtask dashboard @quick").after_changes_of(&[&[
        "dashboard",
        "crates/api",
        "crates/http-api",
        "docs/reference/routes.md",
        "xtask/src/dashboard.rs",
    ]]),
    ALERT_RULES.after_changes_of(&[&["deploy/monitoring", "crates/observe"]]),
    CHART.after_changes_of(&[&["deploy/helm", "docs/operate/kubernetes.md", "docs/reference", "xtask/src/chart"]]),
    step("packages", "cargo xtask dist --check --no-image").after_changes_of(&[&[
        "Cargo.lock",
        "dashboard/package-lock.json",
        "deploy",
        "xtask/src/binary.rs",
        "xtask/src/dist",
    ]]),
];

/// Each of these fills both cores. Their clients have time limits, so nothing runs beside them.
const PARALLEL_TESTS: &[Step] = &[
    step("sdks", "cargo xtask sdks --part scenarios"),
    step("releases", "cargo xtask sdks --part released-manual").after_changes_of(&[SERVER, RELEASED, SDKS]),
    suite("cargo xtask sdks python --part suite", &[SUITES, PYTHON_SUITE]),
];

/// `cargo test` and clippy are the suite of the Rust SDK.
const OTHER_SUITES: &[Step] = &[
    suite("cargo xtask sdks typescript --part suite", &[SUITES, TYPESCRIPT_SUITE]),
    suite("cargo xtask sdks go --part suite", &[SUITES, GO_SUITE]),
];

const COMPUTATIONS: &[Step] = &[
    simulation("CODEQ_SCENARIOS=.txt nice -n 19 cargo test --profile checked -p sim --test scenarios"),
    simulation("nice -n 19 cargo xtask determinism"),
    simulation("nice -n 19 cargo xtask sim --seed 1000 --seeds 40 --go-on"),
    step("cross", "nice -n 19 cargo xtask cross --quick").after_changes_of(&[&["crates/system"]]),
];

/// Before a release, after `ci`. `$CODEQ` is the file that the packages contain.
pub(super) const RELEASE: &[Stage] = &[
    // The first step builds the released program and SDKs, which later ones use.
    Stage::Lanes(&[&[
        step("upgrade", "cargo xtask upgrade"),
        step("upgrade", "cargo xtask surface"),
        step("cross", "cargo xtask cross --quick"),
    ]]),
    Stage::Lanes(&[
        &[
            step("faults", "cargo xtask faults --quick"),
            step("faults", "cargo xtask faults --rounds 3 --skip idle"),
            step("full", "cargo xtask full --nodes 3 --disk-mib 256"),
            step("full", "cargo xtask full --only mixes --nodes 1 --disk-mib 1024"),
            step("backlog", "cargo xtask backlog --tasks 1000000"),
            step("workflows", "cargo xtask workflows --seeds 100"),
            step("relay", "cargo xtask relay"),
        ],
        &[
            step("sdks", "cargo xtask sdks"),
            step("sdks", "cd sdks/typescript; npm ci; npm run build; CODEQ_PROGRAM=$CODEQ npm run test:platforms"),
        ],
    ]),
    Stage::Lanes(&[
        &[step("age", "cargo xtask age --seeds 3 --days 90")],
        &[step("sdks", "cargo xtask sdks --renewal=10")],
    ]),
    Stage::Lanes(&[
        // These steps start and stop Docker.
        &[
            step("documents", "cargo xtask documents"),
            step("documents", "cargo xtask documents --released"),
            step("packages", "cargo xtask image"),
            step("packages", "cargo xtask systemd"),
            step("packages", "cargo xtask kubernetes --only upgrade --only failures"),
            step(DIST, "cargo xtask dist --check"),
            step(DIST, "dpkg-deb --fsys-tarfile target/dist/*.deb | tar -xO ./usr/bin/codeq | cmp - \"$CODEQ\""),
        ],
        &[
            ALERT_RULES,
            CHART,
            step("dashboard", "cargo xtask dashboard"),
            step("counterparts", "cargo xtask interop"),
            step("counterparts", "cargo xtask openapi"),
            step("documents", "cargo xtask site"),
        ],
    ]),
    // This step only reports.
    Stage::Lanes(&[&[step("instructions", "cargo xtask bench --only instructions")]]),
];

/// What `explore` runs on an idle machine: whatever can fail without a commit, and the longest forms of the tests. Each
/// has an estimate of its minutes on two cores, without the first build. `$SEED` is new each time.
pub(super) const SEARCHES: &[(u64, Step)] = &[
    (5, step("seeds", "cargo xtask sim --seed $SEED --minutes 5 --go-on")),
    (60, step("seeds", "cargo xtask sim --seed $SEED --minutes 60 --go-on --covered")),
    (
        10,
        step(
            "seeds",
            "CODEQ_MODEL_SEED=$SEED CODEQ_MODEL_CASES=4000 cargo test --profile checked --package queue --test model",
        ),
    ),
    (10, step("seeds", "CODEQ_MODEL_SEED=$SEED CODEQ_FUZZ_SEED=$SEED cargo test --workspace --no-fail-fast")),
    (1, step("workflows", "cargo xtask workflows --seed $SEED --seeds 40")),
    (15, step("planted", "cargo xtask planted --sample $SEED")),
    (30, step("fuzz", "cargo xtask fuzz --minutes 30")),
    (10, step("counterparts", "cargo xtask openapi --seed $SEED --examples 250")),
    (120, step("faults", "cargo xtask faults --seed $SEED")),
    (120, step("full", "cargo xtask full --seed $SEED --seeds 24")),
    (60, step("backlog", "cargo xtask backlog")),
    (15, step("backlog", "cargo xtask backlog --keys fairness")),
    (15, step("backlog", "cargo xtask backlog --keys ordering")),
    (90, step("backlog", "cargo xtask backlog --keys idempotency")),
    (20, step("age", "cargo xtask age --seed $SEED")),
    (25, step("packages", "cargo xtask kubernetes")),
    (20, step("cross", "cargo xtask cross")),
    (1, step("audit", "cargo xtask tool cargo-deny --locked check advisories")),
    (1, step("audit", "cargo xtask audit")),
    // A client that waits for a time limit instead of an event differs only in its duration.
    (30, step("timed", "CODEQ_TEST_TIMED=1 cargo test --workspace --no-fail-fast -- --test-threads 1")),
    (60, step("timed", "CODEQ_TEST_TIMED=1 cargo xtask sdks")),
    (15, step("timed", "CODEQ_TEST_TIMED=1 cargo xtask dashboard")),
    (10, step("newest", "CODEQ_TEST_NEWEST=1 cargo xtask sdks python --part suite --part scenarios")),
    (
        25,
        step(
            "newest",
            "copy=$(mktemp -d); trap 'rm -rf \"$copy\"' EXIT; git clone --quiet . \"$copy\"; cd \"$copy\"; \
             cargo update; cargo test --workspace --no-fail-fast",
        ),
    ),
    // Everything gets the lowest priority. Otherwise the load would starve the steps of `ci` that use `nice`.
    (
        90,
        step(
            "load",
            "renice -n 19 -p $$; trap 'kill $(jobs -p)' EXIT; for _ in 1 2; do yes >/dev/null & done; cargo xtask ci",
        ),
    ),
];

/// The figures.
pub(super) const BENCH: &[Stage] =
    &[Stage::Lanes(&[&[step("bench", "cargo xtask bench"), step("bench", "cargo xtask bench --only operations")]])];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::repository::root;

    fn repeatable() -> Vec<Step> {
        [CHECK, CI, RELEASE].map(steps).concat()
    }

    /// Goal: no check is forgotten. Each command of xtask is a step of some tier, or is no check, and each step has
    /// valid arguments.
    #[test]
    fn every_check_has_a_tier() {
        let mut called = vec!["check", "release", "explore", "nightly", "fix", "reference", "pgo", "postgres"];
        for step in repeatable().into_iter().chain(steps(BENCH)).chain(SEARCHES.iter().map(|(_, step)| *step)) {
            let Some((_, arguments)) = step.command.split_once("cargo xtask ") else { continue };
            let words = format!("xtask {arguments}").replace("$SEED", "1");
            crate::Arguments::command().try_get_matches_from(words.split(' ')).expect(step.command);
            called.extend(arguments.split(' ').next());
        }
        for command in crate::Arguments::command().get_subcommands() {
            assert!(called.contains(&command.get_name()), "no tier runs `cargo xtask {}`", command.get_name());
        }
    }

    /// Goal: no folder of the SDKs can change without its tests and linters.
    #[test]
    fn every_sdk_is_the_input_of_a_suite() {
        let suites = steps(CI).into_iter().filter(|step| step.job == "suites");
        let inputs: Vec<&str> = suites.flat_map(|step| step.inputs.concat()).collect();
        let folders = std::fs::read_dir(root().join("sdks")).unwrap().map(|entry| entry.unwrap().path());
        for folder in folders.filter(|path| path.is_dir()) {
            let path = folder.strip_prefix(root()).unwrap().to_str().unwrap();
            assert!(path.starts_with("sdks/.") || inputs.contains(&path), "no suite runs after a change of {path}");
        }
    }

    /// Goal: the workflow runs every search.
    #[test]
    fn the_workflow_names_each_search() {
        let workflow = include_str!("../../../.github/workflows/ci.yml");
        let listed = workflow.lines().find_map(|line| line.trim().strip_prefix("job: [")?.strip_suffix(']')).unwrap();
        assert_eq!(listed.split(", ").collect::<BTreeSet<_>>(), SEARCHES.iter().map(|(_, step)| step.job).collect());
    }

    /// Goal: the Go that the workflow installs, which is that of the first module, builds the other ones.
    #[test]
    fn the_checks_need_one_version_of_go() {
        let modules = [
            include_str!("../../../deploy/monitoring/test/go.mod"),
            include_str!("../../../bench/peers/go.mod"),
            include_str!("../../interop/collector/go.mod"),
        ];
        let versions = modules.map(|module| module.lines().find(|line| line.starts_with("go ")).unwrap());
        assert_eq!(versions, [versions[0]; 3]);
    }

    /// Goal: the result of `check`, `ci` and `release` depends neither on the day nor on the speed of the machine.
    #[test]
    fn only_searches_have_new_seeds_and_bounds_on_durations() {
        for Step { command, .. } in repeatable() {
            let words = ["$SEED", harness::TIMED, "NEWEST", "advisories", "audit"];
            assert!(!words.iter().any(|word| command.contains(word)), "{command}");
        }
    }
}
