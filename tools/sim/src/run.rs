//! One run: founding, storm, heal, drain, judgement, and sometimes a restore.

use std::panic::{AssertUnwindSafe, catch_unwind};

use base::ShardId;
use base::machine::StateMachine;
use queue::{Answer, Query};

use crate::clock::EPOCH_MS;
use crate::options::{FAULTS, Options};
use crate::world::World;

/// Maximum time until a new cluster has leaders, µs.
const FOUNDING_MAX: u64 = 60_000_000;

/// Maximum time from the storm to the heal, µs.
const QUIET_MAX: u64 = 240_000_000;

/// Maximum time without progress in the drain, µs.
const STANDSTILL_MAX: u64 = 60_000_000;

/// Runs a seed up to the end of the drain.
pub fn run(seed: u64, options: &Options, tracer: Option<fn(&str)>) -> World {
    let mut world = World::new(seed, *options);
    world.tracer = tracer;
    guarded(&mut world, play);
    if world.violation.is_some() {
        world.trace_groups();
    }
    world
}

/// Lets the judge check a run, and then restores a backup if there is one. Returns the judge's report of a violation.
pub fn finish(world: &mut World, reproduce: String) -> Option<String> {
    let mut report = None;
    guarded(world, |world| report = world.judge(reproduce));
    guarded(world, World::restore_backup);
    report
}

/// Performs a part of a run, unless an earlier one has failed. Turns a panic into a violation.
fn guarded(world: &mut World, act: impl FnOnce(&mut World)) {
    if world.violation.is_none()
        && let Err(panic) = catch_unwind(AssertUnwindSafe(|| act(world)))
    {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).into()));
        world.violation = None;
        world.violate("panic", text.unwrap_or_else(|| "without a message".into()));
    }
}

fn play(world: &mut World) {
    found(world);
    (0..FAULTS.len()).for_each(|kind| world.plan_fault(kind));
    world.plan_pressure();
    world.plan_divergence();
    world.run_until(world.time + world.options.storm_ms * 1_000);
    // No new faults begin until enough requests are answered.
    world.quiet = true;
    let has_answers = |world: &World| world.clients.finished >= world.options.operations;
    if !world.wait(QUIET_MAX, 1_000_000, has_answers) {
        // The cluster has lost its majority and needs a repair.
        world.repair();
        world.wait(QUIET_MAX, 1_000_000, has_answers);
    }
    settle(world);
}

/// Starts the founders, and the clients as soon as all shards have leaders.
pub(crate) fn found(world: &mut World) {
    (0..world.options.nodes as usize).for_each(|n| world.start(n));
    if !world.wait(FOUNDING_MAX, 100_000, World::is_led) {
        return world.violate("L1", "no leader 60 s after the start");
    }
    world.start_clients();
    world.housekeeping();
}

/// Heals all faults and drains the cluster, unless there is a violation.
pub(crate) fn settle(world: &mut World) {
    if world.violation.is_none() {
        if world.options.restores > 0 {
            world.back_up();
        }
        world.heal();
        world.await_agreement();
        drain(world);
    }
}

/// Lets workers finish all tasks.
pub(crate) fn drain(world: &mut World) {
    let elections = 10 * world.options.election_ms * 1_000 + 15_000_000;
    let mut left = None;
    let mut moved = world.time;
    let mut led = world.time;
    let mut behind = None;
    while world.violation.is_none() {
        world.run_until(world.time + 500_000);
        if world.is_led() {
            led = world.time;
        } else if world.time > led + elections {
            return world.violate("L1", "no leader after the heal");
        }
        let Some(now) = world.shards().map(|shard| waiting(world, shard)).sum::<Option<u64>>() else { continue };
        let Some(missing) = world.shards().map(|shard| missing(world, shard)).sum::<Option<u64>>() else { continue };
        world.is_drained = now == 0;
        let text = format!("{now} tasks wait, and members lack {missing} entries");
        if left != Some((now, missing)) {
            left = Some((now, missing));
            moved = world.time;
            world.trace(|| text.clone());
        }
        if (now, missing) == (0, 0) {
            return;
        }
        let behind = *behind
            .get_or_insert_with(|| world.shards().filter_map(|shard| clock_lag(world, shard)).max().unwrap_or(0));
        if world.time > moved + STANDSTILL_MAX + 1_000 * world.options.delay_ms + behind {
            return world.violate("L4", format!("{text}, without progress"));
        }
    }
}

/// How far the schedule clock of a shard is behind the wall clock, µs, after suspensions. It catches up slowly.
fn clock_lag(world: &mut World, shard: ShardId) -> Option<u64> {
    let wall = EPOCH_MS + world.time / 1_000;
    let leader = world.leader(shard)?;
    Some(1_000 * wall.saturating_sub(world.process(leader).machine(shard)?.stamps().schedule.0))
}

/// Number of live tasks, running bulk operations, undelivered callbacks and receivers of a shard. `None`: no leader
/// with a state.
pub(crate) fn waiting(world: &mut World, shard: ShardId) -> Option<u64> {
    let leader = world.leader(shard)?;
    let process = world.process(leader);
    let Answer::Queues(queues) = process.query(shard, &Query::Queues)? else { return Some(0) };
    let running = process.bulk_operations(shard).len() as u64;
    let sent = process.dispatches(shard).len() as u64;
    let sent = sent + process.batch_duties(shard).to_wake.len() as u64;
    // A batch that is behind starts further tasks in the next entry.
    let sent = sent + u64::from(process.machine(shard)?.next_due().overdue);
    let due = process.callbacks(shard).iter().filter(|callback| !callback.has_failed).count() as u64;
    let tasks = queues.iter().map(|queue| queue.depth.ready_total() + queue.depth.delayed + queue.depth.leased);
    Some(tasks.sum::<u64>() + running + due + sent)
}

/// Number of entries that the leader of a shard has applied and running members have not. `None` without a leader.
fn missing(world: &World, shard: ShardId) -> Option<u64> {
    let leader = world.leading(shard)?;
    let lacks = |id: &u64| {
        let member = world.node_of(*id).and_then(|n| world.replica(n));
        member.map_or(0, |member| leader.applied(shard).0.saturating_sub(member.applied(shard).0))
    };
    Some(leader.members(shard).configuration.members().iter().map(lacks).sum())
}
