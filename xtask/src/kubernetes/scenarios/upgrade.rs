//! Goal: an installation of the last release is backed up and upgraded. A value that its chart has ignored prevents
//! the upgrade.

use anyhow::{Result, ensure};

use crate::chart;
use crate::kubernetes::manual::block;
use crate::kubernetes::operator::Operator;
use crate::release::RELEASE;

pub(super) fn run(operator: &Operator) -> Result<()> {
    operator.run("mkdir released")?;
    let chart = chart::extract(&operator.path("released"))?.display().to_string();
    operator.run(&block("install")?.replace("deploy/helm/codeq", &chart))?;
    operator.run(&format!("helm upgrade queue {chart} --reuse-values --set replicaCount=5 --wait"))?;
    operator.wait_for_service()?;
    runs_version(operator, RELEASE.version)?;
    operator.planned(&format!("back up {}", RELEASE.version), || operator.follow("back-up"))?;
    let upgrade = block("upgrade")?;
    operator.is_refused(&upgrade, "replicaCount")?;
    operator.planned(&format!("upgrade from {}", RELEASE.version), || {
        operator.run(&upgrade.replace("helm upgrade", "helm upgrade --set replicaCount=null"))?;
        operator.has_voters(3)
    })?;
    runs_version(operator, env!("CARGO_PKG_VERSION"))?;
    operator.is_refused("kubectl scale statefulset/queue-codeq --replicas 1", "would stop voters")
}

fn runs_version(operator: &Operator, version: &str) -> Result<()> {
    // The command fails if the members differ.
    let versions = operator.run("kubectl exec queue-codeq-0 -- codeq version --all")?;
    ensure!(versions.contains(version), "expected version {version}:\n{versions}");
    Ok(())
}
