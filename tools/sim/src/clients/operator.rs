//! Operators pause and resume queues, set their limits, edit tasks, and start bulk operations. After the heal they
//! resume all queues and remove the limits. Meddlers are operators that cancel tasks and redrive ended ones.

use std::sync::Arc;

use base::rng::SplitMix;
use base::{Millis, ScheduleTime, ShardId};
use queue::bulk::steps::Plan;
use queue::bulk::{BulkId, BulkKind, BulkState};
use queue::op::{Amend, Edit, ReadyAt, Redrive, SetPolicy};
use queue::options::TaskMetadata;
use queue::queue_policy::{QueueLimits, QueuePolicy, Rate, TenantLimits};
use queue::search::Filter;
use queue::{Answer, Op, Outcome, Payload, Query, State, TaskView};
use replica::Freshness;

use crate::clients::requests::payload;
use crate::clients::state::Requester;
use crate::clock::EPOCH_MS;
use crate::random::happens;
use crate::request::ResponseBody;
use crate::world::World;

/// Number of bulk operations that operators know.
const BULK_MAX: usize = 20;

pub(super) fn act(world: &mut World, by: Requester) -> bool {
    let drains = world.healed.is_some();
    // Operators send fewer requests than others.
    if world.is_drained || world.clients.rng.below(if drains { 20 } else { 3 }) > 0 {
        return false;
    }
    let (tenant, command, shard) = world.some_queue();
    match if drains { 14 + world.clients.rng.below(6) } else { world.clients.rng.below(20) } {
        0..2 => {
            let id = plan(world, &tenant, &command, by.number);
            let shard = world.some_part(&command, shard);
            world.clients.bulk.push_front((shard, id));
            world.clients.bulk.truncate(BULK_MAX);
            begin(world, by, shard, id);
        }
        2..4 => {
            let clients = &mut world.clients;
            let place = clients.rng.below(clients.bulk.len().max(1) as u64) as usize;
            let Some((shard, id)) = clients.bulk.get(place).copied() else { return false };
            let tenant = &*world.plans[&id].filter.tenant.clone();
            let to = if clients.rng.one_in(3) { BulkState::Stopped } else { BulkState::Running };
            world.submit(by, shard, &[Op::BulkSetState { tenant, id, to, error: "" }], None, |_, _| ());
        }
        4..6 => {
            let freshness = world.some_freshness(by.client, shard);
            let query = Query::Operations { tenant: Some(tenant.into()), running: false };
            world.send_query(by, shard, query, freshness, |_, _| ());
        }
        6..8 => {
            let rng = &mut world.clients.rng;
            let length = rng.one_in(2).then(|| Millis(1 + rng.below(10_000)));
            let reason = format!("n={}", by.number);
            let pause = Op::Pause { tenant: &tenant, command: &command, length, reason: &reason, by: "operator" };
            world.submit(by, shard, &[pause], None, |_, _| ());
        }
        8..14 => return edit(world, by),
        14 if !drains && world.may_spread(&command) => {
            let spread = Some(world.options.shards as u16);
            let policy = QueuePolicy { spread, limits: QueueLimits::default(), ..limits(&mut world.clients.rng) };
            let policy = Some(Arc::new(policy));
            let set = SetPolicy { tenant: &tenant, command: &command, policy, version: None, by: "operator" };
            world.submit(by, shard, &[Op::SetPolicy(set)], None, |_, _| ());
        }
        14..17 => {
            let policy = (!drains && world.clients.rng.one_in(2)).then(|| Arc::new(limits(&mut world.clients.rng)));
            let QueueLimits { in_flight, rate, .. } = policy.as_ref().map(|policy| policy.limits).unwrap_or_default();
            let limits = TenantLimits { in_flight: in_flight.map(|most| 2 * most), rate };
            let set = SetPolicy { tenant: &tenant, command: &command, policy, version: None, by: "operator" };
            let both = [Op::SetPolicy(set), Op::LimitTenant { tenant: &tenant, limits }];
            world.submit(by, shard, &both, None, |_, _| ());
        }
        _ => world.submit(by, shard, &[Op::Resume { tenant: &tenant, command: &command }], None, |_, _| ()),
    }
    true
}

/// Draws the policy of a queue.
fn limits(rng: &mut SplitMix) -> QueuePolicy {
    let rate = |rng: &mut SplitMix| {
        let (starts, burst) = (60 + rng.below(6_000), 1 + rng.below(5) as u32);
        // A third of the rates have an interval, about as fast as the others.
        let period = Millis(Rate::MINUTE.0 / starts + 1);
        if starts.is_multiple_of(3) {
            Rate { starts: 1, period, burst }
        } else {
            Rate::per_minute(starts as u32, burst)
        }
    };
    let limits = QueueLimits {
        pending: rng.one_in(4).then(|| 1 + rng.below(20)),
        in_flight: rng.one_in(2).then(|| 1 + rng.below(4)),
        consumers: rng.one_in(3).then(|| 1 + rng.below(3)),
        rate: rng.one_in(3).then(|| rate(rng)),
        in_flight_per_key: rng.one_in(3).then(|| 1 + rng.below(2)),
        rate_per_key: rng.one_in(3).then(|| rate(rng)),
        ..QueueLimits::default()
    };
    let pending_per_key = limits.pending.filter(|most| most.is_multiple_of(2)).map(|most| 1 + most / 8);
    let limits = QueueLimits { pending_per_key, ..limits };
    let fairness_weights = rng.one_in(3).then(|| ("a".into(), 2)).into_iter().collect();
    QueuePolicy {
        max_attempts: rng.one_in(4).then_some(3),
        max_run: rng.one_in(4).then(|| Millis(1_000 + rng.below(10_000))),
        limits,
        fairness_weights,
        ..QueuePolicy::default()
    }
}

/// Draws a bulk operation.
fn plan(world: &mut World, tenant: &str, command: &str, number: u64) -> BulkId {
    let rng = &mut world.clients.rng;
    let (kind, _) = BulkKind::NAMES[rng.below(BulkKind::NAMES.len() as u64) as usize];
    let mut filter = Filter::of(&tenant.into());
    // Only a purge needs a queue. Other operations can process all tasks of the tenant in this shard.
    if kind == BulkKind::QueuePurge || rng.one_in(2) {
        filter.commands = Some([command.into()].into());
    }
    let states = kind.states();
    let one = states[rng.below(states.len() as u64) as usize];
    filter.states = if rng.one_in(3) { [one].into() } else { states.iter().copied().collect() };
    let readmits = kind == BulkKind::DeadRedrive;
    if readmits && !rng.one_in(3) {
        filter.states.extend([State::Failed, State::Cancelled, State::Delayed]);
    }
    filter.attempts = rng.one_in(4).then(|| rng.below(2)..=1 + rng.below(3));
    filter.priority = rng.one_in(4).then(|| rng.below(6)..=5 + rng.below(5));
    let plan = Plan {
        kind,
        filter,
        keep_attempts: rng.one_in(3),
        priority: rng.one_in(3).then(|| rng.below(10) as u8),
        delay: Millis(if rng.one_in(2) { rng.below(1_000) } else { 0 }),
        reason: format!("many {number}"),
        force: rng.one_in(3),
        rate: 20 + rng.below(480),
        dry_run: rng.one_in(5),
        clears_saved: readmits && rng.one_in(3),
        waits_for_room: !number.is_multiple_of(4),
        is_checked: true,
    };
    let mut id = BulkId::default();
    id[..8].copy_from_slice(&rng.next_u64().to_le_bytes());
    world.plans.insert(id, plan);
    id
}

/// Requests a bulk operation, until there is an answer.
fn begin(world: &mut World, by: Requester, shard: ShardId, id: BulkId) {
    let plan = world.plans[&id].clone();
    let filter = &plan.filter;
    let request = format!("n={}", by.number);
    let takes_all =
        filter.attempts.is_none() && filter.priority.is_none() && filter.states.len() == plan.kind.states().len();
    let op = Op::BulkStart(plan.begin(id, request.as_bytes(), takes_all, "operator"));
    world.submit(by, shard, &[op], None, move |world, outcomes| {
        // An answered request is sometimes repeated, too.
        if outcomes.is_empty() || world.clients.rng.one_in(10) {
            world.then(by.client, move |world, by| begin(world, by, shard, id));
        }
    });
}

/// Changes a waiting task.
fn edit(world: &mut World, by: Requester) -> bool {
    let Some((tenant, id)) = world.clients.some_task() else { return false };
    let wall = EPOCH_MS + world.time / 1_000;
    let delay = world.options.delay_ms;
    let rng = &mut world.clients.rng;
    let schedule = match rng.below(6) {
        0 => Some(ReadyAt::Now),
        1 => Some(ReadyAt::After(Millis(rng.below(delay + 1)))),
        2 => Some(ReadyAt::At(ScheduleTime(wall + rng.below(delay + 1)))),
        _ => None,
    };
    let another = rng.one_in(2).then(|| payload(by.number, 0, rng));
    let edit = Edit {
        version: None,
        tenant: &tenant,
        task: id.key,
        priority: rng.one_in(3).then(|| rng.below(10) as u8),
        schedule,
        payload: another.as_deref(),
        max_attempts: rng.one_in(4).then(|| 1 + rng.below(4) as u32),
        webhook: rng.one_in(8).then_some("http://somewhere/"),
    };
    let op = if world.clients.rng.one_in(2) { Op::Rewrite(edit) } else { Op::Edit(edit) };
    world.submit(by, id.shard, &[op], None, |_, _| ());
    true
}

/// Cancels a task, or redrives an ended one.
pub(super) fn meddle(world: &mut World, by: Requester) -> bool {
    let is_asked = world.clients.to_redrive.is_some();
    let Some((tenant, id)) = world.clients.to_redrive.take().or_else(|| world.clients.some_task()) else {
        return false;
    };
    let rng = &mut world.clients.rng;
    if !is_asked && rng.one_in(2) {
        let reason = format!("n={}", by.number);
        let force = rng.one_in(3);
        if force {
            world.clients.forced.insert(id);
        }
        let op = Op::Cancel { tenant: &tenant, task: id.key, reason: &reason, force };
        world.submit(by, id.shard, &[op], None, |_, _| ());
        return true;
    }
    world.read_task(by, (tenant, id), Freshness::Linearizable, move |world, response| {
        if let Ok((_, ResponseBody::Answer(Answer::Task(view)))) = response
            && matches!(view.state, State::Dead | State::Failed | State::Cancelled)
        {
            world.then(by.client, move |world, by| redrive(world, by, &view));
        }
    });
    true
}

/// Redrives an ended task, sometimes with another payload, or changes a dead one first.
fn redrive(world: &mut World, by: Requester, ended: &Arc<TaskView>) {
    let options = &world.options;
    let rng = &mut world.clients.rng;
    let mut view = ended.as_ref().clone();
    let shard = view.id.shard;
    let task = view.id.key;
    let ended_at = view.ended_at.unwrap_or_default();
    let amends = view.state == State::Dead && happens(rng, options.amends);
    if amends && rng.one_in(2) {
        view.max_attempts = 1 + rng.below(6) as u32;
    } else if amends || (options.operators > 0 && rng.one_in(3)) {
        view.payload = Payload::Resident(payload(by.number, 0, rng).into());
    }
    if rng.one_in(3) {
        TaskMetadata::forget_saved(&mut view.options);
    }
    let tenant = &*view.tenant;
    let record = &*queue::record::encoded(&view);
    if amends {
        let op = Op::Amend(Amend { tenant, task, ended_at, record });
        // Sometimes the next request refers to the outdated task.
        let outdated = rng.one_in(4).then(|| ended.clone());
        return world.submit(by, shard, &[op], None, move |world, mut outcomes| {
            let edited = || match outcomes.pop()? {
                Outcome::Edited(view) => Some(Arc::from(view)),
                _ => None,
            };
            if let Some(next) = outdated.or_else(edited) {
                world.then(by.client, move |world, by| redrive(world, by, &next));
            }
        });
    }
    let keep_attempts = rng.one_in(3);
    let delay = Millis(if rng.one_in(2) { rng.below(1_000) } else { 0 });
    let priority = rng.one_in(3).then(|| rng.below(10) as u8);
    let request = Redrive { tenant, task, ended_at, record, keep_attempts, delay, priority };
    let op = if world.clients.rng.one_in(4) { Op::Redrive(request) } else { Op::Readmit(request) };
    world.submit(by, shard, &[op], None, |world, outcomes| {
        world.reach_if(&[(matches!(outcomes.first(), Some(Outcome::Redriven(_))), "redriven")]);
    });
}
