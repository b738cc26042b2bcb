//! Compatibility with a release: its programs and tests with today's SDKs, and its SDKs and their tests with today's
//! server.
//!
//! The runner and the scenarios are those of the release, because they state what it promised. Each pairing has a
//! folder beside that of its language, whose steps have run before, and a link `release` to the released sources.
//! `exceptions` lists the tests that do not run unchanged.

use crate::sdks::maven::with_maven;

/// Runs the scenarios of the release. Before 0.5.0, many of them bound a duration, so only a timed run plays more than
/// those of a list, and none plays the given one.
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
            ! grep -rq CODEQ_TEST_TIMED release/sdks/conformance || { names='\w+'; excepted=; }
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
    /// Shell commands that run the tests of the release with the same SDK, after the build.
    pub(super) tests: &'static str,
}

/// The two pairings of a language.
pub(super) struct Released {
    /// The tests and the subject of the SDK, as paths for git.
    pub(super) suite: &'static [&'static str],
    /// With today's SDK. The folder contains the programs of the release's README and manual, which are built too.
    pub(super) programs: Pairing,
    /// With the SDK of the release.
    pub(super) sdk: Pairing,
}

/// The pairing `name`, with the crate `codeq-client` of the sources in the given folder.
///
/// It is a further member of a workspace that links to the members of the checkout. So cargo selects the features with
/// which it has built the dependencies for the tests, and does not build them again. For the tests, its library is
/// today's test server, compiled with that client, and its dependency on the program selects the features. That server
/// reads no variables, so its copy gets the setting `defaults`.
macro_rules! rust_pairing {
    ($name:literal, $sources:literal) => {
        Pairing {
            build: concat!(
                "name=",
                $name,
                " sources=",
                $sources,
                r#"
                mkdir -p examples/$name/{examples,src,tests}
                ln -sf "$CHECKOUT"/{.cargo,compat,crates,dashboard,rust-toolchain.toml,tools,xtask} .
                ln -sf "$CHECKOUT"/examples/* examples
                cp "$CHECKOUT"/Cargo.{toml,lock} .
                cp release/crates/client/examples/conformance.rs examples/$name/examples/$name.rs
                printf '%s\n' '[package]' "name = '$name'" 'edition = "2024"' '[dependencies]' \
                    "codeq-client.path = '$sources/crates/client'" "tls.path = '$sources/crates/tls'" \
                    {serde,serde_json,tokio,tracing,tracing-subscriber}'={ version = "*", default-features = false }' \
                    > examples/$name/Cargo.toml
                cargo build --workspace --example $name --target-dir "$BUILT"
                cp "$BUILT/debug/examples/$name" subject"#
            ),
            subject: "./subject",
            tests: concat!(
                "name=",
                $name,
                r#"
                cp -r release/crates/client/tests/it examples/$name/tests
                touch examples/$name/tests/it/shapes.rs
                cp -r crates/testserver/src examples/$name
                if [ -n "$DEFAULTS" ]; then
                    setting="(\"defaults\", \"$DEFAULTS\")"
                    sed -i "s/settings.iter().copied()/&.chain([$setting])/" examples/$name/src/lib.rs
                    grep -F "$setting" examples/$name/src/lib.rs
                fi
                printf '%s\n' {base,bytes,codeq,config,harness,server,tempfile}.workspace=true \
                    {http-body-util,hyper,hyper-util}.workspace=true \
                    'anyhow="1"' '[lib]' 'name="codeq_testserver"' >> examples/$name/Cargo.toml
                cargo test --package $name --test it --target-dir "$BUILT""#
            ),
        }
    };
}

pub(super) const RUST: Released = Released {
    suite: &["crates/client/tests", "crates/client/examples"],
    programs: rust_pairing!("released_programs", "$PWD"),
    sdk: rust_pairing!("released_sdk", "$(realpath release)"),
};

pub(super) const JAVA: Released = Released {
    suite: &["sdks/java/src/test", "sdks/spring-boot/src/test"],
    programs: Pairing {
        build: "cp ../java/codeq.jar .
            javac -cp codeq.jar -d classes *.java release/sdks/java/src/test/java/codeq/conformance/*.java",
        subject: "java -cp codeq.jar:classes codeq.conformance.Conformance",
        tests: with_maven!(
            r#"for module in java spring-boot; do
                mkdir -p $module/src
                cp "$SDKS"/$module/{pom.xml,[A-Z]*} $module
                cp -r "$SDKS/$module/src/main" release/sdks/$module/src/test $module/src
                maven -f $module test
            done"#
        ),
    },
    sdk: Pairing {
        build: with_maven!(
            "maven -f release/sdks/java -DskipTests install; cp release/sdks/java/target/codeq-*.jar codeq.jar"
        ),
        subject: "java -cp codeq.jar:release/sdks/java/target/test-classes codeq.conformance.Conformance",
        tests: with_maven!("maven -f release/sdks/java surefire:test; maven -f release/sdks/spring-boot package"),
    },
};

pub(super) const TYPESCRIPT: Released = Released {
    suite: &["sdks/typescript/test", "sdks/typescript/conformance.ts"],
    programs: Pairing {
        build: "cp ../typescript/package.json release/sdks/typescript/conformance.ts .
            ln -sf ../typescript/node_modules .
            \"$SDK/node_modules/.bin/tsc\" --strict --skipLibCheck --target es2022 --module nodenext --types node \
                --typeRoots \"$SDK/node_modules/@types\" *.ts",
        subject: "node conformance.js",
        tests: r#"mkdir sdk; cp -r "$SDK"/{src,*.js,*.json} release/sdks/typescript/test sdk; cd sdk
            ln -s "$SDK/node_modules" .; npm test"#,
    },
    sdk: Pairing {
        build: "cd release/sdks/typescript; ln -sf \"$SDK/node_modules\" .; node_modules/.bin/tsc --noCheck
            [ ! -e build-package.js ] || node build-package.js",
        subject: "node release/sdks/typescript/dist/conformance.js",
        tests: "cd release/sdks/typescript; npm test --ignore-scripts",
    },
};

pub(super) const PYTHON: Released = Released {
    suite: &["sdks/python", ":!sdks/python/src", ":!sdks/python/pyproject.toml"],
    programs: Pairing {
        build: "ln -sf ../python/venv .
            venv/bin/python mail.py
            PYTHONPATH=release/sdks/python/examples venv/bin/python -c 'import shop'",
        subject: "venv/bin/python release/sdks/python/conformance.py",
        tests: r#"mkdir sdk; cp -r "$SDK"/{src,pyproject.toml} release/sdks/python/{README.md,examples,tests} sdk
            ln -s release/sdks/conformance .; export CHECKOUT=$PWD/release; cd sdk
            ../venv/bin/pytest"#,
    },
    sdk: Pairing {
        build: "../python/venv/bin/pip install --quiet --no-compile --target packages release/sdks/python",
        subject: "env PYTHONPATH=packages python3 release/sdks/python/conformance.py",
        tests: r#"export PYTHONPATH=$PWD/packages CHECKOUT=$PWD/release; tools=$PWD/../python; cd release/sdks/python
            "$tools/venv/bin/pytest"
            if [ -e src/codeq/celery/values.py ]; then # From 0.5.0 on, Celery's processes can be mixed.
                mixed=("$tools/venv/bin/pytest" "$SDK/tests/test_celery_canvases.py" -k same_results)
                CODEQ_OTHER_SDK=$SDK/src "${mixed[@]}"
                CODEQ_OTHER_SDK=$PYTHONPATH PYTHONPATH= "${mixed[@]}"
            fi"#,
    },
};

pub(super) const GO: Released = Released {
    suite: &["sdks/go/*_test.go", "sdks/go/conformance"],
    programs: Pairing {
        build: "cp -r ../go/go.* release/sdks/go/{conformance,examples/shop} .
            go build -o bin/ ./...
            go test -count=1 ./shop",
        subject: "bin/conformance",
        tests: r#"cp -r "$SDK" sdk; find sdk -name '*_test.go' -delete
            (cd release/sdks/go; find . -name '*_test.go' -exec cp --parents --target-directory "$OLDPWD/sdk" {} +)
            for module in . codeqotel; do go -C sdk/$module test -count=1 -vet=off -parallel=16 ./...; done"#,
    },
    sdk: Pairing {
        build: "go build -C release/sdks/go -o \"$PWD/subject\" ./conformance",
        subject: "./subject",
        tests: "for module in . codeqotel; do
                go -C release/sdks/go/$module test -count=1 -vet=off -parallel=16 ./...
            done",
    },
};
