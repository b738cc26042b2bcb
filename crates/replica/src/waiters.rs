//! Requests that are held open until there is work or a better answer for them. They are not replicated: if the node
//! stops, the client repeats its request.
//!
//! A commit that makes a task ready wakes a waiting claim, which is then proposed again. Claims are woken in the order
//! of their arrival, and no more of them than there are ready tasks. A waiting query is answered as soon as its answer
//! can be final. There is no polling.
//!
//! A lease for a client of a frozen member would hide its task and cost an attempt. So a forwarded claim is woken only
//! when its member has been heard since the work appeared. The acknowledgement of the task's entry usually does that.
//! Until then the claim keeps its turn, unless the member is [silent](Waiter::is_silent).

use std::collections::{BTreeMap, BTreeSet};

use base::machine::WaitKey;
use base::{Millis, Mono};

use crate::batch::Operations;
use crate::event::Client;

/// A message counts from this long before the work appears, because an entry is acknowledged before it is applied.
const HEARD_AHEAD: Millis = Millis(10);

/// A member is silent after this time without a message. It has then missed two pings.
const SILENT_AFTER: Millis = Millis(500);

/// A waiting request.
pub(crate) struct Waiter<Q, O, C> {
    /// Id of the request for [`Waiters::forget`].
    pub(crate) wait: u64,
    pub(crate) keys: Vec<WaitKey>,
    pub(crate) deadline: Mono,
    pub(crate) client: C,
    pub(crate) target: WaitTarget<Q, O>,
}

impl<Q, O, C: Client> Waiter<Q, O, C> {
    /// Returns whether the member that has forwarded the request is unlikely to receive a reply now.
    fn is_silent(&self, now: Mono) -> bool {
        self.client.heard().is_some_and(|heard| heard + SILENT_AFTER < now)
    }
}

/// What the request is waiting for.
pub(crate) enum WaitTarget<Q, O> {
    /// Work. The operations are proposed again when there is some. `nothing` is the outcome if the time runs out.
    Work { operations: Operations, nothing: O },
    /// A better answer.
    Answer(Q),
}

/// The waiting requests of one shard, in the order of their arrival.
pub(crate) struct Waiters<Q, O, C> {
    by_rank: BTreeMap<u64, Waiter<Q, O, C>>,
    by_key: BTreeSet<(WaitKey, u64)>,
    by_deadline: BTreeSet<(Mono, u64)>,
    by_wait: BTreeMap<u64, u64>,
    next_rank: u64,
    /// Number of woken claims per key that are not applied yet. Each of them takes one task.
    under_way: BTreeMap<WaitKey, usize>,
    /// Keys with new work since claims were last woken.
    signalled: BTreeSet<WaitKey>,
    /// Keys with work for a claim whose member has not been heard yet, and when that work appeared.
    postponed: BTreeMap<WaitKey, Mono>,
}

impl<Q, O, C> Default for Waiters<Q, O, C> {
    fn default() -> Self {
        Waiters {
            by_rank: BTreeMap::new(),
            by_key: BTreeSet::new(),
            by_deadline: BTreeSet::new(),
            by_wait: BTreeMap::new(),
            next_rank: 0,
            under_way: BTreeMap::new(),
            signalled: BTreeSet::new(),
            postponed: BTreeMap::new(),
        }
    }
}

impl<Q, O, C: Client> Waiters<Q, O, C> {
    pub(crate) fn len(&self) -> usize {
        self.by_rank.len()
    }

    /// Returns the rank of a new request.
    pub(crate) fn new_rank(&mut self) -> u64 {
        self.next_rank += 1;
        self.next_rank
    }

    /// Adds a waiting request. A request that was woken but found no work keeps its rank.
    pub(crate) fn park(&mut self, rank: u64, waiter: Waiter<Q, O, C>) {
        for key in &waiter.keys {
            self.by_key.insert((*key, rank));
        }
        self.by_deadline.insert((waiter.deadline, rank));
        self.by_wait.insert(waiter.wait, rank);
        self.by_rank.insert(rank, waiter);
    }

    fn remove(&mut self, rank: u64) -> Option<Waiter<Q, O, C>> {
        let waiter = self.by_rank.remove(&rank)?;
        for key in &waiter.keys {
            self.by_key.remove(&(*key, rank));
        }
        self.by_deadline.remove(&(waiter.deadline, rank));
        self.by_wait.remove(&waiter.wait);
        Some(waiter)
    }

    /// Records new work for `key`.
    pub(crate) fn signal(&mut self, key: WaitKey) {
        // Most keys have no waiting requests.
        if self.by_key.range((key, 0)..=(key, u64::MAX)).next().is_some() {
            self.signalled.insert(key);
        }
    }

    /// Records that a claim that `key` has woken was applied or has failed.
    pub(crate) fn settled(&mut self, key: WaitKey) {
        if let Some(count) = self.under_way.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.under_way.remove(&key);
            }
        }
        // The next claim may get the task.
        self.signal(key);
    }

    /// Removes and returns the requests that can continue, by rank, each with the key that woke it. These are all
    /// queries of signalled keys, and for each key as many claims as `available` returns, minus those in progress.
    ///
    /// A key without a limit signals that claims may have to wait for other keys. `keys_of` returns these, or `None` if
    /// there is work.
    pub(crate) fn wake(
        &mut self,
        now: Mono,
        available: impl Fn(WaitKey) -> usize,
        keys_of: impl Fn(&Operations) -> Option<Vec<WaitKey>>,
    ) -> Vec<(u64, WaitKey, Waiter<Q, O, C>)> {
        let mut woken = Vec::new();
        let postponed = std::mem::take(&mut self.postponed);
        self.signalled.extend(postponed.keys());
        for key in std::mem::take(&mut self.signalled) {
            let appeared = postponed.get(&key).copied().unwrap_or(now);
            let under_way = self.under_way.get(&key).copied().unwrap_or(0);
            let available = available(key);
            let mut claims = available.saturating_sub(under_way);
            let mut next = 0;
            while let Some((_, rank)) = self.by_key.range((key, next)..=(key, u64::MAX)).next().copied() {
                next = rank + 1;
                let waiter = &self.by_rank[&rank];
                if let WaitTarget::Work { operations, .. } = &waiter.target {
                    // No query waits for a key of claims, and thousands of claims can wait for one task.
                    if claims == 0 {
                        break;
                    }
                    if available == usize::MAX
                        && let Some(keys) = keys_of(operations)
                    {
                        let waiter = self.remove(rank).expect("it was found by key");
                        self.park(rank, Waiter { keys, ..waiter });
                        continue;
                    }
                    if waiter.client.heard().is_some_and(|heard| heard + HEARD_AHEAD < appeared) {
                        claims -= usize::from(!waiter.is_silent(now));
                        self.postponed.insert(key, appeared);
                        continue;
                    }
                    claims -= 1;
                    *self.under_way.entry(key).or_default() += 1;
                }
                let waiter = self.remove(rank).expect("it was found by key");
                woken.push((rank, key, waiter));
            }
        }
        woken.sort_by_key(|(rank, _, _)| *rank);
        woken
    }

    /// Removes and returns the requests whose deadline has passed. Those of a silent member wait until it is heard or
    /// its connection ends, because a late claim can still lease a task.
    pub(crate) fn take_late(&mut self, now: Mono) -> Vec<Waiter<Q, O, C>> {
        let mut late = Vec::new();
        while let Some((_, rank)) = self.by_deadline.first().copied().filter(|(deadline, _)| *deadline <= now) {
            match self.remove(rank) {
                Some(waiter) if waiter.is_silent(now) => {
                    self.park(rank, Waiter { deadline: now + SILENT_AFTER, ..waiter })
                }
                waiter => late.extend(waiter),
            }
        }
        late
    }

    /// Removes the request with this id.
    pub(crate) fn forget(&mut self, wait: u64) {
        if let Some(rank) = self.by_wait.get(&wait).copied() {
            self.remove(rank);
        }
    }

    /// Removes and returns all requests.
    pub(crate) fn drain(&mut self) -> Vec<Waiter<Q, O, C>> {
        let ranks: Vec<u64> = self.by_rank.keys().copied().collect();
        ranks.into_iter().filter_map(|rank| self.remove(rank)).collect()
    }

    /// Returns the next deadline.
    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const A: WaitKey = WaitKey(1);
    const B: WaitKey = WaitKey(2);

    impl Client for u64 {
        fn is_gone(&self) -> bool {
            false
        }
    }

    /// A client of the member that was heard at this time.
    impl Client for &Cell<u64> {
        fn is_gone(&self) -> bool {
            false
        }

        fn heard(&self) -> Option<Mono> {
            Some(Mono(self.get()))
        }
    }

    /// Returns a line with a claim of each member, and new work.
    fn forwarded(members: &[Cell<u64>]) -> Waiters<(), (), &Cell<u64>> {
        let mut waiters = Waiters::default();
        for (wait, client) in (0..).zip(members) {
            let target = WaitTarget::Work { operations: Operations::default(), nothing: () };
            waiters.park(wait, Waiter { wait, keys: vec![A], deadline: Mono(2_000), client, target });
        }
        waiters.signal(A);
        waiters
    }

    /// Returns the members whose claims one task wakes.
    fn wake_at(waiters: &mut Waiters<(), (), &Cell<u64>>, now: u64) -> Vec<u64> {
        waiters.wake(Mono(now), |_| 1, |_| None).iter().map(|(rank, _, _)| *rank).collect()
    }

    fn claim(wait: u64, keys: &[WaitKey], deadline: u64) -> Waiter<(), (), u64> {
        let target = WaitTarget::Work { operations: Operations::default(), nothing: () };
        Waiter { wait, keys: keys.to_vec(), deadline: Mono(deadline), client: wait, target }
    }

    fn question(wait: u64, keys: &[WaitKey]) -> Waiter<(), (), u64> {
        Waiter { wait, keys: keys.to_vec(), deadline: Mono(100), client: wait, target: WaitTarget::Answer(()) }
    }

    /// Wakes requests while each key has work for `available` claims.
    fn wake(waiters: &mut Waiters<(), (), u64>, available: usize) -> Vec<(u64, WaitKey, Waiter<(), (), u64>)> {
        waiters.wake(Mono(0), |_| available, |_| None)
    }

    fn clients(woken: &[(u64, WaitKey, Waiter<(), (), u64>)]) -> Vec<u64> {
        woken.iter().map(|(_, _, waiter)| waiter.client).collect()
    }

    #[test]
    fn as_many_claims_are_woken_as_there_are_tasks_and_whoever_came_first_is_first() {
        let mut waiters = Waiters::default();
        for wait in [30, 20, 10, 40] {
            let rank = waiters.new_rank();
            waiters.park(rank, claim(wait, &[A], 100));
        }
        assert!(wake(&mut waiters, 9).is_empty(), "nothing has come up");
        waiters.signal(A);
        assert_eq!(clients(&wake(&mut waiters, 2)), [30, 20]);
        // Those two claims are in progress, so the same two tasks wake no others.
        waiters.signal(A);
        assert!(wake(&mut waiters, 2).is_empty());
        // Both claims are applied, and a third task is ready for the next claim.
        waiters.settled(A);
        waiters.settled(A);
        assert_eq!(clients(&wake(&mut waiters, 1)), [10]);
        assert_eq!(waiters.len(), 1);
    }

    #[test]
    fn a_forwarded_claim_keeps_its_turn_until_its_member_is_heard() {
        let members = [Cell::new(900), Cell::new(995)];
        let mut waiters = forwarded(&members);
        assert!(wake_at(&mut waiters, 1_000).is_empty());
        members[0].set(1_001);
        waiters.signal(A);
        assert_eq!(wake_at(&mut waiters, 1_200), [0], "also after a long turn with further work");
    }

    #[test]
    fn the_claim_of_a_silent_member_is_passed_over_until_it_is_heard() {
        let members = [Cell::new(900), Cell::new(995)];
        let mut waiters = forwarded(&members);
        assert!(wake_at(&mut waiters, 1_000).is_empty() && wake_at(&mut waiters, 1_400).is_empty());
        assert_eq!(wake_at(&mut waiters, 1_401), [1]);
        waiters.settled(A);
        assert!(wake_at(&mut waiters, 2_000).is_empty() && waiters.take_late(Mono(2_000)).is_empty());
        members[0].set(2_100);
        assert_eq!(wake_at(&mut waiters, 2_200), [0]);
    }

    #[test]
    fn who_was_woken_in_vain_keeps_its_rank() {
        let mut waiters = Waiters::default();
        for wait in [1, 2] {
            let rank = waiters.new_rank();
            waiters.park(rank, claim(wait, &[A], 100));
        }
        waiters.signal(A);
        let (rank, key, waiter) = wake(&mut waiters, 1).pop().expect("one was woken");
        waiters.park(rank, waiter);
        waiters.settled(key);
        assert_eq!(clients(&wake(&mut waiters, 1)), [1]);
    }

    #[test]
    fn who_waits_for_several_queues_is_woken_once() {
        let mut waiters = Waiters::default();
        for (wait, keys) in [(1, &[A, B][..]), (2, &[B]), (3, &[A])] {
            let rank = waiters.new_rank();
            waiters.park(rank, claim(wait, keys, 100));
        }
        waiters.signal(A);
        waiters.signal(B);
        assert_eq!(clients(&wake(&mut waiters, 1)), [1, 2]);
        assert_eq!(waiters.len(), 1);
    }

    #[test]
    fn questions_are_all_woken_and_late_ones_and_forgotten_ones_leave() {
        let mut waiters = Waiters::default();
        for wait in [1, 2] {
            let rank = waiters.new_rank();
            waiters.park(rank, question(wait, &[A]));
        }
        let rank = waiters.new_rank();
        waiters.park(rank, claim(3, &[B], 50));
        let rank = waiters.new_rank();
        waiters.park(rank, claim(4, &[B], 60));
        assert_eq!(waiters.next_deadline(), Some(Mono(50)));
        let late: Vec<u64> = waiters.take_late(Mono(50)).iter().map(|waiter| waiter.client).collect();
        assert_eq!(late, [3]);
        waiters.forget(4);
        waiters.forget(99);
        waiters.signal(A);
        assert_eq!(clients(&wake(&mut waiters, 0)), [1, 2]);
        assert_eq!((waiters.len(), waiters.next_deadline()), (0, None));
    }

    #[test]
    fn a_key_without_a_limit_moves_claims_to_their_new_keys() {
        let mut waiters = Waiters::default();
        for wait in [1, 2] {
            let rank = waiters.new_rank();
            waiters.park(rank, claim(wait, &[A], 100));
        }
        waiters.signal(A);
        assert!(waiters.wake(Mono(0), |_| usize::MAX, |_| Some(vec![B])).is_empty());
        waiters.signal(A);
        assert!(wake(&mut waiters, 2).is_empty());
        waiters.signal(B);
        assert_eq!(clients(&wake(&mut waiters, 2)), [1, 2]);
    }
}
