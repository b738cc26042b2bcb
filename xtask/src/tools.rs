//! The pinned programs that checks use. Each is installed into the build folder when a check first needs it.
//!
//! `rust-toolchain.toml` pins Rust, and the lock files and constraints of each SDK pin its tools.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::programs::target;
use crate::repository::{as_its_user, root};

/// A program at one version.
pub(crate) struct Tool {
    pub(crate) program: &'static str,
    pub(crate) version: &'static str,
    /// The packages of conda-forge that contain it, each of which has the same version.
    pub(crate) packages: &'static [&'static str],
    /// The shell command that installs `$VERSION` into `$PREFIX/bin` without them.
    pub(crate) otherwise: &'static str,
}

pub(crate) const NEXTEST: Tool = Tool {
    program: "cargo-nextest",
    version: "0.9.132",
    packages: &["cargo-nextest"],
    otherwise: "cargo install --locked --root \"$PREFIX\" cargo-nextest@$VERSION",
};

pub(crate) const DENY: Tool = Tool {
    program: "cargo-deny",
    version: "0.19.0",
    packages: &["cargo-deny"],
    otherwise: "cargo install --locked --root \"$PREFIX\" cargo-deny@$VERSION",
};

pub(crate) const HELM: Tool = Tool {
    program: "helm",
    version: "4.2.0",
    packages: &["kubernetes-helm"],
    otherwise: "GOBIN=$PREFIX/bin go install helm.sh/helm/v4/cmd/helm@v$VERSION",
};

const NEEDS_MICROMAMBA: &str = "echo 'install micromamba first' >&2; exit 1";

/// The servers of Kubernetes are in the same folder.
pub(crate) const KUBECTL: Tool = Tool {
    program: "kubectl",
    version: "1.34.3",
    packages: &["kubernetes-client", "kubernetes-node", "kubernetes-server"],
    otherwise: NEEDS_MICROMAMBA,
};

pub(crate) const ETCD: Tool =
    Tool { program: "etcd", version: "3.4.16", packages: &["etcd"], otherwise: NEEDS_MICROMAMBA };

pub(crate) const COREDNS: Tool =
    Tool { program: "coredns", version: "1.8.4", packages: &["coredns"], otherwise: NEEDS_MICROMAMBA };

pub(crate) const AGE: Tool = Tool { program: "age", version: "1.3.1", packages: &["age"], otherwise: NEEDS_MICROMAMBA };

pub(crate) const RCLONE: Tool =
    Tool { program: "rclone", version: "1.73.3", packages: &["rclone"], otherwise: NEEDS_MICROMAMBA };

pub(crate) const ACTIONLINT: Tool = Tool {
    program: "actionlint",
    version: "1.7.12",
    packages: &["actionlint"],
    otherwise: "GOBIN=$PREFIX/bin go install github.com/rhysd/actionlint/cmd/actionlint@v$VERSION",
};

pub(crate) const OASDIFF: Tool = Tool {
    program: "oasdiff",
    version: "1.39.0",
    packages: &[],
    otherwise: "GOBIN=$PREFIX/bin go install github.com/oasdiff/oasdiff@v$VERSION",
};

pub(crate) const ZIGBUILD: Tool = Tool {
    program: "cargo-zigbuild",
    version: "0.24.1",
    packages: &[],
    otherwise: "python3 -m venv \"$PREFIX\"
                \"$PREFIX/bin/pip\" install --quiet --no-compile cargo-zigbuild==$VERSION ziglang==0.15.2",
};

/// The tools that `cargo xtask tool` runs.
const BY_NAME: [&Tool; 4] = [&ACTIONLINT, &DENY, &HELM, &NEXTEST];

#[derive(Args)]
pub(crate) struct ToolArgs {
    /// The program.
    #[arg(value_parser = BY_NAME.map(|tool| tool.program))]
    program: String,
    /// Its arguments.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs a tool in the root folder.
///
/// # Errors
/// Fails if the tool cannot be installed, or fails.
pub(crate) fn run(ToolArgs { program, arguments }: &ToolArgs) -> Result<()> {
    let tool = BY_NAME.iter().find(|tool| tool.program == program).context("the argument names a tool")?;
    let status = as_its_user(Command::new(tool.path()?)).args(arguments).current_dir(root()).status()?;
    ensure!(status.success(), "{program} failed");
    Ok(())
}

impl Tool {
    /// Returns the path of the program, and installs it if the build folder lacks it.
    ///
    /// # Errors
    /// Fails if the program cannot be installed.
    pub(crate) fn path(&self) -> Result<PathBuf> {
        let Tool { program, version, .. } = self;
        let folder = target().join("tools");
        std::fs::create_dir_all(&folder)?;
        let prefix = folder.canonicalize()?.join(format!("{program}-{version}"));
        // Checks that run side by side take turns. The file is empty until an installation has ended.
        let mark = folder.join(format!("{program}-{version}.installed"));
        let turn = std::fs::File::options().create(true).append(true).open(&mark)?;
        turn.lock()?;
        let path = prefix.join("bin").join(program);
        if turn.metadata()?.len() == 0 || !path.exists() {
            self.install(&prefix).with_context(|| format!("cannot install {program} {version}"))?;
            std::fs::write(mark, version)?;
        }
        Ok(path)
    }

    fn install(&self, prefix: &Path) -> Result<()> {
        println!("installing {} {}", self.program, self.version);
        // An interrupted installation has left this folder, if it exists.
        let _ = std::fs::remove_dir_all(prefix);
        let has_micromamba = Command::new("micromamba").arg("--version").output().is_ok();
        let mut command;
        if has_micromamba && !self.packages.is_empty() {
            command = Command::new("micromamba");
            command.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
            command.arg(prefix).args(self.packages.iter().map(|package| format!("{package}=={}", self.version)));
        } else {
            command = as_its_user(Command::new("bash"));
            command.args(["-euc", self.otherwise]).env("PREFIX", prefix).env("VERSION", self.version);
            command.env_remove("CARGO_TARGET_DIR").current_dir(std::env::temp_dir());
        }
        ensure!(command.status()?.success(), "{command:?} failed");
        Ok(())
    }
}
