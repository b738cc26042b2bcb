//! Decides which nodes should lead: a stopping node transfers its groups, groups with the same leader are distributed,
//! and the members' records follow their settings.

use std::collections::{BTreeMap, BTreeSet};

use base::machine::StateMachine;
use base::{Millis, Mono, ShardId};
use consensus::{MemberChange, Progress};

use crate::event::{Client, Event, Now};
use crate::members::{Member, Members};
use crate::replica::Replica;

/// The group that stores the members' records.
pub const RECORDS: ShardId = ShardId(0);

/// Maximum time that a stopping node tries to transfer its groups.
const HAND_OVER_MAX: Millis = Millis(1_000);

/// Interval between these attempts.
const HAND_OVER_INTERVAL: Millis = Millis(100);

/// Pause between two changes of members.
const CHANGE_PAUSE: Millis = Millis(100);

/// Groups are distributed once no leader has changed for `CALM`, one at a time with a pause of `SPREAD_PAUSE`, and only
/// to members that have responded throughout `CALM`.
const CALM: Millis = Millis(30_000);
const SPREAD_PAUSE: Millis = Millis(5_000);

/// Time for which an operator's transfer of a group prevents its distribution.
const LEFT_ALONE: Millis = Millis(600_000);

/// Maximum number of entries that a voter may lack to get a group by distribution.
const LAG_MAX: u64 = 100;

/// A node's decisions about leaders and members.
#[derive(Default)]
pub struct Leadership {
    /// When the node began to transfer its groups because it is stopping.
    giving_away: Option<Mono>,
    next_try: Mono,
    calm_since: Mono,
    next_spread: Mono,
    /// The members that have failed to respond within the last [`CALM`], and when they last did so.
    unsteady: BTreeMap<u64, Mono>,
    /// Records that members have sent and that differ from the stored ones.
    corrections: BTreeMap<u64, Member>,
    /// When each learner of a group led here came close enough to the end of the log.
    close: BTreeMap<(ShardId, u64), Mono>,
    next_change: Mono,
    promotion: Promotion,
    /// Until then this node leads no group that another node can lead.
    out_until: Mono,
    /// The node must not lead, for a reason other than an operator's request.
    barred: bool,
    /// Members that would transfer a group back.
    avoided: BTreeSet<u64>,
}

/// When a learner becomes a voter.
#[derive(Clone, Copy, Debug, Default)]
pub struct Promotion {
    /// Maximum number of entries that it may lack.
    pub lag: u64,
    /// Time for which it must have stayed within `lag`.
    pub after: Millis,
}

impl Leadership {
    /// Returns the initial state of a node.
    pub fn new(promotion: Promotion) -> Leadership {
        Leadership { promotion, ..Leadership::default() }
    }

    /// Transfers all groups as soon as other nodes can lead them, because the node is stopping.
    pub fn give_away(&mut self, now: Now) {
        self.giving_away.get_or_insert(now.mono);
    }

    /// Avoids leading for the time `hold`, if other nodes can lead.
    pub fn stay_out(&mut self, now: Now, hold: Millis) {
        self.out_until = now.mono + hold;
    }

    /// Sets whether the node avoids leading, if other nodes can lead.
    pub fn bar(&mut self, barred: bool) {
        self.barred = barred;
    }

    /// Returns the last value of [`Leadership::bar`].
    pub fn is_barred(&self) -> bool {
        self.barred
    }

    /// Sets the members to which this node transfers no group unless it must.
    pub fn avoid(&mut self, members: BTreeSet<u64>) {
        self.avoided = members;
    }

    /// Returns whether this node neither campaigns nor keeps its groups.
    pub fn is_out(&self, now: Now) -> bool {
        self.barred || now.mono < self.out_until
    }

    /// Suspends the distribution of groups, because an operator has transferred one.
    pub fn settle(&mut self, now: Now) {
        self.next_spread = now.mono + LEFT_ALONE;
    }

    /// Returns whether the node is transferring its groups because it is stopping.
    pub fn gives_away(&self) -> bool {
        self.giving_away.is_some()
    }

    /// Records that a group has another leader.
    pub fn changed(&mut self, now: Now) {
        self.calm_since = now.mono;
    }

    /// Records a member's current settings.
    pub fn heard(&mut self, member: Member) {
        self.corrections.insert(member.id, member);
    }

    /// Returns whether a stopping node has transferred its groups or has reached the time limit.
    pub fn is_given_away<S: StateMachine, C: Client>(&self, now: Now, me: u64, replica: &Replica<S, C>) -> bool {
        let tried = self.giving_away.is_some_and(|since| now.mono - since >= HAND_OVER_MAX);
        tried || replica.shards().into_iter().all(|shard| successor(me, &replica.progress(shard), u64::MAX).is_none())
    }

    /// Returns the events that are due now.
    pub fn events<S: StateMachine, C: Client>(
        &mut self,
        now: Now,
        me: u64,
        replica: &Replica<S, C>,
    ) -> Vec<Event<S, C>> {
        if let Some(since) = self.giving_away {
            let trying = now.mono - since < HAND_OVER_MAX && now.mono >= self.next_try;
            if !trying {
                return Vec::new();
            }
            self.next_try = now.mono + HAND_OVER_INTERVAL;
            return transfers(me, replica, |shard| successor(me, &replica.progress(shard), u64::MAX));
        }
        let mut events = Vec::new();
        if self.is_out(now) && now.mono >= self.next_try {
            self.next_try = now.mono + HAND_OVER_INTERVAL;
            // A member with a full disk would transfer the group back.
            let heir = |shard| {
                let mut progress = replica.progress(shard);
                progress.retain(|member| !self.avoided.contains(&member.id));
                successor(me, &progress, u64::MAX).filter(|heir| !is_full(*heir, &progress))
            };
            events.extend(transfers(me, replica, heir));
        }
        // A single group has no others to be distributed with.
        let is_spread = replica.shards().len() < 2;
        if !is_spread && now.mono - self.calm_since >= CALM && now.mono >= self.next_spread {
            self.next_spread = now.mono + SPREAD_PAUSE;
            let spread = |shard| self.balanced_leader(shard, &replica.progress(shard)).filter(|id| *id != me);
            events.extend(transfers(me, replica, spread).into_iter().take(1));
        }
        if now.mono >= self.next_change {
            self.next_change = now.mono + CHANGE_PAUSE;
            self.observe(now, replica.shards().into_iter().flat_map(|shard| replica.progress(shard)));
            // A former member or demoted voter transfers the groups that it leads. The next leader changes the group's
            // members.
            let records = replica.members(RECORDS);
            if !records.configuration.members().contains(&me) || records.is_demoted(me) {
                return transfers(me, replica, |shard| successor(me, &replica.progress(shard), u64::MAX));
            }
            for (shard, changes) in self.member_changes(now, replica) {
                // A leader that is being replaced transfers its leadership first, if another node can lead.
                let heir = changes.contains(&MemberChange::Remove(me)).then(|| {
                    let progress = replica.progress(shard);
                    successor(me, &progress, u64::MAX)
                });
                match heir.flatten() {
                    Some(to) => {
                        events.extend((!replica.is_transferring(shard)).then_some(Event::Transfer { shard, to }))
                    }
                    None => events.push(change(shard, changes, Vec::new())),
                }
            }
            events.extend(self.correct(replica));
        }
        events
    }

    /// Records which members of the groups led here do not respond.
    fn observe(&mut self, now: Now, members: impl IntoIterator<Item = Progress>) {
        self.unsteady.retain(|_, silent| now.mono - *silent < CALM);
        self.unsteady.extend(members.into_iter().filter(|member| !member.active).map(|member| (member.id, now.mono)));
    }

    /// Returns the preferred leader of a group, if it is likely to keep the group. A group stays while a member
    /// receives or installs a snapshot, because the next leader would send another one.
    fn balanced_leader(&self, shard: ShardId, progress: &[Progress]) -> Option<u64> {
        let id = preferred(shard, progress).filter(|_| progress.iter().all(|member| member.snapshot.is_none()))?;
        let is_trusted = !self.avoided.contains(&id) && !self.unsteady.contains_key(&id);
        (is_trusted && is_fit(id, progress, LAG_MAX) && !is_full(id, progress)).then_some(id)
    }

    /// Returns the changes for the groups led here: every group gets the members of group 0, and learners that have
    /// caught up become voters. Group 0 comes last, so that a voter of group 0 votes in every group.
    fn member_changes<S: StateMachine, C: Client>(
        &mut self,
        now: Now,
        replica: &Replica<S, C>,
    ) -> Vec<(ShardId, Vec<MemberChange>)> {
        let records = replica.members(RECORDS);
        let mut all = Vec::new();
        for shard in replica.shards() {
            let progress = replica.progress(shard);
            let members = replica.members(shard);
            if progress.is_empty() || members.configuration.is_changing() {
                continue;
            }
            let present = members.configuration.members();
            let wanted = records.configuration.members();
            let voters = &members.configuration.voters;
            // A voter that was already replaced here does not return. Of two data directories with the same name, the
            // learner is the new one.
            let is_new = |id: u64| records.configuration.learners.contains(&id);
            let replaced =
                |id: u64| !is_new(id) && voters.iter().any(|other| records.predecessors(*other).contains(&id));
            let missing = wanted.iter().find(|id| !present.contains(id) && !replaced(**id));
            let missing = missing.map(|id| vec![MemberChange::AddLearner(*id)]);
            let extra = present.iter().find(|id| !wanted.contains(id)).map(|id| vec![MemberChange::Remove(*id)]);
            let demoted =
                voters.iter().find(|id| records.is_demoted(**id)).map(|id| vec![MemberChange::AddLearner(*id)]);
            let votes_elsewhere = |id: u64| {
                let others = replica.shards().into_iter().filter(|other| *other != RECORDS);
                others.map(|other| replica.members(other)).all(|members| members.configuration.voters.contains(&id))
            };
            let promoted = || {
                self.caught_up(now, shard, &progress).into_iter().find_map(|id| {
                    let may = (shard != RECORDS || votes_elsewhere(id)) && !records.is_demoted(id);
                    may.then(|| promotion(id, records, &present))
                })
            };
            all.extend(missing.or(extra).or(demoted).or_else(promoted).map(|changes| (shard, changes)));
        }
        all
    }

    /// Returns the learners that have stayed close to the end of the log for long enough.
    fn caught_up(&mut self, now: Now, shard: ShardId, progress: &[Progress]) -> Vec<u64> {
        let mut caught_up = Vec::new();
        for learner in progress.iter().filter(|member| member.learner) {
            let key = (shard, learner.id);
            if lacks_at_most(learner, progress, self.promotion.lag) {
                let since = *self.close.entry(key).or_insert(now.mono);
                if now.mono - since >= self.promotion.after {
                    caught_up.push(learner.id);
                }
            } else {
                self.close.remove(&key);
            }
        }
        self.close
            .retain(|(of, id), _| *of != shard || progress.iter().any(|member| member.learner && member.id == *id));
        caught_up
    }

    /// Returns an event that stores a member's new settings, if this node leads the group with the records.
    fn correct<S: StateMachine, C: Client>(&mut self, replica: &Replica<S, C>) -> Option<Event<S, C>> {
        let members = replica.members(RECORDS);
        // A node that is not a member yet will send its settings again.
        self.corrections.retain(|id, said| members.get(*id).is_some_and(|recorded| recorded != said));
        if replica.progress(RECORDS).is_empty() {
            return None;
        }
        let record = self.corrections.values().next()?.clone();
        Some(change(RECORDS, Vec::new(), vec![record]))
    }
}

fn change<S: StateMachine, C: Client>(shard: ShardId, changes: Vec<MemberChange>, records: Vec<Member>) -> Event<S, C> {
    // The result is visible in the members.
    Event::Change { shard, changes, records, client: None }
}

/// Makes a learner a voter and removes the voter that it replaces. `present` are the members of the group.
fn promotion(id: u64, records: &Members, present: &[u64]) -> Vec<MemberChange> {
    let mut changes = vec![MemberChange::AddVoter(id)];
    changes
        .extend(records.predecessors(id).into_iter().filter(|other| present.contains(other)).map(MemberChange::Remove));
    changes
}

/// The end of a probed member's log is unknown unless the member is known to lack nothing. After a snapshot, a member
/// is probed until there is an entry to send.
fn lacks_at_most(member: &Progress, progress: &[Progress], lag: u64) -> bool {
    let last = progress.iter().map(|member| member.matched.0).max().unwrap_or_default();
    let is_known = member.replicating || member.matched.0 == last;
    member.active && is_known && last - member.matched.0 <= lag
}

fn transfers<S: StateMachine, C: Client>(
    me: u64,
    replica: &Replica<S, C>,
    choose: impl Fn(ShardId) -> Option<u64>,
) -> Vec<Event<S, C>> {
    let led = replica.shards().into_iter().filter(|shard| replica.leader(*shard) == me);
    let idle = led.filter(|shard| !replica.is_transferring(*shard));
    idle.filter_map(|shard| Some(Event::Transfer { shard, to: choose(shard)? })).collect()
}

/// Returns the preferred leader of a group when all voters are healthy. Groups take the voters in turn.
fn preferred(shard: ShardId, progress: &[Progress]) -> Option<u64> {
    let voters: Vec<u64> = progress.iter().filter(|member| !member.learner).map(|member| member.id).collect();
    voters.get(usize::from(shard.0).checked_rem(voters.len())?).copied()
}

fn is_fit(id: u64, progress: &[Progress], lag_max: u64) -> bool {
    let fit = |member: &Progress| !member.learner && lacks_at_most(member, progress, lag_max);
    progress.iter().any(|member| member.id == id && fit(member))
}

fn is_full(id: u64, progress: &[Progress]) -> bool {
    progress.iter().any(|member| member.id == id && member.full)
}

/// Returns the reachable voter, other than `me`, that lacks the fewest entries. Prefers voters without a full disk.
pub fn successor(me: u64, progress: &[Progress], lag_max: u64) -> Option<u64> {
    let others = progress.iter().filter(|member| member.id != me && is_fit(member.id, progress, lag_max));
    others.max_by_key(|member| (!member.full, member.matched)).map(|member| member.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Index;

    fn member(id: u64, matched: u64) -> Progress {
        Progress {
            id,
            learner: false,
            matched: Index(matched),
            next: Index(matched + 1),
            active: true,
            replicating: true,
            snapshot: None,
            full: false,
        }
    }

    #[test]
    fn the_voter_that_lacks_least_succeeds() {
        let learner = Progress { learner: true, ..member(4, 100) };
        let gone = Progress { active: false, ..member(5, 100) };
        let progress = [member(1, 100), member(2, 90), member(3, 95), learner, gone];
        assert_eq!(successor(1, &progress, u64::MAX), Some(3));
        assert_eq!(successor(1, &progress, 4), None);
        assert_eq!(successor(1, &progress[..1], u64::MAX), None, "there is no other member");
        assert_eq!(successor(1, &[], u64::MAX), None, "this node does not lead");
        let full = |id, matched| Progress { full: true, ..member(id, matched) };
        assert_eq!(successor(1, &[member(1, 100), member(2, 90), full(3, 95)], u64::MAX), Some(2));
        assert_eq!(successor(1, &[member(1, 100), full(2, 90), full(3, 95)], u64::MAX), Some(3), "there is no other");
    }

    #[test]
    fn a_new_data_directory_takes_the_vote_of_the_old_one() {
        let named = |id: u64, name: &str| Member { id, name: name.into(), ..Member::default() };
        let records = Members::of_voters([named(1, "a"), named(2, "b"), named(3, "b"), named(4, "b")]);
        let votes = MemberChange::AddVoter(3);
        let gone = MemberChange::Remove;
        assert_eq!(promotion(3, &records, &[1, 2, 3]), [votes, gone(2)]);
        assert_eq!(promotion(3, &records, &[1, 3]), [votes]);
        assert_eq!(
            promotion(3, &records, &[1, 2, 3, 4]),
            [votes, gone(2), gone(4)],
            "one that was lost as a learner, too"
        );
    }

    #[test]
    fn a_learner_is_promoted_when_it_has_lacked_little_for_long_enough() {
        let mut leadership = Leadership::new(Promotion { lag: 10, after: Millis(100) });
        let now = |mono: u64| Now { mono: Mono(mono), ..Now::default() };
        let learner = |matched: u64| [member(1, 100), Progress { learner: true, ..member(4, matched) }];
        let shard = ShardId(0);
        assert!(leadership.caught_up(now(0), shard, &learner(95)).is_empty());
        assert!(leadership.caught_up(now(50), shard, &learner(80)).is_empty(), "it has fallen behind");
        assert!(leadership.caught_up(now(60), shard, &learner(95)).is_empty());
        let probed = |matched: u64| learner(matched).map(|member| Progress { replicating: false, ..member });
        assert!(leadership.caught_up(now(200), shard, &probed(95)).is_empty(), "where its log ends is not known");
        let mut quiet = Leadership::new(Promotion { lag: 10, after: Millis(0) });
        assert_eq!(quiet.caught_up(now(0), shard, &probed(100)), [4], "it has everything, from a snapshot");
        assert!(leadership.caught_up(now(60), shard, &learner(95)).is_empty());
        assert_eq!(leadership.caught_up(now(160), shard, &learner(95)), [4]);
    }

    #[test]
    fn a_member_that_keeps_freezing_gets_no_group_until_it_is_steady() {
        let mut leadership = Leadership::default();
        let mut leaders_at = |second: u64, active: bool| {
            let progress = || [member(1, 5), member(2, 5), Progress { active, ..member(3, 5) }];
            leadership.observe(Now { mono: Mono(second * 1_000), ..Now::default() }, progress());
            [1, 2].map(|shard| leadership.balanced_leader(ShardId(shard), &progress()))
        };
        for second in 0..=100 {
            assert_eq!(leaders_at(second, second % 20 != 0), [Some(2), None], "after {second} s");
        }
        assert_eq!(leaders_at(129, true), [Some(2), None]);
        assert_eq!(leaders_at(130, true), [Some(2), Some(3)]);
    }

    #[test]
    fn a_group_stays_while_a_member_installs_its_snapshot() {
        let leader = |snapshot| {
            let newcomer = Progress { learner: true, replicating: false, snapshot, ..member(4, 0) };
            Leadership::default().balanced_leader(ShardId(1), &[member(1, 5), member(2, 5), member(3, 5), newcomer])
        };
        assert_eq!([Some(Index(5)), None].map(leader), [None, Some(2)]);
    }

    #[test]
    fn groups_take_turns_among_the_voters() {
        let progress = [member(1, 5), member(2, 5), member(3, 5), Progress { learner: true, ..member(4, 5) }];
        let chosen: Vec<Option<u64>> = (0..4).map(|shard| preferred(ShardId(shard), &progress)).collect();
        assert_eq!(chosen, [Some(1), Some(2), Some(3), Some(1)]);
        assert_eq!(preferred(ShardId(0), &[]), None);
    }
}
