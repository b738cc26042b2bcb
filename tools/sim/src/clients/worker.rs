//! Workers claim tasks and report their results, on time or not.

use std::rc::Rc;

use base::{Millis, ShardId};
use history::record::{Line, Work};
use queue::failure::Failure;
use queue::id::shard_of;
use queue::op::{Claim, ClaimOrder, End};
use queue::outcome::Grant;
use queue::{Op, Outcome, Payload};

use crate::clients::state::{Action, ActionKind, Client, Requester, Style};
use crate::random::happens;
use crate::start::LEASE_MIN;
use crate::world::World;

/// Maximum number of actions that a worker plans.
const ACTIONS_MAX: usize = 20;

/// Maximum number of attempts to report a result.
const TRIES_MAX: u32 = 4;

pub(super) fn act(world: &mut World, by: Requester) -> bool {
    let time = world.time;
    let drains = world.healed.is_some();
    let Client { style, ref mut actions, .. } = world.clients.list[by.client];
    if drains && style != Style::Honest {
        // Its last request has ended.
        return true;
    }
    if let Some(due) = actions.first_entry().filter(|entry| entry.key().0 <= time) {
        let action = due.remove();
        report(world, by, style, &action);
    } else if actions.len() > 1 && !drains && happens(&mut world.clients.rng, world.options.beats) {
        // Extend all leases in one shard.
        let actions: Vec<Action> = actions.values().cloned().collect();
        let shard = actions[0].grant.task.id.shard;
        let held = actions.iter().filter(|action| action.grant.task.id.shard == shard);
        let extend = held.map(|action| Op::Extend { lease: action.lease(style), length: Some(action.grant.length) });
        let ops: Vec<Op<'_>> = extend.collect();
        world.reach_if(&[(ops.len() > 1, "beats")]);
        world.submit(by, shard, &ops, None, |_, _| ());
    } else if actions.len() < ACTIONS_MAX {
        claim(world, by, style);
    }
    true
}

/// Claims tasks of some queues of a shard, or of all queues of a tenant.
fn claim(world: &mut World, by: Requester, style: Style) {
    let (tenant, command, home) = world.some_queue();
    let shard = world.some_part(&command, home);
    let begun = world.time;
    let options = &world.options;
    let drains = world.healed.is_some();
    let rng = &mut world.clients.rng;
    let count = 1 + rng.below(if drains { 10 } else { options.claim_count }) as u16;
    let lease = rng.one_in(3).then(|| Millis(LEASE_MIN + rng.below(options.lease_ms)));
    let wait = rng.one_in(3).then(|| 50 + rng.below(2_000));
    let order = [ClaimOrder::Request, ClaimOrder::Priority, ClaimOrder::Fair][rng.below(3) as usize];
    let worker = format!("w{} n={}", by.client, by.number);
    let (shard, order, commands) = if rng.one_in(4) {
        (ShardId(rng.below(options.shards) as u16), ClaimOrder::Fair, Vec::new())
    } else {
        let mut others: Vec<String> = (0..options.queues).map(|queue| format!("q{queue}")).collect();
        others.retain(|other| *other != command && shard_of(&tenant, other, options.shards as u16) == shard);
        others.retain(|_| world.clients.rng.one_in(2));
        (shard, order, [vec![command], others].concat())
    };
    let commands = commands.iter().map(String::as_str).collect();
    let tenant = &tenant;
    let worker = &worker;
    let op = Op::Claim(Claim {
        tenant,
        worker,
        instance: "",
        records_instances: false,
        free_slots: by.number.is_multiple_of(5).then_some(1),
        commands,
        order,
        count,
        lease,
        bytes_max: None,
    });
    world.submit(by, shard, &[op], wait, move |world, mut outcomes| {
        if let Some(Outcome::Claimed(grants)) = outcomes.pop() {
            grants.into_iter().for_each(|grant| on_grant(world, by.client, style, begun, grant));
        }
    });
}

fn report(world: &mut World, by: Requester, style: Style, action: &Action) {
    let remark = format!("n={}", by.number);
    let text = format!("\"r{}\"", by.number);
    let lease = action.lease(style);
    let result = text.as_bytes();
    let rng = &mut world.clients.rng;
    let op = match action.kind {
        ActionKind::Complete => lease.end(End::complete(result, &remark)),
        ActionKind::Fail => lease.end(End::fail(rng.one_in(2).then_some(result), &remark)),
        ActionKind::Nack
            if by.number.is_multiple_of(7)
                && let Payload::Resident(payload) = &action.grant.task.payload =>
        {
            let (delay, failure) = (Millis(rng.below(2_000)), Failure::plain(&remark));
            lease.end(End::Resubmit { delay, failure, payload, priority: Some((by.number % 10) as u8) })
        }
        ActionKind::Nack if rng.one_in(4) => lease.end(End::retry(Millis(rng.below(2_000)), &remark)),
        ActionKind::Nack => lease.end(End::nack(rng.one_in(2).then(|| Millis(rng.below(2_000))), &remark)),
        ActionKind::Release if rng.one_in(2) => lease.end(End::Release { delay: Millis(100 + rng.below(2_000)) }),
        ActionKind::Release => lease.end(End::Release { delay: Millis(0) }),
        ActionKind::Extend(_) => {
            let length = rng.one_in(2).then_some(action.grant.length);
            match rng.below(100) {
                percent @ 0..50 => Op::Progress { lease, length, percent: percent as u8, text: "" },
                _ => Op::Extend { lease, length },
            }
        }
    };
    let mut ops = vec![op];
    if matches!(action.kind, ActionKind::Extend(_)) && by.number.is_multiple_of(3) {
        let name = if by.number.is_multiple_of(2) { "a" } else { "b" };
        ops.push(Op::Save { lease, values: vec![(name, &text)] });
    }
    if matches!(action.kind, ActionKind::Extend(_)) && by.number % 3 == 1 {
        ops.push(Op::Log { lease, offset: by.number.is_multiple_of(2).then_some(3), text: "a line\n" });
    }
    if matches!(action.kind, ActionKind::Extend(_)) && by.number % 3 == 2 {
        ops.push(if by.number.is_multiple_of(2) { Op::Start(lease) } else { Op::Defer(lease) });
    }
    let next = action.clone();
    world.submit(by, action.grant.task.id.shard, &ops, None, move |world, outcomes| {
        let Some(outcome) = outcomes.first() else {
            if next.tries + 1 < TRIES_MAX {
                let at = world.time + world.next_pause();
                plan(world, by.client, at, Action { tries: next.tries + 1, ..next });
            }
            return;
        };
        let (ActionKind::Extend(more), Outcome::Extended { remaining, .. }) = (next.kind, outcome) else { return };
        let rng = &mut world.clients.rng;
        if style == Style::Honest || more > 1 || rng.one_in(2) {
            let at = world.time + rng.below(remaining.0 * 500 + 1);
            let kind = if more > 1 { ActionKind::Extend(more - 1) } else { ActionKind::Complete };
            plan(world, by.client, at, Action { kind, ..next });
        }
    });
}

fn plan(world: &mut World, client: usize, at: u64, action: Action) {
    let number = world.number();
    world.clients.list[client].actions.insert((at, number), action);
    world.plan(at, move |world| world.act(client));
}

/// Plans what the worker does with a claimed task.
fn on_grant(world: &mut World, client: usize, style: Style, begun: u64, grant: Grant) {
    let time = world.time;
    let drains = world.healed.is_some();
    let length = grant.length.0 * 1_000;
    let rng = &mut world.clients.rng;
    let kind = match rng.below(100) {
        70..78 if !drains => ActionKind::Fail,
        78..92 if !drains => ActionKind::Nack,
        92.. if !drains => ActionKind::Release,
        _ => ActionKind::Complete,
    };
    let working = 200 + rng.below((length / 2).clamp(1_000, if drains { 20_000 } else { 1_500_000 }));
    let (at, kind) = match style {
        Style::Honest if rng.one_in(6) && !drains => (time + working / 2, ActionKind::Extend(1)),
        Style::Honest | Style::Double | Style::Tokenless => (time + working, kind),
        Style::Slow => (begun + length + rng.below(length + 1), kind),
        Style::Dying => return,
        Style::Zombie => (begun + length * 2 + rng.below(length * 8 + 1), kind),
        Style::Extending => (time + rng.below(length + 1), ActionKind::Extend(1 + rng.below(5) as u32)),
    };
    // An honest worker has the task alone for as long as its lease certainly lasts.
    let end = begun + length - length * world.options.drift_ppm / 1_000_000;
    let to = at.min(end.saturating_sub(1_000));
    if style == Style::Honest && to > time {
        let worker = grant.task.worker.as_deref().unwrap_or_default().into();
        let (task, token) = (grant.task.id, grant.token);
        world.lines.push(Line::Work(Work { worker, task, token, from: time, to }));
    }
    let action = Action { grant: Rc::new(grant), kind, tries: 0 };
    if style == Style::Double {
        plan(world, client, at + 1, action.clone());
    }
    plan(world, client, at, action);
}
