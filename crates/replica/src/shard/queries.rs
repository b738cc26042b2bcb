//! Answers queries, and sends the other replies that need a confirmation of the leadership.

use base::machine::StateMachine;
use base::rows::Unreadable;
use consensus::Role;

use crate::catch_up::PROBE_INTERVAL;
use crate::event::{Client, Effects, Freshness, Now, Reply, Unavailable};
use crate::fetch::FetchResult;
use crate::shard::Shard;
use crate::shard::requests::{AwaitsRows, ReadRequest, UnconfirmedReply, refuse};
use crate::waiters::{WaitTarget, Waiter};

impl<S: StateMachine, C: Client> Shard<S, C> {
    pub(crate) fn ask(&mut self, now: Now, read: ReadRequest<S::Query, C>, fx: &mut Effects<S, C>) {
        if self.draining && read.wait.is_some() {
            return refuse(fx, read.client, Unavailable::Draining);
        }
        match read.freshness {
            // The state may be current enough in a moment, so a query that would not wait for entries waits too.
            Freshness::AtLeast { index, up_to } if self.machine.is_none() => {
                let deadline = now.mono + up_to.max(self.config.leader_wait);
                self.reads.wait_for(index, deadline, UnconfirmedReply::Answer(read));
            }
            Freshness::AtLeast { index, .. } if index <= self.applied => {
                self.send_reply(now, UnconfirmedReply::Answer(read), fx)
            }
            Freshness::AtLeast { .. } if self.gets_no_entries() => refuse(fx, read.client, Unavailable::TooStale),
            Freshness::AtLeast { index, up_to } => {
                self.reads.wait_for(index, now.mono + up_to, UnconfirmedReply::Answer(read));
            }
            Freshness::Linearizable => self.reply_when_confirmed(now, UnconfirmedReply::Answer(read), fx),
        }
    }

    /// Returns whether a query that needs newer entries would wait in vain.
    fn gets_no_entries(&self) -> bool {
        self.steps_back && self.status.role != Role::Leader
    }

    /// Sends a reply that a newer leader could contradict: at once if no other node can lead, otherwise after a quorum
    /// has confirmed the leadership. Only the leader may reply that there is no work, because only the leader wakes
    /// waiting requests.
    pub(super) fn reply_when_confirmed(&mut self, now: Now, reply: UnconfirmedReply<S, C>, fx: &mut Effects<S, C>) {
        // A restarted node can be the only voter before it has applied its log.
        let is_alone = self.group.is_alone() && self.stamper.is_some() && self.machine.is_some();
        let is_overtaken = || self.lags() && self.members.configuration.members().len() > 1;
        let is_answer = matches!(reply, UnconfirmedReply::Answer(_));
        if is_alone && !is_overtaken() {
            self.send_reply(now, reply, fx);
        } else if is_answer && (self.is_blocked() || self.gets_no_entries()) {
            refuse(fx, reply.into_client(), Unavailable::TooStale);
        } else if self.status.role == Role::Leader || is_answer {
            self.reads.gather(now.mono + self.config.leader_wait, reply);
        } else {
            refuse(fx, reply.into_client(), Unavailable::NoLeader);
        }
    }

    pub(super) fn send_reply(&mut self, now: Now, reply: UnconfirmedReply<S, C>, fx: &mut Effects<S, C>) {
        match reply {
            _ if self.record.is_in_doubt() => refuse(fx, reply.into_client(), Unavailable::TooStale),
            // Entries that were applied since may have added work.
            UnconfirmedReply::Nothing(position, outcomes, client) => {
                fx.replies.push((client, Reply::Applied { position, outcomes }));
            }
            UnconfirmedReply::Answer(read) => {
                if self.loaded_mut().prepare_query(&read.query) {
                    self.answer_query(read, fx);
                } else {
                    self.await_rows(now, AwaitsRows::Query(read), fx);
                }
            }
        }
    }

    /// Answers a prepared query, or lets it wait for a better answer.
    fn answer_query(&mut self, read: ReadRequest<S::Query, C>, fx: &mut Effects<S, C>) {
        let ReadRequest { query, wait, client, .. } = read;
        let (answer, key) = self.loaded().query(&query);
        match key.zip(wait) {
            Some(_) if self.draining => refuse(fx, client, Unavailable::Draining),
            Some((key, (wait, deadline))) => {
                let rank = self.waiters.new_rank();
                let target = WaitTarget::Answer(query);
                self.waiters.park(rank, Waiter { wait, keys: vec![key], deadline, client, target });
            }
            None => fx.replies.push((client, Reply::Answered { position: self.position(), answer })),
        }
    }

    pub(super) fn await_rows(&mut self, now: Now, request: AwaitsRows<S::Query, C>, fx: &mut Effects<S, C>) {
        if let Some(request) = self.paging.hold_query(now.mono, request) {
            refuse(fx, request.into_client(), Unavailable::Overloaded);
        }
    }

    /// Continues the requests whose rows have arrived. The state has only advanced, so it is still fresh enough.
    pub(super) fn resume_fetched(&mut self, now: Now, fx: &mut Effects<S, C>) {
        let mut passed = 0;
        while let Some(machine) = &mut self.machine
            && let Some(request) = self.paging.next_ready(&mut passed, |held| held.prepare(machine))
        {
            match request {
                AwaitsRows::Query(read) if self.record.is_in_doubt() => refuse(fx, read.client, Unavailable::TooStale),
                AwaitsRows::Query(read) => self.answer_query(read, fx),
                AwaitsRows::Write(operations, wait, client) => self.submit(now, operations, wait, client, fx),
            }
        }
    }

    pub(crate) fn on_fetched(&mut self, now: Now, result: FetchResult<S>) -> Option<Result<(), Unreadable>> {
        self.paging.on_fetched(now.mono, self.machine.as_mut()?, result)
    }

    pub(super) fn confirm_reads(&mut self, now: Now) {
        // A leader without a committed entry of its term, and a member without a known leader, cannot confirm reads
        // yet.
        let asks = if self.status.role == Role::Leader { self.stamper.is_some() } else { self.status.leader != 0 };
        if !asks {
            return;
        }
        // A leader also confirms its leadership without reads, so that it knows until when it certainly leads.
        let leads = self.status.role == Role::Leader && !self.group.is_alone() && !self.is_blocked();
        let renews = leads && self.reads.is_idle_for(self.config.lease_renewal, now.mono);
        let context = match self.reads.is_gathering() || renews || self.is_probe_due(now) {
            true => Some(self.reads.begin_round(now.mono)),
            false => self.reads.repeat_round(now.mono, self.applied_term),
        };
        if let Some(context) = context {
            // If the leader is lost, the round is repeated later.
            let _ = self.group.confirm_read(context);
        }
    }

    /// Returns whether a follower should begin a round without reads, to learn whether it is behind. Until it has
    /// applied an entry of the leader's term, it knows that it is.
    fn is_probe_due(&self, now: Now) -> bool {
        let can_tell = self.status.role != Role::Leader && self.applied_term == self.status.term;
        let is_due = self.catch_up.is_behind() || self.reads.is_idle_for(PROBE_INTERVAL, now.mono);
        can_tell && is_due && !self.reads.has_open_round()
    }
}
