//! The properties that must hold after every step: elections, logs, disks and states of all nodes.
//! docs/internals/simulation.md lists them by their ids.
//!
//! The simulator knows what no node knows: every written entry, the durable part of each disk, and the applied entries
//! of each node.

use base::checksum::crc32c;
use base::codec::Reader;
use base::log::Entry;
use base::machine::{NextDue, StateMachine};
use base::rng::mix_all;
use base::{Position, ShardId, Stamps, Term};
use consensus::codec::MEMBERS;
use queue::{Answer, Query, QueueMachine};
use replica::{Role, ShardStatus};

use crate::clock::EPOCH_MS;
use crate::observed::{Committed, Deadline, FIRST_ENTRY, Progress};
use crate::process::{Replica, usage};
use crate::upgrade;
use crate::world::World;

/// Maximum number of entries that a leader commits in the turn in which it applies a change of members.
const UNAPPLIED_MAX: u64 = 20;

/// The schedule clock may be ahead by this share of the true time in percent, for drift, and by this time in ms.
const AHEAD_MAX: (u64, u64) = (6, 2_000);

/// First bytes of encoded consensus messages.
const APPEND_RESPONSE: u8 = 2;
const VOTE: u8 = 3;
const VOTE_RESPONSE: u8 = 4;
const HEARTBEAT_RESPONSE: u8 = 8;

impl World {
    /// Records that a node violates a property at an entry.
    fn blame(&mut self, id: &str, n: usize, (shard, index): (ShardId, u64), what: &str) {
        self.violate(id, format!("n{} {what}, at entry {index} of shard {shard}", n + 1));
    }

    /// Checks a process after a turn.
    pub(crate) fn check_process(&mut self, n: usize) {
        let shards = self.replica(n).map(Replica::status).unwrap_or_default();
        for status in shards.iter().copied() {
            self.check_leader(n, &status);
            self.check_lease(n, &status);
            self.check_bounds(n, &status);
            let shard = status.shard;
            let applied = status.applied.0;
            let epoch = self.nodes[n].epoch;
            let now = Progress { epoch, applied, replacing: status.installing.then_some(status.checkpoint.0) };
            let before = self.observed.progress.insert((n, shard), now);
            if before == Some(now) {
                continue;
            }
            if let Some(before) = before.filter(|before| before.epoch == epoch) {
                if applied < before.applied {
                    self.blame("R8", n, (shard, before.applied), "does not know any more that it has applied an entry");
                } else if status.installing && before.replacing == now.replacing && applied > before.applied {
                    self.blame("R7", n, (shard, applied), "applies an entry during an installation");
                }
            }
            self.check_applied(n, &status);
            self.check_state(n, &status);
        }
        // Only now are the changes of members in this turn known.
        shards.iter().for_each(|status| self.check_confirmed(n, status));
    }

    /// R1: a term has at most one leader. R3: it has every committed entry. R6: it counts only entries of its own term.
    fn check_leader(&mut self, n: usize, status: &ShardStatus) {
        let shard = status.shard;
        let term = status.consensus.term;
        let commit = status.consensus.commit.0;
        if status.consensus.role != Role::Leader {
            self.observed.leading.remove(&(n, shard));
            return;
        }
        if let Some(before) = self.observed.progress.get(&(n, shard)) {
            let change = self.observed.change_before(shard, before.applied + 1);
            let counted = self.observed.counted.entry((shard, change)).or_default();
            *counted = commit.max(*counted);
        }
        let id = self.nodes[n].directory.id;
        let written = &self.nodes[n].directory.written[&shard];
        let before = self.observed.leading.insert((n, shard), (term, commit));
        let is_older = written.entries.get(&commit).is_some_and(|(entry, _)| entry.term < term);
        let has_counted = before.is_some_and(|(led, known)| led == term && commit > known);
        if has_counted && is_older && commit > written.checkpoint {
            return self.blame("R6", n, (shard, commit), "counts the copies of an entry of an older term");
        }
        match self.observed.leaders.insert((shard, term), id) {
            Some(leader) if leader == id => return,
            Some(_) => return self.blame("R1", n, (shard, commit), &format!("is the second leader of {term:?}")),
            None => {}
        }
        // A node can learn late that it was elected. Then entries may already be committed in later terms.
        let lacks = |entry: &Entry| {
            let own = written.entries.get(&entry.index.0);
            entry.index.0 > written.checkpoint && own.is_none_or(|(own, _)| own.term != entry.term)
        };
        let lacking =
            self.observed.committed(shard).find(|Committed { entry, known_in, .. }| *known_in < term && lacks(entry));
        if let Some(index) = lacking.map(|committed| committed.entry.index.0) {
            self.blame("R3", n, (shard, index), "leads without a committed entry");
        }
        let is_leased = self.process(n).has_leases(shard);
        self.reach_if(&[(true, "elected"), (term.0 > 1 && is_leased, "K01")]);
    }

    /// R9: the winner of an early election claims no lease while its predecessor does.
    fn check_lease(&mut self, n: usize, status: &ShardStatus) {
        let shard = status.shard;
        if !self.observed.early.contains(&(shard, status.consensus.term)) || !self.has_lease(n, status) {
            return;
        }
        let claims = |other: &usize| {
            let is_older =
                |theirs: &ShardStatus| theirs.shard == shard && theirs.consensus.term < status.consensus.term;
            let all = self.replica(*other).map(Replica::status).unwrap_or_default();
            // No lease holds if a clock stands still.
            !self.nodes[*other].clock.was_suspended()
                && all.iter().any(|theirs| is_older(theirs) && self.has_lease(*other, theirs))
        };
        let rival =
            (0..self.nodes.len()).filter(|other| self.observed.leading.contains_key(&(*other, shard))).find(claims);
        if let Some(rival) = rival {
            self.blame("R9", n, (shard, status.applied.0), &format!("claims a lease beside n{}", rival + 1));
        }
    }

    /// R10: a round of reads is confirmed only by responses that a majority has sent since the round began.
    fn check_confirmed(&mut self, n: usize, status: &ShardStatus) {
        let (shard, term) = (status.shard, status.consensus.term);
        let Some(begun) = status.confirmed else { return };
        let before = self.observed.confirmed.insert((n, shard), (term, begun));
        let configuration = &self.replica(n).expect("it is running").members(shard).configuration;
        // A leader may show a round of an earlier term. A change of members changes the majority.
        let is_new = before.is_some_and(|(led, last)| led == term && last < begun);
        let changed = self.observed.change_before(shard, status.consensus.last.0 + 1);
        let is_stable = status.applied.0 > changed + UNAPPLIED_MAX;
        let has_responded = |id: u64| {
            let responded = self.observed.responded.get(&(n, shard, id));
            id == self.nodes[n].directory.id || responded.is_some_and(|responded| *responded >= (term, begun))
        };
        if is_new && is_stable && !configuration.is_majority(has_responded) {
            self.blame("R10", n, (shard, status.applied.0), "confirms reads with responses that are older than they");
        }
    }

    /// Whether a node would report that it leads, with the server's longest default lease.
    fn has_lease(&self, n: usize, status: &ShardStatus) -> bool {
        let now = self.nodes[n].clock.now(self.time).mono;
        let is_recent = |confirmed| (now - confirmed).0 < self.options.election_ms * 4 / 5;
        let is_contested = || self.replica(n).is_some_and(|replica| replica.shards_contested().contains(&status.shard));
        status.ready && status.confirmed.is_some_and(is_recent) && !is_contested()
    }

    /// R7: the bounds of a log are ordered.
    fn check_bounds(&mut self, n: usize, status: &ShardStatus) {
        let consensus = &status.consensus;
        let applied = status.applied;
        let is_ordered = consensus.first.0 <= status.checkpoint.0 + 1
            && [status.checkpoint, applied, consensus.commit, consensus.last].is_sorted();
        // During an installation, consensus is ahead of the state.
        if !is_ordered && !status.installing {
            self.blame("R7", n, (status.shard, applied.0), &format!("has disordered bounds: {status:?}"));
        }
    }

    /// R4: all nodes apply the same entry at an index. I8: no entry has the stamps of another term.
    fn check_applied(&mut self, n: usize, status: &ShardStatus) {
        let shard = status.shard;
        let applied = status.applied.0;
        let written = self.nodes[n].directory.log(shard);
        let before = written.applied.max(FIRST_ENTRY - 1);
        if applied <= before {
            return;
        }
        written.applied = applied;
        // The simulator has not seen entries that a snapshot covers.
        let entries: Vec<Entry> =
            written.entries.range(before + 1..=applied).map(|(_, (entry, _))| entry.clone()).collect();
        let mut new = Vec::new();
        for entry in entries {
            let at = (shard, entry.index.0);
            if let Some(known) = self.observed.entry(shard, at.1) {
                if known.term != entry.term || known.data != entry.data {
                    return self.blame("R4", n, at, "applies another entry");
                }
                continue;
            }
            if at.1 != self.observed.committed_to(shard) + 1 {
                return self.blame("R4", n, at, "has not applied the entry before");
            }
            if matches!(replica::entry_operations(&entry), Ok(Some((header, _))) if header.term != entry.term) {
                return self.blame("I8", n, at, "applies stamps of another term");
            }
            if entry.data.first() == Some(&MEMBERS) {
                self.observed.changes.insert(at);
            }
            self.observed.committed.insert(at, Committed { entry, node: n, known_in: status.consensus.term });
            new.push(at);
        }
        // The node knows the members after all applied entries.
        let configuration = &self.replica(n).expect("it is running").members(shard).configuration;
        if !status.installing && applied <= self.observed.committed_to(shard) && !configuration.voters.is_empty() {
            let change = self.observed.change_before(shard, applied + 1);
            let configuration = configuration.clone();
            self.observed.configurations.entry((shard, change)).or_insert(configuration);
        }
        new.into_iter().for_each(|at| self.check_majority(n, at, "R5"));
    }

    /// A majority of the voters must have a committed entry: the voters of the last change before it, the earlier ones
    /// as long as its leader may not have applied that change, or those of later committed changes.
    fn check_majority(&mut self, n: usize, (shard, index): (ShardId, u64), id: &str) {
        let Some(term) = self.observed.entry(shard, index).map(|entry| entry.term) else { return };
        let has = |id| {
            let written = self.node_of(id).and_then(|other| self.nodes[other].directory.written.get(&shard));
            let lost = || self.observed.lost_logs.get(&id)?.get(&shard);
            written.or_else(lost).is_some_and(|written| written.has_durably(index, term))
        };
        let is_held = |change: u64| {
            let voters = self.observed.configurations.get(&(shard, change));
            voters.is_none_or(|configuration| configuration.voters.is_empty() || configuration.is_majority(has))
        };
        let last = self.observed.change_before(shard, index);
        let earlier = (last > 0).then(|| self.observed.change_before(shard, last)).filter(|earlier| {
            index - last <= UNAPPLIED_MAX || self.observed.counted.get(&(shard, *earlier)) >= Some(&index)
        });
        let latest = self.observed.change_before(shard, self.observed.committed_to(shard) + 1);
        let later = (latest > last && self.observed.configurations.contains_key(&(shard, latest))).then_some(latest);
        if !is_held(last) && !earlier.is_some_and(is_held) && !later.is_some_and(is_held) {
            let voters = format!("commits what no majority of {:?} has", self.observed.configurations[&(shard, last)]);
            self.blame(id, n, (shard, index), &voters);
        }
    }

    /// I5: equal logs make equal states. I8: see above. T1: one wrong clock does not move the schedule clock.
    fn check_state(&mut self, n: usize, status: &ShardStatus) {
        let at = (status.shard, status.applied.0);
        if status.skipped > 0 {
            return self.blame("I8", n, at, "has skipped an entry");
        }
        let Some(machine) = self.process(n).machine(at.0) else {
            self.process(n).paged.remove(&at.0);
            return;
        };
        let usage = usage(machine);
        let (features, paged) = (upgrade::hash(machine, &usage), usage.paged_tasks);
        let (due, digest) = (machine.next_due(), machine.digest());
        let deadline = Deadline { time: due.schedule.map_or(u64::MAX, |time| time.0), is_exact: paged == 0 };
        let (state, past) = (hash(machine, due), past_deadline(due, machine.stamps()));
        let (schedule, passed) = (machine.stamps().schedule.0, self.time / 1_000);
        if self.process(n).paged.insert(at.0, paged).is_some_and(|before| paged > before) {
            self.reach("evicted");
        }
        if schedule > EPOCH_MS + passed + passed * AHEAD_MAX.0 / 100 + AHEAD_MAX.1 + self.faults.jumped {
            return self.blame("T1", n, at, &format!("is {} ms ahead of the true time", schedule - EPOCH_MS - passed));
        }
        if let Some(time) = past {
            let entries = self.observed.past_deadlines.entry((at.0, time)).or_default();
            entries.insert(at.1);
            if entries.len() > PAST_DEADLINE_ENTRIES_MAX {
                return self.blame("due", n, at, &format!("never handles its deadline at {time} ms"));
            }
        }
        let is_right = !self.nodes[n].directory.wrong.contains_key(&at.0);
        if is_right && *self.observed.digests.entry(at).or_insert(digest) != digest {
            return self.blame("I5", n, at, "has another digest than other nodes");
        }
        let members = u64::from(crc32c(0, &self.process(n).node.runner.replica.members(at.0).encode()));
        let hash = mix_all(&[state, features, members]);
        let (known, known_deadline, first) = self.observed.states.entry(at).or_insert((hash, deadline, n));
        if *known != hash {
            let what = format!("differs from n{}", *first + 1);
            self.blame("I5", n, at, &what);
        } else if !known_deadline.merge(deadline) {
            self.blame("I5", n, at, "has another deadline on the schedule clock than other nodes");
        }
    }

    /// I2: messages are sent after the sync of what they promise. Checks the log after the sync of a job.
    pub(crate) fn check_synced(&mut self, n: usize) {
        let directory = &mut self.nodes[n].directory;
        if let Some(name) = directory.disk.unsynced("wal-") {
            return self.violate("I2", format!("n{} relies on {name}, which is not durable", n + 1));
        }
        directory.sealed = true;
        for written in directory.written.values_mut() {
            let (last, term) = written.in_job;
            written.durable_term = term;
            let entries = written.entries.range_mut(..=last).map(|(_, entry)| entry).rev();
            entries.take_while(|(_, durable)| !*durable).for_each(|(_, durable)| *durable = true);
        }
    }

    /// I2: see above. Checks a consensus message before it is sent.
    pub(crate) fn check_sent(&mut self, n: usize, to: usize, shard: ShardId, bytes: &[u8]) {
        let Some(MessageHead { kind, term, index, rejects }) = MessageHead::read(bytes) else { return };
        if !matches!(kind, APPEND_RESPONSE | VOTE | VOTE_RESPONSE | HEARTBEAT_RESPONSE) {
            return;
        }
        if let Some(leader) = self.nodes[to].process().filter(|_| kind == HEARTBEAT_RESPONSE) {
            self.observed.responded.insert((to, shard, self.nodes[n].directory.id), (Term(term), leader.last_turn));
        }
        let written = self.nodes[n].directory.log(shard);
        written.promised = written.promised.max(term);
        // During one sync, a node can acknowledge an entry in an earlier term and replace it in a later one. The leader
        // of the later term has all committed entries, so this answer cannot commit the replaced one.
        let acknowledges = kind == APPEND_RESPONSE && term == written.term && !rejects;
        let is_durable =
            index <= written.checkpoint || written.entries.get(&index).is_some_and(|(_, durable)| *durable);
        if term > written.durable_term {
            self.blame("I2", n, (shard, index), &format!("sends message {kind} in term {term}, which is not durable"));
        } else if acknowledges && !is_durable {
            self.blame("I2", n, (shard, index), "acknowledges an entry that is not durable");
        }
    }

    /// I1: a replied write is durable on a majority. Checks a reply before it is sent.
    pub(crate) fn check_reply(&mut self, n: usize, position: Position) {
        let replied = self.observed.replied.entry(position.shard).or_default();
        if position.index.0 > *replied {
            *replied = position.index.0;
            self.check_majority(n, (position.shard, position.index.0), "I1");
        }
    }
}

/// Number of entries that may leave the same deadline in the past. A leader proposes entries for as long as it remains.
const PAST_DEADLINE_ENTRIES_MAX: usize = 10;

/// Returns a deadline that the last entry has passed, in milliseconds of its clock, unless the shard has work left.
fn past_deadline(due: NextDue, stamps: Stamps) -> Option<u64> {
    let lease = due.lease.filter(|time| *time <= stamps.lease).map(|time| time.0);
    let schedule = due.schedule.filter(|time| *time <= stamps.schedule).map(|time| time.0);
    lease.or(schedule).filter(|_| !due.overdue)
}

/// A hash of the clocks, the deadline on the lease clock, and the statistics of all queues and bulk operations.
fn hash(machine: &QueueMachine, due: NextDue) -> u64 {
    let stamps = machine.stamps();
    let mut parts = vec![stamps.lease.0, stamps.schedule.0];
    parts.push(due.lease.map_or(0, |time| time.0 + 1));
    if let (Answer::Queues(queues), _) = machine.query(&Query::Queues) {
        for queue in queues {
            parts.push(u64::from(crc32c(0, queue.command.as_bytes())));
            parts.extend(queue.depth.ready);
            parts.extend([queue.depth.delayed, queue.depth.leased, queue.depth.dead]);
            let totals = queue.totals;
            parts.extend([totals.created, totals.claimed, totals.completed, totals.failed]);
            parts.extend([totals.dead, totals.cancelled, totals.expired, u64::from(queue.pause.is_some())]);
        }
    }
    if let (Answer::Operations(running), _) = machine.query(&Query::Operations { tenant: None, running: true }) {
        running.iter().for_each(|operation| parts.extend([operation.steps, operation.changed, operation.skipped]));
    }
    mix_all(&parts)
}

/// The fields of an encoded consensus message that show what its sender promises.
struct MessageHead {
    kind: u8,
    term: u64,
    index: u64,
    rejects: bool,
}

impl MessageHead {
    /// They are a byte, the third and the fifth of ten numbers, and a byte.
    fn read(bytes: &[u8]) -> Option<MessageHead> {
        let mut reader = Reader::new(bytes);
        let kind = reader.u8().ok()?;
        let numbers: [u64; 9] = std::array::from_fn(|_| reader.varint().unwrap_or(0));
        let rejects = reader.signed().is_ok() && reader.u8().is_ok_and(|rejects| rejects == 1);
        Some(MessageHead { kind, term: numbers[2], index: numbers[4], rejects })
    }
}
