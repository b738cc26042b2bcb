//! Due times, ordered by time and then by task. Leases use the lease clock, and absolute start times the schedule
//! clock. Delays use the lease clock plus all outages, so they continue while no node runs, and ignore other steps of
//! the wall clock.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use base::machine::NextDue;
use base::{LeaseTime, Millis, ScheduleTime, Stamps};

use crate::state::task::{Due, Task, estimate};
use crate::state::window::{Order, Position};

/// The deadlines of a shard: those of all leases, and the first one of each queue with delayed tasks.
#[derive(Default)]
pub(crate) struct DueIndex {
    pub(crate) leases: BTreeSet<(LeaseTime, u64)>,
    delays: Heads<LeaseTime>,
    schedule: Heads<ScheduleTime>,
    /// Delayed and ready tasks that expire.
    pub(crate) expiries: BTreeSet<(ScheduleTime, u64)>,
    /// The sum of all [`crate::Op::CountOutage`].
    pub(crate) outages: Millis,
}

/// Returns the clocks on which delayed tasks wait.
pub(crate) fn delay_clocks(clocks: Stamps, outages: Millis) -> Stamps {
    Stamps { lease: clocks.lease + outages, ..clocks }
}

/// The delayed tasks of a queue.
#[derive(Default)]
pub(crate) struct Delayed {
    lease: BTreeSet<(LeaseTime, u64)>,
    schedule: BTreeSet<(ScheduleTime, u64)>,
    /// The number of these tasks that wait after a failed attempt.
    pub(crate) retrying: u64,
}

/// (time, task, queue) of the first delayed task of each queue.
type Heads<T> = BTreeSet<(T, u64, u32)>;

impl Delayed {
    /// Returns the number of tasks in memory that wait in this order.
    pub(crate) fn len(&self, order: Order) -> u64 {
        match order {
            Order::Ready(_) => 0,
            Order::Lease => self.lease.len() as u64,
            Order::Schedule => self.schedule.len() as u64,
        }
    }

    /// Returns the positions of those tasks after the given one.
    pub(crate) fn after(&self, order: Order, (time, key): Position) -> impl Iterator<Item = Position> {
        let lease = self.lease.range((Excluded((LeaseTime(time), key)), Unbounded));
        let lease = lease.take_while(move |_| order == Order::Lease).map(|(time, key)| (time.0, *key));
        let schedule = self.schedule.range((Excluded((ScheduleTime(time), key)), Unbounded));
        lease.chain(schedule.take_while(move |_| order == Order::Schedule).map(|(time, key)| (time.0, *key)))
    }

    /// Returns whether a task is due on these [clocks](delay_clocks), and still waits for the due phase.
    pub(crate) fn has_due(&self, clocks: Stamps) -> bool {
        overdue(self, clocks).next().is_some()
    }

    /// Returns the due time of the first task, estimated on the schedule clock.
    pub(crate) fn next(&self, clocks: Stamps) -> Option<ScheduleTime> {
        let lease = self.lease.first().map(|(time, _)| Due::Lease(*time));
        let schedule = self.schedule.first().map(|(time, _)| Due::Schedule(*time));
        lease.into_iter().chain(schedule).map(|due| estimate(due, clocks)).min()
    }
}

/// Adds a task to its queue, and to `heads` if it is the first one.
fn hold<T: Ord + Copy>(of_queue: &mut BTreeSet<(T, u64)>, heads: &mut Heads<T>, queue: u32, (time, key): (T, u64)) {
    let head = of_queue.first().copied();
    assert!(of_queue.insert((time, key)), "a task has one deadline");
    if head.is_none_or(|head| (time, key) < head) {
        if let Some((time, key)) = head {
            heads.remove(&(time, key, queue));
        }
        heads.insert((time, key, queue));
    }
}

/// Removes a task, and adds the next one of its queue to `heads`.
fn free<T: Ord + Copy>(of_queue: &mut BTreeSet<(T, u64)>, heads: &mut Heads<T>, queue: u32, (time, key): (T, u64)) {
    let was_head = of_queue.first() == Some(&(time, key));
    assert!(of_queue.remove(&(time, key)), "the deadline of a task is in the index");
    if was_head {
        heads.remove(&(time, key, queue));
        heads.extend(of_queue.first().map(|(time, key)| (*time, *key, queue)));
    }
}

/// Merges the delays of all queues, and returns the first `limit` tasks that are due.
fn merge<'a, T: Ord + Copy + 'a>(
    heads: &Heads<T>,
    now: T,
    limit: usize,
    of_queue: impl Fn(u32) -> &'a BTreeSet<(T, u64)>,
) -> impl Iterator<Item = u64> {
    let mut heads: Heads<T> = heads.iter().take_while(|(time, ..)| *time <= now).take(limit).copied().collect();
    let next = move || {
        let (time, key, queue) = heads.pop_first().filter(|(time, ..)| *time <= now)?;
        let next = of_queue(queue).range((Excluded((time, key)), Unbounded)).next();
        heads.extend(next.map(|(time, key)| (*time, *key, queue)));
        Some(key)
    };
    std::iter::from_fn(next).take(limit)
}

/// How long a task has been due, and its key. The most overdue task sorts first.
type Overdue = (Reverse<Millis>, u64);

/// Returns up to `limit` queues with due tasks. Half of them have become due last, so they wait for no backlog.
fn due_queues<T: Ord + Copy>(heads: &Heads<T>, now: T, limit: usize) -> Vec<u32> {
    let mut due = heads.range(..=(now, u64::MAX, u32::MAX)).map(|(_, _, queue)| *queue);
    let mut queues: Vec<_> = due.by_ref().take(limit.div_ceil(2)).collect();
    queues.extend(due.rev().take(limit / 2));
    queues
}

/// The distance between the two clocks varies by this much, because each is rounded on its own.
const ROUNDING: Millis = Millis(1);

/// Returns the due tasks of a queue in the order of their times, whatever their clocks. Start times get the benefit of
/// the rounding, so they precede a task that was created behind them.
fn overdue(delayed: &Delayed, now: Stamps) -> impl Iterator<Item = Overdue> {
    let delays = delayed.lease.range(..=(now.lease, u64::MAX));
    let starts = delayed.schedule.range(..=(now.schedule, u64::MAX));
    let mut delays = delays.map(move |(time, key)| (Reverse(now.lease - *time), *key)).peekable();
    let mut starts = starts.map(move |(time, key)| (Reverse(now.schedule - *time + ROUNDING), *key)).peekable();
    std::iter::from_fn(move || {
        delays.next_if(|delay| starts.peek().is_none_or(|start| delay < start)).or_else(|| starts.next())
    })
}

impl DueIndex {
    /// Returns the tasks whose deadlines an entry handles, the most overdue one first: up to `limit` leases, and rounds
    /// of one delayed task per queue until there are `limit`.
    ///
    /// The choice depends only on these tasks and the next one of each queue and clock. Later ones may be on disk.
    pub(crate) fn turns<'a>(
        &self,
        now: Stamps,
        limit: usize,
        of_queue: impl Fn(u32) -> &'a Delayed + Copy,
    ) -> Vec<u64> {
        if self.next(&now).is_none() {
            return Vec::new();
        }
        let clocks = delay_clocks(now, self.outages);
        let mut queues = BTreeSet::from_iter(due_queues(&self.delays, clocks.lease, limit));
        queues.extend(due_queues(&self.schedule, clocks.schedule, limit));
        let mut queues: Vec<_> = queues.into_iter().map(|queue| overdue(of_queue(queue), clocks)).collect();
        let mut late = Vec::new();
        while late.len() < limit && !queues.is_empty() {
            queues.retain_mut(|tasks| tasks.next().map(|task| late.push(task)).is_some());
        }
        late.extend(self.due_leases(now, limit).map(|(time, key)| (Reverse(now.lease - time), key)));
        late.sort_unstable();
        late.into_iter().map(|(_, key)| key).collect()
    }

    /// Returns the first `limit` delayed tasks of each clock that are due.
    pub(crate) fn first_delays<'a>(
        &self,
        now: Stamps,
        limit: usize,
        of_queue: impl Fn(u32) -> &'a Delayed + Copy,
    ) -> impl Iterator<Item = u64> {
        let lease = merge(&self.delays, now.lease + self.outages, limit, move |queue| &of_queue(queue).lease);
        lease.chain(merge(&self.schedule, now.schedule, limit, move |queue| &of_queue(queue).schedule))
    }

    pub(crate) fn delay(&mut self, of_queue: &mut Delayed, queue: u32, due: Due, key: u64) {
        match due {
            Due::Lease(time) => hold(&mut of_queue.lease, &mut self.delays, queue, (time, key)),
            Due::Schedule(time) => hold(&mut of_queue.schedule, &mut self.schedule, queue, (time, key)),
        }
    }

    pub(crate) fn end_delay(&mut self, of_queue: &mut Delayed, queue: u32, due: Due, key: u64) {
        match due {
            Due::Lease(time) => free(&mut of_queue.lease, &mut self.delays, queue, (time, key)),
            Due::Schedule(time) => free(&mut of_queue.schedule, &mut self.schedule, queue, (time, key)),
        }
    }

    pub(crate) fn lease(&mut self, deadline: LeaseTime, key: u64) {
        assert!(self.leases.insert((deadline, key)), "a task has one deadline");
    }

    pub(crate) fn end_lease(&mut self, deadline: LeaseTime, key: u64) {
        assert!(self.leases.remove(&(deadline, key)), "the deadline of a task is in the index");
    }

    pub(crate) fn end_expiry(&mut self, time: ScheduleTime, key: u64) {
        assert!(self.expiries.remove(&(time, key)), "the expiry of a waiting task is in the index");
    }

    /// Returns the deadlines and tasks of the first `limit` leases that have expired.
    pub(crate) fn due_leases(&self, now: Stamps, limit: usize) -> impl Iterator<Item = (LeaseTime, u64)> {
        self.leases.range(..=(now.lease, u64::MAX)).take(limit).copied()
    }

    /// Returns whether a task is leased, and the index has its deadline.
    pub(crate) fn has_lease_of(&self, task: &Task) -> bool {
        task.lease().is_some_and(|lease| self.leases.contains(&(lease.deadline, task.key)))
    }

    /// Returns the next task that has expired.
    pub(crate) fn next_expired(&self, clocks: &Stamps) -> Option<u64> {
        self.expiries.first().filter(|(time, _)| *time <= clocks.schedule).map(|(_, key)| *key)
    }

    /// Returns the first deadline on the lease clock.
    fn first(&self) -> Option<(LeaseTime, u64)> {
        let delay = self.delays.first().map(|(time, key, _)| (LeaseTime(time.0.saturating_sub(self.outages.0)), *key));
        self.leases.first().copied().into_iter().chain(delay).min()
    }

    /// Returns the next due task. Tasks due on the lease clock come first.
    pub(crate) fn next(&self, clocks: &Stamps) -> Option<u64> {
        let lease = self.first().filter(|(time, _)| *time <= clocks.lease).map(|(_, key)| key);
        lease.or_else(|| self.schedule.first().filter(|(time, _, _)| *time <= clocks.schedule).map(|(_, key, _)| *key))
    }

    pub(crate) fn next_due(&self) -> NextDue {
        NextDue {
            lease: self.first().map(|(time, _)| time),
            schedule: {
                let delay = self.schedule.first().map(|(time, _, _)| *time);
                delay.into_iter().chain(self.expiries.first().map(|(time, _)| *time)).min()
            },
            overdue: false,
        }
    }
}
