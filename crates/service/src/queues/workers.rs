//! Lists the workers of a tenant, as the state machine and the members know them, and drains their processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::time::Time;
use api::v1::resources;
use api::{ApiResult, Code, Problem};
use cluster::Freshness;
use config::settings::Names;
use observe::clock::now;
use observe::workers::{Run, Worker, Workers, is_cut, told};
use queue::outcome::Holding;

use crate::caller::Caller;
use crate::cursor::{PageRequest, decode_name};
use crate::queries;
use crate::shards::Shards;

/// Lists and drains workers.
#[derive(Clone)]
pub struct WorkerList {
    pub(super) shards: Shards,
    pub(super) names: Names,
    pub(super) own: Arc<Workers>,
}

/// Selects workers.
#[derive(Debug, Default)]
pub struct WorkerFilter {
    /// A queue from which they claim.
    pub command: Option<String>,
    /// The beginning of their ids.
    pub prefix: String,
}

impl WorkerList {
    /// Lists the workers that hold tasks, and those that have sent a request to any node within the last hour.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        filter: &WorkerFilter,
        page: &PageRequest,
    ) -> ApiResult<resources::Workers> {
        let command = filter.command.as_deref().map(|command| self.names.check(command)).transpose()?;
        command.map(|command| caller.check_queue(command)).transpose()?;
        let own = caller.principal.queues(caller.action);
        let after = page.start(decode_name)?;
        self.shards.check_running()?;
        let (all, missing) = self.collect(caller.tenant()).await;
        let is_selected = |(id, worker): &(String, Activity)| {
            let serves = |command| worker.commands.is_empty() || worker.commands.contains(command);
            after.as_ref().is_none_or(|after| id > after)
                && id.starts_with(&filter.prefix)
                && command.is_none_or(serves)
                && own.as_ref().is_none_or(|own| own.iter().copied().any(serves))
        };
        let selected = all.into_iter().filter(is_selected).take(page.limit + 1);
        let mut workers: Vec<_> = selected.map(|(id, worker)| worker.into_api(id, self.is_drained(caller))).collect();
        for resources::Worker { commands, instances, .. } in &mut workers {
            for commands in instances.iter_mut().map(|instance| &mut instance.commands).chain([commands]) {
                commands.retain(|command| caller.principal.may_in(caller.action, command));
            }
        }
        let next_cursor = page.cut(&mut workers, |last, place| place.extend(last.worker_id.as_bytes()));
        Ok(resources::Workers { workers, missing, next_cursor })
    }

    /// Orders a process to finish its tasks and exit. A later process with the same name is not affected.
    ///
    /// # Errors
    /// No node knows the process, or it cannot be drained.
    pub async fn drain(&self, caller: Caller<'_>, instance: &str) -> ApiResult<resources::WorkerInstance> {
        self.shards.check_running()?;
        let (all, missing) = self.collect(caller.tenant()).await;
        // A process with several tokens is an instance of several workers.
        let found: Vec<Activity> = all.into_values().filter_map(|mut of| of.instances.remove(instance)).collect();
        let runs: BTreeSet<String> = found.iter().flat_map(|process| process.runs.iter().cloned()).collect();
        let Some(latest) = found.into_iter().max_by_key(|process| process.latest.claimed_at) else {
            return Err(not_found(instance, missing));
        };
        if latest.latest.run.is_empty() {
            let detail = format!("the worker {instance} does not support draining; stop it with a signal instead");
            return Err(Box::new(Problem::new(Code::DrainUnsupported, detail)));
        }
        let (tenant, subject) = (&**caller.tenant(), &*caller.principal.subject);
        runs.iter().for_each(|id| self.own.drains.order(Run { id, instance, tenant }));
        self.shards.node().report_now();
        tracing::info!(event = "worker.drain", tenant, instance, subject, "ordered the worker {instance} to drain");
        Ok(latest.into_instance(instance.into(), true))
    }

    /// Returns a function that says whether a run, given by its instance and its id, is drained.
    fn is_drained(&self, caller: Caller<'_>) -> impl Fn(&str, &str) -> bool {
        move |instance, id| self.own.drains.has(Run { id, instance, tenant: caller.tenant() })
    }

    /// Returns the workers of a tenant by id, and the members that have not reported all of theirs.
    async fn collect(&self, tenant: &Arc<str>) -> (BTreeMap<String, Activity>, BTreeSet<String>) {
        let mut workers: BTreeMap<String, Activity> = BTreeMap::new();
        let mut is_incomplete = self.own.is_incomplete();
        for shard in self.shards.all() {
            let read = self.shards.read(shard, queries::holdings(tenant.clone()), Freshness::STALE).await;
            let Ok((_, holdings)) = read else {
                is_incomplete = true;
                continue;
            };
            for holding in holdings {
                workers.entry(holding.worker.to_string()).or_default().add_holding(&holding);
            }
        }
        let look = self.shards.node().inspect();
        let own = self.own.of(tenant).into_iter().map(|(name, worker)| (look.name.clone(), now(), name, worker));
        let others = look.reports.iter().flat_map(|(id, (age, report))| {
            let (node, at) = (look.name_of(*id), now().saturating_sub(age.0));
            told(&report.notes, tenant).into_iter().map(move |(name, worker)| (node.clone(), at, name, worker))
        });
        for (node, reported_at, name, mut worker) in own.chain(others) {
            if worker.waiting > 0 {
                worker.present_at = reported_at;
            }
            workers.entry(name).or_default().add(&node, worker);
        }
        let late = look.reports().into_iter().filter(|report| !report.fresh).map(|report| report.member);
        let silent =
            look.members.iter().filter(|member| member.id != look.id && !look.reports.contains_key(&member.id));
        let cut = look.reports.iter().filter(|(_, (_, report))| is_cut(&report.notes)).map(|(id, _)| look.name_of(*id));
        let own = is_incomplete.then(|| look.name.clone());
        (workers, late.chain(silent.map(|member| member.name.clone())).chain(cut).chain(own).collect())
    }
}

fn not_found(instance: &str, missing: BTreeSet<String>) -> Box<Problem> {
    let mut detail = format!("no worker has a process named {instance:?}");
    if !missing.is_empty() {
        detail += &format!("; these nodes have not reported all workers: {}", Vec::from_iter(missing).join(", "));
    }
    Box::new(Problem::new(Code::WorkerNotFound, detail))
}

/// A worker or one of its processes, as the state machine and the members know it.
#[derive(Default)]
struct Activity {
    tasks: u64,
    waiting: u64,
    commands: BTreeSet<String>,
    /// The record of the node that has received the latest claim.
    latest: Worker,
    /// The runs that the nodes know. There are several after a restart, or if processes share a name.
    runs: BTreeSet<String>,
    claimed_at: u64,
    extended_at: u64,
    seen_at: u64,
    nodes: BTreeSet<String>,
    /// The parts of the processes that have a name.
    instances: BTreeMap<String, Activity>,
}

impl Activity {
    fn add_holding(&mut self, holding: &Holding) {
        if !holding.instance.is_empty() {
            self.instances.entry(holding.instance.to_string()).or_default().merge_holding(holding);
        }
        self.merge_holding(holding);
    }

    fn merge_holding(&mut self, holding: &Holding) {
        self.tasks += holding.leases;
        self.commands.insert(holding.command.to_string());
        self.claimed_at = self.claimed_at.max(holding.claimed_at.0);
        self.seen_at = self.seen_at.max(holding.seen_at.0);
    }

    fn add(&mut self, node: &str, worker: Worker) {
        if !worker.instance.is_empty() {
            self.instances.entry(worker.instance.clone()).or_default().merge(node, worker.clone());
        }
        self.merge(node, worker);
    }

    fn merge(&mut self, node: &str, mut worker: Worker) {
        self.commands.append(&mut worker.commands);
        self.commands.extend(worker.other_commands.drain(..).map(|(command, _)| command));
        self.runs.extend(worker.runs().map(str::to_owned));
        self.seen_at = self.seen_at.max(worker.seen_at());
        self.claimed_at = self.claimed_at.max(worker.claimed_at);
        self.extended_at = self.extended_at.max(worker.extended_at);
        self.waiting += u64::from(worker.waiting);
        self.nodes.insert(node.to_owned());
        // The latest request names the program. The state machine knows only when the claim got a task, which can be
        // much later.
        if worker.claimed_at >= self.latest.claimed_at {
            self.latest = worker;
        }
    }

    fn into_instance(self, instance: String, draining: bool) -> resources::WorkerInstance {
        let Worker { agent, host, slots, run, .. } = self.latest;
        resources::WorkerInstance {
            instance,
            host,
            slots: (slots > 0).then_some(slots),
            tasks: self.tasks,
            waiting: self.waiting,
            commands: self.commands,
            agent,
            last_claim_at: Time(self.claimed_at),
            last_seen_at: Time(self.seen_at),
            nodes: self.nodes,
            draining,
            can_drain: !run.is_empty(),
        }
    }

    fn into_api(self, worker_id: String, is_drained: impl Fn(&str, &str) -> bool) -> resources::Worker {
        let time = |ms: u64| (ms > 0).then_some(Time(ms));
        let instances = self.instances.into_iter().map(|(instance, activity)| {
            let draining = is_drained(&instance, &activity.latest.run);
            activity.into_instance(instance, draining)
        });
        resources::Worker {
            worker_id,
            tasks: self.tasks,
            waiting: self.waiting,
            commands: self.commands,
            nodes: self.nodes,
            agent: self.latest.agent,
            last_claim_at: time(self.claimed_at),
            last_extend_at: time(self.extended_at),
            instances: instances.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the program of the latest request is shown, also if the worker waited for its task.
    #[test]
    fn the_latest_request_names_the_program() {
        let mut activity = Activity { claimed_at: 900, ..Activity::default() };
        for (node, agent, claimed_at) in [("n1", "codeq-go/2", 500), ("n2", "codeq-go/1", 300)] {
            activity.add(node, Worker { agent: agent.into(), claimed_at, ..Worker::default() });
        }
        assert_eq!((&*activity.latest.agent, activity.claimed_at, activity.nodes.len()), ("codeq-go/2", 900, 2));
    }
}
