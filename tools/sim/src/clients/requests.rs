//! What all clients do: they draw the parts of a request, send it, and pause after its response.

use base::rng::SplitMix;
use base::{Millis, ShardId};
use history::record::{Call, Encoded, Received};
use queue::id::shard_of;
use queue::{Op, Outcome, Query, TaskId, codec};
use replica::{Freshness, Operations};

use crate::clients::state::Requester;
use crate::record;
use crate::request::{Request, RequestBody, Response, ResponseBody};
use crate::world::{Continuation, World};

/// A payload that contains the number of its request.
pub(super) fn payload(number: u64, part: usize, rng: &mut SplitMix) -> Vec<u8> {
    let most = if rng.one_in(10) { 4_000 } else { 60 };
    let size = rng.below(most) as usize;
    format!("\"n={number}.{part} {:016x} {}\"", rng.next_u64(), "x".repeat(size)).into_bytes()
}

impl World {
    /// Determines the next request of a client.
    pub(super) fn then(&mut self, client: usize, next: impl FnOnce(&mut World, Requester) + 'static) {
        self.clients.list[client].next = Some(Box::new(next));
    }

    /// Draws a tenant and a queue.
    pub(crate) fn some_queue(&mut self) -> (String, String, ShardId) {
        let options = &self.options;
        let rng = &mut self.clients.rng;
        let tenant = format!("t{}", rng.below(options.tenants));
        let queue = format!("q{}", rng.below(options.queues));
        let shard = shard_of(&tenant, &queue, options.shards as u16);
        (tenant, queue, shard)
    }

    /// Draws the freshness of a read: any state, all that the client's session has seen, or all acknowledged writes.
    pub(super) fn some_freshness(&mut self, client: usize, shard: ShardId) -> Freshness {
        let index = self.clients.list[client].seen.get(&shard).copied().unwrap_or_default();
        let all = [Freshness::STALE, Freshness::AtLeast { index, up_to: Millis(1_000) }, Freshness::Linearizable];
        all[self.clients.rng.below(3) as usize]
    }

    /// Sends operations, which can wait for work for `wait` ms. `then` gets their outcomes, or none without an answer.
    pub(super) fn submit(
        &mut self,
        by: Requester,
        shard: ShardId,
        ops: &[Op<'_>],
        wait: Option<u64>,
        then: impl Continuation<Vec<Outcome>>,
    ) {
        let mut operations = Operations::default();
        ops.iter().for_each(|op| operations.push(|bytes| codec::encode(op, bytes)));
        let calls = ops.iter().map(|op| Call::Write(shard, Encoded::of(op))).collect();
        self.request(
            by,
            shard,
            calls,
            RequestBody::Operations(operations, wait),
            move |world, response| match response {
                Ok((_, ResponseBody::Applied(outcomes))) => then(world, outcomes),
                _ => then(world, Vec::new()),
            },
        );
    }

    /// Reads a task.
    pub(super) fn read_task(
        &mut self,
        by: Requester,
        (tenant, id): (String, TaskId),
        freshness: Freshness,
        then: impl Continuation<Response>,
    ) {
        let query = Query::Task { tenant: tenant.into(), id, until_ended: false };
        self.send_query(by, id.shard, query, freshness, then);
    }

    /// Sends a read.
    pub(super) fn send_query(
        &mut self,
        by: Requester,
        shard: ShardId,
        query: Query,
        freshness: Freshness,
        then: impl Continuation<Response>,
    ) {
        let call = record::read(query.clone(), freshness);
        self.request(by, shard, vec![call], RequestBody::Query(query, freshness), then);
    }

    /// Sends a client's request. After `then` has handled the response, the client pauses and acts again.
    pub(super) fn request(
        &mut self,
        by: Requester,
        shard: ShardId,
        calls: Vec<Call>,
        body: RequestBody,
        then: impl Continuation<Response>,
    ) {
        let Requester { client, number } = by;
        let is_stale =
            matches!(&body, RequestBody::Query(_, Freshness::STALE) | RequestBody::List(.., Freshness::STALE));
        // Clients mostly know the addresses of founders and members.
        let mut node = self.clients.rng.below(self.nodes.len() as u64) as usize;
        if self.nodes[node].process().is_none() {
            node = self.clients.rng.below(self.options.nodes) as usize;
        }
        let state = &mut self.clients.list[client];
        state.is_busy = true;
        let begun = self.time;
        let session = state.session;
        let request = Request { client, session, node, ..Request::new(shard, calls, body) };
        self.ask(number, request, move |world, response| {
            let state = &mut world.clients.list[client];
            state.is_busy = false;
            if let Ok((position, content)) = &response {
                let seen = state.seen.entry(position.shard).or_default();
                *seen = if is_stale { *seen } else { position.index.max(*seen) };
                let is_empty = matches!(content, ResponseBody::Page(found, _) if found.is_empty());
                world.clients.finished += u64::from(!is_empty);
            } else if matches!(response, Err(Received::Silent)) && world.healed.is_some_and(|healed| begun >= healed) {
                world.violate("L2", format!("request {number} was sent after the heal and never answered"));
            }
            then(world, response);
            let pause = world.next_pause();
            world.after(pause, move |world| world.act(client));
        });
    }
}
