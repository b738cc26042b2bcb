//! Runs steps: shell commands in a folder outside the checkout, with a server of their own and these variables.
//!
//! | variable | content |
//! |---|---|
//! | `SDK` | a copy of the SDK's files |
//! | `CHECKOUT` | the checkout, for the Rust SDK, whose workspace builds it |
//! | `BUILT` | its build folder |
//! | `PROFILE` | cargo's profile: `release` for measurements, otherwise `dev` |
//! | `MEASURED` | the length of a measurement in seconds |
//! | `ONLY` | the runner's options that select scenarios |
//! | `CACHE` | a folder for downloads that outlasts the run |
//! | `PRODUCER`, `WORKER`, `SUBJECT` | the commands that run these programs |
//! | `KEPT` | the folder that keeps the subject of the last release |
//! | `VERSION`, `RELEASED_VERSION` | the versions of this tree and of the last release |
//! | `CODEQ_ENDPOINTS` | the URL of the server |
//! | `CODEQ_PROGRAM` | the `codeq` binary, which is also on the `PATH` |
//!
//! A step runs once. The package clients repeat failed downloads themselves.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::documents::blocks;
use crate::programs;
use crate::release::RELEASE;
use crate::repository::{as_its_user, root};
use crate::sdks::languages::{GUIDES, Sdk};

/// The name and the shell commands of a step.
pub(super) type Step = (&'static str, &'static str);

/// These steps get the lowest priority, so that the servers of other steps answer in time.
const WITHOUT_SERVERS: [&str; 5] = ["build", "install", "lint", "package", "tools"];

/// Time limit of a step, in seconds.
const STEP_MAX: &str = "3600";

/// The versions of all Python packages that steps install, in the copy of the SDKs.
const CONSTRAINTS: &str = "sdks/python/constraints.txt";

/// The sources of the last release, in the folder of the site.
pub(super) const RELEASED_SOURCES: &str = "release";

/// What the steps of all SDKs share.
pub(super) struct Site<'a> {
    /// Contains the copy of the SDKs and a folder for each [`Place`].
    pub(super) folder: &'a Path,
    /// The `codeq` binary.
    pub(super) program: &'a Path,
    /// Length of a measurement in seconds; 0 for tests.
    pub(super) measured: u32,
    /// Names of the selected scenarios. Empty selects all.
    pub(super) only: &'a [String],
}

/// A folder in which steps build and run one subject.
pub(super) struct Place<'a> {
    sdk: &'a Sdk,
    name: String,
    folder: PathBuf,
}

impl Site<'_> {
    /// Creates the place of the new SDK, with the programs of its README and the manual.
    pub(super) fn today<'a>(&self, sdk: &'a Sdk) -> Result<Place<'a>> {
        self.place(sdk, sdk.name.into(), &root())
    }

    /// Creates a place with a link to the sources of the last release, and with the programs of that release.
    pub(super) fn released<'a>(&self, sdk: &'a Sdk, purpose: &str) -> Result<Place<'a>> {
        let sources = self.folder.join(RELEASED_SOURCES);
        let place = self.place(sdk, format!("{}-{}-{purpose}", sdk.name, RELEASE.version), &sources)?;
        symlink(sources, place.folder.join("release"))?;
        Ok(place)
    }

    fn place<'a>(&self, sdk: &'a Sdk, name: String, sources: &Path) -> Result<Place<'a>> {
        let folder = self.folder.join(&name);
        std::fs::create_dir_all(&folder)?;
        for (document, file) in sdk.programs {
            write_program(sdk, &sources.join(document), &folder.join(file))?;
        }
        Ok(Place { sdk, name, folder })
    }

    /// Runs steps with a server of their own, and returns the output of the last one.
    pub(super) fn run_steps(&self, place: &Place<'_>, steps: impl IntoIterator<Item = Step>) -> Result<String> {
        let server = programs::start(self.program, &place.folder.join("data"), &["--raft=false"])?;
        let mut last = String::new();
        for (name, script) in steps {
            let begun = Instant::now();
            let label = format!("{:28} {name:12}", place.name);
            let log = place.folder.join(format!("{name}.log"));
            let printed = std::fs::File::create(&log)?;
            let mut command = self.shell(place, (name, script))?;
            command.env("CODEQ_ENDPOINTS", server.url()).stderr(printed.try_clone()?).stdout(printed);
            let status = command.status().context("cannot run timeout")?;
            last = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
            ensure!(status.success(), "step `{name}` of {} failed: {status}\n{last}", place.name);
            println!("{label} {:6.1} s", begun.elapsed().as_secs_f64());
        }
        server.process.kill()?;
        Ok(last)
    }

    /// Returns the niceness of a step. All tests of a suite share one server, which therefore has priority over them:
    /// among the processes of three suites, it would not answer a large request within the time limit of a client.
    fn niceness(&self, step: &str) -> &'static str {
        match self.measured {
            0 if WITHOUT_SERVERS.contains(&step) => "14",
            0 => "8",
            _ => "0",
        }
    }

    /// Returns the command that runs the script of a step.
    fn shell(&self, place: &Place<'_>, (name, script): Step) -> Result<Command> {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = as_its_user(Command::new("timeout"));
        command
            .args(["--kill-after=5", STEP_MAX, "nice", "-n", self.niceness(name)])
            .args(["bash", "-euo", "pipefail", "-c", script])
            .current_dir(&place.folder)
            .env("PATH", format!("{}:{path}", self.folder.join("bin").display()))
            .env("SDKS", self.folder.join("sdks"))
            .env("SDK", self.folder.join(place.sdk.folder))
            .env("CHECKOUT", root())
            .env("XTASK", programs::target().join("debug/xtask"))
            .env("BUILT", programs::target())
            .env("PROFILE", if self.measured == 0 { "dev" } else { "release" })
            .env("MEASURED", self.measured.to_string())
            .env("ONLY", self.only.iter().map(|name| format!("--only={name}")).collect::<Vec<_>>().join(" "))
            .env("CACHE", std::path::absolute(programs::target().join("sdks"))?)
            .env("KEPT", kept(place.sdk))
            .envs([("VERSION", env!("CARGO_PKG_VERSION")), ("RELEASED_VERSION", RELEASE.version)])
            .env("CODEQ_PROGRAM", self.program)
            .envs([("PRODUCER", place.sdk.producer), ("WORKER", place.sdk.worker), ("SUBJECT", place.sdk.subject)])
            // Without bytecode, each start of a Python program compiles its libraries again.
            .env_remove("PYTHONDONTWRITEBYTECODE")
            .stdin(Stdio::null());
        if self.measured == 0 {
            // Maven, javac and the tested programs end before optimised code would pay.
            command.env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC");
        }
        if !is_set("CODEQ_TEST_NEWEST") {
            let constraints = self.folder.join(CONSTRAINTS);
            command.env("PIP_CONSTRAINT", &constraints).env("PIP_BUILD_CONSTRAINT", &constraints);
        }
        Ok(command)
    }
}

/// Returns the folder that keeps the subject of the last release, beside the program of that release.
pub(super) fn kept(sdk: &Sdk) -> PathBuf {
    RELEASE.program().with_file_name("subjects").join(sdk.name)
}

/// Whether the environment has this variable with a value that is not empty.
pub(super) fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Writes the first program of a document in the language of `sdk` to the file `path`.
fn write_program(sdk: &Sdk, document: &Path, path: &Path) -> Result<()> {
    let name = document.to_string_lossy();
    let blocks = blocks(&name)?;
    let printed: Vec<_> =
        blocks.iter().filter(|block| block.language.split(' ').next() == Some(sdk.language)).collect();
    let first = printed.first().with_context(|| format!("{name} has no block of language {}", sdk.language))?;
    // The manual has one program per language, so that each one runs.
    let is_guide = GUIDES.iter().any(|guide| document.ends_with(guide));
    ensure!(!is_guide || printed.len() == 1, "{name} has several blocks of {}", sdk.language);
    std::fs::create_dir_all(path.parent().context("a file is in a folder")?)?;
    Ok(std::fs::write(path, &first.text)?)
}
