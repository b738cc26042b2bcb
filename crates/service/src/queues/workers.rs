//! The workers of a tenant, as the state machine and the members know them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::ApiResult;
use api::time::Time;
use api::v1::resources;
use cluster::Freshness;
use config::settings::Names;
use observe::workers::{Worker, Workers, is_cut, told};

use crate::caller::Caller;
use crate::cursor::{PageRequest, decode_name};
use crate::queries;
use crate::shards::Shards;

/// Lists workers.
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
        let after = page.start(decode_name)?;
        self.shards.check_running()?;
        let (all, missing) = self.collect(caller.tenant()).await;
        let is_selected = |(id, worker): &(String, Activity)| {
            let serves = |command| worker.commands.is_empty() || worker.commands.contains(command);
            after.as_ref().is_none_or(|after| id > after)
                && id.starts_with(&filter.prefix)
                && command.is_none_or(serves)
        };
        let selected = all.into_iter().filter(is_selected).take(page.limit + 1);
        let mut workers: Vec<_> = selected.map(|(id, worker)| worker.into_api(id)).collect();
        let next_cursor = page.cut(&mut workers, |last, place| place.extend(last.worker_id.as_bytes()));
        Ok(resources::Workers { workers, missing, next_cursor })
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
                let worker = workers.entry(holding.worker.to_string()).or_default();
                worker.tasks += holding.leases;
                worker.commands.insert(holding.command.to_string());
                worker.claimed_at = worker.claimed_at.max(holding.claimed_at.0);
            }
        }
        let look = self.shards.node().inspect();
        let own = self.own.of(tenant).into_iter().map(|(name, worker)| (look.name.clone(), name, worker));
        let others = look.reports.iter().flat_map(|(id, (_, report))| {
            let node = look.name_of(*id);
            told(&report.notes, tenant).into_iter().map(move |(name, worker)| (node.clone(), name, worker))
        });
        own.chain(others).for_each(|(node, name, worker)| workers.entry(name).or_default().add(&node, worker));
        let late = look.reports().into_iter().filter(|report| !report.fresh).map(|report| report.member);
        let silent =
            look.members.iter().filter(|member| member.id != look.id && !look.reports.contains_key(&member.id));
        let cut = look.reports.iter().filter(|(_, (_, report))| is_cut(&report.notes)).map(|(id, _)| look.name_of(*id));
        let own = is_incomplete.then(|| look.name.clone());
        (workers, late.chain(silent.map(|member| member.name.clone())).chain(cut).chain(own).collect())
    }
}

/// A worker, as the state machine and the members know it.
#[derive(Default)]
struct Activity {
    tasks: u64,
    waiting: u64,
    commands: BTreeSet<String>,
    agent: String,
    /// The time of the claim that named the program.
    agent_at: u64,
    claimed_at: u64,
    extended_at: u64,
    nodes: BTreeSet<String>,
    /// The parts of the processes that have a name.
    instances: BTreeMap<String, Activity>,
}

impl Activity {
    fn add(&mut self, node: &str, worker: Worker) {
        if !worker.instance.is_empty() {
            self.instances.entry(worker.instance.clone()).or_default().merge(node, worker.clone());
        }
        self.merge(node, worker);
    }

    fn merge(&mut self, node: &str, worker: Worker) {
        // The latest request names the program. The state machine knows only when the claim got a task, which can be
        // much later.
        if worker.claimed_at >= self.agent_at {
            (self.agent, self.agent_at) = (worker.agent, worker.claimed_at);
        }
        self.commands.extend(worker.commands);
        self.claimed_at = self.claimed_at.max(worker.claimed_at);
        self.extended_at = self.extended_at.max(worker.extended_at);
        self.waiting += u64::from(worker.waiting);
        self.nodes.insert(node.to_owned());
    }

    fn into_api(self, worker_id: String) -> resources::Worker {
        let time = |ms: u64| (ms > 0).then_some(Time(ms));
        let instances = self.instances.into_iter().map(|(instance, activity)| resources::WorkerInstance {
            instance,
            waiting: activity.waiting,
            commands: activity.commands,
            agent: activity.agent,
            last_claim_at: Time(activity.claimed_at),
        });
        resources::Worker {
            worker_id,
            tasks: self.tasks,
            waiting: self.waiting,
            commands: self.commands,
            nodes: self.nodes,
            agent: self.agent,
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
        assert_eq!((&*activity.agent, activity.claimed_at, activity.nodes.len()), ("codeq-go/2", 900, 2));
    }
}
