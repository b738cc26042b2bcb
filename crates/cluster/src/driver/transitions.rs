//! Passes changes of leaders and members to the other threads, and publishes the node's status.

use std::sync::atomic::Ordering;

use base::ShardId;
use base::machine::StateMachine;
use replica::leadership::RECORDS;
use replica::{Now, Role, Transition};

use crate::driver::Driver;
use crate::events::{Draft, Level};
use crate::status::{NodeStatus, Stage};

impl<S: StateMachine> Driver<S> {
    pub(super) fn follow_transitions(&mut self, now: Now) {
        if !self.node.runner.effects.transitions.is_empty() {
            for transition in std::mem::take(&mut self.node.runner.effects.transitions) {
                match transition {
                    Transition::Group { shard, group_event } => self.log_group_event(now, shard, &group_event),
                    Transition::Leader { shard, leader, .. } => {
                        self.node.leadership.changed(now);
                        self.leader_since.insert(shard, now.mono);
                        if leader != 0 {
                            self.state.counters.leader_changes.fetch_add(1, Ordering::Relaxed);
                        }
                        self.state.requests.routes.set(shard, leader, now.mono);
                        self.next_status = now.mono;
                    }
                    Transition::Ready { shard, term, index, resumed, counted, notice } => {
                        self.state.requests.routes.bump();
                        self.log_ready(now, shard, term, index);
                        let text =
                            format!("lease clock resumed at {} ms, {} ms after the last stamp", resumed.0, counted.0);
                        let clock = Draft::new(Level::Info, "raft.clock.resumed", text)
                            .with("lastStampMs", resumed.0 - counted.0)
                            .with("resumedAtMs", resumed.0)
                            .with("countedMs", counted.0);
                        self.log_vote(clock.of(shard, term, Role::Leader));
                        if let Some(notice) = notice {
                            let draft = Draft::new(Level::Info, notice.name, notice.text).of(shard, term, Role::Leader);
                            let with = |draft: Draft, (name, number)| draft.with(name, number);
                            self.state.events.emit(notice.fields.into_iter().fold(draft, with));
                        }
                    }
                    Transition::FirstWrite { shard, term, last } => {
                        let record = self.elections.on_first_write(now, shard, term, last);
                        self.record(now, shard, record);
                    }
                    Transition::Stepped { shard, by } => self.log_step(shard, by),
                    Transition::Elections { shard, .. } => self.remember_elections(shard),
                    Transition::Members { shard, members } => {
                        self.log_configuration(shard);
                        self.follow_incarnation();
                        self.forget_staged();
                        if shard == RECORDS {
                            self.log_changes(&self.state.membership.members(), &members);
                            self.state.set_members(*members);
                        }
                    }
                }
            }
            self.publish(self.stage());
        }
        self.observe.take(&mut self.node.runner.effects.signals);
    }

    pub(super) fn stage(&self) -> Stage {
        match &self.recall.halted {
            _ if self.stopping => Stage::Draining,
            Some(why) => Stage::Unjoined(why.clone()),
            None => Stage::Running,
        }
    }

    pub(super) fn publish(&self, stage: Stage) {
        let shards = self.node.runner.replica.status();
        let led = shards.iter().filter(|shard| shard.consensus.role == Role::Leader);
        let progress = led.map(|shard| (shard.shard, self.node.runner.replica.progress(shard.shard))).collect();
        let voters = |shard: ShardId| self.node.runner.replica.members(shard).configuration.voters.clone();
        let voters = self.node.runner.replica.shards().into_iter().map(|shard| (shard, voters(shard))).collect();
        let leader_since = self.leader_since.clone();
        let restores = self.node.runner.replica.shards().into_iter();
        let restores = restores.map(|shard| (shard, *self.node.runner.replica.members(shard).restores())).collect();
        let at = self.state.clock.now().mono;
        *self.state.published.shards_behind.lock() = self.node.runner.replica.shards_behind();
        *self.state.published.shards_contested.lock() = self.node.runner.replica.shards_contested();
        let is_joint = shards.iter().any(|of| self.node.runner.replica.members(of.shard).configuration.is_changing());
        self.state.published.is_joint.store(is_joint, Ordering::Release);
        self.state.published.status.send_replace(NodeStatus {
            stage,
            shards,
            progress,
            voters,
            restores,
            leader_since,
            at,
        });
    }
}
