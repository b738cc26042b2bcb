//! Takes real nodes through months on a shifted clock, and checks the guarantees through the public API.
//!
//! In each round, clients create and work, the operator may act, and the clock skips ahead. A run continues after a
//! broken promise, and reports the first and the worst case of each.
//!
//! Reading order: `run`, `producers`, `workers`, `audit`, `operator`, `flood`. `lifetimes` states how long things last.

mod audit;
mod clock;
mod draw;
mod flood;
mod footprint;
mod lifetimes;
mod operator;
mod producers;
mod run;
mod servers;
mod webhooks;
mod workers;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use base::rng::SplitMix;
use serde_json::Value;

use crate::age::clock::{DAY, YEAR};
use crate::age::draw::{DELAY_MAX, Dice, RETENTION_MAX};
use crate::age::footprint::Footprint;
use crate::age::run::{QUEUES, Run, TENANTS};
use crate::age::servers::Servers;
use crate::age::webhooks::Receiver;
use crate::cluster::NODES;

/// A time with one pace of work, which may end early.
const SEASON: u64 = 10 * DAY;

/// The first season ends with a flood, and then one in this number.
const FLOOD_SEASONS: u64 = 8;

/// Number of rounds with the released program before an upgrade.
const RELEASED_ROUNDS: usize = 10;

/// Runs a seed for `days`, on three nodes if it is a multiple of three. An even seed begins with `released`.
///
/// # Errors
/// A promise is broken, a node exits, or a request fails.
pub fn test(program: &Path, released: &Path, seed: u64, days: u64) -> Result<()> {
    let (begun, upgrades) = (Instant::now(), seed.is_multiple_of(2));
    let mut run = Run::start(if upgrades { released } else { program }, seed)?;
    let played = run.play(upgrades.then_some(program), days);
    for (promise, (seconds, case)) in &run.findings {
        println!("seed {seed} breaks \"{promise}\" by {seconds} s on {case}");
    }
    let day = run.servers.clock.age() / DAY;
    run.servers.cluster.check_running().and(played).with_context(|| format!("day {day}, after {}", run.last_action))?;
    println!("seed {seed}: {} tasks in {days} days, {:.0?}", run.tasks.len(), begun.elapsed());
    ensure!(run.findings.is_empty(), "{} promises are broken", run.findings.len());
    Ok(())
}

impl Run {
    fn start(program: &Path, seed: u64) -> Result<Run> {
        let mut course = Dice(SplitMix::new(seed));
        let (count, shards) = (if seed.is_multiple_of(3) { NODES } else { 1 }, course.pick(&[1, 1, 2, 4]));
        let (mut servers, settings);
        servers = Servers::new(program, &format!("age-{seed}"), count, shards)?;
        (settings, servers.flags) = course.settings();
        println!("seed {seed}: {count} of `codeq serve --shards={shards} {}`", servers.flags.join(" "));
        servers.start(&Vec::from_iter(0..count))?;
        Ok(Run {
            servers,
            dice: Dice(SplitMix::new(course.0.next_u64())),
            course,
            settings,
            policies: Default::default(),
            tasks: Vec::new(),
            schedules: Default::default(),
            slots: BTreeMap::new(),
            values: BTreeMap::new(),
            receiver: Receiver::start()?,
            deletions_wait_until: 0,
            last_action: "the start",
            is_ending: false,
            findings: BTreeMap::new(),
        })
    }

    fn play(&mut self, upgrade: Option<&Path>, days: u64) -> Result<()> {
        (0..TENANTS * QUEUES.len()).try_for_each(|number| self.set_policy(number % TENANTS, number / TENANTS))?;
        let new = Footprint::of(&self.servers)?;
        if let Some(program) = upgrade {
            (0..RELEASED_ROUNDS).try_for_each(|_| self.round(60))?;
            self.upgrade(program)?;
        }
        while self.servers.clock.age() < days * DAY {
            let end = (self.servers.clock.age() + SEASON).min(days * DAY);
            let (rounds, pace) = (self.course.setting(10, 250), self.course.size(4, DAY));
            for _ in 0..rounds.min((end - self.servers.clock.age()) / pace) {
                self.round(pace)?;
                self.audit()?;
                self.operate()?;
            }
            if self.course.0.one_in(FLOOD_SEASONS) || end == SEASON {
                self.last_action = "a flood";
                self.flood()?;
            }
            self.skip(end.saturating_sub(self.servers.clock.age()))?;
            self.audit()?;
        }
        let aged = Footprint::of(&self.servers)?;
        self.finish_work()?;
        let idle = self.outlast_all(&new)?;
        println!("  new:  {new}\n  aged: {aged}\n  idle: {idle}");
        Ok(())
    }

    fn round(&mut self, seconds: u64) -> Result<()> {
        self.produce()?;
        (0..TENANTS).try_for_each(|tenant| self.work(tenant).map(drop))?;
        self.skip(seconds)
    }

    /// Skips running time. To the nodes, it is a long pause, after which they connect again.
    fn skip(&mut self, seconds: u64) -> Result<()> {
        self.servers.clock.run(seconds)?;
        if self.servers.count > 1 {
            (0..self.servers.count).try_for_each(|_| self.servers.pulse())?;
        }
        Ok(())
    }

    /// Removes schedules and limits, and checks that every task gets its result.
    fn finish_work(&mut self) -> Result<()> {
        (self.is_ending, self.last_action, self.policies) = (true, "the last task", Default::default());
        for tenant in 0..TENANTS {
            self.delete_schedule(tenant)?;
            for queue in QUEUES {
                let path = format!("admin/topics/{queue}?deletionPolicy=Delete");
                self.servers.expect(tenant, "DELETE", &path, &Value::Null)?;
            }
        }
        (0..DELAY_MAX.div_ceil(YEAR)).try_for_each(|_| self.skip(YEAR))?;
        let promise = "each task gets its result, and its webhook the call";
        let unfinished = |run: &Run| run.tasks.iter().position(|task| run.is_unfinished(task));
        let mut idle_rounds = 0;
        // A lease must end, then its backoff, and then the next task of its batch can start.
        while idle_rounds < 3 {
            self.skip(8 * DAY)?;
            self.audit()?;
            let worked = (0..TENANTS).map(|tenant| self.work(tenant)).collect::<Result<Vec<_>>>()?;
            idle_rounds = if worked.contains(&true) { 0 } else { idle_rounds + 1 };
        }
        self.soon(promise, |run| {
            (0..TENANTS).try_for_each(|tenant| run.work(tenant).map(drop))?;
            run.skip(5).map(|()| unfinished(run).is_none())
        })?;
        unfinished(self).into_iter().for_each(|number| self.report_task(promise, 0, number));
        Ok(())
    }

    /// Lets the longest retention pass, and returns what the nodes then occupy.
    fn outlast_all(&mut self, new: &Footprint) -> Result<Footprint> {
        self.servers.clock.stand(2 * RETENTION_MAX)?;
        self.servers.pulse()?;
        let (promise, mut idle) = ("an idle server is like a new one", *new);
        let is_kept = self.soon(promise, |run| {
            run.skip(32 * DAY)?;
            idle = Footprint::of(&run.servers)?;
            Ok(idle.is_like(new))
        })?;
        if !is_kept {
            let data = self.servers.cluster.data(0).to_string_lossy();
            let tables = self.servers.cluster.command(0, &["debug", "db", "tables", "--data-dir", &data])?;
            let used: Vec<_> = tables.lines().filter(|line| !line.ends_with(" 0")).take(40).collect();
            self.report(promise, 0, &format!("{idle}\n{}", used.join("\n")));
        }
        Ok(idle)
    }
}
