//! The node's side of [admission](queue::admission): the pressure on the memory and the disks of the members, and the
//! problem that says what uses them.
//!
//! The node that receives a request checks these, and not the leader, so that no refused payload travels to a member
//! that lacks memory, and a leader of any release can be asked.

mod advice;
mod headroom;
mod order;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use api::{ApiResult, Code, Problem};
use cluster::{Handle, Operations, Overdraft};
use parking_lot::Mutex;
use queue::QueueMachine;
use queue::account::Account;
use queue::admission::{Demand, Footprint, Level, Pressure, RESERVED_RESULT_BYTES, ShardUsage, Shortage, admit};
use queue::failure::cut_middle;

use crate::admission::headroom::Headroom;
use crate::error::{LegacyErrorText, rejected};

/// The data of the tenants explain a shortage if they take at least 1/`EXPLAINING_PART` of what is used.
const EXPLAINING_PART: u64 = 8;

/// The weight from which a refusal advises a tenant to delete its data.
const ADVISED_WEIGHT_MIN: f64 = 0.25;

/// Growth counts this many times until the usage shows it, because the other nodes admit some too.
const ADMITTING_NODES: u64 = 3;

/// Workers that drain a backlog fill caches, saves and the log, which producers alone leave almost empty. For that, a
/// node reserves this much for each task that stays in memory, up to 1/`DRAIN_PART` of its budget and the maximum.
const DRAIN_BYTES_PER_TASK: u64 = 512;
const DRAIN_PART: u64 = 6;
const DRAIN_BYTES_MAX: u64 = 64 << 20;

/// A surge of new work may take 1/`SURGE_PART` of the margin of the disks, and is refused as if it had.
const SURGE_PART: u64 = 4;

/// While memory is full, a tenant gets no further leases if those that it has keep 1/`LEASES_PART` of the budget.
const LEASES_PART: u64 = 32;

/// Compares demands with the memory and the disks of the members.
#[derive(Clone)]
pub struct Admission {
    node: Handle<QueueMachine>,
    shares: Arc<Mutex<Arc<Shares>>>,
    /// The growth that this node has admitted to full disks since the last reading of the usage, and before it.
    recent_growth: Arc<Mutex<[u64; 2]>>,
    drain_bytes: Arc<AtomicU64>,
    headroom: Arc<Headroom>,
}

/// The last account, with its sum and with the maximum of any tenant.
#[derive(Default)]
struct Shares {
    account: Arc<Account>,
    total: Footprint,
    largest: Footprint,
}

/// A moment at which the memory or the disks are almost full.
pub struct Scarcity {
    memory: Option<Scarce>,
    disk: Option<Scarce>,
    shares: Arc<Shares>,
}

#[derive(Clone, Copy)]
struct Scarce {
    overdraft: Overdraft,
    /// Selects the resource.
    bytes: fn(Footprint) -> u64,
    /// The usage of a tenant with the weight 1. `None`: the tenants are not the cause, so none is spared.
    largest: Option<u64>,
    /// Whether the data of the tenants fill the resource. Otherwise their work does, or something else.
    is_of_data: bool,
}

/// A demand that was not admitted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) demand: Demand,
    pub(crate) shortage: Shortage,
}

impl Scarcity {
    /// Returns the pressure on a tenant.
    pub fn on(&self, tenant: &str) -> Pressure {
        self.with_growth(tenant, 0)
    }

    fn with_growth(&self, tenant: &str, disk_bytes: u64) -> Pressure {
        let level = |scarce: Option<Scarce>, growth| {
            scarce.map_or(Level::Enough, |scarce| order::level(scarce.overdraft, self.weight(scarce, tenant), growth))
        };
        Pressure { memory: level(self.memory, 0), disk: level(self.disk, disk_bytes), ..Pressure::default() }
    }

    fn weight(&self, Scarce { bytes, largest, .. }: Scarce, tenant: &str) -> f64 {
        let own = self.shares.account.tenants.get(tenant).map_or(0, |own| bytes(own.total));
        largest.map_or(1.0, |largest| own as f64 / largest.max(1) as f64)
    }

    /// Returns what a tenant can do about a resource, if the data of the tenants fill it.
    fn advice(&self, scarce: Option<Scarce>, tenant: &str) -> Option<String> {
        let scarce = scarce.filter(|scarce| scarce.is_of_data)?;
        let own = self.shares.account.tenants.get(tenant).filter(|_| self.weight(scarce, tenant) >= ADVISED_WEIGHT_MIN);
        let Some((name, remedy)) = own.and_then(|own| own.largest_kind(scarce.bytes)).map(advice::remedy) else {
            return Some(advice::OF_OTHERS.into());
        };
        Some(format!("this tenant uses much of it, mostly for {name}; {remedy}. `codeq usage` has the details"))
    }
}

impl Admission {
    pub(crate) fn new(node: Handle<QueueMachine>) -> Admission {
        let (shares, recent_growth, drain_bytes, headroom) = Default::default();
        Admission { node, shares, recent_growth, drain_bytes, headroom }
    }

    /// Makes the node reserve what the tasks of its shards will need.
    pub fn set_usage(&self, usage: &[ShardUsage]) {
        let Footprint { memory, disk } = usage.iter().map(ShardUsage::reserve).sum();
        let staying_tasks: u64 = usage.iter().map(|shard| shard.staying_tasks).sum();
        let drain_max = (self.node.memory_budget().unwrap_or(0) / DRAIN_PART).min(DRAIN_BYTES_MAX);
        self.drain_bytes.store((staying_tasks * DRAIN_BYTES_PER_TASK).min(drain_max), Relaxed);
        self.node.reserve(memory + self.drain_bytes(), disk);
        self.node.set_unsaved_bytes(usage.iter().map(|shard| shard.unsaved_bytes).sum());
        self.node.expect_disk_use(usage.iter().map(|shard| shard.expected_bytes).sum());
        self.headroom.set(self.node.disk_headroom());
        let mut growth = self.recent_growth.lock();
        *growth = [0, growth[0]];
    }

    /// Returns the memory that the node reserves for workers that drain its backlogs, in bytes.
    pub(crate) fn drain_bytes(&self) -> u64 {
        self.drain_bytes.load(Relaxed)
    }

    /// Replaces the account by which tenants are refused.
    pub fn set_account(&self, account: Account) {
        let totals = || account.tenants.values().map(|tenant| tenant.total);
        let most = |bytes: fn(Footprint) -> u64| totals().map(bytes).max().unwrap_or(0);
        let (total, largest) = (totals().sum(), Footprint { memory: most(|of| of.memory), disk: most(|of| of.disk) });
        *self.shares.lock() = Arc::new(Shares { account: account.into(), total, largest });
    }

    /// Returns the last account.
    pub fn account(&self) -> Arc<Account> {
        self.shares.lock().account.clone()
    }

    /// Returns what is scarce, if anything is.
    pub fn scarcity(&self) -> Option<Scarcity> {
        let (memory, disk) = (self.node.memory_overdraft(), self.node.disk_overdraft());
        memory.or(disk).map(|_| self.scarcity_of(memory, disk))
    }

    /// Counts operations while nothing is scarce. If they do not fit above the limit of the disks, it counts none, and
    /// returns the scarcity that they would cause. Each then needs [`Admission::fits_surge`], or is judged by that.
    pub(crate) fn surge(&self, operations: &Operations) -> Option<Scarcity> {
        (!self.headroom.spend(operations.len(), operations.size(), 0)).then(|| self.scarcity_of_surge())
    }

    /// Counts an operation of a surge. Returns whether it is admitted for any tenant.
    pub(crate) fn fits_surge(&self, operation: &[u8], demand: Demand) -> bool {
        // The operation that passes the limit raises the alarm. Growth has the margin.
        demand.growth_bytes() > 0 || self.headroom.spend(1, operation.len(), self.node.disk_margin() / SURGE_PART)
    }

    fn scarcity_of_surge(&self) -> Scarcity {
        let margin = self.node.disk_margin();
        self.scarcity_of(None, Some(Overdraft { used: margin / SURGE_PART, margin, unsaved: 0 }))
    }

    fn scarcity_of(&self, memory: Option<Overdraft>, disk: Option<Overdraft>) -> Scarcity {
        let shares = self.shares.lock().clone();
        let scarce = |overdraft, bytes: fn(Footprint) -> u64, used: u64, stored: u64| {
            let explains = |bytes: &u64| *bytes > used / EXPLAINING_PART;
            // Deleted data leave the account before their space returns, and a start has no account yet.
            let largest = Some(bytes(shares.total)).filter(explains).map(|_| bytes(shares.largest));
            let largest = largest.or(Some(stored).filter(explains));
            Scarce { overdraft, bytes, largest, is_of_data: largest.is_some() }
        };
        let memory_used = if self.node.is_bloated() { u64::MAX } else { self.node.memory_used().unwrap_or(0) };
        let memory = memory.map(|overdraft| match scarce(overdraft, |of| of.memory, memory_used, 0) {
            of_data if of_data.is_of_data => of_data,
            // Requests and caches have no owner, but serve mostly the tenants with the most data, also on disk.
            _ => Scarce { is_of_data: false, ..scarce(overdraft, |of| of.memory + of.disk, memory_used, 0) },
        });
        let disk =
            disk.map(|overdraft| scarce(overdraft, |of| of.disk, self.disk_used(), self.node.checkpoint_bytes()));
        Scarcity { memory, disk, shares }
    }

    fn disk_used(&self) -> u64 {
        self.node.disk_space().map_or(0, |(free, total)| total.saturating_sub(free))
    }

    fn other_files_bytes(&self) -> u64 {
        self.disk_used().saturating_sub(self.node.checkpoint_bytes())
    }

    /// Returns the refusal of a tenant's demand, if there is no room for it. It takes no room.
    pub(crate) fn refusal(&self, tenant: &str, demand: Demand) -> Option<Refusal> {
        self.refusal_under(&self.scarcity()?, tenant, demand)
    }

    fn refusal_under(&self, scarcity: &Scarcity, tenant: &str, demand: Demand) -> Option<Refusal> {
        let growth = match demand.growth_bytes() {
            0 => 0,
            bytes => (bytes + self.recent_growth.lock().iter().sum::<u64>()) * ADMITTING_NODES,
        };
        Refusal::under(&scarcity.with_growth(tenant, growth), demand)
    }

    /// Takes the room for a tenant's demand, or returns its refusal.
    pub(crate) fn take(&self, scarcity: &Scarcity, tenant: &str, demand: Demand) -> Option<Refusal> {
        let refusal = self.refusal_under(scarcity, tenant, demand);
        if refusal.is_none() && scarcity.disk.is_some() {
            self.recent_growth.lock()[0] += demand.growth_bytes();
        }
        refusal
    }

    /// Returns as much of the reason for a cancellation as there is room for. A task has reserved a short one, which
    /// its record and its history both keep.
    pub fn kept_reason<'a>(&self, tenant: &str, reason: &'a str) -> Cow<'a, str> {
        let is_full = self.refusal(tenant, Demand::Stores).is_some();
        if is_full { cut_middle(reason, RESERVED_RESULT_BYTES / 2) } else { reason.into() }
    }

    /// Checks that a tenant may claim tasks. Other shortages refuse no claim, because workers end them.
    pub(crate) fn check_claim(&self, tenant: &str) -> ApiResult<()> {
        if self.node.memory_overdraft().is_none() {
            return Ok(());
        }
        let bytes = self.account().tenants.get(tenant).map_or(0, |own| own.lease_bytes);
        if self.node.memory_budget().is_none_or(|budget| bytes < budget / LEASES_PART) {
            return Ok(());
        }
        let detail = format!("{}: {}", self.cause(Shortage::Memory), advice::OF_LEASES);
        Err(Box::new(Problem::new(Code::NoSpace, detail).retry_after(1_000)))
    }

    /// Says what is full.
    pub(crate) fn cause(&self, shortage: Shortage) -> String {
        let (resource, member, setting) = match shortage {
            Shortage::Disk => ("disk", self.node.lacks_room(), "storage.diskLow"),
            _ => ("memory", self.node.lacks_memory(), "memory.budget"),
        };
        let member = member.map_or("a member".into(), |name| format!("member {name}"));
        format!("the {resource} of {member} is almost full ({setting})")
    }

    /// Returns the problem for the client.
    pub(crate) fn problem(&self, tenant: &str, Refusal { demand, shortage }: Refusal) -> Box<Problem> {
        let of_data = |resource: fn(&Scarcity) -> Option<Scarce>| {
            let scarcity = self.scarcity().unwrap_or_else(|| self.scarcity_of_surge());
            scarcity.advice(resource(&scarcity), tenant)
        };
        let (advice, retry_after) = match shortage {
            Shortage::Limit(rejection) => return rejected(&rejection, LegacyErrorText::Tasks, None),
            Shortage::Memory if self.node.is_bloated() => ("retry at another node".into(), 1_000),
            Shortage::Memory => (of_data(|of| of.memory).unwrap_or(advice::OF_NODE.into()), 1_000),
            Shortage::Disk if self.node.sqlite_log_bytes() > self.disk_used() / 4 => (advice::OF_READER.into(), 5_000),
            Shortage::Disk if self.other_files_bytes() > self.shares.lock().total.disk.max(self.disk_used() / 2) => {
                (advice::OF_OTHER_FILES.into(), 5_000)
            }
            Shortage::Disk => (of_data(|of| of.disk).unwrap_or(advice::OF_OTHER_FILES.into()), 5_000),
        };
        let refused = match demand {
            Demand::EndsTask(bytes) | Demand::GrowsTask(bytes) => {
                format!(", and has no room for these {bytes} bytes now")
            }
            _ => String::new(),
        };
        let detail = format!("{}{refused}: {advice}", self.cause(shortage));
        Box::new(Problem::new(Code::NoSpace, detail).retry_after(retry_after))
    }
}

impl Refusal {
    pub(crate) fn under(pressure: &Pressure, demand: Demand) -> Option<Refusal> {
        admit(demand, pressure).err().map(|shortage| Refusal { demand, shortage })
    }
}
