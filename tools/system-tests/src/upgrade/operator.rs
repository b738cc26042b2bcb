//! Changes the versions of a cluster's nodes with the commands of `docs/upgrade.md`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use harness::{PATIENCE, ended, eventually, printed};
use serde_json::json;

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::features::client::Retrying;
use crate::upgrade::release::RELEASE;

/// The edition of the program under test, which is the last column of the table `shard`.
const EDITION: u32 = 7;

/// More shards than nodes, so that forwarding and leading happen on each node.
const SHARDS: &str = "4";

/// The exit status of a server that cannot read its data directory.
const UNREADABLE_DATA: i32 = 8;

/// What a node logs if its digest differs from those of the others, and if it replaces its state for that reason.
const DIFFERENCES: [&str; 3] = ["storage.damaged", "storage.rebuilt", "replicas-differ"];

/// What a node logs if it cannot decode a message of a peer.
const UNDECODED: [&str; 2] = ["invalid message", "invalid frame"];

/// Which program a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Old,
    New,
}

/// The two programs of an upgrade.
pub(super) struct Programs {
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
        cluster.option("--webhook-targets", "127.0.0.1/32");
        // A member that was away for a moment needs a snapshot.
        cluster.option("--storage-trailing-log-bytes", "64KiB");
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

    /// The steps "Go back". A release with an older data format must refuse the converted directory, and starts with
    /// an empty one.
    pub(super) fn go_back(&mut self, place: usize) -> Result<()> {
        self.stop(place)?;
        if self.versions[place] == Version::New && !RELEASE.reads_new_data() {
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

    /// Checks that all nodes have the same rows, which include the digests and the edition. They must run one
    /// version and have no load.
    pub(super) fn check_replicas(&self) -> Result<()> {
        let rows = (0..SHARDS.parse()?).map(|shard| self.check_shard(shard)).sum::<Result<usize>>()?;
        println!("the replicas agree in {rows} rows");
        Ok(())
    }

    /// Compares one shard, and returns the number of its rows.
    fn check_shard(&self, shard: u16) -> Result<usize> {
        let position = |dump: &str| dump.lines().find(|line| line.starts_with("-- applied index")).map(str::to_owned);
        // A shard with timers gets an entry every few seconds, also between the checkpoints of two nodes.
        let dumps = eventually(PATIENCE, || {
            self.cluster.command(0, &["snapshot", "trigger"])?;
            let dumps = self.dump_at_once(shard)?;
            let first = position(&dumps[0]);
            let are_level = first.is_some() && dumps.iter().all(|dump| position(dump) == first);
            ensure!(are_level, "the checkpoints of shard {shard} are at different entries");
            let adopts = |row: &str| {
                row.starts_with("INSERT INTO shard ") && row.rsplit(',').nth(1) == Some(&EDITION.to_string())
            };
            let is_upgraded = self.versions[0] == Version::New;
            ensure!(!is_upgraded || dumps[0].lines().any(adopts), "shard {shard} has not adopted edition {EDITION}");
            Ok(dumps)
        })?;
        for (name, dump) in NAMES.iter().zip(&dumps) {
            let difference = dumps[0].lines().zip(dump.lines()).find(|(first, other)| first != other);
            ensure!(*dump == dumps[0], "the rows of {} and {name} differ: {difference:?}", NAMES[0]);
        }
        Ok(dumps[0].lines().filter(|line| line.starts_with("INSERT")).count())
    }

    /// Dumps a shard on all nodes, before their next checkpoints.
    fn dump_at_once(&self, shard: u16) -> Result<Vec<String>> {
        std::thread::scope(|scope| {
            let dumps: [_; NODES] = std::array::from_fn(|place| {
                let mut command = Command::new(self.cluster.program(place));
                command.args(["debug", "db", "dump", "--shard", &shard.to_string(), "--data-dir"]);
                command.arg(self.cluster.data(place));
                scope.spawn(move || printed(&mut command))
            });
            dumps.into_iter().map(|dump| dump.join().expect("a dump does not panic")).collect()
        })
    }

    /// Checks that no node has ever differed from the others, has been rebuilt, or has failed to decode a message.
    pub(super) fn check_logs(&self) -> Result<()> {
        for (place, name) in NAMES.iter().enumerate() {
            for text in DIFFERENCES.iter().chain(&UNDECODED) {
                ensure!(self.cluster.logged(place, text)? == 0, "{name} has logged {text:?}");
            }
        }
        Ok(())
    }
}
