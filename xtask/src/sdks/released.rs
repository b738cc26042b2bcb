//! Compatibility with a release: its programs with today's SDKs, and its SDKs with today's server.
//!
//! The runner and the scenarios are those of the release, because they state what it promised. Each pairing has a
//! folder beside that of its language, whose steps have run before, and a link `release` to the released sources.

use crate::sdks::maven::with_maven;

/// Runs the scenarios of the release, except the given one. Many of them bound a duration, so only a timed run plays
/// them all. Other runs play those of a list that the release has.
macro_rules! scenarios_except {
    ($excepted:literal) => {
        concat!(
            "excepted=",
            $excepted,
            r#"
            runner=(python3 release/sdks/conformance/run.py)
            names='create|create_many|create_repeated|session|refusals|token|outcomes|values|dead_letter|error_details'
            names+='|dependencies|schedule|many_tasks|logs|drain'
            [ -z "${CODEQ_TEST_TIMED:-}" ] || names='\w+'
            only=$("${runner[@]}" --list | grep -Eo "^($names) " | grep -vx "$excepted " | sed 's/^/--only=/')
            "${runner[@]}" --program "$CODEQ_PROGRAM" --subject "$SUBJECT" $only"#
        )
    };
}

/// For the SDK of the release.
pub(super) const SDK_SCENARIOS: &str = scenarios_except!("");

/// For today's SDK. The scenario `session` of 0.4.0 expects sequences without a random part, which no program can see.
/// Today's scenario of that name takes its place.
pub(super) const PROGRAM_SCENARIOS: &str = scenarios_except!("session");

/// The subject of the release, built with some SDK.
pub(super) struct Pairing {
    /// Shell commands that build it.
    pub(super) build: &'static str,
    /// Command that runs it.
    pub(super) subject: &'static str,
}

/// The two pairings of a language, and the comparison of its public surface.
pub(super) struct Released {
    /// With today's SDK. The folder contains the programs of the release's README and manual, which are built too.
    pub(super) programs: Pairing,
    /// With the SDK of the release.
    pub(super) sdk: Pairing,
    /// Shell commands that fail if today's SDK breaks the public surface of the last release. They run in the folder of
    /// `sdk`, after its build.
    pub(super) surface: Option<&'static str>,
}

/// Builds the subject with the crate `codeq-client` of the sources in the given folder.
///
/// The subject is a further member of a workspace that links to the members of the checkout. So cargo selects the
/// features with which it has built the dependencies for the tests, and does not build them again.
macro_rules! rust_subject {
    ($sources:literal) => {
        concat!(
            "sources=",
            $sources,
            r#"
            target=$(cd "$CHECKOUT"; realpath "${CARGO_TARGET_DIR:-target}")
            mkdir -p examples/released/examples
            ln -sf "$CHECKOUT"/{.cargo,compat,crates,rust-toolchain.toml,tools,xtask} .
            ln -sf "$CHECKOUT"/examples/* examples
            cp "$CHECKOUT"/Cargo.{toml,lock} .
            cp release/crates/client/examples/conformance.rs examples/released/examples/released.rs
            printf '%s\n' '[package]' 'name = "released"' 'edition = "2024"' '[dependencies]' \
                "codeq-client.path = '$sources/crates/client'" 'serde_json = "1"' \
                {serde,tracing,tracing-subscriber}' = { version = "*", default-features = false }' \
                'tokio = { version = "1", features = ["rt-multi-thread"] }' > examples/released/Cargo.toml
            cargo build --workspace --example released --target-dir "$target"
            cp "$target/debug/examples/released" subject"#
        )
    };
}

pub(super) const RUST: Released = Released {
    programs: Pairing { build: rust_subject!("$PWD"), subject: "./subject" },
    sdk: Pairing { build: rust_subject!("$(realpath release)"), subject: "./subject" },
    // `cargo xtask semver` compares it, together with the other released crates.
    surface: None,
};

pub(super) const JAVA: Released = Released {
    programs: Pairing {
        build: "cp ../java/codeq.jar .
            javac -cp codeq.jar -d classes *.java release/sdks/java/src/test/java/codeq/conformance/*.java",
        subject: "java -cp codeq.jar:classes codeq.conformance.Conformance",
    },
    sdk: Pairing {
        build: "javac -d classes release/sdks/java/src/{main/java/codeq,test/java/codeq/conformance}/*.java",
        subject: "java -cp classes codeq.conformance.Conformance",
    },
    surface: Some(with_maven!(
        r#"for module in java spring-boot; do
            maven -f release/sdks/$module -Dmaven.test.skip install
            jar=$(realpath release/sdks/$module/target/codeq-*.jar)
            (cd "$SDKS/$module"; maven japicmp:cmp "-Dreleased.jar=$jar")
        done"#
    )),
};

pub(super) const TYPESCRIPT: Released = Released {
    programs: Pairing {
        build: "cp ../typescript/package.json release/sdks/typescript/conformance.ts .
            ln -sf ../typescript/node_modules .
            \"$SDK/node_modules/.bin/tsc\" --strict --skipLibCheck --target es2022 --module nodenext --types node \
                --typeRoots \"$SDK/node_modules/@types\" *.ts",
        subject: "node conformance.js",
    },
    sdk: Pairing {
        build: "cd release/sdks/typescript; ln -sf \"$SDK/node_modules\" .; node_modules/.bin/tsc --noCheck",
        subject: "node release/sdks/typescript/dist/conformance.js",
    },
    // The build has compiled the type tests.
    surface: Some("node \"$SDK/dist/test/surface.js\" release/sdks/typescript"),
};

pub(super) const PYTHON: Released = Released {
    programs: Pairing {
        build: "ln -sf ../python/venv .
            venv/bin/python mail.py
            PYTHONPATH=release/sdks/python/examples venv/bin/python -c 'import shop'",
        subject: "venv/bin/python release/sdks/python/conformance.py",
    },
    sdk: Pairing {
        build: "../python/venv/bin/pip install --quiet --no-compile --no-build-isolation --target packages \
            release/sdks/python",
        subject: "env PYTHONPATH=packages python3 release/sdks/python/conformance.py",
    },
    surface: Some("../python/venv/bin/python \"$SDK/surface.py\" release/sdks/python/src"),
};

pub(super) const GO: Released = Released {
    programs: Pairing {
        build: "cp -r ../go/go.* release/sdks/go/{conformance,examples/shop} .
            go build -o bin/ ./...
            go test -count=1 ./shop",
        subject: "bin/conformance",
    },
    sdk: Pairing { build: "go build -C release/sdks/go -o \"$PWD/subject\" ./conformance", subject: "./subject" },
    surface: Some(
        r#"here=$PWD
        GOBIN=$here/bin go install golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f
        for package in . codeqtest codeqotel; do
            (cd "release/sdks/go/$package"; "$here/bin/apidiff" -w "$here/old.api" .)
            (cd "$SDK/$package"; "$here/bin/apidiff" -incompatible "$here/old.api" .)
        done > breaks
        if grep -v '^- Version: value changed' breaks; then exit 1; fi"#,
    ),
};
