//! The operations that undo undelivered replies, until a leader has taken them. No client would repeat them.

use std::sync::atomic::{AtomicUsize, Ordering};

use base::machine::StateMachine;
use base::{Millis, Mono, ShardId};
use parking_lot::Mutex;
use replica::{Operations, Reply, Unavailable};
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

/// Maximum number of compensations that can be repeated. Further ones get one attempt.
const PENDING_MAX: usize = 16_384;

/// Time for which a compensation is repeated. It outlasts an election.
const REPEATED_FOR: Millis = Millis(10_000);

/// The reply to an attempt. `None`: no leader has taken it.
pub(super) type Attempt<S> = Option<Receiver<Reply<S>>>;

struct Pending<S: StateMachine> {
    shard: ShardId,
    operations: Operations,
    attempt: Attempt<S>,
    deadline: Mono,
}

/// The compensations without an outcome.
pub(super) struct Compensations<S: StateMachine> {
    pending: Mutex<Vec<Pending<S>>>,
    /// The number that found no room since the last tick.
    untracked: AtomicUsize,
}

impl<S: StateMachine> Compensations<S> {
    pub(super) fn new() -> Compensations<S> {
        Compensations { pending: Mutex::default(), untracked: AtomicUsize::new(0) }
    }

    /// Follows the first attempt of a compensation.
    pub(super) fn add(&self, now: Mono, shard: ShardId, operations: Operations, attempt: Attempt<S>) {
        let mut all = self.pending.lock();
        if all.len() < PENDING_MAX {
            all.push(Pending { shard, operations, attempt, deadline: now + REPEATED_FOR });
        } else {
            self.untracked.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends again what has certainly had no effect. Returns the number of compensations that are given up.
    pub(super) fn repeat(&self, now: Mono, mut send: impl FnMut(ShardId, &Operations) -> Attempt<S>) -> usize {
        let mut given_up = self.untracked.swap(0, Ordering::Relaxed);
        let mut all = std::mem::take(&mut *self.pending.lock());
        all.retain_mut(|pending| {
            match pending.attempt.as_mut().map(Receiver::try_recv) {
                Some(Ok(Reply::Applied { .. }) | Err(TryRecvError::Closed)) => return false,
                None | Some(Ok(Reply::Unavailable(Unavailable::NoLeader | Unavailable::Overloaded)))
                    if now < pending.deadline =>
                {
                    pending.attempt = send(pending.shard, &pending.operations);
                }
                Some(Err(TryRecvError::Empty)) if now < pending.deadline => {}
                _ => {
                    given_up += 1;
                    return false;
                }
            }
            true
        });
        self.pending.lock().append(&mut all);
        given_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simple::{Nothing, Simple};

    /// Returns the numbers that are repeated and given up at these times, if `count` compensations found no leader
    /// and then get `why`.
    fn repeats(count: usize, why: Unavailable, times: [u64; 3]) -> [(usize, usize); 3] {
        let all = Compensations::<Simple<Nothing>>::new();
        (0..count).for_each(|_| all.add(Mono(0), ShardId(0), Operations::default(), None));
        times.map(|now| {
            let mut sent = 0;
            let given_up = all.repeat(Mono(now), |_, _| {
                let (sender, reply) = tokio::sync::oneshot::channel();
                sent += usize::from(sender.send(Reply::Unavailable(why)).is_ok());
                Some(reply)
            });
            (sent, given_up)
        })
    }

    #[test]
    fn only_refusals_are_repeated_within_the_limits() {
        assert_eq!(repeats(1, Unavailable::NoLeader, [50, 100, REPEATED_FOR.0]), [(1, 0), (1, 0), (0, 1)]);
        assert_eq!(
            repeats(PENDING_MAX + 1, Unavailable::Unknown, [50, 100, 150]),
            [(PENDING_MAX, 1), (0, PENDING_MAX), (0, 0)]
        );
    }
}
