//! The tiers of checks. Each step is a shell command that also runs alone.
//!
//! In `check`, `ci` and `release`, all seeds are fixed and no step asserts an upper bound on a duration, so a slow
//! machine makes them slower, never wrong. No step is repeated, and one that lacks a program or a permission fails.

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
    /// The step runs only if a file at these paths has changed since its last pass. Empty: it always runs.
    pub(super) inputs: &'static [&'static str],
}

pub(super) const fn step(job: &'static str, command: &'static str) -> Step {
    Step { job, command, inputs: &[] }
}

impl Step {
    const fn after_changes_of(self, inputs: &'static [&'static str]) -> Step {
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
pub(super) const CHECK: &[Stage] = &[STYLE, Stage::Gate(&[CLIPPY, TESTS, step("check", "cargo xtask changed-sdks")])];

/// For each change, on the development build. It keeps two cores busy throughout, so a step costs its processor time in
/// any lane. With `nice`, steps that only compute get the time that the other lanes leave.
pub(super) const CI: &[Stage] = &[
    STYLE,
    Stage::Gate(&[
        step("manifests", "cargo xtask tool cargo-deny --locked check bans licenses sources"),
        // This package is outside the workspace, so no other step checks it.
        step("manifests", "cargo tree --offline --depth 1 --manifest-path compat/cli/install/Cargo.toml"),
        step("manifests", "cargo xtask tool actionlint"),
        step("manifests", "make help | grep '^test-unit '"),
        CLIPPY,
        step(BUILD, "cargo build --locked --workspace --bins --examples --tests --test system"),
    ]),
    Stage::Lanes(&[&[TESTS], &[step("releases", "nice -n 19 cargo xtask surface")]]),
    Stage::Lanes(&[CLUSTERS, DEPLOYMENT]),
    // Beside the load of the clusters, the servers of these tests would answer too late.
    Stage::Lanes(&[&[step("sdks", "cargo xtask sdks --skip-unchanged")], COMPUTATIONS]),
];

const CLUSTERS: &[Step] = &[
    step("releases", "cargo xtask upgrade --latest --only old-leader"),
    step("releases", "cargo xtask programs"),
    step("faults", "cargo xtask faults --quick --skip bodies"),
    step("full", "cargo xtask full --quick"),
    step("backlog", "cargo xtask backlog --tasks 80000 --starts 1 --kills 2"),
    step("backlog", "cargo xtask backlog --tasks 80000 --starts 1 --kills 1 --keys fairness --no-backup --no-replace"),
    step("workflows", "cargo xtask workflows --seeds 6"),
    step("relay", "cargo xtask relay --quick"),
    step("age", "cargo xtask age --seeds 3 --days 20"),
];

const DEPLOYMENT: &[Step] = &[
    step("documents", "cargo xtask documents"),
    step("dashboard", "cargo xtask dashboard @quick").after_changes_of(&[
        "dashboard",
        "crates/api",
        "crates/http-api",
        "docs/reference/routes.md",
        "xtask/src/dashboard.rs",
    ]),
    ALERT_RULES.after_changes_of(&["deploy/monitoring", "crates/observe"]),
    CHART.after_changes_of(&["deploy/helm", "docs/reference", "xtask/src/chart"]),
    step("packages", "cargo xtask dist --check --no-image").after_changes_of(&[
        "Cargo.lock",
        "dashboard/package-lock.json",
        "deploy",
        "xtask/src/binary.rs",
        "xtask/src/dist",
    ]),
];

const COMPUTATIONS: &[Step] = &[
    step("simulator", "nice -n 19 cargo xtask sim --regress"),
    step("cross", "nice -n 19 cargo xtask cross --quick"),
    step("simulator", "CODEQ_SCENARIOS=.txt nice -n 19 cargo test --profile checked -p sim --test scenarios"),
    step("simulator", "nice -n 19 cargo xtask determinism"),
    step("simulator", "nice -n 19 cargo xtask sim --seed 1000 --seeds 40 --go-on"),
];

/// Before a release, after `ci`. `$CODEQ` is the file that the packages contain.
pub(super) const RELEASE: &[Stage] = &[
    // This step builds the released programs, which later ones use.
    Stage::Lanes(&[&[
        step("upgrade", "cargo xtask upgrade"),
        step("upgrade", "cargo xtask surface"),
        step("upgrade", "cargo xtask programs"),
    ]]),
    Stage::Lanes(&[
        &[
            step("faults", "cargo xtask faults --quick"),
            step("faults", "cargo xtask faults --rounds 3 --skip idle"),
            step("full", "cargo xtask full --nodes 3 --disk-mib 256"),
            step("backlog", "cargo xtask backlog --tasks 1000000"),
            step("workflows", "cargo xtask workflows --seeds 100"),
            step("relay", "cargo xtask relay"),
        ],
        &[
            step("sdks", "cargo xtask sdks --all-releases"),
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
    (120, step("full", "cargo xtask full")),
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
    (60, step("timed", "CODEQ_TEST_TIMED=1 cargo xtask sdks --all-releases")),
    (15, step("timed", "CODEQ_TEST_TIMED=1 cargo xtask dashboard")),
    (10, step("newest", "CODEQ_TEST_NEWEST=1 cargo xtask sdks --no-releases python")),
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
