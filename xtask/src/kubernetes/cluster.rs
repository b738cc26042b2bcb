//! Starts the servers of Kubernetes and an S3-compatible store, with the settings in `xtask/kubernetes`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use harness::{Process, eventually, printed};
use serde_json::json;

use crate::kubernetes::images;
use crate::kubernetes::isolation::{ADDRESS, SERVICES};
use crate::kubernetes::shell::bash;
use crate::repository::root;

/// The folder of the settings and the data. It exists only in the mount namespace.
pub(super) const HOME: &str = "/var/lib/kubernetes";

pub(super) const STORE_PORT: u16 = 9000;

/// Time limit for a server to start.
const START_MAX: Duration = Duration::from_secs(180);

/// Each volume serves one claim, so a new claim never finds old data.
const VOLUME_COUNT: usize = 100;

const SECRETS: &str = "openssl genrsa -out accounts.key 2048
                       openssl rand -hex 16 > token
                       echo $(cat token),admin,admin,system:masters > tokens.csv";

/// The running servers.
pub(super) struct Cluster {
    servers: Vec<Process>,
    logs: PathBuf,
}

impl Cluster {
    /// Returns when pods with the image of `program` can start. Replaces the folder `logs`.
    pub(super) fn start(program: &Path, cgroup: &str, logs: &Path) -> Result<Cluster> {
        if logs.exists() {
            fs::remove_dir_all(logs)?;
        }
        fs::create_dir(logs)?;
        printed(Command::new("cp").arg("-R").arg(root().join("xtask/kubernetes")).arg(HOME))?;
        printed(&mut bash(HOME, SECRETS))?;
        fs::create_dir_all(format!("{HOME}/store/backups"))?;

        let mut cluster = Cluster { servers: Vec::new(), logs: logs.into() };
        cluster.serve("containerd --config containerd.toml")?;
        cluster.serve("etcd --data-dir /run/etcd")?;
        cluster
            .serve(&format!("rclone serve s3 store --addr {ADDRESS}:{STORE_PORT} --auth-key ACCESS_KEY,SECRET_KEY"))?;
        // The disabled feature needs a newer etcd.
        cluster.serve(&format!(
            "kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {ADDRESS} --cert-dir . \
             --service-cluster-ip-range {SERVICES} --token-auth-file tokens.csv --authorization-mode RBAC \
             --service-account-issuer https://kubernetes.default.svc --service-account-key-file accounts.key \
             --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP \
             --admission-control-config-file admission.yaml --feature-gates SizeBasedListCostEstimate=false"
        ))?;
        wait_for("ctr version")?;
        images::import(program)?;
        wait_for("kubectl get --raw /readyz")?;
        for server in [
            "kube-controller-manager --leader-elect=false --secure-port 0",
            "kube-scheduler --leader-elect=false --secure-port 0",
            "kube-proxy --conntrack-max-per-core 0 --oom-score-adj 0 --masquerade-all",
            &format!("kubelet --config kubelet.yaml --node-ip {ADDRESS} --cgroup-root /{cgroup}"),
        ] {
            cluster.serve(&format!("{server} --kubeconfig kubeconfig.yaml"))?;
        }
        cluster.serve("coredns")?;
        create_volumes()?;
        wait_for("kubectl wait node/machine --for condition=Ready; kubectl get serviceaccount default")?;
        Ok(cluster)
    }

    fn serve(&mut self, line: &str) -> Result<()> {
        let mut words = line.split(' ');
        let program = words.next().context("the command has a program")?;
        let mut command = Command::new(program);
        command.args(words).current_dir(HOME);
        self.servers.push(Process::start(command, Some(&self.logs.join(format!("{program}.log"))))?);
        Ok(())
    }
}

fn wait_for(script: &str) -> Result<()> {
    eventually(START_MAX, || printed(&mut bash(HOME, script))).map(drop)
}

/// Creates volumes for claims without a storage class.
fn create_volumes() -> Result<()> {
    let mut objects = String::new();
    for number in 0..VOLUME_COUNT {
        let path = format!("{HOME}/volumes/{number}");
        fs::create_dir_all(&path)?;
        let anywhere = json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "Exists" }] });
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": { "name": format!("volume-{number}") },
            "spec": {
                "capacity": { "storage": "100Gi" },
                "accessModes": ["ReadWriteOnce", "ReadWriteMany"],
                "local": { "path": path },
                "nodeAffinity": { "required": { "nodeSelectorTerms": [anywhere] } },
            },
        });
        objects += &volume.to_string();
    }
    fs::write(format!("{HOME}/volumes.json"), objects)?;
    printed(&mut bash(HOME, "kubectl create -f volumes.json")).map(drop)
}
