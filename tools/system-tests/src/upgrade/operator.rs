//! Changes the versions of a cluster's nodes with the commands of `docs/upgrade.md`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use harness::{PATIENCE, ended, eventually, printed};
use serde_json::json;

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::features::client::Retrying;
use crate::features::tasks::Features;
use crate::upgrade::releases::Release;

/// More shards than nodes, so that forwarding and leading happen on each node.
const SHARDS: &str = "4";

/// The exit status of a server that cannot read its data directory.
const UNREADABLE_DATA: i32 = 8;

/// Makes the nodes that start from now on send a snapshot to a member that was away for a moment.
pub(super) fn shorten_log(cluster: &mut Cluster) {
    cluster.option("--storage-trailing-log-bytes", "64KiB");
}

/// Which program a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Old,
    New,
}

/// The two programs of an upgrade.
pub(super) struct Programs {
    pub(super) release: Release,
    pub(super) old: PathBuf,
    pub(super) new: PathBuf,
}

/// The operator of a cluster whose nodes run either program.
pub(super) struct Operator<'a> {
    pub(super) cluster: Cluster,
    programs: &'a Programs,
    versions: [Version; NODES],
}

impl<'a> Operator<'a> {
    /// Founds a cluster of the old version.
    pub(super) fn found(programs: &'a Programs, mut cluster: Cluster) -> Result<Operator<'a>> {
        cluster.option("--shards", SHARDS);
        if programs.release.features >= Features::TaskOptions {
            cluster.option("--webhook-targets", "127.0.0.1/32");
        }
        cluster.start_all()?;
        Ok(Operator { cluster, programs, versions: [Version::Old; NODES] })
    }

    /// The steps "Before you start".
    pub(super) fn back_up(&self) -> Result<()> {
        let file = self.cluster.folder().within("before-upgrade.tar").display().to_string();
        self.wait(0, &["--voters", "3"])?;
        self.cluster.command(0, &["snapshot", "save", &file])?;
        printed(Command::new(&self.programs.new).args(["snapshot", "verify", &file]))?;
        self.check_versions()
    }

    /// The steps "Upgrade each node".
    pub(super) fn upgrade(&mut self, place: usize) -> Result<()> {
        self.stop(place)?;
        self.start(place, Version::New)?;
        self.wait_for(place)
    }

    /// Upgrades a node although the release is too old. Checks that both sides log the remedy, that the others keep
    /// serving, and that the node is not ready.
    pub(super) fn upgrade_refused(&mut self, place: usize) -> Result<()> {
        let remedy = "upgrade all nodes to 0.4.0 first";
        self.stop(place)?;
        let before = (0..NODES).map(|node| self.cluster.logged(node, remedy)).collect::<Result<Vec<_>>>()?;
        self.start(place, Version::New)?;
        for (node, before) in before.iter().enumerate() {
            wait_until("each node to log the refusal", || Ok(self.cluster.logged(node, remedy)? > *before))?;
        }
        let others = Retrying(Cluster::others(place).map(|other| self.cluster.addr(other)).to_vec());
        others.post("/v1/codeq/tasks", &json!({ "command": "refused", "payload": 1 }))?;
        let ready = eventually(PATIENCE, || self.cluster.get(place, "/readyz"))?;
        ensure!(ready.status == 503, "the upgraded node has no leader, but /readyz returned {ready}");
        Ok(())
    }

    /// The steps "Go back".
    pub(super) fn go_back(&mut self, place: usize) -> Result<()> {
        self.stop(place)?;
        self.start_old_again(place)
    }

    /// A release with an older data format must refuse the converted directory, and starts with an empty one. Any other
    /// release continues with the directory.
    pub(super) fn start_old_again(&mut self, place: usize) -> Result<()> {
        if self.versions[place] == Version::New && !self.programs.release.reads_new_data() {
            self.start(place, Version::Old)?;
            let (status, log) = self.cluster.wait_until_ended(place)?;
            ensure!(status == Some(UNREADABLE_DATA), "the old program ended with {status:?} on upgraded data:\n{log}");
            self.cluster.wipe(place)?;
        }
        self.start(place, Version::Old)?;
        self.wait_for(place)
    }

    /// Starts a node that the log has outrun, and checks that it catches up by a snapshot.
    pub(super) fn catch_up(&mut self, place: usize, version: Version) -> Result<()> {
        let installed = "raft.snapshot.installed";
        let before = self.cluster.logged(place, installed)?;
        self.start(place, version)?;
        self.wait_for(place)?;
        wait_until("the ready node to log its snapshot", || Ok(self.cluster.logged(place, installed)? > before))
    }

    /// Stops a node as soon as the check of the quorum allows it.
    pub(super) fn stop(&mut self, place: usize) -> Result<()> {
        eventually(PATIENCE, || self.check_quorum(place))?;
        self.cluster.stop(place)
    }

    /// Asks whether a node may stop. An upgraded node answers if there is one.
    pub(super) fn check_quorum(&self, place: usize) -> Result<String> {
        let asked = self.versions.iter().position(|version| *version == Version::New).unwrap_or(place);
        self.cluster.command(asked, &["check", "quorum", "--node", NAMES[place]])
    }

    pub(super) fn start(&mut self, place: usize, version: Version) -> Result<()> {
        self.versions[place] = version;
        self.cluster.install(place, if version == Version::Old { &self.programs.old } else { &self.programs.new });
        self.cluster.spawn(place)
    }

    /// The gate after a restart.
    pub(super) fn wait_for(&self, place: usize) -> Result<()> {
        self.wait(place, &["--ready", "--voters", "3"])
    }

    fn wait(&self, place: usize, conditions: &[&str]) -> Result<()> {
        let longest = format!("{}s", PATIENCE.as_secs());
        self.cluster.command(place, &[&["wait", "--for", &longest], conditions].concat()).map(drop)
    }

    /// Makes a node the leader of all shards.
    pub(super) fn lead(&self, place: usize) -> Result<()> {
        eventually(PATIENCE, || self.cluster.command(place, &["leader", "transfer", NAMES[place]])).map(drop)
    }

    /// Writes until the log of `leader`, which leads all shards, lacks entries that the stopped node `away` needs.
    pub(super) fn outrun(&self, leader: usize, away: usize) -> Result<()> {
        // A leader keeps a longer log for a member that still counts as present.
        wait_until("the stopped node to count as failed", || {
            Ok(self.cluster.get(leader, &format!("/cluster/nodes/{}", NAMES[away]))?.json()?["alive"] == "failed")
        })?;
        let ballast = json!({ "tasks": vec![json!({ "command": "ballast", "payload": "x".repeat(2_000) }); 100] });
        let client = Retrying(vec![self.cluster.addr(leader)]);
        (0..3).try_for_each(|_| client.post("/v1/codeq/tasks/batch", &ballast).map(drop))?;
        // The answer names the stopped node as failed.
        self.cluster.post(leader, "/cluster/snapshot/trigger", &json!({})).map(drop)
    }

    /// Checks that `codeq version --all` fails exactly while the versions differ.
    pub(super) fn check_versions(&self) -> Result<()> {
        let is_mixed = self.versions.iter().any(|version| *version != self.versions[0]);
        eventually(PATIENCE, || {
            let status = ended(&mut self.cluster.client(0, &["version", "--all"]))?.status;
            ensure!(status.success() != is_mixed, "`codeq version --all` ended with {status} for {:?}", self.versions);
            Ok(())
        })
    }

    /// Checks that all nodes have the same rows. They must run one version and have no load.
    pub(super) fn check_replicas(&self) -> Result<()> {
        let dump = |place: usize| {
            let mut command = Command::new(self.cluster.program(place));
            let dump = printed(command.args(["debug", "db", "dump", "--data-dir"]).arg(self.cluster.data(place)));
            // A member counts the stored bytes of completed tasks only from its upgrade on.
            let is_compared = |line: &&str| !line.starts_with("INSERT INTO usage_");
            dump.map(|dump| dump.lines().filter(is_compared).map(replicated_part).collect::<Vec<_>>().join("\n"))
        };
        let positions = |dump: &str| -> Vec<String> {
            dump.lines().filter(|line| line.starts_with("-- applied index")).map(str::to_owned).collect()
        };
        // A timer can add an entry between the checkpoints of two nodes.
        let dumps = eventually(PATIENCE, || {
            self.cluster.command(0, &["snapshot", "trigger"])?;
            let dumps = (0..NODES).map(dump).collect::<Result<Vec<String>>>()?;
            let first = positions(&dumps[0]);
            let are_level = !first.is_empty() && dumps.iter().all(|dump| positions(dump) == first);
            ensure!(are_level, "the checkpoints of the nodes are at different entries");
            Ok(dumps)
        })?;
        for (name, dump) in NAMES.iter().zip(&dumps) {
            let difference = dumps[0].lines().zip(dump.lines()).find(|(first, other)| first != other);
            ensure!(*dump == dumps[0], "the rows of {} and {name} differ: {difference:?}", NAMES[0]);
        }
        println!("the replicas agree in {} rows", dumps[0].lines().filter(|line| line.starts_with("INSERT")).count());
        Ok(())
    }
}

/// Returns the part of a dump's line in which all replicas agree. A member records the last confirmed operation of a
/// channel only from its upgrade on, so that column and the row's checksum can differ until the next confirmation.
fn replicated_part(line: &str) -> String {
    match line.split(',').collect::<Vec<_>>()[..] {
        [key, _checksum, received, sent, _confirmed] if key.starts_with("INSERT INTO channels ") => {
            format!("{key},{received},{sent}")
        }
        _ => line.to_owned(),
    }
}
