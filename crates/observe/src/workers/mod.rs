//! The workers that use this node: the program, the queues and the last requests of each. The state machine knows only
//! workers that hold leases, and only their names. Health reports tell the other members, so that every node can list
//! all workers.
//!
//! `profile` reads what a process says about itself, and `drains` keeps the orders to drain a process.

mod drains;
mod profile;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster::NOTES_BYTES_MAX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::clock::now;

pub use drains::{Drains, Run};
pub use profile::Profile;

/// Maximum number of workers of this node; each instance counts. Beyond it, those with the oldest requests are
/// forgotten.
const WORKERS_MAX: usize = 10_000;

/// Time after its last request for which a worker is listed, in milliseconds.
const KEPT_MS: u64 = 3_600_000;

/// The last line of a health report that has no room for all workers.
const CUT: &[u8] = b"cut\n";

/// Maximum length of the name of a program.
const AGENT_MAX: usize = 100;

/// Maximum number of further runs that a node keeps for one name. It forgets those with the oldest claims.
const OTHER_RUNS_MAX: usize = 100;

/// Maximum number of queues of earlier claims that a node keeps for one worker. It forgets the oldest ones.
const OTHER_COMMANDS_MAX: usize = 100;

/// An instance of a worker at a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    /// The name of the process. Empty: its requests name none.
    #[serde(rename = "i", default, skip_serializing_if = "String::is_empty")]
    pub instance: String,
    /// The header `User-Agent` of its last claim. Empty: it sent none.
    #[serde(rename = "a", default, skip_serializing_if = "String::is_empty")]
    pub agent: String,
    /// The queues that its last claim named. Empty: any queue.
    #[serde(rename = "c", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub commands: BTreeSet<String>,
    /// Without an instance, one record stands for many processes. These are the further queues of their claims, with
    /// the time at which they left `commands`, oldest first.
    #[serde(rename = "q", default, skip_serializing_if = "Vec::is_empty")]
    pub other_commands: Vec<(String, u64)>,
    /// The time of the last claim, in milliseconds since the Unix epoch. 0: there was none.
    #[serde(rename = "l")]
    pub claimed_at: u64,
    /// The time of the last extension of a lease. 0: there was none.
    #[serde(rename = "e", default)]
    pub extended_at: u64,
    /// Claims that wait for a task now.
    #[serde(rename = "w", default)]
    pub waiting: u32,
    /// The last time at which it was known to be there without a new claim: it waited for a task, or held one.
    #[serde(rename = "p", default)]
    pub present_at: u64,
    /// [`Profile::host`] of its last claim.
    #[serde(rename = "h", default, skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// [`Profile::slots`] of its last claim.
    #[serde(rename = "s", default)]
    pub slots: u32,
    /// [`Profile::run`] of its last claim.
    #[serde(rename = "r", default, skip_serializing_if = "String::is_empty")]
    pub run: String,
    /// Further runs with this name, with the time of their last claim, oldest first: earlier starts of the process, or
    /// processes that share the name.
    #[serde(rename = "o", default, skip_serializing_if = "Vec::is_empty")]
    pub other_runs: Vec<(String, u64)>,
}

impl Worker {
    /// The runs that have used this name.
    pub fn runs(&self) -> impl Iterator<Item = &str> {
        self.other_runs.iter().map(|(run, _)| run).chain([&self.run]).map(String::as_str).filter(|run| !run.is_empty())
    }

    /// Notes the queues of a claim. Returns false if earlier ones are forgotten for lack of room.
    fn on_claim_from(&mut self, commands: &[&str], now: u64) -> bool {
        if self.commands.len() != commands.len() || !commands.iter().all(|command| self.commands.contains(*command)) {
            let named = commands.iter().map(|command| (*command).to_owned()).collect();
            let previous = std::mem::replace(&mut self.commands, named);
            if self.instance.is_empty() && self.is_listed(now) {
                self.other_commands.extend(previous.into_iter().map(|command| (command, now)));
            }
            // A claim of any queue covers all earlier ones.
            self.other_commands.retain(|(other, _)| !commands.is_empty() && !self.commands.contains(other));
        }
        // The claim of a stream can wait for hours.
        if self.waiting == 0 {
            self.other_commands.retain(|(_, at)| now.saturating_sub(*at) < KEPT_MS);
        }
        let excess = self.other_commands.len().saturating_sub(OTHER_COMMANDS_MAX);
        self.other_commands.drain(..excess);
        excess == 0
    }

    fn on_claim_of(&mut self, run: &str, now: u64) {
        if self.run != run {
            let previous = (std::mem::replace(&mut self.run, run.into()), self.claimed_at);
            self.other_runs.push(previous);
            let excess = self.other_runs.len().saturating_sub(OTHER_RUNS_MAX);
            self.other_runs.drain(..excess);
        }
        self.other_runs.retain(|(other, at)| other != run && !other.is_empty() && now.saturating_sub(*at) < KEPT_MS);
        self.claimed_at = now;
    }

    /// The last time at which it was known to be there, apart from the claims that wait now.
    pub fn seen_at(&self) -> u64 {
        self.claimed_at.max(self.extended_at).max(self.present_at)
    }

    fn is_listed(&self, now: u64) -> bool {
        self.waiting > 0 || now.saturating_sub(self.seen_at()) < KEPT_MS
    }
}

/// Workers of a tenant with their names. A name occurs once for each instance.
pub type OfTenant = Vec<(String, Worker)>;

/// Identifies the process that sends a request.
#[derive(Clone, Copy)]
pub struct Process<'a> {
    /// The tenant.
    pub tenant: &'a Arc<str>,
    /// The name of the worker.
    pub name: &'a Arc<str>,
    /// The name of the process. May be empty.
    pub instance: &'a str,
}

/// The workers of a tenant by name and instance.
type ByName = HashMap<Arc<str>, HashMap<Box<str>, Worker>>;

/// The workers of this node, by tenant, name and instance.
#[derive(Debug, Default)]
pub struct Workers {
    all: Mutex<HashMap<Arc<str>, ByName>>,
    /// Until when a forgotten worker would have been listed, in milliseconds since the Unix epoch.
    incomplete_until: AtomicU64,
    /// The orders to drain processes, whichever node they use.
    pub drains: Drains,
}

/// A claim that waits for a task, until it is dropped.
pub struct WaitingClaim<'a> {
    workers: &'a Workers,
    process: Process<'a>,
}

impl Workers {
    /// Records a claim of the queues `commands`, or of any queue if there are none.
    pub fn on_claim(&self, process: Process<'_>, agent: &str, profile: Profile<'_>, commands: &[&str]) {
        self.update(process, |worker| {
            let now = now();
            if !worker.on_claim_from(commands, now) {
                self.incomplete_until.fetch_max(now + KEPT_MS, Ordering::Relaxed);
            }
            worker.on_claim_of(profile.run, now);
            let agent = &agent[..agent.floor_char_boundary(AGENT_MAX)];
            agent.clone_into(&mut worker.agent);
            profile.host.clone_into(&mut worker.host);
            worker.slots = profile.slots;
        });
    }

    /// Records an extension of a lease. It names no instance.
    pub fn on_extend(&self, tenant: &Arc<str>, name: &Arc<str>) {
        self.update(Process { tenant, name, instance: "" }, |worker| worker.extended_at = now());
    }

    /// Records that a process holds tasks, which it last claimed or extended at `seen_at`. Ignores the processes of
    /// other nodes.
    pub fn on_holding(&self, Process { tenant, name, instance }: Process<'_>, seen_at: u64) {
        if let Some(worker) = self.all.lock().get_mut(tenant).and_then(|all| all.get_mut(name)?.get_mut(instance)) {
            worker.present_at = worker.present_at.max(seen_at);
        }
    }

    /// The tenants that have workers at this node.
    pub fn tenants(&self) -> Vec<Arc<str>> {
        self.all.lock().keys().cloned().collect()
    }

    /// Records that a claim waits for a task.
    pub fn wait<'a>(&'a self, process: Process<'a>) -> WaitingClaim<'a> {
        self.update(process, |worker| worker.waiting += 1);
        WaitingClaim { workers: self, process }
    }

    /// The workers of a tenant.
    pub fn of(&self, tenant: &str) -> OfTenant {
        let (all, now) = (self.all.lock(), now());
        let listed = all.get(tenant).into_iter().flat_map(instances).filter(|(_, worker)| worker.is_listed(now));
        listed.map(|(name, worker)| (name.to_string(), worker.clone())).collect()
    }

    /// Whether this node has forgotten workers, or queues of workers, that it would still list.
    pub fn is_incomplete(&self) -> bool {
        now() < self.incomplete_until.load(Ordering::Relaxed)
    }

    /// The orders to drain, and the workers with the latest requests, as a health report contains them.
    pub fn notes(&self) -> Vec<u8> {
        let mut notes = self.drains.notes();
        let (all, now) = (self.all.lock(), now());
        let workers = all
            .iter()
            .flat_map(|(tenant, workers)| instances(workers).map(move |(name, worker)| (&**tenant, name, worker)));
        let mut listed: Vec<_> = workers.filter(|(_, _, worker)| worker.is_listed(now)).collect();
        listed.sort_unstable_by_key(|(_, _, worker)| std::cmp::Reverse((worker.waiting > 0, worker.seen_at())));
        let mut is_cut = self.is_incomplete();
        for worker in listed {
            let line = serde_json::to_vec(&worker).expect("a worker consists of text and numbers");
            if notes.len() + line.len() + CUT.len() + 1 >= NOTES_BYTES_MAX {
                is_cut = true;
                break;
            }
            notes.extend(line);
            notes.push(b'\n');
        }
        if is_cut {
            notes.extend(CUT);
        }
        notes
    }

    fn update(&self, Process { tenant, name, instance }: Process<'_>, change: impl FnOnce(&mut Worker)) {
        let mut all = self.all.lock();
        if let Some(worker) = all.get_mut(tenant).and_then(|workers| workers.get_mut(name)?.get_mut(instance)) {
            return change(worker);
        }
        if all.values().flat_map(HashMap::values).map(HashMap::len).sum::<usize>() >= WORKERS_MAX {
            self.incomplete_until.fetch_max(forget(&mut all) + KEPT_MS, Ordering::Relaxed);
        }
        let of_name = all.entry(tenant.clone()).or_default().entry(name.clone()).or_default();
        change(of_name.entry(instance.into()).or_insert(Worker { instance: instance.into(), ..Worker::default() }));
    }
}

/// Returns each instance of a tenant's workers, with the name of its worker.
fn instances(workers: &ByName) -> impl Iterator<Item = (&str, &Worker)> {
    workers.iter().flat_map(|(name, instances)| instances.values().map(move |worker| (&**name, worker)))
}

/// Makes room for another worker: forgets those that are no longer listed, or else a tenth of all, the oldest ones.
/// Returns the time of the latest request among those.
fn forget(all: &mut HashMap<Arc<str>, ByName>) -> u64 {
    let now = now();
    let mut seen: Vec<u64> = all.values().flat_map(instances).map(|(_, worker)| worker.seen_at()).collect();
    let (_, oldest, _) = seen.select_nth_unstable(WORKERS_MAX / 10);
    let oldest = *oldest;
    all.retain(|_, workers| {
        workers.retain(|_, instances| {
            instances.retain(|_, worker| worker.waiting > 0 || worker.is_listed(now) && worker.seen_at() > oldest);
            !instances.is_empty()
        });
        !workers.is_empty()
    });
    oldest
}

/// Whether the health report of another member omits workers.
pub fn is_cut(notes: &[u8]) -> bool {
    notes.ends_with(CUT)
}

/// The workers of a tenant in the health report of another member.
pub fn told(notes: &[u8], tenant: &str) -> OfTenant {
    let lines = notes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let worker = |line| serde_json::from_slice::<(String, String, Worker)>(line).ok();
    lines.filter_map(worker).filter(|(of, ..)| of == tenant).map(|(_, name, worker)| (name, worker)).collect()
}

impl Drop for WaitingClaim<'_> {
    fn drop(&mut self) {
        self.workers.update(self.process, |worker| {
            worker.waiting = worker.waiting.saturating_sub(1);
            worker.present_at = now();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process<'a>(tenant: &'a Arc<str>, name: &'a Arc<str>) -> Process<'a> {
        Process { tenant, name, instance: "" }
    }

    /// Goal: processes that share a name are all known, for an hour after their last claim and up to a limit.
    #[test]
    fn a_name_has_all_its_recent_runs() {
        let mut worker = Worker::default();
        ["a", "b", "a", "c", "c"].into_iter().for_each(|run| worker.on_claim_of(run, 1));
        assert_eq!(Vec::from_iter(worker.runs()), ["b", "a", "c"]);
        worker.on_claim_of("c", 1 + KEPT_MS);
        assert_eq!(Vec::from_iter(worker.runs()), ["c"]);
        (0..=OTHER_RUNS_MAX).for_each(|run| worker.on_claim_of(&run.to_string(), 2 + KEPT_MS));
        assert_eq!((worker.runs().count(), worker.runs().next()), (OTHER_RUNS_MAX + 1, Some("0")));
    }

    /// Goal: a worker without an instance keeps the queues of its claims, for an hour and up to a limit.
    #[test]
    fn a_worker_without_an_instance_has_all_its_recent_queues() {
        let (workers, tenant, name): (Workers, Arc<str>, Arc<str>) = (Workers::default(), "acme".into(), "w".into());
        let claim = |queue: &str| workers.on_claim(process(&tenant, &name), "", Profile::default(), &[queue]);
        for queue in ["a", "b", "a", "c"] {
            claim(queue);
        }
        let (_, mut worker) = told(&workers.notes(), "acme").remove(0);
        assert_eq!(Vec::from_iter(worker.other_commands.iter().map(|(queue, _)| queue.as_str())), ["b", "a"]);
        assert!(worker.on_claim_from(&["c"], now() + 2 * KEPT_MS));
        assert!(worker.other_commands.is_empty() && !workers.is_incomplete());
        (0..OTHER_COMMANDS_MAX).for_each(|number| claim(&number.to_string()));
        assert_eq!((workers.of("acme")[0].1.other_commands.len(), workers.is_incomplete()), (OTHER_COMMANDS_MAX, true));
    }

    /// Goal: a worker is listed with its latest claim, also at other members, and only for its tenant.
    #[test]
    fn workers_are_known_everywhere() {
        let workers = Workers::default();
        let (tenant, name): (Arc<str>, Arc<str>) = ("acme".into(), "w-1".into());
        workers.on_claim(
            process(&tenant, &name),
            "codeq-python/1.2",
            Profile::parse("host=a,slots=2"),
            &["mail", "sms"],
        );
        workers.on_extend(&tenant, &name);
        let waits = workers.wait(process(&tenant, &name));
        workers.on_claim(process(&"other".into(), &name), "", Profile::default(), &[]);
        let here = workers.of("acme");
        let [(_, worker)] = &*here else { panic!("{here:?}") };
        assert_eq!((worker.agent.as_str(), worker.commands.len(), worker.waiting), ("codeq-python/1.2", 2, 1));
        assert!(worker.claimed_at > 0 && worker.extended_at >= worker.claimed_at);
        assert_eq!(told(&workers.notes(), "acme"), here);
        assert_eq!(told(b"damaged\n", "acme").len(), 0);
        drop(waits);
        assert_eq!(workers.of("acme")[0].1.waiting, 0);
    }

    #[test]
    fn the_number_of_workers_is_limited() {
        let (workers, tenant): (Workers, Arc<str>) = (Workers::default(), "acme".into());
        let waits = "waits".into();
        let held = workers.wait(process(&tenant, &waits));
        for number in 0..=WORKERS_MAX {
            let (name, instance) = (format!("w-{}", number % 100).into(), &format!("host:{number}"));
            workers.on_claim(Process { tenant: &tenant, name: &name, instance }, "", Profile::default(), &["mail"]);
        }
        let count = workers.of("acme").len();
        assert!(count <= WORKERS_MAX && workers.of("acme").iter().any(|(name, _)| name == "waits"), "{count}");
        assert!(workers.notes().len() < NOTES_BYTES_MAX);
        assert!(workers.is_incomplete());
        drop(held);
    }

    /// Goal: a report has room for 1,000 processes with the names of pods, and for an order to each.
    #[test]
    fn a_report_has_room_for_many_processes() {
        let (workers, tenant, name): (Workers, Arc<str>, Arc<str>) = (Workers::default(), "acme".into(), "mail".into());
        for number in 0..1_000 {
            let (host, run) = (&format!("mail-worker-7c9d8f6b54-{number:05}"), &format!("{number:032}"));
            let process = Process { tenant: &tenant, name: &name, instance: &format!("{host}:1") };
            let profile = Profile { host, slots: 8, run };
            workers.on_claim(process, "codeq-python/1.2.3", profile, &["mail.welcome", "mail.invoice", "sms"]);
            workers.drains.order(Run { id: run, instance: process.instance, tenant: &tenant });
        }
        let notes = workers.notes();
        assert_eq!((told(&notes, "acme").len(), is_cut(&notes)), (1_000, false));
    }

    /// Goal: a process that has not claimed for hours stays listed while it holds tasks.
    #[test]
    fn a_busy_process_stays_listed() {
        let (workers, tenant, name): (Workers, Arc<str>, Arc<str>) = (Workers::default(), "acme".into(), "w".into());
        workers.update(process(&tenant, &name), |worker| worker.claimed_at = now() - 2 * KEPT_MS);
        assert_eq!((workers.of("acme").len(), workers.tenants()), (0, vec![tenant.clone()]));
        workers.on_holding(process(&tenant, &name), now());
        workers.on_holding(process(&tenant, &"of another node".into()), now());
        assert_eq!(told(&workers.notes(), "acme").len(), 1);
    }

    /// Goal: a report without room for all workers says so, and a worker is listed with all queues of its claim.
    #[test]
    fn a_report_that_omits_workers_is_marked() {
        let (workers, tenant): (Workers, Arc<str>) = (Workers::default(), "acme".into());
        let queues: Vec<String> = (0..100).map(|number| format!("queue-{number}")).collect();
        let queues: Vec<&str> = queues.iter().map(String::as_str).collect();
        workers.on_claim(process(&tenant, &"first".into()), "", Profile::default(), &queues);
        assert_eq!(told(&workers.notes(), "acme")[0].1.commands.len(), 100);
        assert!(!is_cut(&workers.notes()));
        for number in 0..1_000 {
            workers.on_claim(process(&tenant, &format!("w-{number}").into()), "", Profile::default(), &queues);
        }
        assert!(is_cut(&workers.notes()) && !workers.is_incomplete());
        assert!(!told(&workers.notes(), "acme").is_empty());
    }
}
