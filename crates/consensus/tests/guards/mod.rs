//! The guards against faults of the `raft` crate, and the work of a group while its syncs are pending.

use base::codec::Write as _;

use super::*;

impl Cluster {
    /// Syncs a member's pending work and returns its messages instead of sending them. Nothing is applied, so use it
    /// only while the member has no newly committed entries.
    pub(super) fn outbox(&mut self, member: usize) -> Vec<Message> {
        let member = &mut self.members[member];
        let work = member.group.work();
        assert!(work.committed.is_empty());
        work.ticket.into_iter().for_each(|ticket| member.group.on_synced(ticket));
        member.reads.extend(work.reads);
        [work.messages, work.messages_after_sync].concat()
    }

    /// Hands messages to their receivers, even to one that is cut off.
    fn deliver(&mut self, messages: &[Message]) {
        for message in messages {
            self.members[message.to() as usize - 1].group.step(message.clone());
        }
    }
}

/// Returns a leader's append to member 1, with entries of the given terms after the checkpoint of `restored`.
fn append(from: u64, term: u64, commit: u64, terms: &[u64]) -> Message {
    let mut bytes: Vec<u8> = Vec::new();
    bytes.put_u8(1);
    for field in [1, from, term, 1, 1, commit, 0, 0, 0] {
        bytes.put_varint(field);
    }
    bytes.put_signed(0);
    bytes.put_u8(0);
    bytes.put_bytes(b"");
    bytes.put_varint(terms.len() as u64);
    for (index, term) in (2..).zip(terms) {
        bytes.put_varint(*term);
        bytes.put_varint(index);
        bytes.put_bytes(&operations("x"));
    }
    Message::decode(&bytes.into()).expect("it has the format of a message")
}

/// Goal: a replaced leader confirms no read with responses that it had requested earlier. Method: a follower's request
/// arrives a second time, followed by a delayed response to its first heartbeat.
#[test]
fn a_repeated_request_confirms_no_later_read() {
    let mut cluster = with_checkpoint();
    let before = cluster.members[0].group.status().commit;
    cluster.members[1].group.confirm_read(b"twice".to_vec()).expect("it knows a leader");
    let request = cluster.outbox(1);
    cluster.deliver(&request);
    let heartbeats = cluster.outbox(0);
    cluster.deliver(&heartbeats);
    let delayed = cluster.outbox(2);
    assert!(!delayed.is_empty());
    cluster.settle();
    assert_eq!(cluster.members[1].reads, [(b"twice".to_vec(), before)]);

    cluster.cut_off = Some(1);
    cluster.members[1..].iter_mut().for_each(|member| member.group.on_closed(1));
    cluster.settle();
    let new = cluster.leader().expect("the followers have elected one");
    assert_ne!(new, 0);
    cluster.propose(new, "what the old leader lacks");

    cluster.members[0].group.confirm_read(b"later".to_vec()).expect("it still believes to lead");
    cluster.deliver(&request);
    cluster.deliver(&delayed);
    cluster.settle();
    assert!(cluster.members[0].reads.is_empty(), "{:?}", cluster.members[0].reads);
}

/// Goal: a leader survives a sync that completes after it has applied its own removal.
#[test]
fn a_sync_can_outlast_the_removal_of_the_leader() {
    let mut cluster = with_checkpoint();
    let term = cluster.members[0].group.status().term;
    cluster.members[0].group.propose_members(term, &[MemberChange::Remove(1)], b"note").expect("it leads");
    let appends = cluster.outbox(0);
    cluster.deliver(&appends);
    cluster.members[0].group.propose(term, operations("behind it")).expect("it leads");
    let slow = cluster.members[0].group.work().ticket.expect("there is something to sync");
    let acknowledgements = cluster.outbox(1);
    cluster.deliver(&acknowledgements);

    let group = &mut cluster.members[0].group;
    let removal = group.work().committed.pop().expect("two of three have it");
    group.apply_members(&removal.data).expect("it was encoded here");
    group.on_applied(removal.index);
    group.on_synced(slow);
    assert_eq!(sorted(group.configuration()).voters, [2, 3]);
}

/// Goal: the last voter of a group leads only after it has synced the entries of the removed leader.
#[test]
fn a_sole_voter_campaigns_after_its_sync() {
    let mut group = Group::new(config(1, 1), &restored(&[1])).expect("nothing is lost");
    group.step(append(2, 2, 1, &[2]));
    let ticket = group.work().ticket.expect("there is something to sync");
    group.campaign();
    (0..40).for_each(|_| group.tick());
    group.on_closed(2);
    assert_eq!(group.status().role, Role::Follower);
    group.on_synced(ticket);
    group.campaign();
    assert_eq!(group.status().role, Role::Leader);
}

/// Goal: a sole voter tells a learner nothing of its new term until that term is durable, also in later work.
#[test]
fn a_sole_voter_is_silent_until_its_term_is_synced() {
    let mut from = restored(&[1]);
    from.configuration.learners = vec![2];
    let mut group = Group::new(config(1, 1), &from).expect("nothing is lost");
    group.campaign();
    let first = group.work();
    assert!(first.messages.is_empty() && !first.messages_after_sync.is_empty());
    (0..2).for_each(|_| group.tick());
    assert!(group.work().messages.is_empty(), "the heartbeat waits too");
    group.on_synced(first.ticket.expect("there is something to sync"));
    (0..2).for_each(|_| group.tick());
    assert!(!group.work().messages.is_empty());
}

/// Goal: an entry that was replaced and has returned is applied only after its last write is synced.
#[test]
fn an_old_sync_does_not_count_for_an_entry_that_has_returned() {
    let mut group = Group::new(config(1, 1), &restored(&[1, 2, 3, 4, 5])).expect("nothing is lost");
    let tickets = [append(2, 2, 1, &[2]), append(3, 3, 1, &[3]), append(2, 4, 3, &[2, 4])].map(|message| {
        group.step(message);
        group.work().ticket.expect("there is something to sync")
    });
    for ticket in &tickets[..2] {
        group.on_synced(*ticket);
        assert!(group.work().committed.is_empty());
    }
    group.on_synced(tickets[2]);
    let terms: Vec<Term> = group.work().committed.iter().map(|entry| entry.term).collect();
    assert_eq!(terms, [Term(2), Term(4)]);
}

/// Goal: the others replace a leader that has removed itself, although it still reaches them.
#[test]
fn a_removed_leader_makes_way() {
    let mut cluster = with_checkpoint();
    cluster.change(0, &[MemberChange::Remove(1)]);
    cluster.tick(100);
    let next = cluster.leader().expect("the others elect a leader");
    assert_ne!(next, 0);
    cluster.propose(next, "after");
    assert_eq!(cluster.members[1].applied, cluster.members[2].applied);
}

/// Goal: an outdated rejection does not make a leader send a snapshot to a member that has all entries.
#[test]
fn an_outdated_rejection_takes_no_progress_back() {
    let mut cluster = with_checkpoint();
    cluster.cut_off = Some(2);
    cluster.propose(0, "missed");
    cluster.cut_off = None;
    cluster.trace.clear();
    cluster.tick(4);
    assert_eq!(cluster.members[1].applied, cluster.members[0].applied);
    let sent = cluster.trace.iter().map(|bytes| Message::decode(bytes).expect("it was encoded here"));
    let responses: Vec<Message> = sent.filter(|message| message.from() == 2).collect();
    cluster.save(0, 0);
    let leader = &mut cluster.members[0].group;
    leader.on_unreachable(2);
    for response in responses {
        leader.step(response);
        let member = leader.progress()[1];
        assert!(member.next > member.matched && member.snapshot.is_none(), "{member:?}");
    }
}

/// Goal: a member that has all entries counts as replicating again when it answers a heartbeat.
#[test]
fn an_idle_member_is_not_probed_for_ever() {
    let mut cluster = with_checkpoint();
    cluster.members[0].group.on_unreachable(2);
    cluster.tick(4);
    assert!(cluster.members[0].group.progress().iter().all(|member| member.replicating));
}

/// Goal: a follower confirms reads while its entries wait for a sync, but acknowledges none of them. A congested one
/// takes no further entries, and has nothing that waits.
#[test]
fn heartbeats_are_answered_during_a_sync() {
    let mut cluster = with_checkpoint();
    let term = cluster.members[0].group.status().term;
    let append = |cluster: &mut Cluster| {
        cluster.members[0].group.propose(term, operations("slow")).expect("it leads");
        cluster.members[0].group.confirm_read(b"read".to_vec()).expect("it leads");
        let sent = cluster.outbox(0);
        cluster.deliver(&sent);
        cluster.members[1].group.work()
    };
    let work = append(&mut cluster);
    assert_eq!((work.entries.len(), work.messages.len(), work.messages_after_sync.len()), (1, 1, 1));
    cluster.deliver(&work.messages);
    cluster.outbox(0);
    assert_eq!(cluster.members[0].reads.len(), 1, "the read is confirmed, and nothing is committed");

    cluster.members[1].group.set_congested(true);
    let work = append(&mut cluster);
    assert_eq!((work.ticket, work.entries.len(), work.messages.len()), (None, 0, 1));
}
