//! The inputs of the steps of `ci`: the files whose change is likely to change a result. `release` runs its steps after
//! any change.

/// Files and folders, as patterns for git. A `*` also matches a `/`.
pub(super) type Paths = &'static [&'static str];

/// The state machine, its storage and its replication.
pub(super) const CORE: Paths = &[
    "Cargo.lock",
    "rust-toolchain.toml",
    "crates/base/src",
    "crates/cluster/src",
    "crates/consensus/src",
    "crates/queue/src",
    "crates/replica/src",
    "crates/storage/src",
    "crates/transport/src",
];

/// The whole program, with the command line and the Rust SDK.
pub(super) const SERVER: Paths = &["Cargo.lock", "rust-toolchain.toml", "crates/*/src/*"];

/// What keeps a server alive when it is full, sick or old: its admission, its duties, and its start and stop.
pub(super) const UPKEEP: Paths =
    &["crates/background/src", "crates/server/src", "crates/service/src/admission", "crates/system/src"];

pub(super) const CLUSTER_TESTS: Paths = &[
    "tools/harness/src",
    "tools/system-tests",
    "xtask/src/age.rs",
    "xtask/src/backlog.rs",
    "xtask/src/faults.rs",
    "xtask/src/full.rs",
    "xtask/src/nextest.rs",
];

pub(super) const SIMULATOR: Paths = &["tools/history/src", "tools/sim", "xtask/src/sim.rs"];

pub(super) const RELAY: Paths = &[
    "Cargo.lock",
    "crates/client/src",
    "crates/relay",
    "xtask/src/postgres.rs",
    "xtask/src/relay.rs",
    "tools/system-tests/src/postgres.rs",
    "tools/system-tests/src/relay",
];

/// The choice of the last release, and the checks with it.
pub(super) const RELEASED: Paths =
    &[".python-version", "tools/system-tests/src/upgrade/release.rs", "xtask/src/exceptions.rs", "xtask/src/sdks"];

pub(super) const SDKS: Paths = &["sdks"];

/// What the suites of all SDKs depend on. Each compares its types with those of the API.
pub(super) const SUITES: Paths = &["crates/api/src", "xtask/src/sdks"];

/// Each suite also lints the other programs in its language. Celery's tests reach rules that no scenario does.
pub(super) const PYTHON_SUITE: Paths = &[
    "crates/queue/src",
    "crates/service/src",
    "sdks/python",
    "sdks/conformance",
    ".python-version",
    "docs/use/django.md",
    "bench/peers/sdks/*.py",
    "xtask/*.py",
];

pub(super) const JAVA_SUITE: Paths = &["sdks/java", "sdks/spring-boot", "bench/peers/sdks/java"];

pub(super) const TYPESCRIPT_SUITE: Paths = &["sdks/typescript", "package.json", "bench/peers/sdks/typescript"];

pub(super) const GO_SUITE: Paths = &["sdks/go", "bench/peers/*.go", "bench/peers/go.mod", "deploy/monitoring/test"];
