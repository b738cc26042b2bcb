//! The three tiers of checks. Each step is a shell command that also runs alone.
//!
//! In `check` and `ci`, all seeds are fixed and no step asserts an upper bound on a duration, so a slow machine makes
//! them slower, never wrong. No step is repeated, and none is optional: one that lacks a program or a right fails.

/// The README's command.
pub(crate) const TEST: &str = "cargo test --workspace";

/// The name of a job, and one of its shell commands.
pub(super) type Step = (&'static str, &'static str);

/// A part of a tier. It begins when the stage before it has ended.
pub(super) enum Stage {
    /// Steps that run in their order. The first failure ends the tier.
    Gate(&'static [Step]),
    /// A gate that builds the program for all later steps, in the folder of this profile. It runs if any of them does.
    /// The steps `beside` run during the build, and are part of the gate.
    Program { build: &'static str, profile: &'static str, beside: &'static [Step] },
    /// Lanes that run side by side, each with its steps in their order. A failure stops nothing.
    Lanes(&'static [&'static [Step]]),
}

pub(super) struct Tier {
    pub(super) name: &'static str,
    pub(super) stages: &'static [Stage],
}

const STYLE: Stage = Stage::Gate(&[("check", "cargo fmt --all --check"), ("check", "cargo xtask tidy")]);

/// `--test '*'` adds the system tests, which `cargo test` leaves out.
const CLIPPY: Step = ("check", "cargo clippy --workspace --all-targets --test '*' --locked -- -D warnings");

const TESTS: Step = ("check", TEST);

const RECORDED_SEEDS: Step = ("check", "cargo xtask sim --regress");

/// Before each commit. It needs no root, and installs no program.
pub(super) const CHECK: Tier = Tier {
    name: "check",
    stages: &[STYLE, Stage::Gate(&[CLIPPY, TESTS, RECORDED_SEEDS, ("check", "cargo xtask changed-sdks")])],
};

/// For each change. It keeps two cores busy throughout, so a step costs its processor time in any lane. A check that
/// compiles a release or further dependencies belongs to the nightly tier.
pub(super) const CI: Tier = Tier {
    name: "ci",
    stages: &[
        STYLE,
        Stage::Gate(&[
            ("manifests", "cargo xtask tool cargo-deny --locked check bans licenses sources"),
            // This package is outside the workspace, so no other step checks it.
            ("manifests", "cargo tree --offline --depth 1 --manifest-path compat/cli/install/Cargo.toml"),
            ("manifests", "cargo xtask tool actionlint"),
            ("manifests", "make help | grep '^test-unit '"),
            CLIPPY,
        ]),
        // With the programs of the simulator, so that cargo compiles the crates that they share once.
        Stage::Program {
            build: "nice -n 19 cargo build --profile checked --locked --workspace --bin codeq --bin sim \
                    --test scenarios",
            profile: "checked",
            beside: &[TESTS],
        },
        Stage::Lanes(&[CLUSTERS, CLIENTS, COMPILERS]),
    ],
};

/// These mostly wait.
const CLUSTERS: &[Step] = &[
    ("faults", "cargo xtask faults --quick --skip bodies"),
    ("full", "cargo xtask full --quick"),
    ("backlog", "cargo xtask backlog --tasks 80000 --starts 1 --kills 2"),
    ("documents", "cargo xtask documents"),
    ("dashboard", "cargo xtask dashboard @quick"),
];

const CLIENTS: &[Step] = &[
    ("sdks", "cargo xtask sdks --no-releases"),
    ("workflows", "cargo xtask workflows --seeds 6"),
    ("packages", "go -C deploy/monitoring/test test -count=1 ."),
    ("packages", "cargo xtask chart"),
    ("packages", "cargo xtask dist --check --no-image"),
];

/// These only compute. With `nice`, they get the time that the other lanes leave.
const COMPILERS: &[Step] = &[
    RECORDED_SEEDS,
    ("cross", "nice -n 19 cargo xtask cross --quick"),
    ("simulator", "CODEQ_SCENARIOS=.txt nice -n 19 cargo test --profile checked --workspace --test scenarios"),
    ("simulator", "nice -n 19 cargo xtask determinism"),
    ("simulator", "nice -n 19 cargo xtask sim --seed 1000 --seeds 40 --go-on"),
];

/// Daily, and before a release, on a machine that does nothing else. `$SEED` is new in each run, and
/// `CODEQ_TEST_TIMED` makes the tests assert their bounds on durations.
pub(super) const NIGHTLY: Tier = Tier {
    name: "nightly",
    stages: &[
        Stage::Lanes(&[&[
            ("seeds", "cargo xtask sim --seed $SEED --minutes 60 --go-on --covered"),
            (
                "seeds",
                "CODEQ_MODEL_SEED=$SEED CODEQ_MODEL_CASES=4000 cargo test --profile checked --workspace --test model",
            ),
            ("seeds", "CODEQ_MODEL_SEED=$SEED CODEQ_FUZZ_SEED=$SEED cargo test --workspace --no-fail-fast"),
            ("planted", "cargo xtask planted"),
            ("fuzz", "cargo xtask fuzz"),
            ("cross", "cargo xtask cross"),
            ("audit", "cargo xtask tool cargo-deny --locked check advisories"),
            ("timed", "CODEQ_TEST_TIMED=1 cargo test --workspace --no-fail-fast -- --test-threads 1"),
            (
                "newest",
                "copy=$(mktemp -d); trap 'rm -rf \"$copy\"' EXIT; git clone --quiet . \"$copy\"; cd \"$copy\"; \
                 cargo update; cargo test --workspace --no-fail-fast",
            ),
            // Everything gets the lowest priority. Otherwise the load would starve the steps of `ci` that use `nice`.
            (
                "load",
                "renice -n 19 -p $$; trap 'kill $(jobs -p)' EXIT; for _ in 1 2; do yes >/dev/null & done; \
                 cargo xtask ci",
            ),
        ]]),
        // The README's build.
        Stage::Program { build: "cargo build --release --locked", profile: "release", beside: &[] },
        Stage::Lanes(&[&[
            ("faults", "CODEQ_TEST_TIMED=1 cargo xtask faults --seed $SEED"),
            ("workflows", "cargo xtask workflows --seed $SEED --seeds 500"),
            ("full", "cargo xtask full"),
            ("backlog", "CODEQ_TEST_TIMED=1 cargo xtask backlog"),
            ("upgrade", "CODEQ_TEST_TIMED=1 cargo xtask upgrade"),
            ("upgrade", "cargo xtask semver"),
            ("soak", "CODEQ_TEST_TIMED=1 cargo xtask soak"),
            ("sdks", "CODEQ_TEST_TIMED=1 cargo xtask sdks --all-releases"),
            ("sdks", "cargo xtask sdks --renewal"),
            ("sdks", "cd sdks/typescript && npm ci && npm run build && CODEQ_PROGRAM=$CODEQ npm run test:platforms"),
            ("newest", "CODEQ_TEST_NEWEST=1 cargo xtask sdks python"),
            ("dashboard", "CODEQ_TEST_TIMED=1 cargo xtask dashboard"),
            ("counterparts", "cargo xtask interop"),
            ("counterparts", "cargo xtask openapi --seed $SEED --examples 250"),
            ("packages", "cargo xtask image"),
            ("packages", "cargo xtask systemd"),
            ("packages", "cargo xtask kubernetes"),
            ("packages", "cargo xtask site"),
            ("bench", "cargo xtask operating-targets"),
            ("bench", "cargo xtask bench"),
        ]]),
    ],
};

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;

    /// Goal: no check is forgotten. Each command of xtask is a step of some tier, or is no check.
    #[test]
    fn every_check_has_a_tier() {
        let no_checks = ["check", "nightly", "fix", "reference", "judge", "pgo"];
        let steps = [CHECK, CI, NIGHTLY].into_iter().flat_map(|tier| tier.stages).flat_map(Stage::steps);
        let called = steps.filter_map(|(_, command)| command.split_once("cargo xtask ")?.1.split(' ').next());
        let called: Vec<&str> = called.chain(no_checks).collect();
        for command in crate::Arguments::command().get_subcommands() {
            assert!(called.contains(&command.get_name()), "no tier runs `cargo xtask {}`", command.get_name());
        }
    }

    /// Goal: the workflow runs every job of the nightly tier.
    #[test]
    fn the_workflow_names_each_nightly_job() {
        let workflow = include_str!("../../../.github/workflows/ci.yml");
        let listed = workflow.lines().find_map(|line| line.trim().strip_prefix("job: [")?.strip_suffix(']')).unwrap();
        let jobs = NIGHTLY.stages.iter().flat_map(Stage::steps).map(|(job, _)| job).filter(|job| *job != "program");
        assert_eq!(listed.split(", ").collect::<BTreeSet<_>>(), jobs.collect());
    }

    /// Goal: the result of `check` and `ci` depends neither on the day nor on the speed of the machine.
    #[test]
    fn only_the_nightly_tier_has_new_seeds_and_bounds_on_durations() {
        for (_, command) in [CHECK, CI].into_iter().flat_map(|tier| tier.stages).flat_map(Stage::steps) {
            assert!(!command.contains("$SEED") && !command.contains(harness::TIMED), "{command}");
        }
    }
}
