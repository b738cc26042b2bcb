//! The node's side of [admission](queue::admission): the pressure on the memory and the disks of the members, and the
//! problem that says what uses them.
//!
//! The node that receives a request checks these, and not the leader, so that no refused payload travels to a member
//! that lacks memory, and a leader of any release can be asked.

use std::sync::Arc;
use std::time::Instant;

use api::{Code, Problem};
use cluster::Handle;
use parking_lot::Mutex;
use queue::QueueMachine;
use queue::admission::{Demand, Footprint, Memory, Occupant, Pressure, ShardUsage, Shortage, admit};

use crate::allowance::Allowance;
use crate::error::{LegacyErrorText, rejected};

/// Share of the budget from which memory is [exhausted](Memory::Exhausted), in percent.
const EXHAUSTED_PERCENT: u64 = 90;

/// The data of the shards explain a shortage if they take at least 1/`EXPLAINING_PART` of what is used.
const EXPLAINING_PART: u64 = 8;

/// Workers that drain a backlog fill caches, saves and the log, which producers alone leave almost empty. For that, a
/// node reserves this much for each task that stays in memory, up to 1/`DRAIN_PART` of its budget and the maximum.
const DRAIN_BYTES_PER_TASK: u64 = 512;
const DRAIN_PART: u64 = 6;
const DRAIN_BYTES_MAX: u64 = 64 << 20;

/// Compares demands with the memory and the disks of the members.
#[derive(Clone)]
pub struct Admission {
    node: Handle<QueueMachine>,
    usage: Arc<Mutex<Vec<ShardUsage>>>,
    allowance: Arc<Mutex<Allowance>>,
}

/// A demand that was not admitted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) demand: Demand,
    pub(crate) shortage: Shortage,
}

impl Admission {
    pub(crate) fn new(node: Handle<QueueMachine>) -> Admission {
        Admission { node, usage: Arc::default(), allowance: Arc::default() }
    }

    /// Records what the shards hold, and makes the node reserve what their tasks will need.
    pub fn set_usage(&self, usage: Vec<ShardUsage>) {
        let Footprint { memory, disk } = usage.iter().map(ShardUsage::reserve).sum();
        let staying_tasks: u64 = usage.iter().map(|shard| shard.staying_tasks).sum();
        let drain_max = (self.node.memory_budget().unwrap_or(0) / DRAIN_PART).min(DRAIN_BYTES_MAX);
        self.node.reserve(memory + (staying_tasks * DRAIN_BYTES_PER_TASK).min(drain_max), disk);
        *self.usage.lock() = usage;
    }

    /// Returns the pressure, if there is any, without the allowance of a tenant.
    pub fn pressure(&self) -> Option<Pressure> {
        let node = &self.node;
        let is_exhausted = || node.memory_used() > node.memory_budget().map(|budget| budget / 100 * EXHAUSTED_PERCENT);
        let memory = match node.lacks_memory() {
            None => Memory::Enough,
            Some(_) if is_exhausted() => Memory::Exhausted,
            Some(_) => Memory::Short,
        };
        let disk_spare = node.lacks_room().map(|_| 0);
        Some(Pressure { memory, disk_spare, ..Pressure::default() }).filter(|pressure| *pressure != Pressure::default())
    }

    /// Returns the refusal of a demand, if there is no room for it.
    pub(crate) fn refusal(&self, demand: Demand) -> Option<Refusal> {
        Refusal::under(&self.pressure()?, demand)
    }

    /// Like [`Admission::refusal`], for a demand that can use the allowance of its tenant. It takes no room.
    pub(crate) fn refusal_for(&self, tenant: &str, demand: Demand) -> Option<Refusal> {
        let pressure = self.pressure()?;
        let disk_spare = pressure.disk_spare.map(|_| self.left(&mut self.allowance.lock(), tenant));
        Refusal::under(&Pressure { disk_spare, ..pressure }, demand)
    }

    /// Takes the room for a demand from the allowance of its tenant, or returns its refusal.
    pub(crate) fn take(&self, pressure: &Pressure, tenant: &str, demand: Demand) -> Option<Refusal> {
        if pressure.disk_spare.is_none() || demand.unreserved_bytes() == 0 {
            return Refusal::under(pressure, demand);
        }
        let mut allowance = self.allowance.lock();
        let disk_spare = Some(self.left(&mut allowance, tenant));
        let refusal = Refusal::under(&Pressure { disk_spare, ..*pressure }, demand);
        if refusal.is_none() {
            allowance.spend(tenant, demand.unreserved_bytes());
        }
        refusal
    }

    fn left(&self, allowance: &mut Allowance, tenant: &str) -> u64 {
        let total = self.node.disk_space().map_or(0, |(_, total)| total);
        allowance.left(tenant, Instant::now(), self.node.unreserved_disk_space(), total)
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
    pub(crate) fn problem(&self, Refusal { demand, shortage }: Refusal) -> Box<Problem> {
        let mut cleanup = "";
        let (advice, retry_after) = match shortage {
            Shortage::Limit(rejection) => return rejected(&rejection, LegacyErrorText::Tasks, None),
            Shortage::Memory if self.node.is_bloated() => ("retry at another node".into(), 1_000),
            Shortage::Memory => {
                let advice = self.advice(shortage, self.node.memory_used().unwrap_or(0));
                (advice.unwrap_or("requests in progress and caches use it; retry, or raise the budget".into()), 1_000)
            }
            Shortage::Disk => {
                let used = self.node.disk_space().map_or(0, |(free, total)| total.saturating_sub(free));
                let advice = self.advice(shortage, used);
                // Also if live tasks take the most: workers cannot end them while their results are refused.
                if advice.is_some() {
                    cleanup = " (retry after `codeq task cleanup --older-than 0s`)";
                }
                (advice.unwrap_or("other files use most of it; delete some, or enlarge the disk".into()), 5_000)
            }
        };
        let refused = match demand {
            Demand::EndsTask(bytes) | Demand::GrowsTask(bytes) => {
                format!(", and has no room for these {bytes} bytes now{cleanup}")
            }
            _ => String::new(),
        };
        let detail = format!("{}{refused}: {advice}", self.cause(shortage));
        Box::new(Problem::new(Code::NoSpace, detail).retry_after(retry_after))
    }

    /// Names the largest kind of data, and how to free its room. It gives no amounts, because all tenants can read it.
    fn advice(&self, shortage: Shortage, used: u64) -> Option<String> {
        let bytes = |of: &Footprint| if shortage == Shortage::Disk { of.disk } else { of.memory };
        let usage = self.usage.lock();
        let all = || usage.iter().flat_map(|shard| &shard.occupants);
        let sum =
            |wanted| all().filter(|(kind, _)| *kind == wanted).map(|(_, footprint)| bytes(footprint)).sum::<u64>();
        let largest = usage.first()?.occupants.iter().map(|(kind, _)| *kind).max_by_key(|kind| sum(*kind))?;
        let total: u64 = all().map(|(_, footprint)| bytes(footprint)).sum();
        let (name, remedy) = match largest {
            Occupant::LiveTasks if shortage == Shortage::Memory => (
                "running and waiting tasks",
                "a long queue takes little memory unless its tasks have ordering or fairness keys; let workers end \
                 such tasks, or run `codeq queue purge QUEUE`",
            ),
            Occupant::LiveTasks => {
                ("running and waiting tasks", "let workers end them, or run `codeq queue purge QUEUE`")
            }
            Occupant::EndedTasks => (
                "ended tasks",
                "wait for their retention, or run `codeq task cleanup --older-than 0s`, with --keyed if they have \
                 idempotency keys",
            ),
            Occupant::DeadLetters => {
                ("dead letters", "delete them and other ended tasks with `codeq task cleanup --older-than 0s --dead`")
            }
            Occupant::Batches => ("batches", "let workers end them, or run `codeq batch cancel ID`"),
            Occupant::Keys => {
                let remedy = "let workers end their tasks, and then wait for their window, or run `codeq task cleanup \
                              --older-than 0s --keyed`";
                ("idempotency keys", remedy)
            }
            Occupant::Sessions => ("producer sessions", "reuse clients; the server forgets idle sessions"),
            Occupant::Values => {
                ("results of Celery", "wait for their expiry, or forget() them; shorten result_expires")
            }
            Occupant::Schedules => ("schedules", "remove some with `codeq schedule delete`"),
        };
        (total > used / EXPLAINING_PART)
            .then(|| format!("{name} are {} % of its data; {remedy}", sum(largest) * 100 / total))
    }
}

impl Refusal {
    pub(crate) fn under(pressure: &Pressure, demand: Demand) -> Option<Refusal> {
        admit(demand, pressure).err().map(|shortage| Refusal { demand, shortage })
    }
}
