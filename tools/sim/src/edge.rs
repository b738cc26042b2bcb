//! Clients' requests on their way: the node that receives one hands it to the leader, holds it while there is no
//! leader, and answers in time. The client has a deadline of its own, and the history records what it sees.

use std::rc::Rc;
use std::sync::Arc;

use base::codec::Reader;
use base::{Millis, Position, ShardId};
use history::record::{Line, Observation, Received, Refusal};
use queue::listing::{Listing, Reached};
use queue::op::{Credential, End, LeaseRef};
use queue::{Answer, Outcome, Payload, Query, TaskView};
use replica::{Freshness, Operations, Unavailable, Wait};

use crate::process::{Caller, Control, ReplicaEvent};
use crate::record;
use crate::request::{Request, RequestBody, Response, ResponseBody};
use crate::world::{Continuation, World};

pub(crate) type Reply = replica::Reply<queue::QueueMachine>;

/// Mean delay until a request without a leader is tried again, µs.
const RETRY_DELAY: u64 = 20_000;

/// How long a stale list waits for the newest state to be shown, µs.
const SHOW_MAX: u64 = 5_000;

impl World {
    /// Sends a client's request.
    pub(crate) fn ask(&mut self, number: u64, request: Request, then: impl Continuation<Response>) {
        let n = request.node;
        let wait = if let RequestBody::Operations(_, Some(wait)) = &request.body { *wait } else { 0 };
        self.requests.insert(number, Request { begun: self.time, then: Some(Box::new(then)), ..request });
        // Most clients wait longer than the node, some do not.
        let edge = self.options.propose_timeout_ms + wait;
        let is_impatient = self.healed.is_none() && self.rng.one_in(20);
        let patience = if is_impatient { self.rng.below(edge.max(2)) } else { edge + 10_000 };
        self.after(patience * 1_000, move |world| world.give_up(number, Received::Silent));
        self.arrive(n, edge * 1_000, move |world| world.on_edge_timeout(number));
        let way = 20 + self.rng.below(200);
        self.arrive(n, way, move |world| world.try_submit(number));
    }

    /// Sends an encoded operation of a node itself.
    pub(crate) fn propose(&mut self, n: usize, shard: ShardId, op: &[u8], then: impl Continuation<Response>) {
        let number = self.number();
        let mut operations = Operations::default();
        operations.push(|bytes| bytes.extend(op));
        let request = Request::new(shard, Vec::new(), RequestBody::Operations(operations, None));
        self.ask(number, Request { node: n, ..request }, then);
    }

    /// Sends an operation of a node itself whose outcome it does not need.
    pub(crate) fn propose_op(&mut self, n: usize, shard: ShardId, op: &queue::Op<'_>) {
        let mut bytes = Vec::new();
        queue::codec::encode(op, &mut bytes);
        self.propose(n, shard, &bytes, |_, _| ());
    }

    /// A request arrives at its node, or is tried again there.
    fn try_submit(&mut self, number: u64) {
        let Some(n) = self.requests.get(&number).map(|request| request.node) else { return };
        let submitted = match self.nodes[n].process() {
            Some(_) => self.pass_on(n, number),
            None => Err(Unavailable::Draining),
        };
        match submitted {
            Ok(()) => self.requests.get_mut(&number).expect("it is open").is_submitted = true,
            Err(why) => self.on_unavailable(number, why),
        }
    }

    /// Refuses a request. Without a leader, it is tried again for a while.
    fn on_unavailable(&mut self, number: u64, why: Unavailable) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        request.is_submitted = false;
        let n = request.node;
        let may_wait = self.time - request.begun <= self.options.leader_wait_ms * 1_000;
        let outcome = match why {
            Unavailable::NoLeader if may_wait => {
                let delay = RETRY_DELAY / 2 + self.rng.below(RETRY_DELAY);
                return self.arrive(n, delay, move |world| world.try_submit(number));
            }
            Unavailable::NoLeader => Received::Refused(Refusal::NoLeader),
            Unavailable::Overloaded => Received::Refused(Refusal::Overloaded),
            Unavailable::TooStale => Received::Refused(Refusal::TooStale),
            Unavailable::Unknown => Received::Unknown,
            _ => Received::Refused(Refusal::Draining),
        };
        self.conclude(number, Err(outcome));
    }

    /// Queues a request for the loop of a node.
    fn queue(&mut self, n: usize, shard: ShardId, event: ReplicaEvent) -> Result<(), Unavailable> {
        let max = self.options.inbox as usize;
        let queue = self.process(n).inbox.requests.entry(shard).or_default();
        if queue.len() >= max {
            return Err(Unavailable::Overloaded);
        }
        queue.push_back(event);
        self.wake(n);
        Ok(())
    }

    /// Submits a request to its node, or to the node of the leader.
    fn pass_on(&mut self, n: usize, number: u64) -> Result<(), Unavailable> {
        let request = &self.requests[&number];
        let shard = request.shard;
        let client = Caller { number, by: None, gone: request.gone.clone() };
        let (query, freshness) = match request.body.clone() {
            RequestBody::Operations(operations, wait) => {
                let wait = wait.map(|wait| Wait { id: number, up_to: Millis(wait) });
                let operations = self.screen(number, operations)?;
                return self.pass_to_leader(n, shard, operations, wait, client);
            }
            RequestBody::List(.., Freshness::STALE) => {
                self.show(n, move |world| world.read_list(n, number));
                self.after_on(n, SHOW_MAX, move |world| world.read_list(n, number));
                return Ok(());
            }
            RequestBody::Query(query, freshness) => (query, freshness),
            // The answer confirms the freshness of the list.
            RequestBody::List(.., freshness) => (Query::Policy, freshness),
        };
        let applied = self.process(n).node.runner.replica.applied(shard);
        let mut replicas = (0..self.nodes.len()).filter_map(|n| self.replica(n));
        let is_transferring = replicas.any(|replica| replica.is_transferring(shard));
        self.reach_if(&[
            (matches!(freshness, Freshness::AtLeast { index, .. } if index > applied), "K09-behind"),
            (is_transferring && matches!(freshness, Freshness::Linearizable), "K09-transfer"),
        ]);
        self.queue(n, shard, ReplicaEvent::Ask { shard, query, freshness, wait: None, client })
    }

    fn pass_to_leader(
        &mut self,
        n: usize,
        shard: ShardId,
        operations: Operations,
        wait: Option<Wait>,
        client: Caller,
    ) -> Result<(), Unavailable> {
        let leader = self.process(n).inbox.routes.get(&shard).copied().unwrap_or(0);
        if leader == self.nodes[n].directory.id {
            return self.queue(n, shard, ReplicaEvent::Submit { shard, operations, wait, client });
        }
        let to = self.node_of(leader).ok_or(Unavailable::NoLeader)?;
        let number = client.number;
        let mut bytes = Vec::new();
        operations.encode(&mut bytes);
        let is_sent = self.send(n, to, move |world, by| {
            let operations = Operations::decode(&mut Reader::new(&bytes)).expect("encoded operations can be decoded");
            let client = Caller { number, by: Some(by), gone: Rc::default() };
            let event = ReplicaEvent::Submit { shard, operations, wait, client: client.clone() };
            if let Err(why) = world.queue(by.to, shard, event) {
                world.on_reply(by.to, &client, Reply::Unavailable(why));
            }
        });
        if !is_sent {
            return Err(Unavailable::NoLeader);
        }
        self.process(n).inbox.forwarded.insert(number, to);
        Ok(())
    }

    /// Handles a reply of a node's loop.
    pub(crate) fn on_reply(&mut self, n: usize, caller: &Caller, mut reply: Reply) {
        if let Reply::Applied { outcomes, position } = &mut reply {
            self.check_reply(n, *position);
            for outcome in outcomes {
                self.fetch_payloads(n, outcome);
            }
        }
        let Caller { number, by, .. } = *caller;
        let Some(by) = by else { return self.settle(n, number, reply) };
        if matches!(reply, Reply::Unavailable(Unavailable::NoLeader)) {
            self.reach("K15");
        }
        if self.connection(by.from, by.to) != Some(by) {
            return self.give_back(n, &reply);
        }
        let mut bytes = Vec::new();
        reply.encode(&mut bytes);
        self.send_back(by, move |world| {
            let reply = Reply::decode(&bytes).expect("encoded replies can be decoded");
            match world.process(by.from).inbox.forwarded.remove(&number) {
                Some(_) => world.settle(by.from, number, reply),
                None => world.give_back(by.from, &reply),
            }
        });
    }

    /// Answers a client with a reply, if it still waits.
    fn settle(&mut self, n: usize, number: u64, reply: Reply) {
        let Some(request) = self.requests.get(&number) else {
            return self.give_back(n, &reply);
        };
        let (position, content) = match reply {
            Reply::Unavailable(why) => return self.on_unavailable(number, why),
            Reply::Applied { position, outcomes } => {
                (position, ResponseBody::Applied(self.with_refused(number, outcomes)))
            }
            Reply::Answered { answer: Answer::Policy(_), .. } => {
                return self.show(n, move |world| world.read_list(n, number));
            }
            Reply::Answered { position, answer: Answer::NotLive { dropped } } => {
                let RequestBody::Query(Query::Task { tenant, id, .. }, _) = &request.body else { return };
                let found = self.nodes[n].directory.find_ended(*id, &dropped);
                let found = found.filter(|view| view.tenant == *tenant);
                let answer = found.map_or(Answer::NotLive { dropped }, |view| Answer::Task(view.into()));
                (position, ResponseBody::Answer(answer))
            }
            Reply::Answered { position, mut answer } => {
                if let Answer::Task(view) = &mut answer {
                    self.fetch_payload(n, Arc::make_mut(view));
                }
                (position, ResponseBody::Answer(answer))
            }
        };
        self.conclude(number, Ok((position, content)));
    }

    // Lists. A node shows the applied state to the readers of its checkpoints, and reads the page beside the loop.

    /// Requests that readers of a node's checkpoints see the current state, and plans an event for then.
    pub(crate) fn show(&mut self, n: usize, event: impl FnOnce(&mut World) + 'static) {
        let shown = self.process(n).inbox.signal(event);
        self.control(n, Control::Show(Box::new(move || drop(shown))));
    }

    /// Reads a page, unless its client has it already or has disconnected.
    fn read_list(&mut self, n: usize, number: u64) {
        let Some(request) = self.requests.get(&number) else { return };
        let (RequestBody::List(search, places, _), shard) = (request.body.clone(), request.shard) else { return };
        let mut listing = Listing::new(*search, places);
        let (meta, reached) = self.nodes[n].directory.read_page(shard, &mut listing, true);
        let position = Position { shard, term: meta.term, index: meta.index };
        self.reach("listed");
        let next = (reached != Reached::End).then_some(listing.places);
        self.conclude(number, Ok((position, ResponseBody::Page(listing.found, next))));
    }

    // Payloads.

    fn fetch_payloads(&mut self, n: usize, outcome: &mut Outcome) {
        match outcome {
            Outcome::Claimed(grants) => grants.iter_mut().for_each(|grant| self.fetch_payload(n, &mut grant.task)),
            Outcome::Redriven(view)
            | Outcome::Edited(view)
            | Outcome::Cancelled(view)
            | Outcome::CancelRequested(view) => self.fetch_payload(n, view),
            _ => {}
        }
    }

    /// Completes a task whose payload is only in the checkpoint.
    pub(crate) fn fetch_payload(&mut self, n: usize, view: &mut TaskView) {
        if let Payload::Stored(_) = view.payload {
            let found = self.nodes[n].directory.find_payload(view.id);
            view.payload = found.expect("a payload is in memory or in the checkpoint");
        }
    }

    /// Releases the tasks of a claim whose client has disconnected.
    fn give_back(&mut self, n: usize, reply: &Reply) {
        let Reply::Applied { position, outcomes } = reply else { return };
        for outcome in outcomes {
            let Outcome::Claimed(grants) = outcome else { continue };
            for queue::outcome::Grant { task, token, .. } in grants {
                let lease = LeaseRef { tenant: &task.tenant, task: task.id.key, credential: Credential::Token(*token) };
                self.propose_op(n, position.shard, &lease.end(End::Release { delay: Millis(0) }));
            }
        }
    }

    // The end of a request.

    /// The process of a node has ended, and with it the requests of its clients.
    pub(crate) fn lose_requests_of(&mut self, n: usize) {
        let lost = self.requests.iter().filter(|(_, request)| request.node == n).map(|(number, _)| *number);
        lost.collect::<Vec<u64>>().into_iter().for_each(|number| self.conclude(number, Err(Received::Unknown)));
    }

    fn on_edge_timeout(&mut self, number: u64) {
        let Some(request) = self.requests.get(&number) else { return };
        let outcome = if request.is_submitted { Received::Unknown } else { Received::Refused(Refusal::NoLeader) };
        self.give_up(number, outcome);
    }

    /// Ends a request without an answer, and tells the node that works on it.
    fn give_up(&mut self, number: u64, outcome: Received) {
        let Some(request) = self.requests.get(&number) else { return };
        let n = request.node;
        let forget = Control::Event(ReplicaEvent::Forget { shard: request.shard, wait: number });
        match self.nodes[n].process_mut().and_then(|process| process.inbox.forwarded.remove(&number)) {
            Some(to) => _ = self.send(n, to, move |world, _| world.control(to, forget)),
            None => self.control(n, forget),
        }
        self.conclude(number, Err(outcome));
    }

    /// Gives a response to the client, if it still waits.
    pub(crate) fn conclude(&mut self, number: u64, response: Response) {
        let Some(mut request) = self.requests.remove(&number) else { return };
        request.gone.set(true);
        self.record_request(number, &request, Some(self.time), &response);
        let then = request.then.take().expect("a request ends once");
        then(self, response);
    }

    /// Records the requests that are still in progress at the end of the run. Their results are unknown.
    pub(crate) fn record_open_requests(&mut self) {
        for (number, request) in std::mem::take(&mut self.requests) {
            self.record_request(number, &request, None, &Err(Received::Unknown));
        }
    }

    /// Adds a request to the history.
    fn record_request(&mut self, number: u64, of: &Request, t1: Option<u64>, response: &Response) {
        let client = of.client as u32;
        let session = of.session;
        let node = of.node as u16;
        let t0 = of.begun;
        for (part, (call, outcome)) in record::received(of, response).into_iter().enumerate() {
            let op = Observation { number, part: part as u16, client, session, node, t0, t1, call, outcome };
            self.lines.push(Line::Op(Box::new(op)));
        }
    }
}
