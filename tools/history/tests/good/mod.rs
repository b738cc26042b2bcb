//! Generates valid histories. Random clients send operations to two shards, and the reference model answers them. The
//! histories include rejected, unanswered and lost operations, changes of leader and expired leases, and end when all
//! tasks are processed.

use base::rng::{SplitMix, mix_all};
use history::model::Model;
use history::record::{
    Amend, Answer, Backoff, Body, BulkAction, BulkStart, BulkState, BulkStep, Call, Claim, Consistency, Create,
    Credential, Delete, Digest, Edit, Entry, EntryDigest, Event, Export, Lease, Line, Logged, Name, NameText, Op,
    Options, Order, Outcome, Policy, Position, QueuePolicy, ReadyAt, Redrive, Refusal, Run, State, Task, Token, View,
    Work,
};

const SHARDS: u16 = 2;
const CLIENTS: u32 = 12;
const TENANTS: u32 = 2;
/// Ranges of name numbers: tenants from 0, queues from 10, workers from 100, keys from 1,000.
const QUEUES: u32 = 4;
const WALL: u64 = 1_700_000_000_000;
/// Drift of the model's clocks relative to the test clock, in parts per million.
pub(crate) const DRIFT_PPM: u32 = 10_000;

pub(crate) fn policy() -> Policy {
    Policy {
        lease_default: 60,
        lease_min: 10,
        lease_max: 400,
        max_attempts: 3,
        backoff: Backoff::ExpFullJitter,
        backoff_base: 10,
        backoff_max: 80,
        idempotency_window: 300,
        completed_kept: 2_000,
        failed_kept: 3_000,
        dead_kept: 4_000,
    }
}

fn run() -> Run {
    Run {
        reproduce: "none".into(),
        shards: SHARDS,
        incarnation: 0x1234_5678_9abc,
        drift_ppm: DRIFT_PPM,
        due_per_entry: 3,
        batch_limits: history::record::BatchLimits::default(),
        policy: policy(),
        operations_min: 10,
        healed: None,
    }
}

struct Shard {
    model: Model,
    index: u64,
    term: u32,
    /// Time without a leader, during which the lease clock stops.
    lost: u64,
    pending: Vec<Pending>,
    /// Bulk operations, the entries that started them, and the keys of the last processed tasks.
    many: Vec<(BulkStart, u64, u64)>,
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
    grants: Vec<(Task, Name, Token, u64)>,
    /// The last grant that the client closed.
    closed: Option<(Task, Name, Token, u64)>,
    session: u32,
}

struct World<'a> {
    rng: SplitMix,
    now: u64,
    number: u64,
    shards: Vec<Shard>,
    clients: Vec<Client>,
    /// Tasks that a client knows, with their tenants.
    tasks: Vec<(Task, Name)>,
    draining: bool,
    sink: &'a mut dyn FnMut(Line),
}

/// Passes the lines of a valid history with about `operations` operations to `sink`. The same seed gives the same
/// history.
pub(crate) fn good(seed: u64, operations: u64, sink: &mut dyn FnMut(Line)) {
    let shards = (0..SHARDS).map(|shard| Shard {
        model: Model::new(shard, &run()),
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
        draining: false,
        sink,
    };
    for (name, text) in [(0, "acme"), (1, "other"), (10, "mail"), (11, "scan"), (12, "sort"), (13, "bill")] {
        (world.sink)(Line::Name(NameText { name: Name(name), text: text.into() }));
    }
    while world.number < operations {
        world.turn();
    }
    world.draining = true;
    let healed = world.now + 1;
    (world.sink)(Line::Note(Event { t: healed, what: "healed".into() }));
    (world.sink)(Line::Run(Box::new(Run { healed: Some(healed), ..run() })));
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
        let waits = |stats: history::record::Stats| stats.delayed + stats.leased + stats.ready.iter().sum::<u64>() > 0;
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
        let tenant = Name(client % TENANTS);
        let command = 10 + self.rng.below(u64::from(QUEUES)) as u32;
        let shard = (command % u32::from(SHARDS)) as u16;
        let command = Name(command);
        let what = self.rng.below(100);
        match what {
            _ if self.draining && what < 45 => {}
            0..35 => {
                let schedule = match self.rng.below(8) {
                    0 => ReadyAt::After(self.rng.below(60)),
                    1 => ReadyAt::At(WALL + self.now / 1_000 + self.rng.below(100) - 30),
                    _ => ReadyAt::Now,
                };
                let keyed = self.chance(25);
                let key = keyed.then(|| Name(1_000 + self.rng.below(20) as u32));
                let payload = match key {
                    Some(key) => [u64::from(key.0), self.rng.below(10) / 9],
                    None => [self.number + 1, u64::from(tenant.0)],
                };
                let create = Create {
                    tenant,
                    command,
                    priority: self.rng.below(3) as u8 * 4,
                    payload: Digest::of(payload.map(u64::to_le_bytes).as_flattened()),
                    schedule: if keyed { ReadyAt::Now } else { schedule },
                    webhook: Digest::EMPTY,
                    max_attempts: (!keyed && self.chance(30)).then(|| 1 + self.rng.below(4) as u32),
                    key,
                    session: None,
                    options: Options::default(),
                };
                return (shard, Call::Create(if keyed { Create { priority: 4, ..create } } else { create }));
            }
            35..42 => {
                if let Some((task, tenant)) = self.known_task() {
                    let level = match self.rng.below(3) {
                        0 => Consistency::Stale,
                        1 => Consistency::AtLeast(1 + self.rng.below(self.shards[usize::from(task.shard)].index)),
                        _ => Consistency::Linearizable,
                    };
                    return (task.shard, Call::Read { tenant, task, level });
                }
            }
            42 => return (shard, Call::Stats { tenant, command, level: Consistency::Linearizable }),
            43 => return (shard, Call::Operations { tenant, level: Consistency::Linearizable }),
            44..47 => {
                if let Some((task, tenant)) = self.known_task() {
                    let reason = Digest::of(&(self.number + 1).to_le_bytes());
                    return (task.shard, Call::Cancel { tenant, task, reason, force: self.chance(30) });
                }
            }
            47..50 if !self.draining => {
                if let Some((task, tenant)) = self.known_task() {
                    if self.chance(30) {
                        let payload = Digest::of(&(self.number + 1).to_le_bytes());
                        let max_attempts = 1 + self.rng.below(5) as u32;
                        let amend = Amend { tenant, task, ended_at: 0, payload, max_attempts, clears_saved: false };
                        return (task.shard, Call::Amend(amend));
                    }
                    // The client has read the task, and may replace the payload.
                    let own = self.shards[usize::from(task.shard)].model.view(task).map(|view| view.payload);
                    let another = Digest::of(&(self.number + 1).to_le_bytes());
                    let redrive = Redrive {
                        payload: own.filter(|_| self.chance(70)).unwrap_or(another),
                        tenant,
                        task,
                        ended_at: 0,
                        keep_attempts: self.chance(40),
                        delay: self.rng.below(3) * 5,
                        priority: self.chance(20).then_some(8),
                        clears_saved: false,
                        readmits: false,
                    };
                    return (task.shard, Call::Redrive(redrive));
                }
            }
            50..52 if self.draining => return (shard, Call::Resume { tenant, command }),
            54 if !self.draining => return (shard, self.some_many(shard, tenant, command)),
            50 if self.chance(50) => return (shard, Call::Resume { tenant, command }),
            50 | 51 => {
                let length = self.chance(50).then(|| self.rng.below(60));
                let reason = Digest::of(&(self.number + 1).to_le_bytes());
                return (shard, Call::Pause { tenant, command, length, reason });
            }
            52..54 if !self.draining => {
                if let Some((task, tenant)) = self.known_task() {
                    let schedule = match self.rng.below(6) {
                        0 => Some(ReadyAt::Now),
                        1 => Some(ReadyAt::After(self.rng.below(60))),
                        2 => Some(ReadyAt::At(WALL + self.now / 1_000 + self.rng.below(60))),
                        _ => None,
                    };
                    let edit = Edit {
                        tenant,
                        task,
                        priority: self.chance(30).then(|| self.rng.below(12) as u8),
                        schedule,
                        payload: self.chance(30).then(|| Digest::of(&(self.number + 1).to_le_bytes())),
                        max_attempts: self.chance(20).then(|| self.rng.below(4) as u32),
                        webhook: self.chance(20).then(|| Digest::of(b"http://a/")),
                        clears_saved: false,
                    };
                    return (task.shard, Call::Edit(edit));
                }
            }
            75 if self.chance(20) => {
                let rules = (!self.draining && self.chance(60)).then(|| self.some_rules());
                if self.number.is_multiple_of(5) {
                    let QueuePolicy { in_flight, rate, .. } = rules.unwrap_or_default();
                    let rules = QueuePolicy { in_flight, rate, ..QueuePolicy::default() };
                    return (shard, Call::LimitTenant { tenant, rules: Box::new(rules) });
                }
                return (shard, Call::SetPolicy { tenant, command, rules: rules.map(Box::new), version: None });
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
            1 => vec![command, Name((command.0 - 10 + 2) % QUEUES + 10)],
            _ => vec![command],
        };
        let order = [Order::Request, Order::Priority, Order::Fair][self.rng.below(3) as usize];
        let order = if commands.is_empty() { Order::Fair } else { order };
        let lease = self.chance(50).then(|| 5 + self.rng.below(300));
        let count = 1 + self.rng.below(4) as u8;
        let instance = self.chance(20).then(|| Name(2_000 + self.rng.below(3) as u32));
        let claim = Claim { tenant, worker: worker(client), instance, commands, order, count, lease };
        (shard, Call::Claim(Box::new(claim)))
    }

    /// Returns a random policy of a queue.
    fn some_rules(&mut self) -> QueuePolicy {
        let mut maybe = |most: u64| self.chance(30).then(|| 1 + self.rng.below(most));
        QueuePolicy {
            tiers: if maybe(1).is_some() { vec![2, 4] } else { Vec::new() },
            max_attempts: maybe(4).map(|attempts| attempts as u32),
            lease_default: maybe(100),
            max_run: maybe(300),
            pending: maybe(30),
            in_flight: maybe(5),
            consumers: maybe(3),
            rate: maybe(60_000).map(|rate| (rate as u32, 1 + rate as u32 % 4, 60_000)),
            ..QueuePolicy::default()
        }
    }

    fn known_task(&mut self) -> Option<(Task, Name)> {
        let recent = self.tasks.len().saturating_sub(200);
        let range = self.tasks.len() - recent;
        if range == 0 {
            return None;
        }
        let (task, tenant) = self.tasks[recent + self.rng.below(range as u64) as usize];
        // Occasionally use another tenant's task.
        Some((task, if self.chance(5) { Name(1 - tenant.0) } else { tenant }))
    }

    /// Returns a random request about bulk operations: start, stop or resume.
    fn some_many(&mut self, shard: u16, tenant: Name, command: Name) -> Call {
        let known: Vec<u64> = self.shards[usize::from(shard)].model.operations().map(|of| of.operation).collect();
        if !known.is_empty() && self.chance(50) {
            let operation = known[self.rng.below(known.len() as u64) as usize];
            let to = if self.chance(40) { BulkState::Stopped } else { BulkState::Running };
            return Call::BulkSetState { tenant, operation, to };
        }
        let (action, states) = match self.rng.below(4) {
            0 => {
                let keep_attempts = self.chance(50);
                let delay = self.rng.below(3) * 5;
                let action =
                    BulkAction::Redrive { keep_attempts, delay, priority: None, clears_saved: false, readmits: false };
                (action, vec![State::Dead])
            }
            1 => (BulkAction::PurgeDead, vec![State::Dead]),
            2 => (BulkAction::Purge, vec![State::Delayed, State::Ready]),
            _ => {
                let reason = Digest::of(b"many");
                let states = vec![State::Delayed, State::Ready, State::Leased];
                (BulkAction::Cancel { reason, force: self.chance(30) }, states)
            }
        };
        let priority = self.chance(20).then_some((0, 4));
        Call::BulkStart(Box::new(BulkStart {
            tenant,
            operation: self.number + 1,
            action,
            commands: if self.chance(60) { vec![command] } else { vec![] },
            states,
            attempts: None,
            priority,
            dry_run: self.chance(20),
            all: priority.is_none(),
        }))
    }

    /// Logs the next steps of bulk operations, as the leader does. Some steps are logged twice.
    fn step_some(&mut self, shard: u16) {
        for place in 0..self.shards[usize::from(shard)].many.len() {
            let this = &self.shards[usize::from(shard)];
            let (begin, begun, met) = this.many[place].clone();
            let progress = this.model.operations().find(|progress| progress.operation == begin.operation);
            let Some(progress) = progress.filter(|progress| progress.state == BulkState::Running) else { continue };
            let means = |view: &View| {
                let since = view.ended_at.unwrap_or(view.task.key / 65_536);
                view.task.key > met
                    && since < begun
                    && view.tenant == begin.tenant
                    && (begin.commands.is_empty() || begin.commands.contains(&view.command))
                    && begin.states.contains(&view.state)
                    && begin.priority.is_none_or(|(least, most)| (least..=most).contains(&view.priority))
            };
            let mut met: Vec<View> = this.model.tasks().filter(means).collect();
            let last = met.len() <= 3;
            met.truncate(3);
            let step = BulkStep {
                tenant: begin.tenant,
                operation: begin.operation,
                after: progress.steps,
                last,
                items: if begin.dry_run { vec![] } else { met.iter().filter_map(|view| item(&begin, view)).collect() },
                barred: Vec::new(),
                counted: if begin.dry_run { met.len() as u64 } else { 0 },
                samples: if begin.dry_run { met.iter().map(|view| view.task).collect() } else { vec![] },
            };
            if let Some(view) = met.last() {
                self.shards[usize::from(shard)].many[place].2 = view.task.key;
            }
            let logged = Logged { number: 0, part: 0, call: Call::BulkStep(Box::new(step)) };
            let times = if self.chance(10) { 2 } else { 1 };
            let body = self.body(shard, vec![logged; times]);
            let this = &mut self.shards[usize::from(shard)];
            this.model.begin(this.index + 1, body.lease, body.schedule);
            body.operations.iter().for_each(|logged| drop(this.model.apply(&logged.call)));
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
        let by = match self.rng.below(20) {
            0 => Credential::Forged,
            1 | 2 => Credential::Worker(worker(client)),
            _ => Credential::Token(token),
        };
        let lease = Lease { tenant, task, by };
        let text = Digest::of(&(self.number + 1).to_le_bytes());
        let (call, closes) = match self.rng.below(if self.draining { 6 } else { 12 }) {
            0..6 => (Call::Complete { lease, result: text, error: Digest::EMPTY }, true),
            6 => (Call::Fail { lease, result: self.chance(50).then_some(text), error: text }, true),
            7 | 8 => (
                Call::Nack { lease, delay: self.chance(50).then(|| self.rng.below(40)), is_exact: false, reason: text },
                true,
            ),
            9 => (Call::Release { lease, delay: 0 }, true),
            _ => (Call::Extend { lease, length: self.chance(60).then(|| self.rng.below(200)), progress: None }, false),
        };
        if closes {
            (self.sink)(Line::Work(Work { worker: worker(client), task, token, from: t1, to: t1 + 1 }));
            self.clients[client as usize].closed = Some(grant);
            if again.is_none() && !self.chance(8) {
                self.clients[client as usize].grants.swap_remove(place);
            }
        }
        Some((task.shard, call))
    }

    /// Changes the leader: logs an entry without operations, and sometimes a late entry of the old leader that has no
    /// effect.
    fn change_leader(&mut self, shard: u16) {
        self.shards[usize::from(shard)].term += 1;
        self.log(shard, None);
        if self.chance(50)
            && let Some(pending) = self.shards[usize::from(shard)].pending.pop()
        {
            let logged = self.logged(&pending);
            let late = self.body(shard, vec![logged]);
            self.log(shard, Some(&Body { proposed_in: late.proposed_in - 1, ..late }));
            self.end(pending, Outcome::Unknown);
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
        let digest = Digest(mix_all(&[u64::from(shard), index, u64::from(term)]));
        (self.sink)(Line::Log(Box::new(Entry { node: 1, shard, index, term, digest, body: body.cloned() })));
        (self.sink)(Line::Held(EntryDigest { node: 2, shard, index, term, digest }));
        // The third node received a snapshot, so its log starts late.
        if index > 20 {
            (self.sink)(Line::Held(EntryDigest { node: 3, shard, index, term, digest }));
        }
    }

    fn logged(&self, pending: &Pending) -> Logged {
        let mut call = pending.call.clone();
        if let Call::Redrive(Redrive { task, ended_at, .. }) | Call::Amend(Amend { task, ended_at, .. }) = &mut call {
            let model = &self.shards[usize::from(task.shard)].model;
            *ended_at = model.view(*task).and_then(|view| view.ended_at).unwrap_or_default();
        }
        let named = match &call {
            Call::Create(create) => create.key.is_none(),
            Call::Nack { .. } | Call::Complete { .. } | Call::Fail { .. } | Call::Cancel { .. } => true,
            Call::Pause { .. } | Call::BulkStart(_) => true,
            Call::Edit(edit) => edit.payload.is_some(),
            _ => false,
        };
        Logged { number: if named { pending.number } else { 0 }, part: 0, call }
    }

    /// Logs an entry with some of the waiting operations, and answers reads from the state after it.
    fn answer_some(&mut self, shard: u16) {
        let mut pending = std::mem::take(&mut self.shards[usize::from(shard)].pending);
        let later = pending.split_off(pending.len().min(8));
        self.shards[usize::from(shard)].pending = later;
        let mut writes = Vec::new();
        let mut questions = Vec::new();
        for pending in pending {
            let is_question = matches!(pending.call, Call::Read { .. } | Call::Stats { .. } | Call::Operations { .. });
            if !self.draining && self.chance(3) {
                let refusal = [Refusal::NoLeader, Refusal::Overloaded, Refusal::TooStale][self.rng.below(3) as usize];
                self.end(pending, Outcome::Refused(refusal));
            } else if !self.draining && self.chance(2) {
                self.end(pending, Outcome::Unknown);
            } else if is_question {
                questions.push(pending);
            } else {
                writes.push(pending);
            }
        }
        // Without operations, the entry only advances the clocks.
        let operations: Vec<Logged> = writes.iter().map(|pending| self.logged(pending)).collect();
        if !operations.is_empty() || self.chance(20) {
            self.entry(shard, writes, operations);
        }
        for pending in questions {
            let answer = self.shards[usize::from(shard)].model.apply(&pending.call);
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
            let empty = matches!(&pending.call, Call::Claim(claim) if !this.model.has_work(claim));
            if empty && self.chance(60) {
                without.push(pending);
                continue;
            }
            let mut answer = self.shards[usize::from(shard)].model.apply(&logged.call);
            if let (Call::BulkStart(begin), Answer::Done) = (&logged.call, &answer) {
                self.shards[usize::from(shard)].many.push(((**begin).clone(), index, 0));
            }
            if let Answer::Claimed(grants) = &mut answer {
                for (rank, grant) in grants.iter_mut().enumerate() {
                    grant.token.suffix = mix_all(&[u64::from(shard), index, kept.len() as u64, rank as u64]);
                    self.shards[usize::from(shard)].model.learn(grant.task.task, &grant.token);
                }
            }
            kept.push((logged, pending, answer));
        }
        let operations = kept.iter().map(|(logged, ..)| logged.clone()).collect();
        self.log(shard, Some(&Body { operations, ..body }));
        for (_, pending, answer) in kept {
            if !self.draining && self.chance(3) {
                let outcome = if self.chance(20) { Outcome::Silent } else { Outcome::Unknown };
                self.end(pending, outcome);
            } else {
                self.answered(shard, pending, answer);
            }
        }
        for pending in without {
            let empty = match &pending.call {
                Call::Claim(claim) => !self.shards[usize::from(shard)].model.has_work(claim),
                _ => false,
            };
            if empty {
                self.answered(shard, pending, Answer::Claimed(Box::default()));
            } else {
                self.shards[usize::from(shard)].pending.push(pending);
            }
        }
    }

    fn answered(&mut self, shard: u16, pending: Pending, answer: Answer) {
        let this = &self.shards[usize::from(shard)];
        let at = Position { shard, term: this.term, index: this.index };
        let client = pending.client as usize;
        match &answer {
            Answer::Created { task, .. } => {
                if let Call::Create(create) = &pending.call {
                    self.tasks.push((*task, create.tenant));
                }
            }
            Answer::Claimed(grants) => {
                for grant in grants {
                    let known = (grant.task.task, grant.task.tenant, grant.token, self.now);
                    self.clients[client].grants.push(known);
                }
                let known = self.clients[client].grants.len();
                self.clients[client].grants.drain(..known.saturating_sub(30));
            }
            _ => {}
        }
        self.end(pending, Outcome::Answered { at, answer });
    }

    /// Records the outcome that the client receives.
    fn end(&mut self, pending: Pending, outcome: Outcome) {
        let client = &mut self.clients[pending.client as usize];
        client.busy = false;
        let session = client.session;
        if self.rng.one_in(50) {
            self.clients[pending.client as usize].session += 1;
        }
        let op = Op {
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
                at: Position { shard, term: this.term, index: this.index },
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
fn item(begin: &BulkStart, view: &View) -> Option<Call> {
    let tenant = begin.tenant;
    let task = view.task;
    Some(match begin.action {
        BulkAction::Redrive { keep_attempts, delay, priority, clears_saved, readmits } => {
            let ended_at = view.ended_at.unwrap_or_default();
            let payload = view.payload;
            let redrive =
                Redrive { tenant, task, ended_at, keep_attempts, delay, priority, payload, clears_saved, readmits };
            Call::Redrive(redrive)
        }
        BulkAction::PurgeDead | BulkAction::Purge => {
            Call::Delete(Delete { tenant, task, ended_at: view.ended_at, key: view.key })
        }
        BulkAction::Cancel { force: false, .. } if view.cancel_requested => return None,
        BulkAction::Cancel { reason, force } => Call::Cancel { tenant, task, reason, force },
    })
}

fn worker(client: u32) -> Name {
    Name(100 + client)
}
