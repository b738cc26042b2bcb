//! The operations that undo undelivered replies, until a leader has taken them. No client would repeat them.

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
pub(super) struct Compensations<S: StateMachine>(Mutex<Vec<Pending<S>>>);

impl<S: StateMachine> Compensations<S> {
    pub(super) fn new() -> Compensations<S> {
        Compensations(Mutex::default())
    }

    /// Follows the first attempt of a compensation.
    pub(super) fn add(&self, now: Mono, shard: ShardId, operations: Operations, attempt: Attempt<S>) {
        let mut all = self.0.lock();
        if all.len() < PENDING_MAX {
            all.push(Pending { shard, operations, attempt, deadline: now + REPEATED_FOR });
        }
    }

    /// Sends again what has certainly had no effect.
    pub(super) fn repeat(&self, now: Mono, mut send: impl FnMut(ShardId, &Operations) -> Attempt<S>) {
        let mut all = std::mem::take(&mut *self.0.lock());
        all.retain_mut(|pending| {
            match pending.attempt.as_mut().map(Receiver::try_recv) {
                _ if now >= pending.deadline => return false,
                None | Some(Ok(Reply::Unavailable(Unavailable::NoLeader | Unavailable::Overloaded))) => {
                    pending.attempt = send(pending.shard, &pending.operations);
                }
                Some(Err(TryRecvError::Empty)) => {}
                Some(Ok(_) | Err(TryRecvError::Closed)) => return false,
            }
            true
        });
        self.0.lock().append(&mut all);
    }
}

#[cfg(test)]
mod tests {
    use base::codec::Malformed;
    use base::machine::{EntryInfo, UnknownOperation};

    use super::*;
    use crate::simple::{Simple, SimpleMachine};

    #[derive(Default)]
    struct Nothing;

    impl SimpleMachine for Nothing {
        type Query = ();
        type Answer = ();

        fn apply(&mut self, _: &[u8], _: &EntryInfo) -> Result<Vec<u8>, UnknownOperation> {
            Ok(Vec::new())
        }

        fn query(&self, (): &()) {}

        fn snapshot(&self) -> Vec<u8> {
            Vec::new()
        }

        fn restore(_: &[u8]) -> Result<Nothing, Malformed> {
            Ok(Nothing)
        }
    }

    /// Returns the numbers of repeats at these times, if `count` compensations found no leader and then get `why`.
    fn repeats(count: usize, why: Unavailable, times: [u64; 3]) -> [usize; 3] {
        let all = Compensations::<Simple<Nothing>>::new();
        (0..count).for_each(|_| all.add(Mono(0), ShardId(0), Operations::default(), None));
        times.map(|now| {
            let mut sent = 0;
            all.repeat(Mono(now), |_, _| {
                let (sender, reply) = tokio::sync::oneshot::channel();
                sent += usize::from(sender.send(Reply::Unavailable(why)).is_ok());
                Some(reply)
            });
            sent
        })
    }

    #[test]
    fn only_refusals_are_repeated_within_the_limits() {
        assert_eq!(repeats(1, Unavailable::NoLeader, [50, 100, REPEATED_FOR.0]), [1, 1, 0]);
        assert_eq!(repeats(PENDING_MAX + 1, Unavailable::Unknown, [50, 100, 150]), [PENDING_MAX, 0, 0]);
    }
}
