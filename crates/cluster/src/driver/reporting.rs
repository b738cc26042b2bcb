//! Turns what the replica has done into events for operators, and into the records of elections.

use std::time::Duration;

use base::machine::StateMachine;
use base::{Incarnation, Index, Millis, ShardId, Term};
use replica::leadership::RECORDS;
use replica::triage::SYNC_MAX;
use replica::{Election, Event, EventKind, GroupEvent, Members, Now, Role};

use crate::driver::{Driver, LeadershipTransfer};
use crate::events::members::changes;
use crate::events::raft::{EventContext, configuration, handed_over, why};
use crate::events::{Draft, Level, role_name};

impl<S: StateMachine> Driver<S> {
    /// Why this node transfers the leadership of a group, or would do so now.
    fn reason(&self, now: Now, shard: ShardId) -> &'static str {
        let records = self.node.runner.replica.members(RECORDS);
        match () {
            () if self.node.leadership.gives_away() => why::SHUTDOWN,
            () if self.requested_transfers.contains(&shard) => why::OPERATOR,
            () if self.node.leadership.is_barred() => why::STORAGE,
            () if self.node.leadership.is_out(now) => why::OPERATOR,
            () if records.is_demoted(self.state.me) || records.get(self.state.me).is_none() => why::REMOVED,
            () => why::BALANCE,
        }
    }

    /// Records the start of a leadership transfer. Its outcome is logged when a leader is elected.
    fn follow_hand_over(&mut self, now: Now, shard: ShardId, group_event: &GroupEvent) {
        let why = self.reason(now, shard);
        match &group_event.event_kind {
            EventKind::TransferStarted { to } => {
                self.requested_transfers.remove(&shard);
                self.transfers.insert(shard, LeadershipTransfer { to: *to, since: now.mono, why });
            }
            EventKind::LeaderElected { leader, .. } => {
                let Some(LeadershipTransfer { to, since, why }) = self.transfers.remove(&shard) else { return };
                if to == *leader {
                    let members = self.node.runner.replica.members(shard);
                    let name_of = |id: u64| members.get(id).map(|one| one.name.clone()).unwrap_or_default();
                    let done = handed_over(&name_of(to), &name_of(self.state.me), now.mono - since, why);
                    self.state.events.emit(done.of(shard, group_event.term, group_event.role));
                }
            }
            _ => {}
        }
    }

    /// As the leader, logs how the members have changed.
    pub(super) fn log_changes(&self, before: &Members, after: &Members) {
        let (term, role) = self.term_and_role(RECORDS);
        // Other members log the configuration instead. A member that knew no voters before has just received the first
        // list.
        if role != Role::Leader || before.configuration.voters.is_empty() {
            return;
        }
        let by = after.get(self.state.me).map(|me| me.name.clone()).unwrap_or_default();
        changes(before, after, &by).into_iter().for_each(|draft| self.state.events.emit(draft.of(RECORDS, term, role)));
    }

    /// Logs an event of a group.
    pub(super) fn log_group_event(&mut self, now: Now, shard: ShardId, group_event: &GroupEvent) {
        let handing = self.transfers.get(&shard).map(|over| (over.why, now.mono - over.since));
        let hands_over = handing.map_or_else(|| self.reason(now, shard), |(why, _)| why);
        let members = self.node.runner.replica.members(shard);
        let links = &self.state.peers.links;
        let name_of = |id: u64| {
            let recorded = members.get(id).map(|one| one.name.clone());
            // A member that comes back with an empty directory has no records yet.
            let greeted = || Some(links.get(id)?.target.borrow().as_ref()?.name.clone());
            recorded.or_else(greeted).unwrap_or_else(|| Incarnation(id).to_string())
        };
        let record = self.elections.on_group_event(now, self.state.me, shard, group_event, &name_of);
        self.candidacies.on_group_event(shard, &group_event.event_kind, &self.state.counters.elections);
        let context = EventContext {
            me: self.state.me,
            group: shard,
            name_of: &name_of,
            tick: self.node.tick_length(),
            hands_over,
            handing_for: handing.map(|(_, since)| since),
            since_contact: self.elections.since_contact(now, shard),
            asking_for: self.elections.asking_for(now, shard),
            requested_for: self.elections.requested_for(now, shard),
        };
        self.log_vote(context.event(group_event));
        self.follow_hand_over(now, shard, group_event);
        if matches!(group_event.event_kind, EventKind::LeaderElected { .. }) && !self.configured.contains(&shard) {
            self.log_configuration(shard);
        }
        self.record(now, shard, record);
    }

    /// Logs an event of an election. A node without a peer address always wins, so it logs at the level `debug`.
    pub(super) fn log_vote(&self, draft: Draft) {
        let is_routine = draft.level == Level::Info && self.state.is_alone;
        self.state.events.emit(Draft { level: if is_routine { Level::Debug } else { draft.level }, ..draft });
    }

    pub(super) fn log_configuration(&mut self, shard: ShardId) {
        let (term, role) = self.term_and_role(shard);
        let replica = &self.node.runner.replica;
        let members = replica.members(shard);
        // A member that comes back with an empty directory receives the list of members later.
        if members.configuration.voters.is_empty() {
            return;
        }
        self.configured.insert(shard);
        self.log_vote(configuration(replica.applied(shard), members).of(shard, term, role));
    }

    pub(super) fn log_ready(&mut self, now: Now, shard: ShardId, term: Term, index: Index) {
        let (since, record) = self.elections.on_ready(now, shard, term);
        let outage = record.as_ref().and_then(Election::outage);
        let text = format!("ready after {} ms, writes accepted", since.0);
        let mut ready = Draft::new(Level::Info, "raft.leader.ready", text)
            .with("firstIndex", index.0)
            .with("sinceElectedMs", since.0)
            .of(shard, term, Role::Leader);
        if let Some(outage) = outage {
            self.state.counters.outages.record_duration(Duration::from_millis(outage.0));
            ready = ready.with("outageMs", outage.0);
        }
        self.state.events.emit(ready);
        self.record(now, shard, record);
    }

    pub(super) fn log_start(&self, shard: ShardId) {
        let (term, role) = self.term_and_role(shard);
        let status = self.node.runner.replica.status();
        let Some(status) = status.iter().find(|status| status.shard == shard) else { return };
        let configuration = &self.node.runner.replica.members(shard).configuration;
        let last = status.consensus.last.0;
        let voters = configuration.voters.len();
        let text = format!("started as follower in term {term}, {voters} voters, last entry {last}");
        let started = Draft::new(Level::Info, "raft.started", text)
            .with("lastIndex", last)
            .with("lastTerm", status.applied_term.0)
            .with("commit", status.consensus.commit.0)
            .with("voters", voters)
            .with("learners", configuration.learners.len())
            .with("storage", &*self.state.health.provider);
        self.log_vote(started.of(shard, term, role));
    }

    /// Logs the leader and this node's progress at the configured interval.
    pub(super) fn log_status(&mut self, now: Now) {
        if self.config.status_log == Millis(0) || now.mono < self.next_status {
            return;
        }
        self.next_status = now.mono + self.config.status_log;
        let group = RECORDS;
        let Some(status) = self.node.runner.replica.status().into_iter().find(|status| status.shard == group) else {
            return;
        };
        let leader = match self.node.runner.replica.members(group).get(status.consensus.leader) {
            Some(leader) => format!("{} at {}", leader.name, leader.peer),
            None => "unknown".into(),
        };
        let own = if status.consensus.leader == self.state.me { " (this node)" } else { "" };
        let state = role_name(status.consensus.role);
        let applied = status.applied.0;
        let text = format!("leader is {leader}{own}; state {state}, applied {applied}");
        let status_line = Draft::new(Level::Info, "raft.status", text)
            .with("leader", leader)
            .with("self", !own.is_empty())
            .with("state", state)
            .with("applied", applied);
        let term = status.consensus.term;
        let role = status.consensus.role;
        self.state.events.emit(status_line.of(group, term, role).unkept());
    }

    pub(super) fn term_and_role(&self, shard: ShardId) -> (Term, Role) {
        let status = self.node.runner.replica.status();
        let status = status.iter().find(|status| status.shard == shard).map(|status| status.consensus);
        status.map_or((Term(0), Role::Follower), |status| (status.term, status.role))
    }

    pub(super) fn record(&mut self, now: Now, shard: ShardId, election: Option<Election>) {
        if let Some(election) = election {
            self.node.runner.on_event(now, Event::Elected { shard, election });
        }
    }

    pub(super) fn remember_elections(&self, shard: ShardId) {
        let elections = self.node.runner.replica.members(shard).elections().clone();
        let mut all = self.state.published.elections.lock();
        all.insert(shard, elections);
    }

    /// Logs a slow sync.
    pub(super) fn log_slow(&self, took: Duration) {
        if took > SYNC_MAX.to_std() {
            let ms = took.as_millis() as u64;
            let slow = Draft::new(Level::Warn, "storage.slow", format!("writing and syncing the log took {ms} ms"));
            self.state.events.emit(slow.with("op", "sync").with("ms", ms).repeats("log"));
        }
    }
}
