//! Three nodes with their ports and data directories.

use std::path::PathBuf;

use crate::process::{Codeq, End, eventually, free_ports, ready, request, run};

pub(crate) const NAMES: [&str; 3] = ["node-a", "node-b", "node-c"];

/// The places of three nodes. The test owns their processes.
pub(crate) struct Three {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) http: [u16; 3],
    peers: [u16; 3],
    /// The flags of every start.
    flags: &'static [&'static str],
}

impl Three {
    pub(crate) fn new() -> Three {
        let [a, b, c, d, e, f] = free_ports();
        let folder = tempfile::tempdir().expect("a folder can be made");
        Three { folder, http: [a, b, c], peers: [d, e, f], flags: &[] }
    }

    /// These nodes also promote new members at once.
    pub(crate) fn with_two_shards() -> Three {
        Three { flags: &["--shards", "2", "--promote-after", "100ms"], ..Three::new() }
    }

    pub(crate) fn start(&self, place: usize, more: &[&str]) -> Codeq {
        self.start_in(place, more, &[])
    }

    fn start_in(&self, place: usize, more: &[&str], environment: &[(&str, &str)]) -> Codeq {
        let (data, http, peer) = (self.data(place).display().to_string(), self.addr(place), self.peer(place));
        let own = ["serve", "--node-id", NAMES[place], "--data-dir", &data, "--http-addr", &http, "--raft-addr", &peer];
        Codeq::start(&[&own, self.flags, more].concat(), environment)
    }

    /// Forms a cluster, and waits until each node is ready.
    pub(crate) fn start_all(&self) -> Vec<Codeq> {
        self.start_all_in(&[], &[])
    }

    pub(crate) fn start_all_in(&self, more: &[&str], environment: &[(&str, &str)]) -> Vec<Codeq> {
        let list = self.list();
        let flags = [&["--initial-cluster", &list][..], more].concat();
        let nodes = (0..3).map(|place| self.start_in(place, &flags, environment)).collect();
        (0..3).for_each(|place| ready(&self.addr(place)));
        nodes
    }

    pub(crate) fn data(&self, place: usize) -> PathBuf {
        self.folder.path().join(NAMES[place])
    }

    pub(crate) fn addr(&self, place: usize) -> String {
        format!("127.0.0.1:{}", self.http[place])
    }

    pub(crate) fn peer(&self, place: usize) -> String {
        format!("127.0.0.1:{}", self.peers[place])
    }

    pub(crate) fn list(&self) -> String {
        let entry = |place: usize| format!("{}={}", NAMES[place], self.peer(place));
        (0..3).map(entry).collect::<Vec<_>>().join(",")
    }

    /// Waits until a node reports that it is not ready, with this reason.
    pub(crate) fn waits_for(&self, place: usize, why: &str) {
        eventually(why, || {
            let answer = request(&self.addr(place), "/readyz", None, None).ok()?;
            (answer.status == 503 && answer.body.contains(why)).then_some(())
        });
    }

    pub(crate) fn command(&self, place: usize, args: &[&str]) -> End {
        run(&[args, &["--endpoints", &self.addr(place)]].concat(), &[])
    }

    /// The rows of `codeq member list`, by node name.
    pub(crate) fn members(&self, place: usize) -> serde_json::Value {
        let End { status, output } = self.command(place, &["member", "list", "-o", "json"]);
        assert_eq!(status, Some(0), "{output}");
        serde_json::from_str(&output).expect("it is JSON")
    }

    /// Waits until a node knows this number of voters.
    pub(crate) fn has_voters(&self, place: usize, count: usize) {
        eventually(&format!("there are {count} voters"), || {
            (self.members(place)["quorum"]["voters"] == count).then_some(())
        });
    }
}
