//! A turn of a shard: the order of its steps, the exchange with consensus, and changes of the leader.

use base::Mono;
use base::machine::StateMachine;
use consensus::{Role, Ticket};

use crate::event::{Client, Effects, MustSync, Now, Transition, Unavailable};
use crate::pacing::Pacing;
use crate::shard::clocks::UNRECORDED_MAX;
use crate::shard::requests::{refuse, unavailable};
use crate::shard::{Fault, Halt, Shard};
use crate::stamp::Stamper;
use crate::writes::in_order;

impl<S: StateMachine, C: Client> Shard<S, C> {
    /// Performs all pending work: applies entries, wakes requests, proposes entries, and collects writes and messages.
    pub(crate) fn poll(
        &mut self,
        now: Now,
        seeds: &mut impl FnMut() -> [u8; 16],
        fx: &mut Effects<S, C>,
    ) -> Result<(), Halt> {
        if let Some(lost) = self.group.lost() {
            return Err(Halt::Lost(self.id, lost));
        }
        self.stamped = Some(self.stamped(now));
        if self.needs_snapshot && self.restoring.is_some() {
            // The request is repeated until consensus accepts it.
            self.needs_snapshot = !self.group.request_snapshot();
        }
        self.report_events(fx);
        if self.paging.begin_turn(now.mono) {
            self.resume_fetched(now, fx);
        }
        self.is_acknowledging = false;
        self.work(now, fx)?;
        self.follow_status(now, fx);
        self.leave_change();
        self.confirm_reads(now);
        if self.machine.is_some() {
            for reply in self.reads.take_ready(self.applied) {
                self.send_reply(now, reply, fx);
            }
        }
        let current_at = if self.stamper.is_some() { Some(now.mono) } else { self.reads.completed() };
        self.catch_up.update(now.mono, current_at);
        self.wake(now, fx);
        self.expire_requests(now, fx);
        match self.propose_opening(now, seeds, fx) {
            Ok(()) => self.propose(now, seeds, fx),
            Err(refused) => {
                let unproposed: Vec<_> = self.batch.drain().collect();
                self.fail(unproposed, unavailable(refused), fx);
            }
        }
        self.record_time(now, UNRECORDED_MAX);
        self.group.broadcast_commit();
        self.work(now, fx)?;
        if let Some(machine) = &mut self.machine {
            fx.fetches.extend(self.paging.page(now.mono, self.id, machine));
        }
        fx.spills.extend(self.group.next_spill_job().map(|job| (self.id, job)));
        Ok(())
    }

    /// Returns whether another turn has immediate work.
    pub(crate) fn has_work(&self, now: Now) -> bool {
        self.has_consensus_work()
            || self.next_batch().is_some_and(|moment| moment <= now.mono)
            || self.machine.as_ref().is_some_and(|machine| self.paging.has_work(now.mono, machine))
    }

    /// Returns whether the shard has no pending work, now or later. Operations that wait for a restore do not count.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_consensus_work()
            && !self.is_save_overdue()
            && self.paging.is_idle()
            && (self.batch.is_empty() || self.is_committing_restore())
    }

    fn has_consensus_work(&self) -> bool {
        self.installing.is_none() && (self.group.has_work() || (self.may_apply() && !self.committed.is_empty()))
    }

    /// Returns when the next turn is due if no event arrives.
    pub(crate) fn next_wakeup(&mut self, now: Now) -> Option<Mono> {
        // While operations wait, deadlines are handled with them.
        let proposal = if self.batch.is_empty() { self.next_proposal(now) } else { self.next_batch() };
        [proposal, self.waiters.next_deadline(), self.reads.next_deadline()].into_iter().flatten().min()
    }

    fn work(&mut self, now: Now, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        self.apply_committed(now, fx)?;
        while self.installing.is_none() && self.group.has_work() {
            let work = self.group.work();
            let shard = self.id;
            fx.messages.extend(work.messages.into_iter().map(|message| (shard, message)));
            if let Some(snapshot) = work.snapshot {
                self.begin_install(snapshot, work.ticket, work.hard_state, work.entries, work.messages_after_sync, fx);
                return Ok(());
            }
            if !work.entries.is_empty() {
                fx.must_sync = fx.must_sync.max(MustSync::Entries);
                self.is_acknowledging = self.group.status().role == Role::Follower && !self.reads.has_open_round();
            }
            if let Some(state) = work.hard_state {
                // A lost commit index is learned again. A term and a vote must never be lost.
                if (state.term, state.vote) != (self.hard_state.term, self.hard_state.vote) {
                    fx.must_sync = MustSync::Vote;
                }
                self.hard_state = state;
            }
            fx.writes.extend(in_order(shard, work.hard_state, work.entries));
            fx.after_sync.tickets.extend(work.ticket.map(|ticket| (shard, ticket)));
            let after_sync = work.messages_after_sync.into_iter().map(|message| (shard, message));
            fx.after_sync.messages.extend(after_sync);
            for (context, index) in work.reads {
                self.reads.on_confirmed(&context, index);
            }
            self.committed.extend(work.committed);
            self.apply_committed(now, fx)?;
        }
        Ok(())
    }

    pub(crate) fn on_synced(&mut self, ticket: Ticket) {
        self.group.on_synced(ticket);
        if let Some((index, awaited)) = self.installed
            && awaited <= ticket
        {
            self.installed = None;
            self.group.on_applied(index);
        }
    }

    fn report_events(&mut self, fx: &mut Effects<S, C>) {
        let shard = self.id;
        fx.transitions
            .extend(self.group.take_events().into_iter().map(|group_event| Transition::Group { shard, group_event }));
    }

    /// Handles a new role, leader or term.
    fn follow_status(&mut self, now: Now, fx: &mut Effects<S, C>) {
        self.report_events(fx);
        let status = self.group.status();
        let before = std::mem::replace(&mut self.status, status);
        let shard = self.id;
        let term = status.term;
        if status.leader != before.leader || (status.leader != 0 && status.term != before.term) {
            fx.transitions.push(Transition::Leader { shard, leader: status.leader, term });
        }
        self.leaderless_since = (status.leader == 0).then(|| self.leaderless_since.unwrap_or(now.mono));
        if status.leader != before.leader && before.leader != 0 {
            self.last_write_of_lost_leader = self.last_write;
        }
        let leads = status.role == Role::Leader;
        if before.role == Role::Leader && (!leads || status.term != before.term) {
            self.stop_leading(fx);
        }
        // The node has applied its own first entry and thus all earlier ones: it can continue the stamps, and its reads
        // are current.
        let is_current = self.applied_term == status.term && self.machine.is_some();
        if leads && self.stamper.is_none() && is_current && self.agreement.time(now).is_some() {
            self.start_leading(self.agreed(now), fx);
        }
    }

    fn start_leading(&mut self, now: Now, fx: &mut Effects<S, C>) {
        let shard = self.id;
        let term = self.status.term;
        let index = self.applied;
        let mut stamper = Stamper::begin_term(self.applied_stamps, self.stamped(now).at, now);
        let last = self.applied_stamps.lease;
        let resumed = stamper.stamp(now).lease;
        self.stamper = Some(stamper);
        self.proposed_stamps = self.applied_stamps;
        self.must_open = true;
        let notice = self.loaded().on_leader_ready();
        fx.transitions.push(Transition::Ready { shard, term, index, resumed, counted: resumed - last, notice });
    }

    /// The next leader may still commit the proposed entries, and this node will apply them. So their clients continue
    /// to wait.
    fn stop_leading(&mut self, fx: &mut Effects<S, C>) {
        self.stamper = None;
        self.pacing = Pacing::default();
        self.member_change = None;
        self.restore_commit = None;
        let unproposed: Vec<_> = self.batch.drain().collect();
        self.fail(unproposed, Unavailable::NoLeader, fx);
        for waiter in self.waiters.drain() {
            refuse(fx, waiter.client, Unavailable::NoLeader);
        }
        for reply in self.reads.drain() {
            refuse(fx, reply.into_client(), Unavailable::NoLeader);
        }
    }
}
