//! `cargo xtask openapi`: tests a running server against its OpenAPI description.
//!
//! Schemathesis (from PyPI, in its own virtual environment) reads `/openapi.json` and generates valid and invalid
//! requests. A response fails the test if it reports a server error or does not match the description.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::docker::printed;
use crate::programs::{self, Folder, Program};

#[derive(Args)]
pub(crate) struct OpenApiArgs {
    /// Maximum number of requests of each kind per route. The default takes less than a minute.
    #[arg(long, default_value_t = 25)]
    examples: u32,
    /// Seed of the generated requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Pinned version: other versions may report other findings.
const SCHEMATHESIS: &str = "schemathesis==4.32.5";

/// Excluded routes stop the server, change the leader or stream without end.
const EXCLUDED: &str =
    "^/cluster/(monitor|snapshot|leave|join|members|leader/)|^/v1/codeq/((tasks/.*/)?events|stream)$|^/ui/";

/// Checks of every response. The check for rejected requests is off: like codeQ, the server ignores unknown fields.
const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance";

/// Removes the parameters that make a request wait, and the generated addresses that the server would call.
const HOOKS: &str = "import schemathesis


def strip(part):
    if isinstance(part, dict):
        for name in (\"waitSeconds\", \"wait\", \"minPosition\", \"follow\", \"webhook\", \"callbackUrl\"):
            part.pop(name, None)
    for value in part.values() if isinstance(part, dict) else part if isinstance(part, list) else ():
        strip(value)


@schemathesis.hook
def before_call(context, case, **kwargs):
    strip(case.query)
    strip(case.body)
";

/// Tests a server against its description.
///
/// # Errors
/// Fails if Schemathesis cannot be installed, or if a response does not match the description.
pub(crate) fn run(args: &OpenApiArgs) -> Result<()> {
    let codeq = Program::default().path()?;
    let folder = Folder::new("openapi")?;
    let schemathesis = install(&folder.within("python")).with_context(|| format!("cannot install {SCHEMATHESIS}"))?;
    std::fs::write(folder.within("hooks.py"), HOOKS).context("cannot write hooks.py")?;
    let server = programs::start(&codeq, &folder.within("data"), &[])?;
    let ran = Command::new(schemathesis)
        .args(["run", &format!("{}/openapi.json", server.url()), "--exclude-path-regex", EXCLUDED])
        .args(["--checks", CHECKS, "--seed", &args.seed.to_string(), "--max-examples", &args.examples.to_string()])
        .args(["--phases", "fuzzing", "--request-timeout", "20", "--no-color"])
        // On a busy machine, this check of the generator would skip a route and fail the run.
        .arg("--suppress-health-check=too_slow")
        .env("SCHEMATHESIS_HOOKS", "hooks")
        .current_dir(folder.within("."))
        .stdin(Stdio::null())
        .status()
        .context("cannot run schemathesis")?;
    ensure!(ran.success(), "the server does not match its description; see the findings above");
    server.process.kill()
}

/// Installs Schemathesis into a new virtual environment and returns its path.
fn install(environment: &Path) -> Result<PathBuf> {
    programs::install(&[programs::PYTHON])?;
    printed(Command::new("python3").args(["-m", "venv"]).arg(environment))?;
    let pip = ["install", "--quiet", "--no-compile", "--disable-pip-version-check", SCHEMATHESIS];
    printed(Command::new(environment.join("bin/pip")).args(pip))?;
    Ok(environment.join("bin/schemathesis"))
}
