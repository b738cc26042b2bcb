//! Compatibility with the last release: its SDKs with the new server, and the programs of its manual with the new SDKs.
//!
//! The scenarios and the programs are those of the release, because they state what it promised. The folder of each
//! step has a link `release` to its sources. `exceptions` lists what does not run unchanged.

use crate::sdks::maven::with_maven;

/// Runs the scenarios of the release with the subject that [`Released::build`] has kept.
pub(super) const SCENARIOS: &str = r#"python3 release/sdks/conformance/run.py --program "$CODEQ_PROGRAM" \
    --subject "$KEPT/subject" $ONLY"#;

/// Runs Celery's workflows with one worker of each version, and with a producer of either version.
pub(super) const MIXED_CELERY: &str = r#"venv/bin/pip install --quiet --no-compile "$(echo dist/*.whl)[dev]"
    released=$PWD/release/sdks/python/src
    mixed=(venv/bin/pytest "$SDK/tests/test_celery_canvases.py" -k same_results)
    CODEQ_OTHER_SDK=$released "${mixed[@]}"
    CODEQ_OTHER_SDK=$SDK/src PYTHONPATH=$released "${mixed[@]}""#;

/// The shell commands of one language.
pub(super) struct Released {
    /// Builds the SDK and the subject of the release, and copies what the subject needs into the folder `$KEPT`.
    pub(super) build: &'static str,
    /// Runs that subject. `$KEPT` is the only variable.
    pub(super) subject: &'static str,
    /// Runs the programs of the release's documents that `Sdk::programs` does not list. The new SDK is built.
    pub(super) examples: &'static str,
}

/// A step in a workspace with the additional member `$name`, whose manifest ends with `[dependencies]`.
///
/// The workspace links to the members of the checkout. So cargo selects the features with which it has built the
/// dependencies for the tests, and does not build them again.
macro_rules! with_member {
    ($name:literal, $script:literal) => {
        concat!(
            "name=",
            $name,
            r#"; member=examples/$name
            mkdir -p $member/{examples,src}
            cp "$CHECKOUT"/Cargo.{toml,lock} .
            ln -s "$CHECKOUT"/examples/* examples
            for entry in "$CHECKOUT"/{.cargo,*}; do [ -e "${entry##*/}" ] || ln -s "$entry" .; done
            printf '%s\n' '[package]' "name = '$name'" 'edition = "2024"' '[dependencies]' \
                {serde,serde_json,tokio,tracing,tracing-subscriber}'={ version = "*", default-features = false }' \
                > $member/Cargo.toml
            "#,
            $script
        )
    };
}

pub(super) const RUST: Released = Released {
    build: with_member!(
        "released_sdk",
        r#"cp release/crates/client/examples/conformance.rs $member/examples/$name.rs
        crates=$(realpath release/crates)
        printf '%s\n' "codeq-client.path = '$crates/client'" "tls.path = '$crates/tls'" >> $member/Cargo.toml
        cargo build --workspace --example $name --target-dir "$BUILT"
        cp "$BUILT/debug/examples/$name" "$KEPT/conformance""#
    ),
    subject: r#""$KEPT/conformance""#,
    // The dependency on the program selects the features.
    examples: with_member!(
        "released_manual",
        r#"printf '%s\n' {codeq-client,codeq-testserver}.workspace=true 'anyhow="1"' 'codeq.path="../../crates/cli"' \
            >> $member/Cargo.toml
        for page in crates/client/README.md docs/use/{producers,workers,testing}.md; do
            printf '#[doc = include_str!("%s")] pub mod %s {}\n' "$PWD/release/$page" "$(basename ${page,,} .md)"
        done > $member/src/lib.rs
        cargo test --package $name --doc --target-dir "$BUILT""#
    ),
};

pub(super) const JAVA: Released = Released {
    build: with_maven!(
        r#"cd release/sdks/java; find src/test -name '*.java' -not -path '*/conformance/*' -delete
        maven -DskipTests package
        cp target/codeq-*.jar "$KEPT/codeq.jar"; cp -r target/test-classes "$KEPT/classes""#
    ),
    subject: r#"java -cp "$KEPT/codeq.jar:$KEPT/classes" codeq.conformance.Conformance"#,
    // One build of three modules installs nothing, so the SDK's own tests can use Maven's repository meanwhile.
    examples: with_maven!(
        r#"for module in java spring-boot; do
            mkdir -p $module/src; cp "$SDKS"/$module/{pom.xml,[A-Z]*} $module
            cp -r "$SDKS/$module/src/main" $module/src
        done
        (cd release/sdks; tests=java/src/test/java
            cp -r --parents $tests/{example,codeq/{opentelemetry,TestServerTest.java}} "$OLDPWD")
        rm java/src/test/java/example/ReadmeTest.java
        # The README shows only the first test of this class.
        sed -i '0,/^    }$/b; /^}$/!d' java/src/test/java/codeq/TestServerTest.java
        cp -r release/sdks/java/examples/spring-boot shop
        sed -i "s/<version>$RELEASED_VERSION</<version>$VERSION</" shop/pom.xml
        echo '<project><modelVersion>4.0.0</modelVersion><groupId>manual</groupId><artifactId>manual</artifactId>
            <version>1</version><packaging>pom</packaging>
            <modules><module>java</module><module>spring-boot</module><module>shop</module></modules>
            </project>' > pom.xml
        maven package"#
    ),
};

pub(super) const TYPESCRIPT: Released = Released {
    build: r#"cd release/sdks/typescript; npm ci --no-audit --no-fund
        node_modules/.bin/tsc --noCheck; node build-package.js
        cp -r package.json dist "$KEPT""#,
    subject: r#"node "$KEPT/dist/conformance.js""#,
    examples: r#"mkdir sdk; cp -r release/sdks/typescript/{README.md,test,tsconfig.json} "$SDK"/{src,package.json} sdk
        cd sdk; ln -s "$SDK/node_modules" .; node_modules/.bin/tsc --noCheck; cp -r "$SDK"/dist/{src,cjs} dist
        node --test --test-name-pattern 'snippets of the README' dist/test/package.test.js | tee printed
        grep -q 'snippets of the README' printed"#,
};

pub(super) const PYTHON: Released = Released {
    build: r#"python3 -m venv venv
        venv/bin/pip install --quiet --target "$KEPT/packages" release/sdks/python
        cp release/sdks/python/conformance.py "$KEPT""#,
    subject: r#"env PYTHONPATH="$KEPT/packages" python3 "$KEPT/conformance.py""#,
    // The automatic fixtures use private names, and these tests do not need them.
    examples: r#"venv/bin/pip install --quiet --no-compile fastapi pytest "$(echo dist/*.whl)[django]"
        mkdir sdk; cp -r release/sdks/python/{README.md,tests} sdk; ln -s release/sdks/conformance .
        sed -i 's/(autouse=True)//' sdk/tests/conftest.py
        CHECKOUT=$PWD/release venv/bin/pytest sdk/tests/test_{documents,django_worker}.py -k 'documents or page'"#,
};

pub(super) const GO: Released = Released {
    build: r#"go build -C release/sdks/go -o "$KEPT/conformance" ./conformance"#,
    subject: r#""$KEPT/conformance""#,
    examples: r#"cp -r "$SDK" sdk; find sdk -name '*_test.go' -delete; rm sdk/examples/*/*.go
        (cd release/sdks/go; cp --parents {example*,fixture}_test.go codeqotel/*_test.go examples/*/*.go "$OLDPWD/sdk")
        sed -En '/^func (must|expect)\[/,/^}/p' release/sdks/go/server_test.go >> sdk/fixture_test.go
        for module in . codeqotel examples/sentry; do
            go -C sdk/$module test -count=1 -vet=off -skip WithoutTheProgram ./...
        done"#,
};
