//! The entries that a leader keeps on disk for a member that is slow or receives a snapshot.

use base::log::SpillJob;

use super::*;

/// With this limit, each entry of these tests is a chunk.
const BYTES_MAX: u64 = 8 << 10;

struct Replacement {
    cluster: Cluster,
    /// The spill of the leader, which is the first member.
    chunks: Vec<Vec<Entry>>,
    /// The index of the first snapshot of the third member.
    snapshot: Index,
}

impl Replacement {
    /// Returns a group whose third member has installed a snapshot, is cut off, and lacks 20 spilled entries.
    fn new() -> Replacement {
        let mut cluster = Cluster::new(5);
        cluster.members[0].group.limit_spill(BYTES_MAX);
        cluster.members[0].group.campaign();
        cluster.settle();
        cluster.cut_off = Some(3);
        cluster.propose(0, "in the snapshot");
        cluster.tick(40);
        cluster.save(0, 0);
        assert!(cluster.members[0].group.next_spill_job().is_none(), "an absent member gets no spill");
        let message = (0..20).find_map(|_| exchange(&mut cluster)).expect("the member needs a snapshot");
        let saved = cluster.members[0].saved.clone();
        let mut run = Replacement { cluster, chunks: Vec::new(), snapshot: saved.0.index };
        for number in 0..20 {
            run.cluster.propose(0, &format!("{number}"));
            run.cluster.save(0, 0);
            run.leader().trim_log(Some(0));
            assert_eq!(run.run_jobs(), 0);
        }
        assert_eq!(run.chunks.len(), 20);
        run.cluster.members[2].saved = saved;
        run.cluster.members[2].group.step(message);
        run.leader().on_snapshot_sent(3, true);
        run.cluster.settle();
        run
    }

    fn leader(&mut self) -> &mut Group {
        &mut self.cluster.members[0].group
    }

    /// Runs all due jobs, and returns the number of reads.
    fn run_jobs(&mut self) -> usize {
        let mut reads = 0;
        while let Some(job) = self.leader().next_spill_job() {
            let mut entries = Vec::new();
            match job {
                SpillJob::Append(chunk) => self.chunks.push(chunk),
                SpillJob::Read(chunk) => entries.clone_from(&self.chunks[chunk]),
                SpillJob::Clear => self.chunks.clear(),
            }
            reads += usize::from(!entries.is_empty());
            self.leader().on_spilled(Some(entries));
        }
        reads
    }

    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.leader().limit_spill(BYTES_MAX);
            self.run_jobs();
            self.cluster.tick(1);
        }
    }

    /// Lets the member catch up. Returns whether it has needed another snapshot.
    fn finish(mut self) -> bool {
        self.cluster.cut_off = None;
        self.tick(40);
        assert_eq!(self.cluster.members[2].applied, self.cluster.members[0].applied);
        assert!(self.chunks.is_empty());
        self.cluster.members[2].saved.0.index != self.snapshot
    }
}

/// Performs a tick of the leader and exchanges its messages with the third member. Returns a snapshot instead.
fn exchange(cluster: &mut Cluster) -> Option<Message> {
    cluster.members[0].group.tick();
    for (from, to) in [(0, 2), (2, 0)] {
        for message in cluster.outbox(from).into_iter().filter(|message| message.to() == to as u64 + 1) {
            if message.snapshot().is_some() {
                return Some(message);
            }
            cluster.members[to].group.step(message);
        }
    }
    None
}

#[test]
fn one_snapshot_suffices_although_the_leader_keeps_no_log_in_memory() {
    assert!(!Replacement::new().finish());
}

/// Goal: the entries that a present member lacks stay in memory while they are few, and go to the disk when they are
/// many. The member needs no snapshot.
#[test]
fn a_slow_member_catches_up_from_the_disk() {
    for (trailing_bytes, chunks) in [(1 << 20, 0), (1 << 10, 20)] {
        let mut cluster = Cluster::new(5);
        cluster.members[0].group.limit_spill(BYTES_MAX);
        cluster.members[0].group.campaign();
        cluster.settle();
        cluster.save(0, trailing_bytes);
        cluster.cut_off = Some(3);
        for number in 0..20 {
            cluster.propose(0, &format!("{number}"));
        }
        cluster.save(0, trailing_bytes);
        let snapshot = cluster.members[2].saved.0.index;
        let mut run = Replacement { cluster, chunks: Vec::new(), snapshot };
        run.run_jobs();
        assert_eq!(run.chunks.len(), chunks);
        assert!(!run.finish());
    }
}

/// Goal: the leader reads only a few chunks beyond the member's acknowledgement, and sends them again if they are lost.
#[test]
fn a_lost_window_is_sent_again() {
    let mut run = Replacement::new();
    run.cluster.cut_off = None;
    run.cluster.tick(4);
    run.cluster.cut_off = Some(3);
    assert_eq!(run.run_jobs(), 4);
    run.cluster.settle();
    assert_eq!(run.run_jobs(), 0);
    assert!(!run.finish());
}

/// Goal: a failed job, the limit, a long absence and a new leader each end the spill, and the member still catches up.
#[test]
fn a_dropped_spill_costs_another_snapshot() {
    let causes: [fn(&mut Replacement); 4] = [
        |run| {
            assert!(run.leader().next_spill_job().is_some());
            run.leader().on_spilled(None);
        },
        |run| run.leader().limit_spill(100),
        |run| run.tick(400),
        |run| {
            run.cluster.save(1, 0);
            run.leader().transfer_to(2);
            run.tick(2);
        },
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let mut run = Replacement::new();
        cause(&mut run);
        run.run_jobs();
        assert!(run.chunks.is_empty(), "cause {number}");
        assert!(run.finish(), "cause {number}");
    }
}
