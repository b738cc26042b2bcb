//! Readers read tasks, statistics of queues, and lists.

use std::collections::BTreeMap;

use base::ShardId;
use queue::listing::{Order, Place, Search};
use queue::search::Filter;
use queue::{Query, State};

use crate::clients::state::Requester;
use crate::request::{RequestBody, ResponseBody};
use crate::world::World;

pub(super) fn act(world: &mut World, by: Requester) -> bool {
    let (tenant, command, home) = world.some_queue();
    let shard = world.some_part(&command, home);
    match world.clients.rng.below(10) {
        0..2 => {
            let search = search(world, &tenant, &command);
            list(world, by, shard, search, BTreeMap::new());
        }
        2..4 => {
            let freshness = world.some_freshness(by.client, shard);
            let query = Query::Queue { tenant: tenant.into(), command: command.into() };
            world.send_query(by, shard, query, freshness, |_, _| ());
        }
        _ => {
            let Some(task) = world.clients.some_task() else { return false };
            let freshness = world.some_freshness(by.client, task.1.shard);
            world.read_task(by, task, freshness, |_, _| ());
        }
    }
    true
}

/// Draws a search for tasks of a queue, with small pages.
fn search(world: &mut World, tenant: &str, command: &str) -> Search {
    let rng = &mut world.clients.rng;
    let mut filter = Filter::of(&tenant.into());
    filter.commands = Some([command.into()].into());
    let state = State::NAMES[rng.below(State::NAMES.len() as u64) as usize].0;
    let has_state = rng.one_in(2);
    if has_state {
        filter.states = [state].into();
    }
    let descending = rng.one_in(2);
    let order = match rng.below(3) {
        0 if has_state && matches!(state, State::Ready | State::Delayed) => Order::Queue,
        1 => Order::Finished { descending },
        _ => Order::Created { descending },
    };
    Search { filter, order, limit: 1 + rng.below(8) as usize, with_payload: true, with_result: true }
}

/// Requests a page of a list, and mostly the next one after it.
fn list(world: &mut World, by: Requester, shard: ShardId, search: Search, places: BTreeMap<ShardId, Place>) {
    let freshness = world.some_freshness(by.client, shard);
    let body = RequestBody::List(Box::new(search.clone()), places, freshness);
    world.request(by, shard, Vec::new(), body, move |world, response| {
        if let Ok((_, ResponseBody::Page(_, Some(places)))) = response
            && !world.clients.rng.one_in(5)
        {
            world.then(by.client, move |world, by| list(world, by, shard, search, places));
        }
    });
}
