//! The memory budget: its default, and the defaults of caches and buffers that shrink to fit it.

use crate::kinds::{Kind, MIB};
use crate::notice::Notice;
use crate::table::setting;
use crate::values::Values;

pub(crate) const BUDGET: &str = "memory.budget";

/// The smallest budget that can be set.
const BUDGET_MIN: u64 = 64 * MIB;

/// The memory that a server without tasks keeps after a load, apart from its caches.
const BASE_BYTES: u64 = 32 * MIB;

/// The part of `RLIMIT_DATA` that is mapped and hardly used: the stacks of threads, and the ends of the allocator's
/// pages.
const UNUSED_BYTES: u64 = 60 * MIB;

/// The stack of the further thread that the server runs for each core.
const STACK_BYTES: u64 = 2 * MIB;

/// Returns the memory that this process can use, in bytes: the smallest of the limits of its control groups, its
/// resource limits and the machine's memory. `None`: the operating system reports none of them.
pub(crate) fn limit() -> Option<u64> {
    let unused = || UNUSED_BYTES + STACK_BYTES * std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let data = system::data_limit().map(|limit| limit.saturating_sub(unused()).max(limit / 4));
    // The allocators reserve much address space that they never use.
    let address_space = system::address_space_limit().map(|limit| limit / 2);
    [data, address_space, system::machine_memory()].into_iter().flatten().min()
}

/// Returns the default of the budget under the current limits, in bytes. `None`: the operating system reports none.
pub fn default_budget() -> Option<u64> {
    limit().map(whole_mib).filter(|budget| *budget > 0)
}

/// Sets the default of the budget from `limit`, the memory that the process can use. Reduces the defaults of the
/// settings that hold memory to their share of the budget.
pub(crate) fn fit_defaults(values: &mut Values, limit: Option<u64>) {
    values.set_default_size(BUDGET, whole_mib(limit.unwrap_or(0)));
    let budget = values.number(BUDGET);
    if budget == 0 {
        return;
    }
    let shares = [
        ("storage.payloadCacheBytes", budget / 8),
        ("storage.trailingLogBytes", budget / 8 / values.number("shards")),
        // The log stays in memory until the checkpoint after it is durable, and so do the payloads in it.
        ("storage.checkpointLogBytes", budget / 32),
        // A start reads whole segments.
        ("storage.segmentBytes", budget / 32),
        ("limits.pendingBodyBytes", budget / 16),
        ("grpc.connectionWindow", budget / 128),
    ];
    for (name, share) in shares {
        let Some(Kind::Size(min, _)) = setting(name).map(|setting| setting.kind) else {
            panic!("{name} is not a size")
        };
        values.limit_default_size(name, whole_mib(share).max(MIB).max(min));
    }
}

/// Returns the share of `budget` for the page caches of one shard's checkpoint.
pub fn page_cache_bytes(budget: u64, shards: u64) -> u64 {
    (budget / 8 / shards).min(cluster::PAGE_CACHE_BYTES_MAX)
}

/// Returns the share of `budget` for the filters of one shard's idempotency keys on disk.
pub fn filter_bytes(budget: u64, shards: u64) -> u64 {
    budget / 8 / shards
}

fn whole_mib(bytes: u64) -> u64 {
    bytes / MIB * MIB
}

/// Refuses a budget in which no server runs, and warns of one that cannot protect the node.
pub(crate) fn check(values: &Values, limit: Option<u64>, notices: &mut Vec<Notice>, problems: &mut Vec<String>) {
    let budget = values.number(BUDGET);
    if budget == 0 {
        return;
    }
    let told = values.told(BUDGET);
    values.refuse_if(values.is_given(BUDGET) && budget < BUDGET_MIN, &[BUDGET], problems, || {
        format!("{told} must be at least {}MiB, or 0", BUDGET_MIN / MIB)
    });
    if let Some(limit) = limit.filter(|limit| budget > *limit) {
        notices.push(Notice::warning(format!(
            "{told} exceeds the {} MiB that this process can use; it can run out of memory before it refuses tasks",
            limit / MIB
        )));
    }
    let shards = values.number("shards");
    let page_caches = shards * page_cache_bytes(budget, shards);
    let fixed = BASE_BYTES + values.number("storage.payloadCacheBytes") + page_caches;
    if fixed > budget / 2 {
        notices.push(Notice::warning(format!(
            "with {} and {}, the server and its caches can take {} MiB, more than half of {told}; it may refuse \
             tasks although it has few",
            values.told("storage.payloadCacheBytes"),
            values.told("shards"),
            fixed / MIB
        )));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::kinds::{GIB, Value};
    use crate::values::{Given, Origin};

    fn fitted(sizes: &[(&'static str, u64)], limit: Option<u64>) -> Values {
        let given = |(name, size): &(&'static str, u64)| {
            let origin = Origin::Flag("flag".into());
            (*name, vec![Given { value: Value::Size(*size), origin, as_codeq: false, by_file: false }])
        };
        let mut values = Values::choose(BTreeMap::from_iter(sizes.iter().map(given)), &[], &mut Vec::new());
        fit_defaults(&mut values, limit);
        values
    }

    /// Goal: defaults shrink with the budget and never grow. Values that the operator has set stay.
    #[test]
    fn defaults_fit_the_budget() {
        let shown = |sizes: &[(&'static str, u64)], limit| {
            let values = fitted(sizes, limit);
            [BUDGET, "storage.payloadCacheBytes", "storage.segmentBytes"].map(|name| values.number(name) / MIB)
        };
        assert_eq!(shown(&[], Some(256 * MIB + 5)), [256, 32, 8]);
        assert_eq!(shown(&[], Some(64 * GIB)), [65_536, 256, 64]);
        assert_eq!(shown(&[], None), [0, 256, 64]);
        assert_eq!(shown(&[(BUDGET, 0)], Some(256 * MIB)), [0, 256, 64]);
        assert_eq!(shown(&[(BUDGET, 64 * MIB), ("storage.segmentBytes", 32 * MIB)], Some(GIB)), [64, 8, 32]);
    }

    #[test]
    fn page_caches_fit_the_budget() {
        assert_eq!([1, 2, 4, 32].map(|shards| page_cache_bytes(256 * MIB, shards) / MIB), [16, 16, 8, 1]);
    }

    #[test]
    fn budgets_that_cannot_work_are_reported() {
        let counts = |sizes: &[(&'static str, u64)]| {
            let (mut notices, mut problems) = (Vec::new(), Vec::new());
            check(&fitted(sizes, Some(GIB)), Some(GIB), &mut notices, &mut problems);
            (notices.len(), problems.len())
        };
        assert_eq!(counts(&[]), (0, 0));
        assert_eq!(counts(&[(BUDGET, 128 * MIB)]), (0, 0));
        assert_eq!(counts(&[(BUDGET, 64 * MIB)]), (1, 0));
        assert_eq!(counts(&[(BUDGET, 63 * MIB)]), (1, 1));
        assert_eq!(counts(&[(BUDGET, 2 * GIB)]), (1, 0));
        assert_eq!(counts(&[("storage.payloadCacheBytes", 600 * MIB)]), (1, 0));
    }
}
