//! The SDKs and the commands that build, install and test them.

use crate::programs::PYTHON;
use crate::sdks::maven::with_maven;
use crate::sdks::released::{self, Released};

/// The pages of the manual that show all languages side by side: a producer and a worker.
pub(super) const GUIDES: [&str; 2] = ["docs/use/producers.md", "docs/use/workers.md"];

/// Documents whose shell commands are among the steps below.
pub(crate) const SDK_DOCUMENTS: &[&str] = &[
    "docs/use/django.md",
    "docs/use/spring-boot.md",
    "sdks/conformance/README.md",
    "sdks/go/README.md",
    "sdks/java/README.md",
    "sdks/python/README.md",
    "sdks/typescript/README.md",
    "sdks/typescript/examples/express/README.md",
];

/// An SDK.
pub(super) struct Sdk {
    pub(super) name: &'static str,
    /// Name of the language in tables.
    pub(super) title: &'static str,
    /// Folder of its sources.
    pub(super) folder: &'static str,
    /// Commands that succeed if a required program is installed, each with the Debian packages that contain the
    /// program.
    pub(super) needs: &'static [(&'static str, &'static str)],
    /// Language of its code blocks in documents.
    pub(super) language: &'static str,
    /// Documents, each with the file that its first program becomes.
    pub(super) programs: &'static [(&'static str, &'static str)],
    /// Names and shell commands, in order. The steps `build` and `install` are enough for the subject, and the step
    /// `readme` runs the README's program.
    pub(super) steps: &'static [(&'static str, &'static str)],
    /// Commands that run the producer and the worker of the manual. Empty if other tests run them.
    pub(super) producer: &'static str,
    pub(super) worker: &'static str,
    /// Command that runs the subject of the conformance scenarios.
    pub(super) subject: &'static str,
    /// Its checks with the last release.
    pub(super) released: Released,
}

/// Each SDK needs Python, which runs the conformance scenarios. The longest start first.
pub(super) const SDKS: &[Sdk] = &[
    Sdk {
        name: "python",
        title: "Python",
        folder: "sdks/python",
        needs: &[PYTHON, ("redis-server --version", "redis-server")],
        language: "python",
        programs: &[("sdks/python/README.md", "mail.py"), (GUIDES[0], "producer.py"), (GUIDES[1], "worker.py")],
        steps: &[
            ("build", "python3 -m venv venv; venv/bin/pip wheel --quiet --no-deps --wheel-dir dist \"$SDK\""),
            ("install", "venv/bin/pip install --quiet --no-compile dist/*.whl"),
            ("readme", "venv/bin/python mail.py"),
            (
                "package",
                "venv/bin/python -m zipfile -l dist/*.whl | grep licenses/LICENSE
                git init --quiet repository; mkdir repository/sdks; cp -r \"$SDK\" repository/sdks
                git -C repository add .
                git -C repository -c user.name=test -c user.email=test@example.com commit --quiet --message test
                url=git+file://$PWD/repository#subdirectory=sdks/python
                venv/bin/pip install --quiet --no-compile --target from-git \"$url\"
                PYTHONPATH=from-git python3 -c 'import codeq.testing'",
            ),
            ("tools", "venv/bin/pip install --quiet --no-compile \"$(echo dist/*.whl)[dev]\""),
            (
                "lint",
                "cd \"$SDK\"; tools=$OLDPWD/venv/bin
                folders=(. ../conformance ../../bench/peers/sdks ../../xtask/interop ../../xtask/site)
                $tools/ruff check --config pyproject.toml \"${folders[@]}\"
                $tools/ruff format --check --config pyproject.toml --exclude '*.md' \"${folders[@]}\"
                $tools/mypy",
            ),
            ("tests", "cd \"$SDK\"; \"$OLDPWD/venv/bin/pytest\""),
            ("shop", "PYTHONPATH=$SDKS/conformance \"$XTASK\" postgres -- venv/bin/pytest -n0 \"$SDK/examples/shop\""),
            (
                "tools",
                "PIP_CONSTRAINT= venv/bin/pip install --quiet --no-compile --no-deps --target oldest \
                    --requirement \"$SDK/oldest-celery.txt\"",
            ),
            // The other tests mostly wait for leases, which do not depend on the version.
            (
                "celery",
                "cd \"$SDK\"; PYTHONPATH=$OLDPWD/oldest \"$OLDPWD/venv/bin/pytest\" tests/test_celery*.py \
                    -k 'not leases and not lost_worker and not leader and not time_limit and not canvases'",
            ),
        ],
        producer: "venv/bin/python producer.py",
        worker: "venv/bin/python worker.py",
        subject: "venv/bin/python ../sdks/python/conformance.py",
        released: released::PYTHON,
    },
    Sdk {
        name: "java",
        title: "Java",
        folder: "sdks/java",
        needs: &[PYTHON, ("javac --version", "default-jdk-headless"), ("mvn --version", "maven")],
        language: "java",
        programs: &[("sdks/java/README.md", "Mail.java"), (GUIDES[0], "Producer.java"), (GUIDES[1], "MailWorker.java")],
        steps: &[
            ("build", with_maven!("cd \"$SDK\"; maven -DskipTests package")),
            (
                "install",
                "cp \"$SDK\"/target/codeq-*.jar codeq.jar
                jar tf codeq.jar | grep -x META-INF/LICENSE
                javac -Xlint:all -Werror -cp codeq.jar -d classes *.java \"$SDKS\"/../bench/peers/sdks/java/*.java",
            ),
            ("readme", "java -cp codeq.jar Mail.java | grep 'sent to you@example.org'"),
            // The later steps must find only the artifacts of this run.
            ("tests", with_maven!("rm -rf \"$CACHE/maven/codeq\"; cd \"$SDK\"; maven install")),
            ("starter", with_maven!("cd \"$SDKS/spring-boot\"; maven install")),
            (
                "example",
                with_maven!(
                    "cd \"$SDK/examples/spring-boot\"
                    maven -Dmaven.compiler.showWarnings=true -Dmaven.compiler.failOnWarning=true test"
                ),
            ),
            // The same application and the same jar of the starter on Spring Boot 3.5, which has Jackson 2.
            (
                "boot3",
                with_maven!(
                    "mkdir boot3; cp -r \"$SDK\"/examples/spring-boot/{pom.xml,src} boot3; cd boot3
                    sed -i '/<parent>/,/<version>/s/<version>[^<]*/<version>3.5.16/; s/-webmvc/-web/' pom.xml
                    sed -i 's/tools.jackson.databind.json/com.fasterxml.jackson.databind/; s/JsonMapper/ObjectMapper/
                        s/asString/asText/' src/test/java/shop/ShopTest.java
                    maven test"
                ),
            ),
        ],
        producer: "java -cp codeq.jar:classes Producer",
        worker: "java -cp codeq.jar:classes MailWorker",
        subject: "java -cp codeq.jar:../sdks/java/target/test-classes codeq.conformance.Conformance",
        released: released::JAVA,
    },
    Sdk {
        name: "typescript",
        title: "TypeScript",
        folder: "sdks/typescript",
        needs: &[
            PYTHON,
            ("node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'", "nodejs"),
            ("npm --version", "npm"),
        ],
        language: "ts",
        programs: &[
            ("sdks/typescript/README.md", "readme.ts"),
            (GUIDES[0], "producer.ts"),
            (GUIDES[1], "worker.ts"),
            ("docs/coming-from/bullmq.md", "bullmq.ts"),
        ],
        steps: &[
            ("build", "cd \"$SDK\"; npm ci --no-audit --no-fund; npm pack --pack-destination \"$OLDPWD\""),
            (
                "install",
                "echo '{\"type\": \"module\"}' > package.json
                npm install --no-audit --no-fund ./codeq-*.tgz
                \"$SDK/node_modules/.bin/tsc\" --strict --target es2022 --module nodenext --types node \
                    --typeRoots \"$SDK/node_modules/@types\" *.ts",
            ),
            ("readme", "node readme.js | grep you@example.org; node bullmq.js | grep ada@example.com"),
            (
                "lint",
                "cd \"$SDK\"; npm run lint
                cd ../..; \"$SDK/node_modules/.bin/eslint\" --config \"$SDK/eslint.config.js\" \
                    bench/peers/sdks/typescript",
            ),
            // `npm pack` has built the tests.
            ("tests", "cd \"$SDK\"; npm test --ignore-scripts"),
        ],
        producer: "node producer.js",
        worker: "node worker.js",
        subject: "node ../sdks/typescript/dist/conformance.js",
        released: released::TYPESCRIPT,
    },
    Sdk {
        name: "go",
        title: "Go",
        folder: "sdks/go",
        needs: &[PYTHON, ("go version | grep -E 'go1\\.(2[7-9]|[3-9])'", "golang-go")],
        language: "go",
        programs: &[
            ("sdks/go/README.md", "mail/main.go"),
            (GUIDES[0], "producer/main.go"),
            (GUIDES[1], "worker/main.go"),
        ],
        steps: &[
            ("build", "cd \"$SDK\"; go build -o \"$OLDPWD/subject\" ./conformance"),
            (
                "install",
                "go mod init example
                go mod edit -replace \"codeq=$SDK\"
                go get codeq
                go build -o bin/ ./...",
            ),
            ("readme", "bin/mail | grep 'sent to you@example.org'"),
            // git reads the module's URL from a local folder.
            (
                "package",
                r#"module=git.example.org/codeq.git; mkdir hosted; cd hosted
                go -C "$SDK" run ./export $module "$PWD/codeq"
                git init --quiet codeq; git -C codeq add .
                git -C codeq -c user.name=test -c user.email=test@example.com commit --quiet --message test
                git -C codeq tag v0.0.1
                export GOPRIVATE=git.example.org GOMODCACHE=$PWD/cache GIT_ALLOW_PROTOCOL=file:https
                export GOFLAGS="${GOFLAGS:-} -modcacherw"
                export GIT_CONFIG_{COUNT=1,KEY_0="url.file://$PWD/.insteadOf",VALUE_0=https://git.example.org/}
                go mod init user; go mod edit -require $module@v0.0.1; go mod download $module
                go build $module $module/codeqtest; test -f cache/$module@v0.0.1/LICENSE"#,
            ),
            (
                "lint",
                "for module in \"$SDK\"/{.,codeqotel,examples/sentry} \
                    \"$CHECKOUT\"/{bench/peers,deploy/monitoring/test}; do
                    cd \"$module\"; test -z \"$(gofmt -l .)\"; go vet ./...
                    go run honnef.co/go/tools/cmd/staticcheck@v0.8.2 ./...
                done",
            ),
            // Most tests wait, so more of them can run than a small machine has cores. `lint` has run vet.
            (
                "tests",
                "for module in . codeqotel examples/sentry; do
                    go -C \"$SDK/$module\" test -count=1 -vet=off -parallel=16 ./...
                done",
            ),
        ],
        producer: "bin/producer",
        worker: "bin/worker",
        subject: "./subject",
        released: released::GO,
    },
    // `cargo test` and clippy check the rest of this SDK, and the programs of the manual, as of any crate.
    // `--workspace` selects the features with which `cargo test --workspace` has built the dependencies.
    Sdk {
        name: "rust",
        title: "Rust",
        folder: "crates/client",
        needs: &[PYTHON],
        language: "rust",
        programs: &[],
        steps: &[(
            "build",
            "cd \"$CHECKOUT\"; cargo build --locked --profile \"$PROFILE\" --workspace --example conformance
            cp \"$BUILT/${PROFILE/dev/debug}/examples/conformance\" \"$OLDPWD/subject\"",
        )],
        producer: "",
        worker: "",
        subject: "./subject",
        released: released::RUST,
    },
];
