//! Lists what the tenants of a shard take, for the [account](crate::account) of its node.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::format::tables::{COMPLETED, DEAD};
use crate::read::capacity::Capacity;
use crate::state::bindings::{KEY_BYTES, owner_of};
use crate::state::paging::{HELD_BYTES, LINE_BYTES, REDRIVABLE_BYTES, RESIDENT_BYTES};
use crate::state::queue::Queue;
use crate::types::account::{Item, Kind, Page, part_of};
use crate::types::admission::{Footprint, RESERVED_DISK_BYTES, RESERVED_MEMORY_BYTES, START_COPIES, TASK_BYTES};
use crate::types::session::SESSION_BYTES;

/// Maximum number of queues in a page.
const PAGE_QUEUES_MAX: usize = 2_000;

/// An idempotency key on disk, with its index entries, in bytes.
const STORED_KEY_BYTES: u64 = 110;

/// A queue in memory without its tasks, in bytes.
const QUEUE_BYTES: u64 = 1_500;

/// A row in memory or on disk without its texts, in bytes.
const ROW_BYTES: u64 = 200;

/// An entry of a map without its text, in bytes.
const ENTRY_BYTES: u64 = 50;

/// A task of a batch in memory without its creation, in bytes.
const PART_BYTES: u64 = 300;

fn both(bytes: u64) -> Footprint {
    Footprint { memory: bytes, disk: bytes }
}

#[derive(Default)]
struct Items(Vec<Item>);

impl Items {
    fn add(&mut self, tenant: &Arc<str>, kind: Kind, queue: Option<&Arc<str>>, footprint: Footprint) {
        if footprint != Footprint::default() {
            self.0.push(Item { tenant: tenant.clone(), kind, queue: queue.cloned(), footprint });
        }
    }
}

impl Capacity<'_> {
    /// Returns the items of the queues from number `first` on. The last page also has all other items.
    pub(crate) fn account(&self, first: u32) -> Page {
        let (mut items, mut queues) = (Items::default(), self.store.tasks().queues().numbered_from(first));
        let mut leases = Vec::new();
        for (_, queue) in queues.by_ref().take(PAGE_QUEUES_MAX) {
            items.add(&queue.tenant, Kind::Tasks, Some(&queue.command), self.tasks_of(queue));
            items.add(&queue.tenant, Kind::Policies, Some(&queue.command), policy_of(queue));
            leases.extend((queue.holders.leases > 0).then(|| (queue.tenant.clone(), queue.lease_bytes())));
        }
        let next = queues.next().map(|(number, _)| number);
        if next.is_none() {
            self.add_ended(&mut items);
            self.add_keys(&mut items);
            self.add_batches(&mut items);
            self.add_others(&mut items);
        }
        Page { items: items.0, leases, next }
    }

    fn tasks_of(&self, queue: &Queue) -> Footprint {
        let (all, resident) = (queue.sizes, queue.resident());
        let of_keys = queue
            .keyed
            .as_ref()
            .map_or(0, |keyed| (keyed.turns.len() + keyed.lanes.len()) as u64 * LINE_BYTES + keyed.paged * HELD_BYTES);
        let results = self.limits.record_bytes(all.results + queue.expected_results(), all);
        let cached =
            part_of(self.store.cached_payload_bytes(), resident.payloads, self.store.tasks().resident().payloads);
        let in_memory = resident.tasks * (RESIDENT_BYTES + RESERVED_MEMORY_BYTES) + resident.extras + cached;
        Footprint {
            memory: in_memory + of_keys + queue.due_bytes() + queue.lease_bytes(),
            disk: all.tasks * (TASK_BYTES + RESERVED_DISK_BYTES) + all.extras + all.payloads + results,
        }
    }

    fn add_ended(&self, items: &mut Items) {
        let (ended, now) = (self.store.ended(), self.store.clocks().lease);
        let held = ended.slices.iter().filter(|slice| slice.released(self.store.policy()) > now);
        let held = std::collections::BTreeSet::from_iter(held.map(|slice| slice.number));
        let located = |tasks: u64| tasks * ended.redrivable.len() as u64 / ended.count().max(1) * REDRIVABLE_BYTES;
        let mut sums = BTreeMap::<_, Footprint>::new();
        for (tenant, place, queue, usage) in ended.ledger.parts() {
            let kind = match place.table {
                DEAD => Kind::DeadLetters,
                _ if held.contains(&place.slice) => Kind::Keys,
                _ => Kind::Results,
            };
            let of_name = queue.map_or(0, |name| ENTRY_BYTES + name.len() as u64);
            let memory = of_name + if place.table == COMPLETED { 0 } else { located(usage.tasks) };
            *sums.entry((tenant, kind, queue)).or_default() += Footprint { memory, disk: usage.bytes };
        }
        sums.into_iter().for_each(|((tenant, kind, queue), footprint)| items.add(tenant, kind, queue, footprint));
    }

    /// Adds idempotency keys and sessions. Keys without an owner belong to the tenant without a name.
    fn add_keys(&self, items: &mut Items) {
        // The task of a key is live or in the ledger.
        let tenants = self.store.tasks().tenants.iter().map(|tenant| &tenant.name);
        let tenants = tenants.chain(self.store.ended().ledger.tenants());
        let (names, nameless) = (BTreeMap::from_iter(tenants.map(|name| (owner_of(name), name))), Arc::from(""));
        for (owner, keys, resident) in self.store.bindings().by_owner() {
            let footprint = Footprint { memory: resident * KEY_BYTES, disk: keys * STORED_KEY_BYTES };
            items.add(names.get(&owner).copied().unwrap_or(&nameless), Kind::Keys, None, footprint);
        }
        for (tenant, sessions) in self.store.session_counts() {
            items.add(tenant, Kind::Keys, None, both(sessions * SESSION_BYTES));
        }
    }

    fn add_batches(&self, items: &mut Items) {
        let batches = &self.features.observers.batches;
        let unstarted = |tasks: u64, bytes: u64| Footprint {
            memory: tasks * (2 * TASK_BYTES + RESERVED_MEMORY_BYTES) + 2 * bytes,
            disk: tasks * (2 * TASK_BYTES + RESERVED_DISK_BYTES) + (1 + START_COPIES) * bytes,
        };
        for (tenant, usage) in batches.usages() {
            let mut footprint = unstarted(usage.waiting as u64, usage.bytes as u64);
            footprint += both(usage.tasks as u64 * PART_BYTES);
            items.add(tenant, Kind::Batches, None, footprint);
        }
        for (tenant, held) in self.features.held.usages() {
            items.add(tenant, Kind::Batches, None, unstarted(held.tasks, held.bytes));
        }
        let dormant = batches.dormant_bytes().iter().map(|(tenant, bytes)| (tenant, unstarted(0, *bytes as u64).disk));
        for (tenant, disk) in dormant.chain(batches.copies()) {
            items.add(tenant, Kind::Batches, None, Footprint { memory: 0, disk });
        }
    }

    fn add_others(&self, items: &mut Items) {
        let features = self.features;
        for tenant in features.schedules.tenants() {
            items.add(tenant, Kind::Schedules, None, both(features.schedules.bytes_of(tenant) as u64));
        }
        for (tenant, footprint) in features.values.footprints(self.store.tenants()) {
            items.add(&tenant, Kind::Values, None, footprint);
        }
        for (tenant, names) in self.store.parts().counts() {
            items.add(tenant, Kind::Policies, None, both(names * ROW_BYTES));
        }
        let subscriptions = features.subscriptions.of(None).map(|one| (&one.tenant, one.url.len()));
        let mut webhooks = BTreeMap::<&Arc<str>, u64>::new();
        for (tenant, bytes) in subscriptions.chain(features.observers.callbacks.sizes()) {
            *webhooks.entry(tenant).or_default() += ROW_BYTES + bytes as u64;
        }
        webhooks.into_iter().for_each(|(tenant, bytes)| items.add(tenant, Kind::Webhooks, None, both(bytes)));
    }
}

fn policy_of(queue: &Queue) -> Footprint {
    let weights = queue.limiter.iter().flat_map(|limiter| limiter.view.policy.fairness_weights.keys());
    let (count, texts) = weights.fold((0, 0), |(count, texts), name| (count + 1, texts + name.len() as u64));
    Footprint { memory: QUEUE_BYTES + count * ENTRY_BYTES + texts, disk: ROW_BYTES + count * 5 + texts }
}
