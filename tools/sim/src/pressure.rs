//! Nodes that lack memory or disk space, and quotas of stored bytes. `queue::admission` decides what is refused.

use std::collections::BTreeSet;

use base::ShardId;
use base::machine::StateMachine;
use queue::admission::{Level, Pressure, Shortage, admit};
use queue::op::End;
use queue::{Answer, Op, Outcome, Query, Rejection, codec};
use replica::{Operations, Role, Unavailable};

use crate::process::Replica;
use crate::request::RequestBody;
use crate::world::World;

/// The faults of a run with pressure, as lines for [`crate::faults`].
const LINES: [&str; 3] = [
    "pressure some|leader|all 1..15s short|exhausted|disk",
    "quota leader|all 1..15s 100..50000",
    "back-up some 10..500ms",
];

/// Maximum time between two of these faults, µs.
const INTERVAL_MAX: u64 = 12_000_000;

/// Returns the pressure that a word of a line means.
pub(crate) fn pressure_named(word: &str) -> Result<Pressure, String> {
    let none = Pressure::default();
    match word {
        "short" => Ok(Pressure { memory: Level::RefusesNewWork, ..none }),
        "exhausted" => Ok(Pressure { memory: Level::RefusesGrowth, ..none }),
        "disk" => Ok(Pressure { disk: Level::RefusesGrowth, ..none }),
        other => Err(format!("unknown pressure {other}")),
    }
}

fn decode(operation: &[u8]) -> Op<'_> {
    codec::decode(operation).expect("encoded operations can be decoded")
}

/// Whether a full cluster needs the operation to become empty. All results of simulated workers are small.
fn drains(op: &Op<'_>) -> bool {
    match op {
        // It stores a payload, and is admitted like saved state.
        Op::EndAttempt { end: End::Resubmit { .. }, .. } => false,
        Op::Claim(_) | Op::Extend { .. } | Op::Progress { .. } | Op::EndAttempt { .. } => true,
        Op::BulkStep(step) => step.items.iter().all(|item| item.is_empty() || drains(&decode(item))),
        _ => matches!(op, Op::Cancel { .. } | Op::Delete(_) | Op::Discard(_) | Op::BulkStart(_)),
    }
}

fn lacks_room(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(Rejection::TooManyTasks | Rejection::StorageQuota { .. }))
}

impl World {
    /// Plans the next fault, in a run with pressure.
    pub(crate) fn plan_pressure(&mut self) {
        if self.options.pressure == 0 {
            return;
        }
        let delay = self.faults.rng.below(INTERVAL_MAX);
        let line = LINES[self.faults.rng.below(LINES.len() as u64) as usize];
        self.after(delay, move |world| {
            if !world.quiet {
                world.inject(line);
                world.plan_pressure();
            }
        });
    }

    /// Returns the value of a fault until its end, or until the heal.
    fn lasting<T>(&self, (value, until): (T, u64)) -> Option<T> {
        (self.time < until && self.healed.is_none()).then_some(value)
    }

    /// Makes a shard conserve while its leader is under pressure, and gives its tenants the leader's quota.
    pub(crate) fn run_pressure(&mut self, n: usize, shard: ShardId) {
        let conserves = self.lasting(self.nodes[n].pressure).is_some();
        let Some(Answer::Usage(usage)) = self.process(n).query(shard, &Query::Usage) else { return };
        self.reach_if(&[(usage.is_conserving, "conserving")]);
        if usage.is_conserving != conserves {
            self.propose_op(n, shard, &Op::Conserve(conserves));
        }
        let bytes = self.lasting(self.nodes[n].quota);
        let Some(Answer::Queues(queues)) = self.process(n).query(shard, &Query::Queues) else { return };
        let tenants: BTreeSet<&str> = queues.iter().map(|queue| &*queue.tenant).collect();
        for tenant in tenants {
            let answer = self.process(n).query(shard, &Query::Storage(tenant.into()));
            if matches!(answer, Some(Answer::Storage(storage)) if storage.own_max != bytes) {
                self.propose_op(n, shard, &Op::SetStorageQuota { tenant, bytes });
            }
        }
    }

    /// Returns the operations of a request for which its node has room. The request records the others.
    pub(crate) fn screen(&mut self, number: u64, operations: Operations) -> Result<Operations, Unavailable> {
        let request = self.requests.get_mut(&number).expect("it is open");
        request.refused.clear();
        let (n, shard) = (request.node, request.shard);
        let Some(pressure) = self.lasting(self.nodes[n].pressure) else { return Ok(operations) };
        let mut admitted = Operations::default();
        for (index, operation) in operations.iter().enumerate() {
            let op = decode(operation);
            match admit(op.demand(), &pressure) {
                Ok(()) => self.reach_if(&[(matches!(op, Op::EndAttempt { .. }), "pressure-drained")]),
                Err(_) if op.can_repeat() && self.is_repeat(n, shard, operation) => self.reach("pressure-repeat"),
                Err(shortage) => {
                    self.reach(if shortage == Shortage::Disk { "refused-disk" } else { "refused-memory" });
                    self.check_refused(&op);
                    self.requests.get_mut(&number).expect("it is open").refused.push(index);
                    continue;
                }
            }
            admitted.push(|bytes| bytes.extend_from_slice(operation));
        }
        if admitted.is_empty() { Err(Unavailable::Overloaded) } else { Ok(admitted) }
    }

    /// Unlike the server, the node reads its own state without asking the leader, and fetches no task.
    fn is_repeat(&mut self, n: usize, shard: ShardId, operation: &[u8]) -> bool {
        let operations: Vec<Box<[u8]>> = vec![operation.into()];
        let answer = self.process(n).query(shard, &Query::Repeats(operations.into()));
        matches!(answer, Some(Answer::Repeats(repeats)) if repeats[0])
    }

    /// Returns the outcomes of a whole request, from those of the operations that its node has admitted.
    pub(crate) fn with_refused(&mut self, number: u64, mut outcomes: Vec<Outcome>) -> Vec<Outcome> {
        let is_of_quota = |outcome: &Outcome| matches!(outcome, Outcome::Rejected(Rejection::StorageQuota { .. }));
        self.reach_if(&[
            (outcomes.iter().any(is_of_quota), "refused-quota"),
            (outcomes.iter().any(lacks_room) && !outcomes.iter().all(lacks_room), "left-out"),
        ]);
        let request = &self.requests[&number];
        for index in &request.refused {
            // The history does not distinguish what was scarce.
            outcomes.insert(*index, Outcome::Rejected(Rejection::TooManyTasks));
        }
        if outcomes.iter().any(lacks_room)
            && let RequestBody::Operations(operations, _) = request.body.clone()
        {
            for (operation, _) in operations.iter().zip(&outcomes).filter(|(_, outcome)| lacks_room(outcome)) {
                self.check_refused(&decode(operation));
            }
        }
        outcomes
    }

    /// room: no operation that drains the cluster is refused for room.
    fn check_refused(&mut self, op: &Op<'_>) {
        if drains(op) {
            self.violate("room", format!("there is no room for {op:?}"));
        }
    }

    /// Records the shards of a node whose saves are overdue.
    pub(crate) fn note_overdue(&mut self, n: usize) {
        if self.options.pressure == 0 {
            return;
        }
        for status in self.replica(n).map(Replica::status).unwrap_or_default() {
            if self.process(n).machine(status.shard).is_some_and(StateMachine::is_save_overdue) {
                self.reach(if status.consensus.role == Role::Leader { "overdue-leader" } else { "overdue-follower" });
                self.reach_if(&[(status.consensus.commit > status.applied, "overdue-waits")]);
            }
        }
    }
}
