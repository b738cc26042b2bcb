//! The clients of the cluster: producers, workers, readers, meddlers and operators.
//!
//! A client has one request at a time. Payloads, reasons and names of workers contain the number of the request, so
//! that the log shows which requests of unknown outcome had an effect.

mod operator;
mod producer;
mod reader;
mod requests;
mod spread;
pub(crate) mod state;
mod worker;

use crate::clients::state::{Requester, Role};
use crate::world::World;

impl World {
    /// Lets all clients begin. They forget earlier requests, whose results are unknown then.
    pub(crate) fn start_clients(&mut self) {
        for client in 0..self.clients.list.len() {
            let state = &mut self.clients.list[client];
            state.is_busy = false;
            state.next = None;
            state.actions.clear();
            let delay = self.clients.rng.below(self.options.pace_ms * 2_000 + 1);
            self.after(delay, move |world| world.act(client));
        }
    }

    /// Draws the time until the next request of a client.
    fn next_pause(&mut self) -> u64 {
        let pace = if self.healed.is_some() { 20_000 } else { self.options.pace_ms * 2_000 };
        let pace = if self.time < self.clients.overload_until { pace / 20 } else { pace };
        self.clients.rng.below(pace + 1)
    }

    /// Lets a client send its next request, if it has none in progress.
    fn act(&mut self, client: usize) {
        let drains = self.healed.is_some();
        let by = Requester { client, number: self.number() };
        let state = &mut self.clients.list[client];
        if state.is_busy || (drains && !state.role.drains()) {
            return;
        }
        if self.clients.idle && !drains {
            return self.after(100_000, move |world| world.act(client));
        }
        if self.clients.rng.one_in(200) {
            state.session += 1;
            state.seen.clear();
        }
        if let Some(next) = state.next.take() {
            return next(self, by);
        }
        let has_acted = match state.role {
            Role::Producer => producer::act(self, by),
            Role::Worker => worker::act(self, by),
            Role::Reader => reader::act(self, by),
            Role::Meddler => operator::meddle(self, by),
            Role::Operator => operator::act(self, by),
        };
        if !has_acted {
            let pause = self.next_pause().max(1_000);
            self.after(pause, move |world| world.act(client));
        }
    }
}
