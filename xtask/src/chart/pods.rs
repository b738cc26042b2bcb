//! Runs the pods of a StatefulSet as containers, with the rendered arguments, variables, user, rights, volumes and
//! names, and checks them with the rendered probes.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{ask, eventually};
use serde_json::{Value, json};

use crate::chart::objects::{list, text};
use crate::chart::pod::{Pod, TOKEN, image, pod};
use crate::docker::{docker, logs, printed};

/// Time limit from the start of all pods until the cluster has formed.
const FORMED_MAX: Duration = Duration::from_secs(30);

/// The pods of a StatefulSet, as containers in their own network. Dropping it removes them.
pub(super) struct Pods {
    network: String,
    /// The folders of Secrets and existing claims.
    objects: PathBuf,
    spec: Value,
    pods: Vec<Pod>,
}

impl Pods {
    pub(super) fn start(set: &Value, objects: &Path) -> Result<Pods> {
        let network = format!("codeq-chart-{}", std::process::id());
        docker(&["network", "create", &network])?;
        let mut pods = Pods { network, objects: objects.to_owned(), spec: set["spec"].clone(), pods: Vec::new() };
        for place in 0..replicas(set)? {
            pods.add(set, place)?;
        }
        Ok(pods)
    }

    pub(super) fn count(&self) -> usize {
        self.pods.len()
    }

    fn add(&mut self, set: &Value, place: u64) -> Result<()> {
        let pod = pod(set, place, &self.network, &self.objects)?;
        for volume in list(&set["spec"]["volumeClaimTemplates"]) {
            docker(&["volume", "create", &format!("{}-{}", pod.container, text(&volume["metadata"]["name"])?)])?;
        }
        self.pods.push(pod);
        self.run(self.pods.len() - 1)
    }

    fn run(&self, place: usize) -> Result<()> {
        let arguments: Vec<&str> = self.pods[place].arguments.iter().map(String::as_str).collect();
        docker(&[&["run", "--detach"], &arguments[..]].concat()).map(|_| ())
    }

    /// Returns the address of a pod's port named `port`.
    pub(super) fn addr(&self, place: usize, port: &str) -> Result<SocketAddr> {
        let look = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let address = docker(&["inspect", "--format", look, &self.pods[place].container])?;
        let ports = list(&self.spec["template"]["spec"]["containers"][0]["ports"]);
        let number = ports.iter().find(|known| known["name"] == port).map(|known| known["containerPort"].clone());
        let number = number.with_context(|| format!("the container has no port named {port}"))?;
        Ok(format!("{}:{number}", address.trim()).parse()?)
    }

    /// Runs the container's probe `name` on a pod.
    fn probe(&self, place: usize, name: &str) -> Result<()> {
        let probe = &self.spec["template"]["spec"]["containers"][0][name];
        if let Some(words) = probe["exec"]["command"].as_array() {
            return self.exec(place, &words.iter().map(text).collect::<Result<Vec<_>>>()?).map(drop);
        }
        let get = &probe["httpGet"];
        let addr = self.addr(place, text(&get["port"])?)?;
        let url = format!("{}://{addr}{}", text(&get["scheme"])?.to_lowercase(), text(&get["path"])?);
        // The kubelet verifies no certificate either.
        let mut curl = Command::new("curl");
        printed(curl.args(["--fail", "--insecure", "--noproxy", "*", "--max-time", "3", &url])).map(drop)
    }

    /// Runs a command in a pod and returns its output.
    pub(super) fn exec(&self, place: usize, command: &[&str]) -> Result<String> {
        docker(&[&["exec", &self.pods[place].container], command].concat())
    }

    fn nodes(&self, place: usize) -> Result<Value> {
        Ok(serde_json::from_str(&self.exec(place, &["codeq", "members", "--output", "json"])?)?)
    }

    /// Waits until every pod passes its probes and reports a leader and `voters` voters.
    pub(super) fn formed(&self, voters: usize) -> Result<()> {
        for (place, pod) in self.pods.iter().enumerate() {
            let is_formed = eventually(FORMED_MAX, || {
                for name in ["startupProbe", "livenessProbe", "readinessProbe"] {
                    self.probe(place, name).with_context(|| format!("{name} of {}", pod.name))?;
                }
                let nodes = self.nodes(place)?;
                ensure!(nodes["quorum"]["voters"] == voters && nodes["leader"].is_string(), "{nodes}");
                Ok(())
            });
            is_formed.with_context(|| logs(&pod.container, None).unwrap_or_default().join("\n"))?;
        }
        Ok(())
    }

    /// Checks that the containers match the rendered pods.
    pub(super) fn differences(&self) -> Result<()> {
        let container = &self.spec["template"]["spec"]["containers"][0];
        for (place, pod) in self.pods.iter().enumerate() {
            let runs: Value = serde_json::from_str(&docker(&["inspect", &pod.container])?)?;
            let runs = &runs[0];
            let variables: Vec<&str> = list(&runs["Config"]["Env"]).iter().filter_map(Value::as_str).collect();
            for (name, value) in &pod.variables {
                ensure!(
                    variables.contains(&format!("{name}={value}").as_str()),
                    "{} does not have the variable {name}={value}",
                    pod.name
                );
            }
            ensure!(
                runs["Config"]["Cmd"] == container["args"],
                "the container runs other arguments than rendered: {}",
                runs["Config"]["Cmd"]
            );
            ensure!(
                runs["Config"]["Image"] == image(container)?,
                "the container runs another image than rendered: {}",
                runs["Config"]["Image"]
            );
            ensure!(runs["HostConfig"]["ReadonlyRootfs"] == true, "the container's root file system is writable");
            for mount in list(&container["volumeMounts"]) {
                let is_there = |known: &Value| known["Destination"] == mount["mountPath"];
                let path = text(&mount["mountPath"])?;
                let temporary = runs["HostConfig"]["Tmpfs"].get(path).is_some();
                ensure!(
                    temporary || list(&runs["Mounts"]).iter().any(is_there),
                    "{} has no volume at {path}",
                    pod.name
                );
            }
            // Compares the addresses that the node announces, as another node reports them.
            let seen = self.nodes((place + 1) % self.count())?;
            let own = list(&seen["nodes"]).iter().find(|node| node["name"] == pod.name.as_str());
            let own = own.with_context(|| format!("{} is not a member: {seen}", pod.name))?;
            for (field, variable) in [("raftAddr", "CODEQ_RAFT_ADVERTISE"), ("httpAddr", "CODEQ_HTTP_ADVERTISE")] {
                ensure!(own[field] == pod.variables[variable].as_str(), "{field} of {} is {}", pod.name, own[field]);
            }
            let status = ask(self.addr(place, "http")?, "GET", "/cluster/status", Some(TOKEN), "")?.json()?;
            let groups = list(&status["groups"]).len().to_string();
            ensure!(groups == pod.variables["CODEQ_SHARDS"], "the node has {groups} groups, not CODEQ_SHARDS");
            let unknown = ask(self.addr(place, "http")?, "GET", "/cluster/nodes", None, "")?.status;
            ensure!(unknown == 401, "a request without a token returned status {unknown}, not 401");
        }
        Ok(())
    }

    /// Deletes the leader's pod and creates it again with its volume.
    pub(super) fn survive_a_deletion(&self) -> Result<()> {
        let task = json!({ "command": "CHART", "payload": 1 }).to_string();
        let before = self.nodes(0)?;
        let leader = text(&before["leader"])?;
        let place = self.pods.iter().position(|pod| pod.name == leader).context("no pod is the leader")?;
        docker(&["rm", "--force", &self.pods[place].container])?;
        let other = (place + 1) % self.count();
        eventually(FORMED_MAX, || {
            let answer = ask(self.addr(other, "http")?, "POST", "/v1/codeq/tasks", Some(TOKEN), &task)?;
            ensure!(answer.status == 202, "{answer}");
            Ok(())
        })?;
        self.run(place)?;
        self.formed(self.count())?;
        let id = |nodes: &Value| {
            list(&nodes["nodes"]).iter().find(|node| node["name"] == leader).map(|node| node["id"].clone())
        };
        ensure!(id(&self.nodes(place)?) == id(&before), "the recreated pod has another member id");
        Ok(())
    }

    /// Adds the pods that `set` has in addition.
    pub(super) fn grow(mut self, set: &Value) -> Result<Pods> {
        self.spec = set["spec"].clone();
        for place in self.count() as u64..replicas(set)? {
            self.add(set, place)?;
        }
        self.formed(self.count())?;
        Ok(self)
    }

    /// Stops the pods as Kubernetes does: SIGTERM, then SIGKILL after the grace period.
    pub(super) fn stop(&self) -> Result<()> {
        let grace = self.spec["template"]["spec"]["terminationGracePeriodSeconds"].to_string();
        for pod in &self.pods {
            docker(&["stop", "--time", &grace, &pod.container])?;
            let status = docker(&["inspect", "--format", "{{.State.ExitCode}}", &pod.container])?;
            ensure!(status.trim() == "0", "{} exited with status {}", pod.name, status.trim());
        }
        Ok(())
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        // Ignore errors: some objects may already be gone.
        for pod in &self.pods {
            let _ = docker(&["rm", "--force", &pod.container]);
            for volume in list(&self.spec["volumeClaimTemplates"]) {
                let name = volume["metadata"]["name"].as_str().unwrap_or_default();
                let _ = docker(&["volume", "rm", "--force", &format!("{}-{name}", pod.container)]);
            }
        }
        let _ = docker(&["network", "rm", &self.network]);
    }
}

fn replicas(set: &Value) -> Result<u64> {
    set["spec"]["replicas"].as_u64().context("the StatefulSet has no replicas")
}
