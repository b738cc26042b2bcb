//! What an operator does between the rounds of work.

use std::path::Path;

use anyhow::Result;
use serde_json::json;

use crate::age::clock::{DAY, MARGIN};
use crate::age::draw::RETENTION_MAX;
use crate::age::run::{QUEUES, Run, Stage, TENANTS, Task};
use crate::cluster::Cluster;

/// Each action with the mean number of rounds between two of its kind.
const ACTIONS: [(&str, u64, fn(&mut Run) -> Result<()>); 6] = [
    ("a new policy", 30, Run::change_policy),
    ("a backup", 100, Run::back_up),
    ("the restart of a node", 100, Run::restart_one),
    ("an outage", 70, Run::stop_all),
    ("sleep", 70, Run::sleep),
    ("a cleanup", 40, Run::clean_up),
];

impl Run {
    pub(super) fn operate(&mut self) -> Result<()> {
        if self.course.0.one_in(3) {
            self.redrive()?;
        }
        for (name, rounds, act) in ACTIONS {
            if self.course.0.one_in(rounds) {
                self.last_action = name;
                act(self)?;
                self.audit()?;
            }
        }
        Ok(())
    }

    pub(super) fn set_policy(&mut self, tenant: usize, queue: usize) -> Result<()> {
        let (times, request) = self.course.policy(queue == 0);
        self.policies[tenant][queue] = times;
        self.servers.expect(tenant, "PATCH", &format!("admin/topics/{}", QUEUES[queue]), &request).map(drop)
    }

    fn change_policy(&mut self) -> Result<()> {
        let [tenant, queue] = [TENANTS, QUEUES.len()].map(|count| self.course.0.below(count as u64) as usize);
        self.set_policy(tenant, queue)
    }

    fn redrive(&mut self) -> Result<()> {
        let Some(number) = self.some_task() else { return Ok(()) };
        let (task, delay) = (self.tasks[number].clone(), self.dice.size(1, 30 * DAY));
        // The property test of workflows checks what a redrive does to a batch.
        let Task { stage: Stage::Ended(kept), is_in_batch: false, expires: None, .. } = task else { return Ok(()) };
        if kept.outcome == 0 {
            return Ok(());
        }
        let path = format!("tasks/{}/redrive", task.id);
        let reply = self.servers.send(task.tenant, "POST", &path, &json!({ "delaySeconds": delay }))?;
        if reply.is_repeat {
            self.tasks[number].stage = Stage::Unknown;
        } else if reply.status == 200 {
            let stage = Stage::Delayed { between: reply.at.map(|at| at.wall + delay), by: "delay" };
            self.tasks[number] = Task { stage, attempts: 0, may_die: false, ..task };
        } else if kept.holds(reply.at[1]) {
            self.report("a failed task can be redriven", 0, &format!("{task:?}: {}", reply.body));
        }
        Ok(())
    }

    /// Deletes the tasks whose retention is over, or old ones that are not dead. Neither frees a key.
    fn clean_up(&mut self) -> Result<()> {
        let tenant = self.course.0.below(TENANTS as u64) as usize;
        let age = self.course.one_in(2, |dice| dice.size(60, 30 * DAY));
        let reply = self.servers.expect(tenant, "POST", "admin/tasks/cleanup", &json!({ "olderThanSeconds": age }))?;
        let now = reply.at[1];
        for task in self.tasks.iter_mut().filter(|task| task.tenant == tenant) {
            if let Stage::Ended(kept) = &mut task.stage {
                if kept.outcome < 2 && age.is_some_and(|age| kept.ended + age <= now.wall + MARGIN) {
                    kept.least = 0;
                }
                // The deletion of a task ends the calls of its webhook.
                task.owes_call &= kept.holds(now);
            }
        }
        self.check_samples(50)
    }

    fn back_up(&mut self) -> Result<()> {
        let (cluster, file) = (&self.servers.cluster, self.servers.cluster.folder().within("backup.tar"));
        let name = file.to_string_lossy();
        harness::eventually(harness::PATIENCE, || cluster.command(0, &["snapshot", "save", &name]))?;
        cluster.command(0, &["snapshot", "verify", &name])?;
        Ok(std::fs::remove_file(&file)?)
    }

    /// Kills a node. One of three may lose its disk.
    fn restart_one(&mut self) -> Result<()> {
        let place = self.course.0.below(self.servers.count as u64) as usize;
        let is_wiped = self.course.0.one_in(3) && self.servers.count > 1;
        self.servers.restart(&[place], 0, |cluster, place| {
            cluster.kill(place)?;
            if is_wiped { cluster.wipe(place) } else { Ok(()) }
        })
    }

    /// Stops or kills all nodes for a while, and perhaps changes their settings.
    fn stop_all(&mut self) -> Result<()> {
        let (outage, end) = (self.course.size(1, 3 * DAY), self.course.pick(&[Cluster::stop, Cluster::kill]));
        let is_changed = self.course.0.one_in(2);
        if is_changed {
            (self.settings, self.servers.flags) = self.course.settings();
        }
        self.servers.restart(&Vec::from_iter(0..self.servers.count), outage, end)?;
        let now = self.servers.clock.now();
        if self.servers.count == 1 {
            self.deletions_wait_until = now.running + DAY + 60;
        }
        for task in self.tasks.iter_mut().filter(|_| is_changed) {
            task.key.iter_mut().for_each(|(_, key)| key.configure(now, self.settings));
            if let Stage::Ended(kept) = &mut task.stage {
                kept.configure(now, self.settings);
            }
        }
        Ok(())
    }

    fn sleep(&mut self) -> Result<()> {
        self.servers.clock.stand(self.course.size(60, 3 * DAY))
    }

    /// Replaces the program node by node. Tasks that have ended before may last as long as the old one keeps them.
    pub(super) fn upgrade(&mut self, program: &Path) -> Result<()> {
        (self.servers.program, self.last_action) = (program.to_owned(), "the upgrade");
        (0..self.servers.count).try_for_each(|place| self.servers.restart(&[place], 0, Cluster::stop))?;
        // The shards adopt the rules of the new version within a second.
        std::thread::sleep(std::time::Duration::from_secs(MARGIN));
        for task in &mut self.tasks {
            if let Stage::Ended(kept) = &mut task.stage {
                kept.tolerate(self.servers.clock.now(), RETENTION_MAX);
            }
        }
        Ok(())
    }
}
