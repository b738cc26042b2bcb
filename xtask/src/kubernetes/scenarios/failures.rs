//! Goal: the operator repairs a dead letter, a lost pod, a lost volume and a lost majority.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::kubernetes::manual::block;
use crate::kubernetes::operator::Operator;

/// Lets the only lease of a task expire.
const DEAD_LETTER: &str = "
codeq task create mail '{}' --max-attempts 1
codeq task claim mail --lease 1s --token-file credentials/worker.token
until codeq task list mail --state DEAD --field id | grep .; do sleep 0.2; done
";

const START: &str = "helm upgrade queue deploy/helm/codeq --reuse-values --set recovery.claim=,replicas=3";

pub(super) fn run(operator: &Operator) -> Result<()> {
    operator.install()?;
    operator.planned("redrive", || {
        let connection = operator.connection("producer")?;
        operator.run(&format!("{connection}{DEAD_LETTER}"))?;
        operator.follow("redrive")?;
        operator.run(&format!("{connection}codeq task list mail --state READY --field id | grep ."))
    })?;
    operator.planned("delete the leader's pod", || delete_leader(operator))?;
    operator.planned("refuse a restart without fault tolerance", || refuse_restart(operator))?;
    operator.planned("replace a volume", || operator.follow("replace-volume").and_then(|_| operator.has_voters(3)))?;
    operator.disruptive("lose two volumes and recover", || {
        operator.run("kubectl delete pvc/data-queue-codeq-{0,2} pod/queue-codeq-{0,2}")?;
        ensure!(operator.client()?.create().is_err(), "the cluster works without a majority");
        // An empty pod only joins, no claim is deleted before a recovery, and no old claim starts after it.
        operator.run("kubectl get configmap queue-codeq-state -o jsonpath={.data.founders} | grep -x 0")?;
        operator.run("kubectl wait pvc/data-queue-codeq-0 --for create --timeout 2m")?;
        operator.is_refused(&block("start-recovered")?, "not found")?;
        operator.follow("recover")?;
        operator.is_refused(START, "delete all data claims except data-queue-codeq-1")?;
        operator.follow("start-recovered")?;
        operator.has_voters(3)
    })
}

/// The server must exit with status 0 within its grace period, and return as the same member at the same name.
fn delete_leader(operator: &Operator) -> Result<()> {
    let before = operator.members()?;
    let leader = before["leader"].as_str().context("the cluster has no leader")?;
    // The finalizer keeps the pod until its status is read.
    operator.run(&format!(
        "kubectl patch pod {leader} --patch 'metadata: {{finalizers: [example.com/test]}}'
         trap \"kubectl patch pod {leader} --patch 'metadata: {{finalizers: null}}'\" EXIT
         kubectl delete pod {leader} --wait=false
         kubectl wait pod {leader} --for jsonpath={{.status.phase}}=Succeeded --timeout 2m"
    ))?;
    operator.has_voters(3)?;
    let member = |members: &Value| {
        let mut nodes = members["nodes"].as_array().into_iter().flatten();
        nodes.find(|node| node["name"] == leader).cloned().context("the leader is no member")
    };
    let after = member(&operator.members()?)?;
    ensure!(after["id"] == member(&before)?["id"], "the new pod has another member ID");
    for (field, port) in [("raftAddr", 7000), ("httpAddr", 8080)] {
        let expected = format!("{leader}.queue-codeq-peers.{}.svc:{port}", operator.namespace);
        ensure!(after[field].as_str().is_some_and(|addr| addr.ends_with(&expected)), "{field} is {}", after[field]);
    }
    Ok(())
}

/// Keeps the first pod from starting, and tries a rolling update.
fn refuse_restart(operator: &Operator) -> Result<()> {
    let script = "kubectl cordon machine
                  trap 'kubectl uncordon machine' EXIT
                  kubectl delete pod queue-codeq-0
                  kubectl wait pod queue-codeq-0 --for create
                  kubectl rollout restart statefulset/queue-codeq";
    operator.is_refused(script, "would lose the majority, because queue-codeq-0 is not ready")?;
    operator.has_voters(3)
}
