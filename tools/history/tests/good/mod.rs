//! Generates valid histories. Random clients send operations to two shards, and the reference model answers them. The
//! histories include rejected, unanswered and lost operations, changes of leader and expired leases, and end when all
//! tasks are processed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::rng::{SplitMix, mix_all};
use base::{Index, Millis, Position, ScheduleTime, ShardId, Term};
use history::model::Model;
use history::modelled::blank_task;
use history::record::{
    Answer, Body, Call, Consistency, Encoded, Entry, EntryDigest, Event, Export, Line, Logged, Observation, Received,
    Refusal, Run, Work, decode,
};
use queue::batches::BatchLimits;
use queue::bulk::steps::Plan;
use queue::bulk::{BulkId, BulkKind, BulkState, BulkStep};
use queue::idempotency::scope_digest;
use queue::op::{
    Amend, Claim, ClaimOrder, Create, Credential, Delete, Edit, End, LeaseRef, ReadyAt, Redrive, SetPolicy,
};
use queue::outcome::QueueStats;
use queue::policy::{LeaseBounds, Retention};
use queue::queue_policy::{OwnLease, QueueLimits, QueuePolicy, Rate, TenantLimits};
use queue::search::Filter;
use queue::{Backoff, BackoffPolicy, LeaseToken, Op, Outcome, Payload, Policy, Query, State, TaskId, TaskView};

const SHARDS: u16 = 2;
const CLIENTS: u32 = 12;
const TENANTS: [&str; 2] = ["acme", "other"];
const QUEUES: [&str; 4] = ["mail", "scan", "sort", "bill"];
const WALL: u64 = 1_700_000_000_000;
/// Drift of the model's clocks relative to the test clock, in parts per million.
pub(crate) const DRIFT_PPM: u32 = 10_000;

pub(crate) fn policy() -> Policy {
    Policy {
        lease: LeaseBounds { default: Millis(60), min: Millis(10), max: Millis(400) },
        max_attempts: 3,
        backoff: Backoff { policy: BackoffPolicy::ExpFullJitter, base: Millis(10), max: Millis(80) },
        idempotency_window: Millis(300),
        retention: Retention { completed: Millis(2_000), failed: Millis(3_000), dead: Millis(4_000) },
        ..Policy::default()
    }
}

fn run() -> Run {
    Run {
        reproduce: "none".into(),
        shards: SHARDS,
        incarnation: 0x1234_5678_9abc,
        drift_ppm: DRIFT_PPM,
        due_per_entry: 3,
        batch_limits: BatchLimits::default(),
        plans: BTreeMap::new(),
        policy: policy(),
        operations_min: 10,
        healed: None,
    }
}

struct Shard {
    model: Model<'static>,
    index: u64,
    term: u64,
    /// Time without a leader, during which the lease clock stops.
    lost: u64,
    pending: Vec<Pending>,
    /// Bulk operations, the entries that started them, and the keys of the last processed tasks.
    many: Vec<(BulkId, u64, u64)>,
}

/// An operation whose client waits for the answer.
#[derive(Clone)]
struct Pending {
    number: u64,
    client: u32,
    t0: u64,
    call: Call,
}

#[derive(Default)]
struct Client {
    busy: bool,
    /// Grants that the client knows, including closed ones.
    grants: Vec<(TaskId, &'static str, LeaseToken, u64)>,
    /// The last grant that the client closed.
    closed: Option<(TaskId, &'static str, LeaseToken, u64)>,
    session: u32,
}

struct World<'a> {
    rng: SplitMix,
    now: u64,
    number: u64,
    shards: Vec<Shard>,
    clients: Vec<Client>,
    /// Tasks that a client knows, with their tenants.
    tasks: Vec<(TaskId, &'static str)>,
    plans: BTreeMap<BulkId, Plan>,
    draining: bool,
    sink: &'a mut dyn FnMut(Line),
}

/// Passes the lines of a valid history with about `operations` operations to `sink`. The same seed gives the same
/// history.
pub(crate) fn good(seed: u64, operations: u64, sink: &mut dyn FnMut(Line)) {
    let shards = (0..SHARDS).map(|shard| Shard {
        model: Model::new(ShardId(shard), &run()),
        index: 1,
        term: 1,
        lost: 0,
        pending: Vec::new(),
        many: Vec::new(),
    });
    let mut world = World {
        rng: SplitMix::new(seed),
        now: 1_000_000,
        number: 0,
        shards: shards.collect(),
        clients: (0..CLIENTS).map(|_| Client::default()).collect(),
        tasks: Vec::new(),
        plans: BTreeMap::new(),
        draining: false,
        sink,
    };
    while world.number < operations {
        world.turn();
    }
    world.draining = true;
    let healed = world.now + 1;
    (world.sink)(Line::Fault(Event { t: healed, what: "healed".into() }));
    (world.sink)(Line::Run(Box::new(Run { healed: Some(healed), plans: world.plans.clone(), ..run() })));
    while world.is_live() {
        world.turn();
    }
    world.export();
}

impl World<'_> {
    fn chance(&mut self, percent: u64) -> bool {
        self.rng.below(100) < percent
    }

    fn is_live(&self) -> bool {
        let waits = |stats: QueueStats| stats.depth.delayed + stats.depth.leased + stats.depth.ready_total() > 0;
        let goes_on = |shard: &Shard| shard.model.operations().any(|progress| progress.state == BulkState::Running);
        self.shards.iter().any(|shard| !shard.pending.is_empty() || goes_on(shard) || shard.model.queues().any(waits))
    }

    /// Advances the time, lets clients send operations, and answers some of them on each shard.
    fn turn(&mut self) {
        self.now += 100 + self.rng.below(3_000);
        for client in 0..CLIENTS {
            if !self.clients[client as usize].busy && self.chance(30) {
                self.ask(client);
            }
        }
        for shard in 0..SHARDS {
            if !self.draining && self.chance(1) {
                self.change_leader(shard);
            } else if self.chance(60) {
                self.answer_some(shard);
            } else if self.chance(50) {
                self.step_some(shard);
            }
        }
    }

    fn ask(&mut self, client: u32) {
        let (shard, call) = self.something(client);
        self.number += 1;
        let pending = Pending { number: self.number, client, t0: self.now, call };
        self.clients[client as usize].busy = true;
        self.shards[usize::from(shard)].pending.push(pending);
    }

    /// Returns a random operation and its shard. Queues with even numbers are on the first shard.
    fn something(&mut self, client: u32) -> (u16, Call) {
        let tenant = tenant_of(client);
        let queue = self.rng.below(QUEUES.len() as u64) as usize;
        let (shard, command) = (queue as u16 % SHARDS, QUEUES[queue]);
        let text = &(self.number + 1).to_string();
        let what = self.rng.below(100);
        match what {
            _ if self.draining && what < 45 => {}
            0..35 => {
                let schedule = match self.rng.below(8) {
                    0 => ReadyAt::After(Millis(self.rng.below(60))),
                    1 => ReadyAt::At(ScheduleTime(WALL + self.now / 1_000 + self.rng.below(100) - 30)),
                    _ => ReadyAt::Now,
                };
                let keyed = self.chance(25);
                let key = keyed.then(|| self.rng.below(20).to_string());
                let payload = key.as_ref().map_or(text.clone(), |key| format!("{key}.{}", self.rng.below(10) / 9));
                let create = Create {
                    priority: self.rng.below(3) as u8 * 4,
                    schedule: if keyed { ReadyAt::Now } else { schedule },
                    max_attempts: (!keyed && self.chance(30)).then(|| 1 + self.rng.below(4) as u32),
                    ..Create::new(tenant, command, payload.as_bytes())
                };
                let create = if let Some(key) = &key { Create { priority: 4, ..create }.keyed(key) } else { create };
                return write(shard, &Op::Create(create));
            }
            35..42 => {
                if let Some((task, tenant)) = self.known_task() {
                    let level = match self.rng.below(3) {
                        0 => Consistency::Stale,
                        1 => Consistency::AtLeast(1 + self.rng.below(self.shards[usize::from(task.shard.0)].index)),
                        _ => Consistency::Linearizable,
                    };
                    let query = Query::Task { tenant: tenant.into(), id: task, until_ended: false };
                    return (task.shard.0, Call::Read(query, level));
                }
            }
            42 => {
                let query = Query::Queue { tenant: tenant.into(), command: command.into() };
                return (shard, Call::Read(query, Consistency::Linearizable));
            }
            43 => {
                let query = Query::Operations { tenant: Some(tenant.into()), running: false };
                return (shard, Call::Read(query, Consistency::Linearizable));
            }
            44..47 => {
                if let Some((task, tenant)) = self.known_task() {
                    return write(
                        task.shard.0,
                        &Op::Cancel { tenant, task: task.key, reason: text, force: self.chance(30) },
                    );
                }
            }
            47..50 if !self.draining => {
                if let Some((task, tenant)) = self.known_task() {
                    let another = Payload::Resident(text.as_bytes().into());
                    if self.chance(30) {
                        let max_attempts = 1 + self.rng.below(5) as u32;
                        let record =
                            &queue::record::encoded(&TaskView { payload: another, max_attempts, ..blank_task(task) });
                        let amend = Amend { tenant, task: task.key, ended_at: Index(0), record };
                        return write(task.shard.0, &Op::Amend(amend));
                    }
                    // The client has read the task, and may replace the payload.
                    let own = self.shards[usize::from(task.shard.0)].model.view(task.key).map(|view| view.payload);
                    let payload = own.filter(|_| self.chance(70)).unwrap_or(another);
                    let redrive = Redrive {
                        tenant,
                        task: task.key,
                        ended_at: Index(0),
                        record: &queue::record::encoded(&TaskView { payload, ..blank_task(task) }),
                        keep_attempts: self.chance(40),
                        delay: Millis(self.rng.below(3) * 5),
                        priority: self.chance(20).then_some(8),
                    };
                    return write(task.shard.0, &Op::Redrive(redrive));
                }
            }
            50..52 if self.draining => return write(shard, &Op::Resume { tenant, command }),
            54 if !self.draining => return self.some_many(shard, tenant, command),
            50 if self.chance(50) => return write(shard, &Op::Resume { tenant, command }),
            50 | 51 => {
                let length = self.chance(50).then(|| Millis(self.rng.below(60)));
                return write(shard, &Op::Pause { tenant, command, length, reason: text, by: "" });
            }
            52..54 if !self.draining => {
                if let Some((task, tenant)) = self.known_task() {
                    let schedule = match self.rng.below(6) {
                        0 => Some(ReadyAt::Now),
                        1 => Some(ReadyAt::After(Millis(self.rng.below(60)))),
                        2 => Some(ReadyAt::At(ScheduleTime(WALL + self.now / 1_000 + self.rng.below(60)))),
                        _ => None,
                    };
                    let edit = Edit {
                        version: None,
                        tenant,
                        task: task.key,
                        priority: self.chance(30).then(|| self.rng.below(12) as u8),
                        schedule,
                        payload: self.chance(30).then_some(text.as_bytes()),
                        max_attempts: self.chance(20).then(|| self.rng.below(4) as u32),
                        webhook: self.chance(20).then_some("http://a/"),
                    };
                    return write(task.shard.0, &Op::Edit(edit));
                }
            }
            75 if self.chance(20) => {
                let rules = (!self.draining && self.chance(60)).then(|| self.some_rules());
                if self.number.is_multiple_of(5) {
                    let QueueLimits { in_flight, rate, .. } = rules.unwrap_or_default().limits;
                    return write(shard, &Op::LimitTenant { tenant, limits: TenantLimits { in_flight, rate } });
                }
                let set = SetPolicy { tenant, command, policy: rules.map(Arc::new), version: None, by: "" };
                return write(shard, &Op::SetPolicy(set));
            }
            50..75 => {
                if let Some(call) = self.on_lease(client) {
                    return call;
                }
            }
            _ => {}
        }
        let commands = match self.rng.below(4) {
            0 => vec![],
            1 => vec![command, QUEUES[(queue + 2) % QUEUES.len()]],
            _ => vec![command],
        };
        let order = [ClaimOrder::Request, ClaimOrder::Priority, ClaimOrder::Fair][self.rng.below(3) as usize];
        let order = if commands.is_empty() { ClaimOrder::Fair } else { order };
        let lease = self.chance(50).then(|| Millis(5 + self.rng.below(300)));
        let count = 1 + self.rng.below(4) as u16;
        let instance = if self.chance(20) { ["a", "b", "c"][self.rng.below(3) as usize] } else { "" };
        let (worker, records_instances) = (&worker(client), false);
        let claim = Claim {
            tenant,
            worker,
            instance,
            records_instances,
            commands,
            order,
            count,
            free_slots: None,
            lease,
            bytes_max: None,
        };
        write(shard, &Op::Claim(claim))
    }

    /// Returns a random policy of a queue.
    fn some_rules(&mut self) -> QueuePolicy {
        let mut maybe = |most: u64| self.chance(30).then(|| 1 + self.rng.below(most));
        QueuePolicy {
            priority_tiers: if maybe(1).is_some() { vec![2, 4] } else { Vec::new() },
            max_attempts: maybe(4).map(|attempts| attempts as u32),
            lease: OwnLease { default: maybe(100).map(Millis), ..OwnLease::default() },
            max_run: maybe(300).map(Millis),
            limits: QueueLimits {
                pending: maybe(30),
                in_flight: maybe(5),
                consumers: maybe(3),
                rate: maybe(60_000).map(|rate| Rate::per_minute(rate as u32, 1 + rate as u32 % 4)),
                ..QueueLimits::default()
            },
            ..QueuePolicy::default()
        }
    }

    fn known_task(&mut self) -> Option<(TaskId, &'static str)> {
        let recent = self.tasks.len().saturating_sub(200);
        let range = self.tasks.len() - recent;
        if range == 0 {
            return None;
        }
        let (task, tenant) = self.tasks[recent + self.rng.below(range as u64) as usize];
        // Occasionally use another tenant's task.
        Some((task, if self.chance(5) { TENANTS[usize::from(tenant == TENANTS[0])] } else { tenant }))
    }

    /// Returns a random request about bulk operations: start, stop or resume.
    fn some_many(&mut self, shard: u16, tenant: &'static str, command: &'static str) -> (u16, Call) {
        let known: Vec<BulkId> = self.shards[usize::from(shard)].model.operations().map(|of| of.id).collect();
        if !known.is_empty() && self.chance(50) {
            let id = known[self.rng.below(known.len() as u64) as usize];
            let to = if self.chance(40) { BulkState::Stopped } else { BulkState::Running };
            return write(shard, &Op::BulkSetState { tenant, id, to, error: "" });
        }
        let (kind, _) = BulkKind::NAMES[self.rng.below(4) as usize];
        let mut plan = plan(tenant, kind);
        if kind == BulkKind::DeadRedrive {
            plan.keep_attempts = self.chance(50);
            plan.delay = Millis(self.rng.below(3) * 5);
        }
        plan.force = kind == BulkKind::Cancel && self.chance(30);
        plan.filter.priority = self.chance(20).then_some(0..=4);
        plan.filter.commands = self.chance(60).then(|| [command.into()].into());
        plan.dry_run = self.chance(20);
        let id = u128::from(self.number + 1).to_be_bytes();
        self.plans.insert(id, plan.clone());
        self.shards[usize::from(shard)].model.learn_plan(id, plan.clone());
        write(shard, &Op::BulkStart(plan.begin(id, b"", plan.filter.priority.is_none(), "")))
    }

    /// Logs the next steps of bulk operations, as the leader does. Some steps are logged twice.
    fn step_some(&mut self, shard: u16) {
        for place in 0..self.shards[usize::from(shard)].many.len() {
            let this = &self.shards[usize::from(shard)];
            let (id, begun, met) = this.many[place];
            let plan @ Plan { filter, .. } = &self.plans[&id];
            let progress = this.model.operations().find(|progress| progress.id == id);
            let Some(progress) = progress.filter(|progress| progress.state == BulkState::Running) else { continue };
            let means = |view: &TaskView| {
                let since = view.ended_at.unwrap_or(view.id.key.index()).0;
                view.id.key.0 > met
                    && since < begun
                    && view.tenant == filter.tenant
                    && filter.commands.as_ref().is_none_or(|commands| commands.contains(&view.command))
                    && filter.states.contains(&view.state)
                    && filter.priority.as_ref().is_none_or(|range| range.contains(&view.priority.into()))
            };
            let mut met: Vec<TaskView> = this.model.tasks().filter(means).collect();
            let is_last = met.len() <= 3;
            met.truncate(3);
            let items: Vec<Encoded> = met.iter().filter_map(|view| item(plan, view)).collect();
            let step = BulkStep {
                tenant: &filter.tenant,
                id,
                after: progress.steps,
                cursor: b"",
                is_last,
                items: items.iter().map(|item| &item.0[..]).collect(),
                notes: Vec::new(),
                counted: if plan.dry_run { met.len() as u64 } else { 0 },
                samples: if plan.dry_run { met.iter().map(|view| view.id).collect() } else { vec![] },
            };
            if let Some(view) = met.last() {
                self.shards[usize::from(shard)].many[place].2 = view.id.key.0;
            }
            let logged = Logged { number: 0, part: 0, op: Encoded::of(&Op::BulkStep(step)) };
            let times = if self.chance(10) { 2 } else { 1 };
            let body = self.body(shard, vec![logged; times]);
            let this = &mut self.shards[usize::from(shard)];
            this.model.begin(this.index + 1, body.lease, body.schedule);
            body.operations.iter().for_each(|logged| drop(this.model.apply(&leaked(&logged.op))));
            self.log(shard, Some(&body));
        }
    }

    /// Returns a random operation on a current or former lease of the client.
    fn on_lease(&mut self, client: u32) -> Option<(u16, Call)> {
        let known = self.clients[client as usize].grants.len();
        if known == 0 {
            return None;
        }
        let place = self.rng.below(known as u64) as usize;
        // Occasionally repeat an operation on the lease that the client closed last.
        let again = self.clients[client as usize].closed.take().filter(|_| self.rng.one_in(4));
        let grant @ (task, tenant, token, t1) = again.unwrap_or(self.clients[client as usize].grants[place]);
        let name = worker(client);
        let credential = match self.rng.below(20) {
            0 => Credential::Unknown,
            1 | 2 => Credential::Worker(&name),
            _ => Credential::Token(token),
        };
        let lease = LeaseRef { tenant, task: task.key, credential };
        let text = &(self.number + 1).to_string();
        let op = match self.rng.below(if self.draining { 6 } else { 12 }) {
            0..6 => lease.end(End::complete(text.as_bytes(), "")),
            6 => lease.end(End::fail(self.chance(50).then_some(text.as_bytes()), text)),
            7 | 8 => lease.end(End::nack(self.chance(50).then(|| Millis(self.rng.below(40))), text)),
            9 => lease.end(End::Release { delay: Millis(0) }),
            _ => Op::Extend { lease, length: self.chance(60).then(|| Millis(self.rng.below(200))) },
        };
        if matches!(op, Op::EndAttempt { .. }) {
            (self.sink)(Line::Work(Work { worker: worker(client), task, token, from: t1, to: t1 + 1 }));
            self.clients[client as usize].closed = Some(grant);
            if again.is_none() && !self.chance(8) {
                self.clients[client as usize].grants.swap_remove(place);
            }
        }
        Some(write(task.shard.0, &op))
    }

    /// Changes the leader: logs an entry without operations, and sometimes a late entry of the old leader that has no
    /// effect.
    fn change_leader(&mut self, shard: u16) {
        self.shards[usize::from(shard)].term += 1;
        self.log(shard, None);
        if self.chance(50)
            && let Some(mut pending) = self.shards[usize::from(shard)].pending.pop()
        {
            let logged = pending.call.op().is_some().then(|| self.logged(&mut pending));
            let late = self.body(shard, logged.into_iter().collect());
            self.log(shard, Some(&Body { proposed_in: late.proposed_in - 1, ..late }));
            self.end(pending, Received::Unknown);
        }
        (self.sink)(Line::Fault(Event { t: self.now, what: format!("shard {shard} has a new leader") }));
    }

    fn body(&mut self, shard: u16, operations: Vec<Logged>) -> Body {
        let this = &mut self.shards[usize::from(shard)];
        let lease = self.now / 1_000 - this.lost;
        let schedule = WALL + self.now / 1_000;
        Body { proposed_in: this.term, lease, schedule, operations }
    }

    fn log(&mut self, shard: u16, body: Option<&Body>) {
        let this = &mut self.shards[usize::from(shard)];
        this.index += 1;
        let index = this.index;
        let term = this.term;
        let digest = mix_all(&[u64::from(shard), index, term]);
        (self.sink)(Line::Log(Box::new(Entry { node: 1, shard, index, term, digest, body: body.cloned() })));
        (self.sink)(Line::Held(EntryDigest { node: 2, shard, index, term, digest }));
        // The third node received a snapshot, so its log starts late.
        if index > 20 {
            (self.sink)(Line::Held(EntryDigest { node: 3, shard, index, term, digest }));
        }
    }

    /// Returns a write for the log. A redrive or an amendment names the current record of its task.
    fn logged(&self, pending: &mut Pending) -> Logged {
        let Call::Write(shard, encoded) = &mut pending.call else { panic!("only writes are logged") };
        let mut op = encoded.op();
        if let Op::Redrive(Redrive { task, ended_at, .. }) | Op::Amend(Amend { task, ended_at, .. }) = &mut op {
            let model = &self.shards[usize::from(shard.0)].model;
            *ended_at = model.view(*task).and_then(|view| view.ended_at).unwrap_or_default();
        }
        let named = match &op {
            Op::Create(create) => create.key.is_none(),
            Op::EndAttempt { end, .. } => !matches!(end, End::Release { .. }),
            Op::Cancel { .. } | Op::Pause { .. } | Op::BulkStart(_) => true,
            Op::Edit(edit) => edit.payload.is_some(),
            _ => false,
        };
        *encoded = Encoded::of(&op);
        Logged { number: if named { pending.number } else { 0 }, part: 0, op: encoded.clone() }
    }

    /// Logs an entry with some of the waiting operations, and answers reads from the state after it.
    fn answer_some(&mut self, shard: u16) {
        let mut pending = std::mem::take(&mut self.shards[usize::from(shard)].pending);
        let later = pending.split_off(pending.len().min(8));
        self.shards[usize::from(shard)].pending = later;
        let mut writes = Vec::new();
        let mut questions = Vec::new();
        for pending in pending {
            if !self.draining && self.chance(3) {
                let refusal = [Refusal::NoLeader, Refusal::Overloaded, Refusal::TooStale][self.rng.below(3) as usize];
                self.end(pending, Received::Refused(refusal));
            } else if !self.draining && self.chance(2) {
                self.end(pending, Received::Unknown);
            } else if let Call::Read(query, _) = &pending.call {
                questions.push((query.clone(), pending));
            } else {
                writes.push(pending);
            }
        }
        // Without operations, the entry only advances the clocks.
        let operations: Vec<Logged> = writes.iter_mut().map(|pending| self.logged(pending)).collect();
        if !operations.is_empty() || self.chance(20) {
            self.entry(shard, writes, operations);
        }
        for (query, pending) in questions {
            let answer = self.shards[usize::from(shard)].model.read(&query);
            self.answered(shard, pending, answer);
        }
    }

    fn entry(&mut self, shard: u16, writes: Vec<Pending>, operations: Vec<Logged>) {
        // The server often answers a claim that finds no task without the log.
        let body = self.body(shard, operations);
        let this = &mut self.shards[usize::from(shard)];
        let index = this.index + 1;
        this.model.begin(index, body.lease, body.schedule);
        let mut kept = Vec::new();
        let mut without = Vec::new();
        for (pending, logged) in writes.into_iter().zip(body.operations) {
            let this = &self.shards[usize::from(shard)];
            let empty = matches!(&logged.op.op(), Op::Claim(claim) if !this.model.has_work(claim));
            if empty && self.chance(60) {
                without.push(pending);
                continue;
            }
            let mut answer = self.shards[usize::from(shard)].model.apply(&leaked(&logged.op));
            if let (Op::BulkStart(begin), Outcome::Done) = (logged.op.op(), &answer) {
                self.shards[usize::from(shard)].many.push((begin.id, index, 0));
            }
            if let Outcome::Claimed(grants) = &mut answer {
                for (rank, grant) in grants.iter_mut().enumerate() {
                    let secret = mix_all(&[u64::from(shard), index, kept.len() as u64, rank as u64]);
                    grant.token.suffix = u128::from(secret).to_be_bytes();
                    self.shards[usize::from(shard)].model.learn(grant.task.id, &grant.token);
                }
            }
            kept.push((logged, pending, Answer::Applied(answer)));
        }
        let operations = kept.iter().map(|(logged, ..)| logged.clone()).collect();
        self.log(shard, Some(&Body { operations, ..body }));
        for (_, pending, answer) in kept {
            if !self.draining && self.chance(3) {
                let outcome = if self.chance(20) { Received::Silent } else { Received::Unknown };
                self.end(pending, outcome);
            } else {
                self.answered(shard, pending, answer);
            }
        }
        for pending in without {
            let empty = match &pending.call.op() {
                Some(Op::Claim(claim)) => !self.shards[usize::from(shard)].model.has_work(claim),
                _ => false,
            };
            if empty {
                self.answered(shard, pending, Answer::Applied(Outcome::Claimed(Vec::new())));
            } else {
                self.shards[usize::from(shard)].pending.push(pending);
            }
        }
    }

    fn answered(&mut self, shard: u16, pending: Pending, answer: Answer) {
        let this = &self.shards[usize::from(shard)];
        let at = position(shard, this.term, this.index);
        let client = pending.client as usize;
        match &answer {
            Answer::Applied(Outcome::Created(new)) => self.tasks.push((new.id, tenant_of(pending.client))),
            Answer::Applied(Outcome::Claimed(grants)) => {
                for grant in grants {
                    let known = (grant.task.id, tenant_of(pending.client), grant.token, self.now);
                    self.clients[client].grants.push(known);
                }
                let known = self.clients[client].grants.len();
                self.clients[client].grants.drain(..known.saturating_sub(30));
            }
            _ => {}
        }
        self.end(pending, Received::Answered { at, answer });
    }

    /// Records the outcome that the client receives.
    fn end(&mut self, pending: Pending, outcome: Received) {
        let client = &mut self.clients[pending.client as usize];
        client.busy = false;
        let session = client.session;
        if self.rng.one_in(50) {
            self.clients[pending.client as usize].session += 1;
        }
        let op = Observation {
            number: pending.number,
            part: 0,
            client: pending.client,
            session,
            node: 1 + (pending.number % 3) as u16,
            t0: pending.t0,
            t1: Some(self.now),
            call: pending.call,
            outcome,
        };
        (self.sink)(Line::Op(Box::new(op)));
    }

    fn export(&mut self) {
        for shard in 0..SHARDS {
            let this = &self.shards[usize::from(shard)];
            let export = Export {
                node: 0,
                at: position(shard, this.term, this.index),
                tasks: this.model.tasks().collect(),
                keys: this.model.bound().collect(),
                queues: this.model.queues().collect(),
                operations: this.model.operations().collect(),
                callbacks: this.model.callbacks().collect(),
            };
            assert!(export.tasks.iter().all(|view| view.state >= State::Completed), "everything is drained");
            for node in 1..=3 {
                (self.sink)(Line::Export(Box::new(Export { node, ..export.clone() })));
            }
        }
    }
}

/// Returns the action of a bulk operation on a task.
fn item(plan: &Plan, view: &TaskView) -> Option<Encoded> {
    let Plan { keep_attempts, delay, priority, ref reason, force, .. } = *plan;
    let (tenant, task, record) = (&*view.tenant, view.id.key, &queue::record::encoded(view));
    Some(Encoded::of(&match plan.kind {
        _ if plan.dry_run => return None,
        BulkKind::DeadRedrive => {
            let ended_at = view.ended_at.unwrap_or_default();
            Op::Redrive(Redrive { tenant, task, ended_at, record, keep_attempts, delay, priority })
        }
        BulkKind::DeadPurge | BulkKind::QueuePurge => {
            let key = Some(&view.idempotency_key).filter(|key| !key.is_empty());
            let key = key.map(|key| scope_digest(tenant, &view.command, key));
            Op::Delete(Delete { tenant, task, ended_at: view.ended_at, key })
        }
        BulkKind::Cancel if !force && view.cancel_requested => return None,
        BulkKind::Cancel => Op::Cancel { tenant, task, reason, force },
    }))
}

/// Returns the plan of a bulk operation on all tasks of a tenant.
pub(crate) fn plan(tenant: &str, kind: BulkKind) -> Plan {
    Plan {
        kind,
        filter: Filter { states: kind.states().iter().copied().collect(), ..Filter::of(&tenant.into()) },
        keep_attempts: false,
        clears_saved: false,
        priority: None,
        delay: Millis(0),
        reason: "many".into(),
        force: false,
        rate: 1,
        dry_run: false,
        waits_for_room: true,
        is_checked: false,
    }
}

pub(crate) fn position(shard: u16, term: u64, index: u64) -> Position {
    Position { shard: ShardId(shard), term: Term(term), index: Index(index) }
}

fn write(shard: u16, op: &Op<'_>) -> (u16, Call) {
    (shard, Call::Write(ShardId(shard), Encoded::of(op)))
}

/// Returns an operation from which the model can borrow until the test ends.
fn leaked(op: &Encoded) -> Op<'static> {
    decode(op.0.clone().leak())
}

fn tenant_of(client: u32) -> &'static str {
    TENANTS[client as usize % TENANTS.len()]
}

fn worker(client: u32) -> String {
    format!("w{client}")
}
