//! Counts the requests that wait on this node: in total, for each tenant, and for each queue.
//!
//! The limits apply separately to claims and to waits for results, so that idle workers never displace producers. One
//! tenant may use the node's whole limit. A reserve beyond it serves the tenants that have less than an equal share.
//! The others are refused meanwhile, so the shares even out as their long polls end.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use parking_lot::Mutex;

/// The reserve is the node's limit divided by this number.
const RESERVE_DIVISOR: usize = 5;

/// Counters of waiting requests.
#[derive(Debug, Default)]
pub struct Waiting {
    changes: Mutex<OfKind>,
    claims: Mutex<OfKind>,
    streams: Mutex<OfKind>,
}

#[derive(Debug, Default)]
struct OfKind {
    all: usize,
    /// A tenant without waiting requests has no entry.
    tenants: BTreeMap<Arc<str>, OfTenant>,
}

#[derive(Debug, Default)]
struct OfTenant {
    all: usize,
    /// Claims that name no queue.
    of_any_queue: usize,
    /// Claims that name a queue, by queue. A queue without waiting claims has no entry.
    by_queue: BTreeMap<Box<str>, usize>,
}

/// What a request waits for.
#[derive(Clone, Copy)]
pub enum WaitTarget<'a> {
    /// A task or a result to change.
    Change,
    /// A task of these queues, or of any queue of the tenant if the list is empty.
    Work(&'a [&'a str]),
}

/// A waiting request. It is counted until this value is dropped.
pub struct Waiter<'a> {
    kind: &'a Mutex<OfKind>,
    tenant: Arc<str>,
    what: WaitTarget<'a>,
}

impl Waiting {
    /// Counts another waiting request, or refuses it if a limit is reached.
    pub fn enter<'a>(
        &'a self,
        tenant: &Arc<str>,
        what: WaitTarget<'a>,
        all_max: usize,
        tenant_max: usize,
    ) -> ApiResult<Waiter<'a>> {
        let kind = match what {
            WaitTarget::Change => &self.changes,
            WaitTarget::Work(_) => &self.claims,
        };
        let mut counts = kind.lock();
        counts.check(tenant, all_max, tenant_max)?;
        counts.add(tenant, what);
        Ok(Waiter { kind, tenant: tenant.clone(), what })
    }

    /// Counts the waiting claim of a stream. Streams have their own limits.
    pub fn enter_stream<'a>(&'a self, tenant: &Arc<str>, queues: &'a [&'a str]) -> Waiter<'a> {
        let what = WaitTarget::Work(queues);
        self.streams.lock().add(tenant, what);
        Waiter { kind: &self.streams, tenant: tenant.clone(), what }
    }

    /// Number of waiting claims that a task of this queue could serve.
    pub fn for_work_of(&self, tenant: &str, queue: &str) -> usize {
        let count = |of: &OfTenant| of.of_any_queue + of.by_queue.get(queue).copied().unwrap_or_default();
        [&self.claims, &self.streams].iter().map(|kind| kind.lock().tenants.get(tenant).map_or(0, count)).sum()
    }

    /// Total number of waiting requests.
    pub fn count(&self) -> usize {
        [&self.changes, &self.claims, &self.streams].iter().map(|kind| kind.lock().all).sum()
    }
}

impl OfKind {
    fn check(&self, tenant: &str, all_max: usize, tenant_max: usize) -> ApiResult<()> {
        let own = self.tenants.get(tenant).map_or(0, |of| of.all);
        let share = all_max.div_ceil(self.tenants.len() + usize::from(own == 0));
        let reserve = if own < share { all_max / RESERVE_DIVISOR } else { 0 };
        let (code, cause) = if own >= tenant_max {
            (Code::TooManyWaiters, "the tenant has reached limits.waitersPerTenant on this node")
        } else if self.all >= all_max + reserve {
            (Code::Overloaded, "this node has reached limits.waiters")
        } else {
            return Ok(());
        };
        Err(Box::new(Problem::new(code, format!("{cause}; retry without a wait time")).retry_after(1000)))
    }

    fn add(&mut self, tenant: &Arc<str>, what: WaitTarget<'_>) {
        self.all += 1;
        let of_tenant = self.tenants.entry(tenant.clone()).or_default();
        of_tenant.all += 1;
        match what {
            WaitTarget::Change => {}
            WaitTarget::Work([]) => of_tenant.of_any_queue += 1,
            WaitTarget::Work(queues) => {
                queues.iter().for_each(|queue| *of_tenant.by_queue.entry((*queue).into()).or_default() += 1);
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let OfKind { all, tenants } = &mut *self.kind.lock();
        *all -= 1;
        let of_tenant = tenants.get_mut(&self.tenant).expect("a waiting request is counted");
        of_tenant.all -= 1;
        match self.what {
            WaitTarget::Change => {}
            WaitTarget::Work([]) => of_tenant.of_any_queue -= 1,
            WaitTarget::Work(queues) => queues.iter().for_each(|queue| {
                let count = of_tenant.by_queue.get_mut(*queue).expect("a waiting request is counted");
                *count -= 1;
                if *count == 0 {
                    of_tenant.by_queue.remove(*queue);
                }
            }),
        }
        if of_tenant.all == 0 {
            tenants.remove(&self.tenant);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_hold_and_places_come_back() {
        let waiting = Waiting::default();
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        let code =
            |tenant| waiting.enter(tenant, WaitTarget::Work(&[]), 3, 2).map(|_| ()).map_err(|problem| problem.code);
        let first = waiting.enter(&a, WaitTarget::Work(&["x", "y"]), 3, 2);
        let second = waiting.enter(&a, WaitTarget::Work(&[]), 3, 2);
        let work = |tenant| ["x", "z"].map(|queue| waiting.for_work_of(tenant, queue));
        assert_eq!((work("a"), work("b")), ([2, 1], [0, 0]));
        assert_eq!(code(&a), Err(Code::TooManyWaiters));
        let third = waiting.enter(&b, WaitTarget::Work(&[]), 3, 2);
        assert_eq!(code(&b), Err(Code::Overloaded));
        drop(first);
        assert_eq!(work("a"), [1, 1]);
        drop(second);
        assert_eq!(code(&a), Ok(()));
        drop(third);
        assert_eq!(waiting.count(), 0);
        assert!(waiting.claims.lock().tenants.is_empty());
    }

    /// Goal: a lone tenant uses the whole limit. Its streams, its waits for results and other tenants still have room,
    /// and a second tenant reaches an equal share although the first renews each poll first.
    #[test]
    fn a_lone_tenant_locks_out_no_other() {
        let waiting = Waiting::default();
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        let fill = |tenant, what| std::iter::from_fn(|| waiting.enter(tenant, what, 100, 100).ok()).collect::<Vec<_>>();
        let work = WaitTarget::Work(&[]);
        let _stream = waiting.enter_stream(&a, &[]);
        let (mut of_a, mut of_b) = (fill(&a, work), fill(&b, work));
        assert_eq!((of_a.len(), of_b.len(), fill(&a, WaitTarget::Change).len()), (100, 20, 100));
        assert_eq!((waiting.for_work_of("a", "x"), waiting.count()), (101, 121));
        for _ in 0..100 {
            of_a.pop();
            of_a.extend(fill(&a, work));
            of_b.extend(fill(&b, work));
        }
        assert_eq!((of_a.len(), of_b.len()), (50, 50));
    }
}
