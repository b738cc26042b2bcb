//! Goal: an installation of the latest release is backed up and upgraded, with a value that its chart has ignored.

use anyhow::{Result, ensure};

use crate::chart;
use crate::kubernetes::operator::Operator;
use crate::releases::LATEST;

/// The Secret has the form that the manual of 0.4.0 describes: no token has a cluster role.
const SECRET: &str = r#"
mkdir credentials released
openssl rand -hex 16 > credentials/producer.token
tenant='"raw":{"tenantId":"acme"}'
kubectl create secret generic codeq --from-env-file /dev/stdin <<END
CODEQ_CLUSTER_SECRET=$(openssl rand -hex 32)
PRODUCER_AUTH_PROVIDER=static
PRODUCER_AUTH_CONFIG={"token":"$(cat credentials/producer.token)","subject":"shop",$tenant}
WORKER_AUTH_PROVIDER=static
WORKER_AUTH_CONFIG={"token":"$(openssl rand -hex 16)","subject":"w","eventTypes":["*"],"scopes":["codeq:claim"],$tenant}
END
"#;

pub(super) fn run(operator: &Operator) -> Result<()> {
    operator.run(SECRET)?;
    operator.run("sed -i /^guard/d values.yaml")?;
    let chart = chart::extract(LATEST.commit, &operator.path("released"))?;
    // The chart refuses an unknown value only in a new installation.
    for (verb, unknown) in [("install", ""), ("upgrade", "--set replicaCount=5")] {
        operator.run(&format!("helm {verb} queue {} --values values.yaml {unknown} --wait", chart.display()))?;
    }
    operator.wait_for_service()?;
    runs_version(operator, LATEST.version)?;
    // An upgrade with the old values needs no rights beyond the namespace.
    operator.run(
        "kubectl create rolebinding ann --clusterrole admin --user ann
         helm upgrade queue deploy/helm/codeq --values values.yaml --kube-as-user ann --dry-run=server",
    )?;
    operator.planned(&format!("back up {}", LATEST.version), || operator.follow("back-up-released"))?;
    operator.planned(&format!("upgrade from {}", LATEST.version), || {
        let notes = operator.follow("upgrade")?;
        ensure!(notes.contains("unknown values: replicaCount"), "the upgrade does not warn:\n{notes}");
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
