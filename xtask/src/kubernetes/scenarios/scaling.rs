//! Goal: a cluster grows and shrinks without restarting a pod that stays, and no tool lowers `replicas` below the
//! voters.

use anyhow::{Result, ensure};

use crate::kubernetes::manual::block;
use crate::kubernetes::operator::Operator;

const FIRST_POD: &str = "kubectl get pod queue-codeq-0 -o jsonpath='{.metadata.uid} {..restartCount}'";

/// Ways to lower `replicas`. The first revision has one replica.
const LOWERINGS: [&str; 4] = [
    "helm upgrade queue deploy/helm/codeq --reuse-values --set replicas=1 --dry-run=server",
    "kubectl scale statefulset/queue-codeq --replicas 2",
    "helm template queue deploy/helm/codeq --values values.yaml --show-only templates/statefulset.yaml |
         kubectl apply --server-side --force-conflicts -f -",
    "helm rollback queue 1",
];

pub(super) fn run(operator: &Operator) -> Result<()> {
    operator.run("echo 'replicas: 1' >> values.yaml")?;
    operator.follow("install")?;
    operator.wait_for_service()?;
    operator.is_refused("kubectl run unrestricted --image registry.example/pause:1", "restricted")?;
    let first = operator.run(FIRST_POD)?;
    let scale = |name: &str, script: &str, voters: usize| {
        operator.planned(name, || operator.run(script).and_then(|_| operator.has_voters(voters)))
    };
    let (grow, shrink) = (block("grow")?, block("shrink")?);

    scale("grow from 1 to 3", &grow.replace('5', "3"), 3)?;
    scale("grow to 5", &grow, 5)?;
    operator.planned("refuse to lower replicas", || {
        LOWERINGS.iter().try_for_each(|script| operator.is_refused(script, "codeq member demote queue-codeq-"))?;
        operator.run("helm rollback queue; helm get values queue | grep -x 'replicas: 5'")?;
        operator.has_voters(5)
    })?;
    operator.run("kubectl exec queue-codeq-0 -- codeq leader transfer queue-codeq-4")?;
    scale("shrink to 3, without the leader", &shrink, 3)?;
    let to_one = shrink.replace("codeq-3", "codeq-1").replace("codeq-4", "codeq-2").replace("replicas=3", "replicas=1");
    scale("shrink to 1", &to_one, 1)?;
    scale("grow to 5 with the names of removed members", &grow, 5)?;
    ensure!(operator.run(FIRST_POD)? == first, "the first pod has restarted");
    Ok(())
}
