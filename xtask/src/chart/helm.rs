//! Runs Helm.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use serde_json::Value;

use crate::chart::objects::parse;
use crate::docker::printed;
use crate::programs::Folder;
use crate::repository::root;
use crate::tools::HELM;

/// The chart, relative to the root.
pub(super) const CHART: &str = "deploy/helm/codeq";

pub(super) const RELEASE: &str = "queue";
pub(super) const NAMESPACE: &str = "demo";

/// Kubernetes version passed to `helm template`.
const KUBERNETES: &str = "1.29.0";

/// The program `helm`.
pub(super) struct Helm {
    program: PathBuf,
    folder: Folder,
}

impl Helm {
    pub(super) fn new() -> Result<Helm> {
        Ok(Helm { program: HELM.path()?, folder: Folder::new("helm")? })
    }

    pub(super) fn lint(&self) -> Result<()> {
        printed(Command::new(&self.program).args(["lint", "--strict"]).arg(root().join(CHART))).map(drop)
    }

    /// Renders the chart with a values file that has this text.
    pub(super) fn render(&self, values: &str) -> Result<Vec<Value>> {
        parse(&self.text(&root().join(CHART), values, &[])?)
    }

    /// Returns what `helm template` prints for a chart.
    pub(super) fn text(&self, chart: &Path, values: &str, flags: &[&str]) -> Result<String> {
        // A file, because `--set` reads numbers differently.
        let file = self.folder.within("values.yaml");
        std::fs::write(&file, values)?;
        let mut command = Command::new(&self.program);
        command.args(["template", RELEASE]).arg(chart).args(["--namespace", NAMESPACE, "--kube-version", KUBERNETES]);
        printed(command.args(flags).arg("--values").arg(file))
    }
}
