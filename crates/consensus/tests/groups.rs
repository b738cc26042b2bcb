//! Tests of groups: three members in one thread that exchange encoded messages, and groups of one member.

mod guards;
mod spills;

use std::collections::{BTreeSet, VecDeque};

use base::log::{Entry, HardState};
use base::{Index, ShardId, Term};
use bytes::Bytes;
use consensus::{
    Cause, Configuration, EventKind, Group, GroupConfig, GroupEvent, LostLog, MemberChange, Message, NotLeader, Reason,
    Refused, Restored, Role, SnapshotOf, StepDown, codec,
};

struct Member {
    group: Group,
    /// Everything that the member has applied.
    applied: Vec<Entry>,
    /// The member's last checkpoint.
    saved: (SnapshotOf, Vec<Entry>),
    /// Confirmed reads.
    reads: Vec<(Vec<u8>, Index)>,
}

struct Cluster {
    members: Vec<Member>,
    wire: VecDeque<Bytes>,
    /// All sent messages, for comparison.
    trace: Vec<Bytes>,
    cut_off: Option<u64>,
    /// Members with full disks.
    full: BTreeSet<u64>,
    /// Whether members receive snapshots but do not install them.
    installs_slowly: bool,
    /// Whether every transfer of a snapshot fails.
    loses_snapshots: bool,
}

fn config(id: u64, seed: u64) -> GroupConfig {
    GroupConfig {
        shard: ShardId(0),
        id,
        seed,
        election_ticks: 10,
        heartbeat_ticks: 2,
        uncommitted_bytes_max: 1 << 20,
        message_bytes_max: 1 << 20,
    }
}

fn restored(voters: &[u64]) -> Restored {
    let configuration = Configuration { voters: voters.to_vec(), ..Configuration::default() };
    Restored { configuration, applied: Index(1), applied_term: Term(1), ..Restored::default() }
}

fn operations(text: &str) -> Vec<u8> {
    [&[codec::OPERATIONS], text.as_bytes()].concat()
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        Cluster::of(seed, &[restored(&[1, 2, 3]), restored(&[1, 2, 3]), restored(&[1, 2, 3])])
    }

    fn of(seed: u64, restored: &[Restored]) -> Cluster {
        let member = |(id, from): (u64, &Restored)| Member {
            group: Group::new(config(id, seed), from).expect("nothing is lost"),
            applied: Vec::new(),
            saved: Default::default(),
            reads: Vec::new(),
        };
        let members = (1..).zip(restored).map(member).collect();
        let wire = VecDeque::new();
        let trace = Vec::new();
        let full = BTreeSet::new();
        Cluster { members, wire, trace, cut_off: None, full, installs_slowly: false, loses_snapshots: false }
    }

    /// Returns a group with one leading member, and others that no group contains yet.
    fn of_one(seed: u64, others: usize) -> Cluster {
        let mut all = vec![restored(&[1])];
        all.resize(others + 1, Restored::default());
        let mut cluster = Cluster::of(seed, &all);
        cluster.members[0].group.campaign();
        cluster.settle();
        cluster
    }

    fn propose(&mut self, member: usize, text: &str) {
        let term = self.members[member].group.status().term;
        self.members[member].group.propose(term, operations(text)).expect("it leads");
        self.settle();
    }

    fn change(&mut self, member: usize, changes: &[MemberChange]) {
        let term = self.members[member].group.status().term;
        self.members[member].group.propose_members(term, changes, b"note").expect("it leads");
        self.settle();
    }

    /// Saves a checkpoint of a member. Its log keeps `trailing_bytes` for lagging members.
    fn save(&mut self, member: usize, trailing_bytes: u64) {
        let member = &mut self.members[member];
        let last = member.applied.last().expect("something is applied");
        let of = SnapshotOf { index: last.index, term: last.term, configuration: member.group.configuration() };
        member.saved = (of.clone(), member.applied.clone());
        member.group.saved(of, trailing_bytes);
    }

    /// Performs all work and delivers all messages until there are none left.
    fn settle(&mut self) {
        loop {
            for member in &mut self.members {
                member.group.broadcast_commit();
                while member.group.has_work() {
                    let work = member.group.work();
                    let mut send = |messages: Vec<Message>| {
                        for message in messages {
                            let mut bytes = Vec::new();
                            message.encode(&mut bytes);
                            self.wire.push_back(bytes.into());
                        }
                    };
                    send(work.messages);
                    if let Some(ticket) = work.ticket {
                        member.group.on_synced(ticket);
                    }
                    send(work.messages_after_sync);
                    if let Some(snapshot) = &work.snapshot {
                        // The snapshot's data was transferred separately, see below.
                        assert_eq!(*snapshot, member.saved.0);
                        member.applied = member.saved.1.clone();
                        if self.installs_slowly {
                            continue;
                        }
                        member.group.on_applied(snapshot.index);
                    }
                    for entry in &work.committed {
                        if entry.data.first() == Some(&codec::MEMBERS) {
                            member.group.apply_members(&entry.data).expect("it was encoded here");
                        }
                    }
                    if let Some(last) = work.committed.last() {
                        member.group.on_applied(last.index);
                    }
                    member.applied.extend(work.committed);
                    member.reads.extend(work.reads);
                }
            }
            let Some(bytes) = self.wire.pop_front() else { return };
            let message = Message::decode(&bytes).expect("it was encoded here");
            self.trace.push(bytes);
            if self.cut_off.is_some_and(|id| id == message.to() || id == message.from()) {
                continue;
            }
            let to = message.to() as usize - 1;
            if message.snapshot().is_some() {
                let from = message.from() as usize - 1;
                self.members[from].group.on_snapshot_sent(message.to(), !self.loses_snapshots);
                if self.loses_snapshots {
                    continue;
                }
                self.members[to].saved = self.members[from].saved.clone();
            }
            self.members[to].group.step(message);
        }
    }

    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            for member in &mut self.members {
                member.group.set_full(&self.full);
                member.group.tick();
            }
            self.settle();
        }
    }

    fn leader(&self) -> Option<usize> {
        let leads = |member: &&Member| member.group.status().role == Role::Leader;
        let term = |member: &&Member| member.group.status().term;
        let newest = self.members.iter().filter(leads).max_by_key(term)?;
        Some(newest.group.status().leader as usize - 1)
    }

    fn run(seed: u64) -> Cluster {
        let mut cluster = Cluster::new(seed);
        for round in 0..5 {
            cluster.tick(40);
            let leader = cluster.leader().expect("a leader within two election timeouts");
            let term = cluster.members[leader].group.status().term;
            let proposed = cluster.members[leader].group.propose(term, operations(&format!("round {round}")));
            assert_eq!(proposed, Ok(()));
            cluster.settle();
            // Isolate the current leader for a while, so that another member must win.
            cluster.cut_off = Some(leader as u64 + 1);
            cluster.tick(60);
            cluster.cut_off = None;
        }
        cluster.tick(40);
        cluster
    }
}

#[test]
fn leaders_change_and_every_member_applies_the_same() {
    for seed in 0..20 {
        let cluster = Cluster::run(seed);
        let said = |member: &Member| -> Vec<String> {
            let texts = member.applied.iter().filter(|entry| !entry.data.is_empty());
            texts.map(|entry| String::from_utf8_lossy(&entry.data[1..]).into_owned()).collect()
        };
        for member in &cluster.members {
            assert_eq!(member.applied, cluster.members[0].applied, "seed {seed}");
            assert_eq!(said(member), ["round 0", "round 1", "round 2", "round 3", "round 4"], "seed {seed}");
        }
        assert!(cluster.members[0].group.status().term >= Term(6), "seed {seed}: five leaders were cut off");
    }
}

/// Goal: a member that avoids leading lets the others win an election, votes at once, and still takes over when a
/// leader transfers leadership to it.
#[test]
fn who_stays_out_votes_and_does_not_campaign() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed);
        cluster.tick(40);
        let leader = cluster.leader().expect("a leader within two election timeouts");
        let out = (leader + 1) % 3;
        let other = (leader + 2) % 3;
        cluster.members[out].group.stay_out(true);
        cluster.cut_off = Some(leader as u64 + 1);
        cluster.tick(60);
        assert_eq!(cluster.leader(), Some(other), "seed {seed}");
        cluster.cut_off = None;
        cluster.tick(40);
        cluster.members[other].group.transfer_to(out as u64 + 1);
        cluster.settle();
        assert_eq!(cluster.leader(), Some(out), "seed {seed}: it was handed over to");
    }
}

/// Goal: a leader that has stepped down does not lead at any tick after its successor has failed, if the third member
/// has all entries.
#[test]
fn a_former_leader_leaves_the_election_to_a_member_that_has_caught_up() {
    for seed in 0..100 {
        let mut cluster = Cluster::new(seed);
        cluster.tick(40);
        let former = cluster.leader().expect("a leader within two election timeouts");
        let (next, third) = ((former + 1) % 3, (former + 2) % 3);
        cluster.members[former].group.stay_out(true);
        cluster.members[former].group.transfer_to(next as u64 + 1);
        cluster.settle();
        assert_eq!(cluster.leader(), Some(next), "seed {seed}");
        cluster.propose(next, "all have it");
        cluster.tick(seed as usize % 7);
        cluster.cut_off = Some(next as u64 + 1);
        for tick in 0..200 {
            cluster.tick(1);
            assert_ne!(cluster.members[former].group.status().role, Role::Leader, "seed {seed}, tick {tick}");
        }
        assert_eq!(cluster.leader(), Some(third), "seed {seed}");
    }
}

/// Goal: a member that avoids leading still leads after a while if only its log has all committed entries, because no
/// other member can win.
#[test]
fn who_stays_out_leads_when_no_other_can() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed);
        cluster.tick(40);
        let leader = cluster.leader().expect("a leader within two election timeouts");
        let out = (leader + 1) % 3;
        let other = (leader + 2) % 3;
        cluster.members[out].group.stay_out(true);
        cluster.cut_off = Some(other as u64 + 1);
        cluster.propose(leader, "only two have it");
        cluster.cut_off = Some(leader as u64 + 1);
        cluster.tick(50);
        assert_eq!(cluster.leader(), None, "seed {seed}: it leaves it to the other one, which cannot win");
        cluster.tick(50);
        assert_eq!(cluster.leader(), Some(out), "seed {seed}");
        assert_eq!(cluster.members[other].applied, cluster.members[out].applied, "seed {seed}");
    }
}

#[test]
fn a_seed_replays_every_message() {
    let traces: Vec<Vec<Bytes>> = [7, 7, 8].map(|seed| Cluster::run(seed).trace).to_vec();
    assert!(traces[0] == traces[1], "the same seed gave another run");
    assert!(traces[0] != traces[2], "another seed gave the same run");
}

#[test]
fn only_the_leader_of_a_term_proposes_in_it() {
    let mut cluster = Cluster::new(1);
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    let term = cluster.members[leader].group.status().term;
    let stale = Term(term.0 - 1);
    assert_eq!(cluster.members[leader].group.propose(stale, operations("stale")), Err(Refused::NotLeader));
    let follower = (leader + 1) % 3;
    assert_eq!(cluster.members[follower].group.propose(term, operations("foreign")), Err(Refused::NotLeader));
    let large = vec![codec::OPERATIONS; 2 << 20];
    assert_eq!(cluster.members[leader].group.propose(term, large.clone()), Ok(()), "a single one may be too large");
    assert_eq!(cluster.members[leader].group.propose(term, large), Err(Refused::Busy));
}

#[test]
fn a_group_of_one_leads_at_once_and_commits_what_is_synced() {
    let mut group = Group::new(config(9, 1), &restored(&[9])).expect("nothing is lost");
    group.campaign();
    let mut commit = Vec::new();
    for _ in 0..4 {
        let work = group.work();
        commit.extend(work.committed.iter().map(|entry| entry.index));
        if let Some(last) = work.committed.last() {
            group.on_applied(last.index);
        }
        work.ticket.into_iter().for_each(|ticket| group.on_synced(ticket));
    }
    let status = group.status();
    assert_eq!((status.role, status.term, status.leader), (Role::Leader, Term(2), 9));
    assert!(group.is_alone());
    assert_eq!(commit, [Index(2)]);

    group.propose(Term(2), operations("first")).expect("it leads");
    group.propose(Term(2), operations("second")).expect("it leads");
    let work = group.work();
    assert_eq!(work.entries.iter().map(|entry| entry.index).collect::<Vec<_>>(), [Index(3), Index(4)]);
    assert!(work.committed.is_empty(), "nothing is committed before it is synced");
    group.on_synced(work.ticket.expect("there is something to sync"));
    let work = group.work();
    assert_eq!(work.committed.iter().map(|entry| entry.index).collect::<Vec<_>>(), [Index(3), Index(4)]);
    group.on_applied(Index(4));
    let configuration = group.configuration();
    group.saved(SnapshotOf { index: Index(3), term: Term(2), configuration }, 0);
    assert_eq!(group.status().last, Index(4));
}

#[test]
fn a_restarted_member_goes_on_with_its_term_and_log() {
    let entry = |index| Entry { index: Index(index), term: Term(4), data: operations("x").into() };
    let hard_state = HardState { term: Term(5), vote: 2, commit: Index(11) };
    let whole = Restored {
        applied: Index(10),
        applied_term: Term(4),
        hard_state,
        entries: vec![entry(11), entry(12)],
        ..restored(&[1, 2, 3])
    };
    let group = Group::new(config(1, 1), &whole).expect("nothing is lost");
    let status = group.status();
    assert_eq!((status.term, status.vote, status.commit, status.last), (Term(5), 2, Index(11), Index(12)));

    let gap = Restored { entries: vec![entry(11), entry(13)], ..whole.clone() };
    assert_eq!(Group::new(config(1, 1), &gap).err(), Some(LostLog::Gap { missing: Index(12) }));
    let short = Restored { entries: vec![], ..whole };
    let lost = LostLog::Short { last: Index(10), committed: Index(11) };
    assert_eq!(Group::new(config(1, 1), &short).err(), Some(lost));
}

/// Goal: a member that has lost acknowledged entries without a trace reports it at the leader's next message. It
/// neither follows nor panics.
#[test]
fn a_loss_that_cannot_be_seen_in_the_log_is_noticed() {
    let mut cluster = Cluster::new(1);
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    cluster.propose(leader, "acknowledged");
    cluster.tick(4);
    let follower = (leader + 1) % 3;
    let status = cluster.members[follower].group.status();
    let mut entries = cluster.members[follower].applied.clone();
    let committed = entries.pop().expect("it has applied something").index;
    let last = entries.last().map_or(Index(1), |entry| entry.index);
    let hard_state = HardState { term: status.term, vote: status.vote, commit: last };
    let from = Restored { hard_state, entries, ..restored(&[1, 2, 3]) };
    cluster.members[follower].group =
        Group::new(config(follower as u64 + 1, 1), &from).expect("nothing shows the loss");
    assert_eq!(cluster.members[follower].group.lost(), None);
    cluster.tick(4);
    assert_eq!(cluster.members[follower].group.lost(), Some(LostLog::Short { last, committed }));
    assert_eq!(cluster.members[follower].group.status().last, last);
}

/// Goal: a member whose committed entries the leader has replaced reports it, and does not append to them.
#[test]
fn a_committed_entry_that_the_others_have_lost_is_noticed() {
    let mut cluster = Cluster::new(1);
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    cluster.propose(leader, "in its place");
    cluster.tick(4);
    let follower = (leader + 1) % 3;
    let status = cluster.members[follower].group.status();
    let mut entries = cluster.members[follower].applied.clone();
    for entry in &mut entries {
        entry.term = Term(status.term.0 - 1);
    }
    let hard_state = HardState { term: status.term, vote: status.vote, commit: status.last };
    let from = Restored { hard_state, entries, ..restored(&[1, 2, 3]) };
    cluster.members[follower].group = Group::new(config(follower as u64 + 1, 1), &from).expect("the log is whole");
    cluster.propose(leader, "next");
    assert_eq!(cluster.members[follower].group.lost(), Some(LostLog::Replaced { index: status.last }));
    assert_eq!(cluster.members[follower].group.status().last, status.last);
}

/// Goal: a group of one grows to three members, one learner at a time, while it keeps working. Then the first member
/// leaves, and the others continue.
#[test]
fn members_come_and_go() {
    for seed in 0..20 {
        let mut cluster = Cluster::of_one(seed, 2);
        cluster.propose(0, "before");
        for (member, id) in [(1, 2), (2, 3)] {
            cluster.change(0, &[MemberChange::AddLearner(id)]);
            assert!(cluster.members[0].group.configuration().learners.contains(&id));
            // The first checkpoint does not contain the new member, so the new member cannot install it.
            cluster.tick(5);
            assert!(cluster.members[0].group.wants_checkpoint(), "seed {seed}");
            cluster.save(0, 0);
            assert!(!cluster.members[0].group.wants_checkpoint());
            cluster.tick(5);
            assert_eq!(cluster.members[member].applied, cluster.members[0].applied, "seed {seed}");
            cluster.change(0, &[MemberChange::AddVoter(id)]);
        }
        let all = Configuration { voters: vec![1, 2, 3], ..Configuration::default() };
        cluster.tick(5);
        for member in &cluster.members {
            assert_eq!(sorted(member.group.configuration()), all, "seed {seed}");
        }
        cluster.propose(0, "three");
        let progress = cluster.members[0].group.progress();
        assert!(progress.iter().all(|member| member.active && !member.learner && member.snapshot.is_none()));

        let term = cluster.members[0].group.status().term;
        cluster.members[0].group.transfer_to(2);
        assert_eq!(cluster.members[0].group.propose(term, operations("late")), Err(Refused::NotLeader));
        cluster.settle();
        assert_eq!(cluster.leader(), Some(1), "seed {seed}: the voter that was named leads");
        cluster.change(1, &[MemberChange::Remove(1)]);
        cluster.propose(1, "two");
        let expected = Configuration { voters: vec![2, 3], ..Configuration::default() };
        assert_eq!(sorted(cluster.members[2].group.configuration()), expected, "seed {seed}");
        assert_eq!(cluster.members[2].applied, cluster.members[1].applied, "seed {seed}");
    }
}

/// Goal: a learner names no leader after the leader has stepped down, although it never campaigns. It follows the next
/// leader.
#[test]
fn a_learner_forgets_a_silent_leader() {
    let mut all = restored(&[1, 2]);
    all.configuration.learners = vec![3];
    let mut cluster = Cluster::of(1, &[all.clone(), all.clone(), all]);
    cluster.tick(100);
    let leader = cluster.leader().expect("both voters are present") as u64 + 1;
    assert_eq!(cluster.members[2].group.status().leader, leader);
    assert!(!told(&mut cluster.members[2]).contains(&"LeaderLost".into()));

    cluster.cut_off = Some(3 - leader);
    cluster.tick(60);
    assert_eq!((cluster.leader(), cluster.members[2].group.status().leader), (None, 0));
    assert_eq!(told(&mut cluster.members[2]).iter().filter(|name| *name == "LeaderLost").count(), 1);

    cluster.cut_off = None;
    cluster.tick(60);
    let leader = cluster.leader().expect("both voters are present again") as u64 + 1;
    assert_eq!(cluster.members[2].group.status().leader, leader);
}

/// Goal: a leader that removes itself handles late acknowledgements without a panic, and the other members keep all its
/// proposals.
#[test]
fn a_leader_that_has_removed_itself_counts_nothing_more() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed);
        cluster.tick(40);
        let leader = cluster.leader().expect("a leader within two election timeouts");
        let id = leader as u64 + 1;
        let group = &mut cluster.members[leader].group;
        let term = group.status().term;
        // Send two messages to each other member: the removal is applied before the second one is acknowledged.
        group.propose_members(term, &[MemberChange::Remove(id)], b"note").expect("it leads");
        group.propose(term, operations("behind it")).expect("it leads");
        cluster.settle();
        assert!(!cluster.members[leader].group.configuration().voters.contains(&id), "seed {seed}: it is removed");
        cluster.cut_off = Some(id);
        cluster.tick(60);
        let next = cluster.leader().expect("the others elect a leader");
        assert_ne!(next, leader, "seed {seed}");
        for member in (0..3).filter(|member| *member != leader) {
            let behind = cluster.members[member].applied.iter().any(|entry| *entry.data == *operations("behind it"));
            assert!(behind, "seed {seed}: what it had proposed is applied");
        }
    }
}

/// Goal: a leader that has removed itself from a group of two confirms no reads, because the other member may lead
/// already.
#[test]
fn a_leader_that_has_left_one_voter_confirms_nothing() {
    let mut cluster = Cluster::of(1, &[restored(&[1, 2]), restored(&[1, 2])]);
    cluster.members[0].group.campaign();
    cluster.settle();
    let group = &mut cluster.members[0].group;
    let term = group.status().term;
    group.propose_members(term, &[MemberChange::Remove(1)], b"note").expect("it leads");
    cluster.settle();
    cluster.cut_off = Some(1);
    cluster.members[1].group.campaign();
    cluster.settle();
    assert_eq!(cluster.members[1].group.status().role, Role::Leader);
    let left = &mut cluster.members[0].group;
    assert_eq!((left.status().role, left.configuration().voters), (Role::Leader, vec![2]));
    assert_eq!(left.confirm_read(b"mine".to_vec()), Err(NotLeader));
    cluster.settle();
    assert!(cluster.members[0].reads.is_empty());
}

/// Goal: a learner replaces a failed voter in one change. Both majorities decide about it, and a second entry ends it.
#[test]
fn a_voter_is_replaced_in_one_change() {
    let mut all = vec![restored(&[1, 2, 3]); 3];
    all.push(Restored::default());
    let mut cluster = Cluster::of(3, &all);
    cluster.cut_off = Some(3);
    cluster.tick(60);
    let leader = cluster.leader().expect("two of three are enough");
    cluster.change(leader, &[MemberChange::AddLearner(4)]);
    cluster.save(leader, 0);
    cluster.tick(5);
    cluster.change(leader, &[MemberChange::AddVoter(4), MemberChange::Remove(3)]);
    let group = &mut cluster.members[leader].group;
    assert!(group.configuration().is_changing());
    let term = group.status().term;
    group.propose_leaving(term).expect("it leads");
    cluster.settle();
    let expected = Configuration { voters: vec![1, 2, 4], ..Configuration::default() };
    for member in [0, 1, 3] {
        assert_eq!(sorted(cluster.members[member].group.configuration()), expected);
    }
    cluster.propose(leader, "after");
    assert_eq!(cluster.members[3].applied, cluster.members[leader].applied);
}

/// Goal: a member that was away gets the missing entries if the log still has them, and a snapshot otherwise.
#[test]
fn who_was_away_catches_up_by_log_or_by_snapshot() {
    // The log keeps entries for a member that was active recently, whatever the setting is.
    for (trailing_bytes, is_gone, by_snapshot) in [(u64::MAX, true, false), (0, true, true), (0, false, false)] {
        let mut cluster = Cluster::new(5);
        cluster.tick(40);
        let leader = cluster.leader().expect("a leader within two election timeouts");
        let away = (leader + 1) % 3;
        cluster.cut_off = Some(away as u64 + 1);
        for number in 0..50 {
            cluster.propose(leader, &format!("{number}"));
        }
        if is_gone {
            cluster.tick(10 + 10 + 2 * 2);
        }
        cluster.save(leader, trailing_bytes);
        cluster.propose(leader, "behind the checkpoint");
        let saved = cluster.members[away].saved.0.clone();
        cluster.cut_off = None;
        cluster.tick(40);
        assert_eq!(cluster.members[away].applied, cluster.members[leader].applied);
        assert_eq!(cluster.members[away].saved.0 != saved, by_snapshot);
    }
}

/// Goal: the log that a slow member needed is dropped when the member has it, without another checkpoint. A leader that
/// is short of memory drops it at once, and the member catches up by snapshot.
#[test]
fn the_log_for_a_slow_member_is_trimmed() {
    for bytes_max in [None, Some(0)] {
        let mut cluster = Cluster::new(5);
        cluster.tick(40);
        let leader = cluster.leader().expect("a leader within two election timeouts");
        let slow = (leader + 1) % 3;
        cluster.cut_off = Some(slow as u64 + 1);
        for number in 0..50 {
            cluster.propose(leader, &format!("{number}"));
        }
        cluster.save(leader, 0);
        let is_dropped = |cluster: &mut Cluster| {
            let group = &mut cluster.members[leader].group;
            group.trim_log(bytes_max);
            group.status().first > Index(50)
        };
        assert_eq!(is_dropped(&mut cluster), bytes_max.is_some());
        cluster.cut_off = None;
        cluster.tick(40);
        assert_eq!(cluster.members[slow].applied, cluster.members[leader].applied);
        assert!(is_dropped(&mut cluster));
    }
}

/// Goal: while the others have a quorum without it, a member with a full disk gets no entries from any leader, and
/// still votes. It does not delay the truncation of the log, and catches up by log or by snapshot once it has space.
#[test]
fn a_member_with_a_full_disk_stores_nothing_and_catches_up() {
    for by_snapshot in [false, true] {
        let mut cluster = Cluster::new(5);
        cluster.tick(40);
        let leader = cluster.leader().expect("a leader within two election timeouts");
        let full = (leader + 1) % 3;
        let other = (leader + 2) % 3;
        let before = cluster.members[full].group.status();
        let saved = cluster.members[full].saved.0.clone();
        cluster.full.insert(full as u64 + 1);
        cluster.tick(1);
        for number in 0..50 {
            cluster.propose(leader, &format!("{number}"));
        }
        cluster.tick(2);
        if by_snapshot {
            [leader, other].into_iter().for_each(|member| cluster.save(member, 0));
            assert!(cluster.members[leader].group.status().first > before.last.next(), "the log was cut");
        }
        cluster.tick(40);
        assert_eq!(cluster.members[full].group.status(), before, "it stores nothing, and no member campaigns");
        cluster.members[leader].group.transfer_to(full as u64 + 1);
        assert!(!cluster.members[leader].group.is_transferring(), "it could not catch up");
        cluster.members[leader].group.transfer_to(other as u64 + 1);
        cluster.tick(40);
        assert_eq!(cluster.leader(), Some(other));
        cluster.propose(other, "another one leads");
        cluster.tick(40);
        let status = cluster.members[full].group.status();
        assert_eq!((status.leader, status.last), (other as u64 + 1, before.last), "it follows, and stores nothing");
        assert_eq!(cluster.members[full].saved.0, saved, "it gets no snapshot");
        cluster.full.clear();
        cluster.tick(10);
        assert_eq!(cluster.members[full].applied, cluster.members[other].applied);
        assert_eq!(cluster.members[full].saved.0 != saved, by_snapshot);
    }
}

/// Goal: a member with a full disk gets entries if the others have no quorum without it. Its vote elects a leader,
/// whose proposals are committed.
#[test]
fn a_member_with_a_full_disk_stores_what_needs_it() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed);
        cluster.tick(40);
        let leader = cluster.leader().expect("a leader within two election timeouts");
        let full = (leader + 1) % 3;
        let other = (leader + 2) % 3;
        cluster.full.insert(full as u64 + 1);
        cluster.members[full].group.stay_out(true);
        cluster.tick(1);
        cluster.propose(leader, "two have it");
        cluster.cut_off = Some(leader as u64 + 1);
        cluster.tick(60);
        assert_eq!(cluster.leader(), Some(other), "seed {seed}");
        cluster.propose(other, "it is needed");
        cluster.tick(4);
        assert_eq!(cluster.members[full].applied, cluster.members[other].applied, "seed {seed}");
        let last = cluster.members[other].applied.last().expect("something is applied");
        assert_eq!(*last.data, *operations("it is needed"), "seed {seed}");
    }
}

/// Goal: a member that installs a snapshot for longer than an election timeout does not campaign until the installation
/// is complete.
#[test]
fn who_installs_a_snapshot_does_not_campaign() {
    let mut cluster = Cluster::new(5);
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    let away = (leader + 1) % 3;
    cluster.cut_off = Some(away as u64 + 1);
    for number in 0..50 {
        cluster.propose(leader, &format!("{number}"));
    }
    cluster.tick(10 + 10 + 2 * 2);
    cluster.save(leader, 0);
    cluster.cut_off = None;
    cluster.installs_slowly = true;
    cluster.tick(5);
    let installed = cluster.members[leader].saved.0.index;
    assert_eq!(cluster.members[away].saved.0.index, installed);
    cluster.cut_off = Some(away as u64 + 1);
    let group = &mut cluster.members[away].group;
    (0..100).for_each(|_| group.tick());
    group.campaign();
    assert_eq!(group.status().role, Role::Follower);
    group.on_applied(installed);
    cluster.tick(40);
    assert_ne!(cluster.members[away].group.status().role, Role::Follower);
}

/// Goal: a member that answers every heartbeat is active at every tick, also when the leader checks for activity. A
/// member that does not answer soon becomes inactive.
#[test]
fn members_that_answer_are_there_all_the_time() {
    let mut cluster = Cluster::new(6);
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    let away = (leader + 1) % 3;
    let is_there = |cluster: &Cluster| {
        let progress = cluster.members[leader].group.progress();
        progress.into_iter().find(|member| member.id == away as u64 + 1).expect("it is a member").active
    };
    for tick in 0..50 {
        cluster.members.iter_mut().for_each(|member| member.group.tick());
        assert!(is_there(&cluster), "tick {tick}, before the answer to its heartbeat");
        cluster.settle();
    }
    cluster.cut_off = Some(away as u64 + 1);
    // The rest of this timeout, a whole one, and two heartbeats.
    cluster.tick(10 + 10 + 2 * 2);
    assert!(!is_there(&cluster));
    cluster.cut_off = None;
    cluster.tick(2);
    assert!(is_there(&cluster));
}

/// Goal: a follower learns the index of a read from the leader, and an isolated leader confirms no reads.
#[test]
fn reads_are_confirmed_by_a_quorum_wherever_they_are_asked() {
    let mut cluster = Cluster::new(9);
    assert_eq!(cluster.members[0].group.confirm_read(b"early".to_vec()), Err(NotLeader));
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    cluster.propose(leader, "written");
    let written = cluster.members[leader].group.status().commit;
    let follower = (leader + 1) % 3;
    cluster.members[follower].group.confirm_read(b"here".to_vec()).expect("it knows a leader");
    cluster.settle();
    assert_eq!(cluster.members[follower].reads, [(b"here".to_vec(), written)]);

    cluster.cut_off = Some(leader as u64 + 1);
    cluster.members[leader].group.confirm_read(b"alone".to_vec()).expect("it still believes to lead");
    cluster.tick(60);
    assert!(cluster.members[leader].reads.is_empty());
    assert_ne!(cluster.members[leader].group.status().role, Role::Leader, "without a quorum it steps down");
}

fn sorted(mut configuration: Configuration) -> Configuration {
    configuration.voters.sort_unstable();
    configuration
}

/// Returns the names of a member's election events, in order.
fn told(member: &mut Member) -> Vec<String> {
    let name = |told: &GroupEvent| match &told.event_kind {
        EventKind::Role { to, .. } => format!("{to:?}"),
        EventKind::PreVote(answered) => format!("pre-vote {:?} {}", answered.reason, answered.tally),
        EventKind::Vote(answered) => format!("vote {:?} {}", answered.reason, answered.tally),
        EventKind::VoteCast { pre, reason, .. } => {
            format!("cast {} {reason:?}", if *pre { "pre-vote" } else { "vote" })
        }
        other => format!("{other:?}").split([' ', '(']).next().unwrap_or_default().to_owned(),
    };
    member.group.take_events().iter().map(name).collect()
}

/// Goal: the members report the events of an election in the order of the Raft paper. Method: the first election of
/// three members.
#[test]
fn an_election_is_told_in_order() {
    let mut cluster = Cluster::new(1);
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    let winner = [
        "HeartbeatTimeout",
        "PreVoteStarted",
        "PreCandidate",
        "pre-vote Ok 2",
        "PreVoteWon",
        "Candidate",
        "vote Ok 1",
        "VoteRequested",
        "VoteRequested",
        "Candidate",
        "vote Ok 2",
        "Won",
        "Leader",
        "ReplicationStarted",
        "ReplicationStarted",
        "LeaderElected",
    ];
    assert_eq!(told(&mut cluster.members[leader]), winner);
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        let expected = ["cast pre-vote Ok", "TermRaised", "cast vote Ok", "LeaderElected", "FirstAppend"];
        assert_eq!(told(&mut cluster.members[follower]), expected);
    }
}

/// Goal: a leader that steps down and a member that refuses a vote report the reason. Method: isolate a leader, which
/// loses its quorum, and let a member with missing entries campaign.
#[test]
fn refusals_and_departures_have_reasons() {
    let mut cluster = Cluster::new(3);
    cluster.tick(40);
    let old = cluster.leader().expect("a leader within two election timeouts");
    cluster.members.iter_mut().for_each(|member| drop(told(member)));
    cluster.cut_off = Some(old as u64 + 1);
    cluster.tick(60);
    let story = cluster.members[old].group.take_events();
    let quorum_lost = EventKind::StepDown { reason: StepDown::QuorumLost };
    assert!(story.iter().any(|told| told.event_kind == quorum_lost), "{story:?}");
    let new = cluster.leader().expect("the two others have elected one");
    let story = cluster.members[new].group.take_events();
    let won = story.iter().find_map(|told| match &told.event_kind {
        EventKind::Won(won) => Some(won.clone()),
        _ => None,
    });
    let won = won.expect("it tells so");
    assert_eq!((won.previous, won.cause, won.tally, won.needed), (old as u64 + 1, Cause::Timeout, 2, 2));
    cluster.propose(new, "what the old leader lacks");
    // The member's messages arrive again, but no answer reaches it in time, so it loses the pre-vote.
    cluster.cut_off = None;
    cluster.members.iter_mut().for_each(|member| drop(told(member)));
    cluster.members[old].group.campaign();
    cluster.settle();
    let reasons: Vec<Reason> = (0..3)
        .filter(|member| *member != old)
        .flat_map(|member| cluster.members[member].group.take_events())
        .filter_map(|told| match told.event_kind {
            EventKind::VoteCast { reason, .. } => Some(reason),
            _ => None,
        })
        .collect();
    assert!(!reasons.is_empty() && !reasons.contains(&Reason::Ok), "{reasons:?}");
}

/// Goal: a leader that was isolated reports that it sends to no member, and later the first of its entries that are
/// dropped.
#[test]
fn what_was_never_committed_gives_way_and_is_told() {
    let mut cluster = Cluster::new(5);
    cluster.tick(40);
    let old = cluster.leader().expect("a leader within two election timeouts");
    cluster.members.iter_mut().for_each(|member| drop(told(member)));
    cluster.cut_off = Some(old as u64 + 1);
    cluster.propose(old, "never committed");
    cluster.tick(60);
    let stopped = told(&mut cluster.members[old]).into_iter().filter(|name| name == "ReplicationStopped").count();
    assert_eq!(stopped, 2, "it has led two others");
    let new = cluster.leader().expect("the two others have elected one");
    cluster.propose(new, "what holds instead");
    cluster.cut_off = None;
    cluster.tick(20);
    let story = cluster.members[old].group.take_events();
    let conflict = story.iter().find_map(|told| match told.event_kind {
        EventKind::Conflict { from, index } => Some((from, index)),
        _ => None,
    });
    let begins = cluster.members[new].applied.iter().find(|entry| entry.term > Term(2)).map(|entry| entry.index);
    assert_eq!(conflict, begins.map(|index| (new as u64 + 1, index)), "{story:?}");
    assert_eq!(cluster.members[old].applied, cluster.members[new].applied);
}

/// Goal: a transfer of leadership without a response is reported as failed, and the leader continues.
#[test]
fn a_hand_over_that_fails_is_told() {
    let mut cluster = Cluster::new(6);
    cluster.tick(40);
    let leader = cluster.leader().expect("a leader within two election timeouts");
    cluster.members.iter_mut().for_each(|member| drop(told(member)));
    let to = (leader + 1) % 3;
    cluster.cut_off = Some(to as u64 + 1);
    cluster.members[leader].group.transfer_to(to as u64 + 1);
    cluster.tick(20);
    assert_eq!(told(&mut cluster.members[leader]), ["TransferStarted", "TransferFailed"]);
    assert_eq!(cluster.leader(), Some(leader));
}

/// Returns a group whose member 0 leads and has saved a checkpoint of everything.
fn with_checkpoint() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.members[0].group.campaign();
    cluster.settle();
    cluster.propose(0, "saved");
    cluster.save(0, 1 << 20);
    cluster
}

/// Goal: a member that waits for a snapshot stores no entries, and stores them again when it withdraws its request.
/// Method: the leader has no checkpoint that is new enough, and needs the member for its quorum.
#[test]
fn a_withdrawn_request_for_a_snapshot_restores_the_quorum() {
    let mut cluster = with_checkpoint();
    cluster.propose(0, "not saved");
    cluster.cut_off = Some(3);
    cluster.members[1].group.want_snapshot(true);
    cluster.propose(0, "waits");
    let is_committed =
        |cluster: &Cluster| cluster.members[0].group.status().commit == cluster.members[0].group.status().last;
    assert!(!is_committed(&cluster));
    cluster.members[1].group.want_snapshot(false);
    cluster.tick(6);
    assert!(is_committed(&cluster));
}

/// Goal: after a withdrawn request, a new leader sends entries, although it has never learned where the member's log
/// ends. Method: no snapshot arrives, and the leader's log does not begin at the first entry.
#[test]
fn a_request_that_outlasts_its_leader_can_be_withdrawn() {
    let mut cluster = with_checkpoint();
    cluster.save(2, 0);
    cluster.loses_snapshots = true;
    cluster.members[1].group.want_snapshot(true);
    cluster.members[0].group.transfer_to(3);
    cluster.tick(6);
    assert_eq!(cluster.leader(), Some(2));
    assert_ne!(cluster.members[1].applied, cluster.members[2].applied);
    cluster.members[1].group.want_snapshot(false);
    cluster.tick(6);
    assert_eq!(cluster.members[1].applied, cluster.members[2].applied);
}

/// Goal: a leader keeps the entries that a member lacks until the snapshot that it has requested has arrived. Method:
/// the leader saves a checkpoint during a transfer, which then fails.
#[test]
fn a_requested_snapshot_does_not_shorten_the_log() {
    let mut cluster = with_checkpoint();
    cluster.cut_off = Some(2);
    cluster.propose(0, "missed");
    cluster.save(0, 1 << 20);
    cluster.members[1].group.want_snapshot(true);
    let work = cluster.members[1].group.work();
    let requests = [work.messages, work.messages_after_sync].concat();
    requests.into_iter().for_each(|request| cluster.members[0].group.step(request));
    cluster.settle();
    assert!(cluster.members[0].group.progress().iter().any(|member| member.snapshot.is_some()));
    cluster.save(0, 1 << 20);
    cluster.members[0].group.on_snapshot_sent(2, false);
    cluster.members[1].group.want_snapshot(false);
    (cluster.cut_off, cluster.loses_snapshots) = (None, true);
    cluster.tick(6);
    assert_eq!(cluster.members[1].applied, cluster.members[0].applied);
}

/// Goal: a member that has requested a snapshot refuses one that lacks entries that it has acknowledged. Method: the
/// answer to an earlier request arrives again.
#[test]
fn a_requested_snapshot_must_cover_the_log() {
    let mut cluster = with_checkpoint();
    cluster.members[1].group.want_snapshot(true);
    cluster.tick(4);
    let sent = cluster.trace.iter().map(|bytes| Message::decode(bytes).expect("it was encoded here"));
    let earlier = sent.into_iter().find(|message| message.snapshot().is_some()).expect("the leader has answered");
    // The member stores an entry, and does not learn that it is committed.
    let term = cluster.members[0].group.status().term;
    cluster.members[0].group.propose(term, operations("acknowledged")).expect("it leads");
    let messages = cluster.members[0].group.work().messages;
    let member = &mut cluster.members[1].group;
    messages.into_iter().filter(|message| message.to() == 2).for_each(|message| member.step(message));
    let before = member.status();
    assert!(before.last > before.commit);
    member.want_snapshot(true);
    member.step(earlier);
    assert_eq!(member.status(), before);
}

/// Returns a group of `size` voters with a leader, which is returned too, and without pending events.
fn led(seed: u64, size: u64) -> (Cluster, u64) {
    let voters: Vec<u64> = (1..=size).collect();
    let mut cluster = Cluster::of(seed, &vec![restored(&voters); size as usize]);
    cluster.tick(60);
    let leader = cluster.leader().expect("a leader within three election timeouts");
    cluster.propose(leader, "first");
    cluster.members.iter_mut().for_each(|member| drop(told(member)));
    (cluster, leader as u64 + 1)
}

/// Goal: the followers replace a closed leader without a tick and in one term, whether they notice it together or one
/// after the other. The winner claims no lease for an election timeout.
#[test]
fn a_closed_leader_is_replaced_at_once() {
    for (seed, size, is_together) in (0..40).map(|seed| (seed, [3, 5][seed as usize % 2], seed % 4 < 2)) {
        let (mut cluster, old) = led(seed, size);
        let term = cluster.members[0].group.status().term;
        cluster.cut_off = Some(old);
        for place in (0..size).map(|place| (place + seed / 4) % size).filter(|place| place + 1 != old) {
            cluster.members[place as usize].group.on_closed(old);
            if !is_together {
                cluster.settle();
            }
        }
        cluster.settle();
        let new = cluster.leader().expect("the followers have elected one");
        assert_eq!(cluster.members[new].group.status().term.0, term.0 + 1, "seed {seed}");
        let story = cluster.members[new].group.take_events();
        assert!(story.iter().any(|told| told.event_kind == EventKind::LeaderClosed { leader: old }), "{story:?}");
        assert!(story.iter().any(|told| matches!(&told.event_kind, EventKind::Won(won) if won.is_early)), "{story:?}");
        cluster.tick(10);
        assert!(cluster.members[new].group.is_contested());
        cluster.tick(1);
        assert!(!cluster.members[new].group.is_contested());
    }
}

/// Goal: the follower with the longer log wins an early election, whatever its rank.
#[test]
fn the_longest_log_wins_an_early_election() {
    for seed in 0..20 {
        let (mut cluster, old) = led(seed / 2, 3);
        let mut followers: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
        followers.rotate_left(seed as usize % 2);
        cluster.cut_off = Some(followers[0]);
        cluster.propose(old as usize - 1, "what one follower lacks");
        cluster.cut_off = Some(old);
        followers.iter().for_each(|id| cluster.members[*id as usize - 1].group.on_closed(old));
        cluster.settle();
        assert_eq!(cluster.leader(), Some(followers[1] as usize - 1));
    }
}

/// Goal: a follower that alone loses its connections to the leader causes no election.
#[test]
fn one_follower_deposes_no_leader() {
    let (mut cluster, leader) = led(1, 3);
    let before = cluster.members[leader as usize - 1].group.status();
    for _ in 0..30 {
        cluster.members[leader as usize % 3].group.on_closed(leader);
        cluster.settle();
        cluster.tick(2);
    }
    assert_eq!(cluster.members[leader as usize - 1].group.status(), before);
    assert!(cluster.members.iter().all(|member| !member.group.is_contested()));
}

/// Goal: a candidate that would claim a lease at once gets no early vote.
#[test]
fn an_ordinary_candidate_gets_no_early_vote() {
    let (mut cluster, old) = led(1, 3);
    let [voter, candidate] = [old as usize % 3, (old as usize + 1) % 3];
    cluster.cut_off = Some(old);
    cluster.members[voter].group.stay_out(true);
    cluster.members[voter].group.on_closed(old);
    cluster.members[candidate].group.campaign();
    cluster.settle();
    assert_eq!(cluster.members[candidate].group.status().role, Role::PreCandidate);
    cluster.tick(40);
    assert_eq!(cluster.leader(), Some(candidate));
}
