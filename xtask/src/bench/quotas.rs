//! Gives each thread of a server the same small processor quota, so that few cores stand in for many slow ones.

use std::fs::{read_dir, read_to_string};
use std::time::Duration;

use anyhow::{Context, Result};
use harness::Server;
use system_tests::control_group::ControlGroup;

/// A thread may run for `QUOTA` in each `PERIOD`. The kernel accepts no smaller quota.
pub(super) const QUOTA: Duration = Duration::from_millis(1);
pub(super) const PERIOD: Duration = Duration::from_millis(20);

/// A server whose threads have quotas. The fields are dropped in the order that the kernel requires.
pub(super) struct Limited {
    pub(super) server: Server,
    threads: Vec<ControlGroup>,
    _group: ControlGroup,
}

impl Limited {
    /// Limits the threads that the server has now.
    pub(super) fn new(server: Server) -> Result<Limited> {
        let (process, quota, period) = (server.process.id(), QUOTA.as_micros(), PERIOD.as_micros());
        let all = ControlGroup::new("cpu", &process.to_string())?;
        all.write("cgroup.procs", process)?;
        let mut threads = Vec::new();
        for entry in read_dir(format!("/proc/{process}/task"))? {
            let id = entry?.file_name().to_string_lossy().into_owned();
            let group = all.child(&id)?;
            if all.is_version_1 {
                group.write("cpu.cfs_period_us", period)?;
                group.write("cpu.cfs_quota_us", quota)?;
                group.write("tasks", id)?;
            } else {
                group.write("cgroup.type", "threaded")?;
                all.write("cgroup.subtree_control", "+cpu")?;
                group.write("cpu.max", format!("{quota} {period}"))?;
                group.write("cgroup.threads", id)?;
            }
            threads.push(group);
        }
        Ok(Limited { server, threads, _group: all })
    }

    /// Returns the sum of the periods in which the busiest thread has used up its quota.
    pub(super) fn throttled(&self) -> Result<Duration> {
        let mut most = 0;
        for thread in &self.threads {
            let stat = read_to_string(thread.file("cpu.stat"))?;
            let periods = stat.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse::<u32>().ok());
            most = most.max(periods.context("cpu.stat lacks nr_throttled")?);
        }
        Ok(PERIOD * most)
    }
}
