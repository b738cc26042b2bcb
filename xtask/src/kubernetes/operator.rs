//! An operator with a namespace and a folder, who runs commands and accounts for the client's tasks.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use harness::{PATIENCE, ended, eventually, printed};
use serde_json::Value;

use crate::kubernetes::client::{Client, QUEUE, Requests};
use crate::kubernetes::cluster::{HOME, STORE_PORT};
use crate::kubernetes::isolation::ADDRESS;
use crate::kubernetes::manual::block;
use crate::kubernetes::shell::bash;
use crate::repository::root;

/// Added to the manual's values. Five pods must fit on a machine with two cores.
const VALUES: &str = "shards: 2\nresources: {requests: {cpu: 100m}}\n";

pub(super) struct Operator {
    pub(super) namespace: String,
    folder: PathBuf,
    /// The IDs of the tasks that the cluster must have.
    pub(super) expected: RefCell<BTreeSet<String>>,
}

impl Operator {
    /// Creates the namespace, and a folder with the chart and the files that a reader of the manual writes.
    pub(super) fn new(namespace: &str) -> Result<Operator> {
        let folder = Path::new(HOME).join(namespace);
        fs::create_dir(&folder)?;
        std::os::unix::fs::symlink(root().join("deploy"), folder.join("deploy"))?;
        fs::write(folder.join("values.yaml"), block("values")? + VALUES)?;
        let store = block("store")?.replace("https://s3.example.com", &format!("http://{ADDRESS}:{STORE_PORT}"));
        fs::write(folder.join("rclone.conf"), store)?;
        let operator = Operator { namespace: namespace.into(), folder, expected: RefCell::default() };
        operator.run(&format!(
            "install -m 600 ../kubeconfig.yaml .
             kubectl create namespace {namespace}
             kubectl config set-context --current --namespace {namespace}"
        ))?;
        Ok(operator)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Runs shell commands, and returns their standard output.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        Ok(printed(&mut bash(&self.folder, script))?.trim().into())
    }

    /// Runs the block `name` of the manual.
    pub(super) fn follow(&self, name: &str) -> Result<String> {
        self.run(&block(name)?)
    }

    /// Checks that shell commands fail, and print `reason`.
    pub(super) fn is_refused(&self, script: &str, reason: &str) -> Result<()> {
        let output = ended(&mut bash(&self.folder, script))?;
        let error = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success(), "`{script}` has succeeded");
        ensure!(error.contains(reason), "`{script}` has failed without {reason:?}: {error}");
        Ok(())
    }

    /// Installs the chart as the manual does, and creates the first tasks.
    pub(super) fn install(&self) -> Result<()> {
        self.follow("install")?;
        self.wait_for_service()?;
        self.planned("install", || self.has_voters(3))
    }

    /// Waits until the service accepts a task. kube-proxy learns about the first ready pod later than Helm.
    pub(super) fn wait_for_service(&self) -> Result<()> {
        let client = self.client()?;
        self.expected.borrow_mut().insert(eventually(PATIENCE, || client.create())?);
        Ok(())
    }

    /// Returns a client with the current producer's token.
    pub(super) fn client(&self) -> Result<Client> {
        let service = self.run("kubectl get service queue-codeq -o jsonpath={.spec.clusterIP}:8080")?.parse()?;
        Ok(Client { service, token: self.run("cat credentials/producer.token")? })
    }

    /// Runs a job under load. No request may fail, and no task may be lost.
    pub(super) fn planned<T>(&self, name: &str, job: impl FnOnce() -> Result<T>) -> Result<()> {
        let begun = Instant::now();
        let requests = self.client()?.during(job)?;
        self.expected.borrow_mut().extend(requests.acknowledged.iter().cloned());
        self.account(name, begun, &requests)?;
        ensure!(requests.failures.is_empty(), "{name}: requests have failed:\n{}", requests.failures.join("\n"));
        Ok(())
    }

    /// Runs a job under load that may fail requests and discard the tasks created meanwhile. The expected tasks must
    /// remain, and the service must work afterwards.
    pub(super) fn disruptive<T>(&self, name: &str, job: impl FnOnce() -> Result<T>) -> Result<()> {
        let begun = Instant::now();
        let requests = self.client()?.during(job)?;
        self.wait_for_service()?;
        self.account(name, begun, &requests)
    }

    /// Prints the figures of a job, and checks that the cluster has all expected tasks.
    fn account(&self, name: &str, begun: Instant, requests: &Requests) -> Result<()> {
        let (seconds, failed) = (begun.elapsed().as_secs(), requests.failures.len());
        let (expected, stored) = (self.expected.borrow(), self.tasks()?);
        println!(
            "  {name}: {seconds} s, {} requests, slowest {} ms, {failed} failed, {} discarded; \
             {} of {} expected tasks lost",
            requests.acknowledged.len() + failed,
            requests.slowest.as_millis(),
            requests.acknowledged.difference(&stored).count(),
            expected.difference(&stored).count(),
            expected.len(),
        );
        if let Some(id) = expected.difference(&stored).next() {
            bail!("{name}: task {id} is lost");
        }
        Ok(())
    }

    /// Returns the IDs of the client's tasks in the cluster.
    pub(super) fn tasks(&self) -> Result<BTreeSet<String>> {
        let list = format!("{}codeq task list {QUEUE} --limit 1000000 --field id", self.connection("producer")?);
        Ok(self.run(&list)?.lines().map(Into::into).collect())
    }

    /// Returns a shell line after which `codeq` uses the service, with the token of `role`.
    pub(super) fn connection(&self, role: &str) -> Result<String> {
        Ok(format!("export CODEQ_ENDPOINTS={} CODEQ_TOKEN_FILE=credentials/{role}.token\n", self.client()?.service))
    }

    pub(super) fn members(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.run("kubectl exec queue-codeq-0 -- codeq member list --output json")?)?)
    }

    /// Waits for `count` healthy voters, and checks that the cluster has no other member.
    pub(super) fn has_voters(&self, count: usize) -> Result<()> {
        self.run(&format!(
            "kubectl wait statefulset/queue-codeq --for jsonpath={{.status.readyReplicas}}={count} --timeout 5m
             kubectl exec queue-codeq-0 -- codeq wait --voters {count}"
        ))?;
        let members = self.members()?;
        ensure!(members["nodes"].as_array().map(Vec::len) == Some(count), "expected {count} members: {members}");
        Ok(())
    }

    /// Deletes the release with its volumes and Secrets.
    pub(super) fn delete_cluster(&self) -> Result<()> {
        self.run("helm uninstall queue --ignore-not-found; kubectl delete job,pod,pvc,secret --all").map(drop)
    }

    /// Returns the state of the namespace and the logs of its pods.
    pub(super) fn diagnostics(&self) -> Result<String> {
        self.run(
            "kubectl get pod,pvc,job -o wide
             kubectl events
             kubectl logs --selector app.kubernetes.io/instance=queue --all-containers --prefix --tail -1 || true",
        )
    }
}
