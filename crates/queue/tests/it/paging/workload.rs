//! Random operations of every kind that can touch a task outside memory. Backlogs grow and drain in turn.

use std::sync::Arc;

use base::rng::SplitMix;
use base::{Millis, ScheduleTime, ShardId};
use queue::batches::{AddTasks, BatchId, BatchOp, NewPart, new_id};
use queue::bulk::{BulkKind, ItemNote};
use queue::idempotency::scope_digest;
use queue::op::{
    Amend, BulkStart, BulkStep, Claim, ClaimOrder, Create, Credential, Delete, Discard, Edit, End, LeaseRef, ReadyAt,
    Redrive, SetPolicy,
};
use queue::options::{IdempotencyMode, LastAttempt, TaskMetadata};
use queue::outcome::Grant;
use queue::policy::Retention;
use queue::queue_policy::{QueueLimits, QueuePolicy, Quota, Rate, TenantLimits};
use queue::schedules::{Missed, ScheduleName, ScheduleOp, ScheduleStep, SchedulesOf, SetSchedule};
use queue::webhooks::{CallbackEnd, CallbackOp, CallbacksOf, Resend, ending_of};
use queue::{Answer, Op, Outcome, Payload, Policy, Query, State, TaskId, TaskView, record};

use super::member::{claim, encoded};
use crate::sessions::key as session_key;
use crate::support::{Shard, suspect};

const WAITING: &[State] = &[State::Ready, State::Delayed];
const REDRIVABLE: &[State] = &[State::Dead, State::Failed, State::Cancelled];
const WEBHOOK: &str = "https://example.org/done";
const SCHEDULE: ScheduleName<'static> = ScheduleName { tenant: "acme", command: "mail", name: "often" };
const KEYS: [&str; 4] = ["w", "x", "y", "z"];
const BULK: [u8; 16] = [7; 16];

/// Returns the first entry: short retention times, the current rules, a schedule and a bulk operation.
pub(super) fn opening() -> Vec<Vec<u8>> {
    let retention = Retention { completed: Millis(5_000), failed: Millis(15_000), dead: Millis(25_000) };
    let task = Create::new(SCHEDULE.tenant, SCHEDULE.command, b"0");
    let set = SetSchedule { name: SCHEDULE.name, rule: "{}", missed: Missed::Once, request: "{}", task };
    let operations = [
        Op::Configure(Policy { retention, idempotency_window: Millis(10_000), ..Policy::default() }),
        Op::Callback(CallbackOp::Adopt),
        Op::Batch(BatchOp::AdoptReruns),
        Op::Schedule(ScheduleOp::Set(Box::new(set))),
        Op::BulkStart(BulkStart {
            tenant: "acme",
            id: BULK,
            kind: BulkKind::DeadRedrive,
            commands: Vec::new(),
            request: b"{}",
            dry_run: false,
            takes_all: true,
            by: "ann",
            is_checked: true,
        }),
    ];
    operations.iter().map(encoded).collect()
}

pub(super) struct Workload {
    rng: SplitMix,
    tasks: Vec<TaskId>,
    /// Includes leases that have ended.
    grants: Vec<Grant>,
    batches: Vec<BatchId>,
    /// One in these numbers of tasks has an ordering key, and a fairness key.
    key_odds: (u64, u64),
    keys: &'static [&'static str],
    /// One in the first number of tasks has an idempotency key, of which there are as many as the second.
    idempotency: (u64, u64),
    /// One in this number of tasks is created as a suspect.
    suspect_odds: u64,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Workload {
        let mut rng = SplitMix::new(seed);
        let key_odds = [(12, 12), (12, 1), (1_000, 1), (1, 3), (3, 2)][rng.below(5) as usize];
        let keys = &KEYS[..=rng.below(KEYS.len() as u64) as usize];
        let idempotency = [(5, 3), (2, 12), (2, 200)][rng.below(3) as usize];
        let suspect_odds = [1_000, 8, 2][rng.below(3) as usize];
        Workload {
            idempotency,
            suspect_odds,
            rng,
            tasks: Vec::new(),
            grants: Vec::new(),
            batches: Vec::new(),
            key_odds,
            keys,
        }
    }

    /// Returns the operations of the next entry. `shard` has all its live tasks in memory.
    pub(super) fn entry(&mut self, shard: &Shard) -> Vec<Vec<u8>> {
        let mut operations: Vec<_> = (0..self.rng.below(9)).filter_map(|_| self.operation(shard)).collect();
        if self.rng.one_in(3)
            && let (Answer::Outbox(dispatches), _) = shard.query(&Query::Outbox)
        {
            operations.extend(dispatches.into_iter().flat_map(|dispatch| [dispatch.operation, dispatch.confirmation]));
        }
        operations
    }

    pub(super) fn on_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Created(created) => self.tasks.push(created.id),
            Outcome::Claimed(grants) => {
                // No other outcome names the tasks of batches.
                self.tasks.extend(grants.iter().map(|grant| grant.task.id));
                self.grants.extend(grants);
            }
            _ => {}
        }
    }

    /// Returns a task, most often in one of these states. If `states` is empty, in any state.
    pub(super) fn task(&mut self, shard: &Shard, states: &[State]) -> Option<TaskView> {
        (0..8).find_map(|_| {
            let place = self.recent(self.tasks.len(), 200)?;
            let task = shard.history(self.tasks[place])?;
            (states.is_empty() || states.contains(&task.state) || self.rng.one_in(8)).then_some(task)
        })
    }

    fn operation(&mut self, shard: &Shard) -> Option<Vec<u8>> {
        let is_filling = shard.entry().0 % 100 < 60;
        match self.rng.below(40) {
            0..=15 if is_filling => Some(self.creation(shard)),
            0..=3 => Some(self.creation(shard)),
            4..=9 | 16 => Some(self.claim()),
            10..=21 => self.report(),
            22..=26 => self.change_of_waiting(shard),
            27..=30 => self.change_of_ended(shard),
            31 | 32 => self.bulk_step(shard),
            33..=35 => self.callback(shard),
            36 => Some(self.schedule_step(shard)),
            37 => Some(self.batch(shard)),
            _ => Some(self.administration()),
        }
    }

    fn creation(&mut self, shard: &Shard) -> Vec<u8> {
        let (tenant, command) = self.queue();
        let key = self.rng.one_in(self.idempotency.0).then(|| self.rng.below(self.idempotency.1).to_string());
        let key = key.as_deref();
        let modes = [None, None, None, Some(IdempotencyMode::UntilEnded), Some(IdempotencyMode::Replace)];
        // The indexes of the checkpoint find options by their text, which labels can imitate.
        let label = self.maybe(6, &["region", "expiresAt", "orderingKey", "fairnessKey"]);
        let options = TaskMetadata {
            expires_at: self.rng.one_in(4).then(|| self.time(shard)),
            ordering_key: self.maybe(self.key_odds.0, self.keys).map(Box::from),
            fairness_key: self.maybe(self.key_odds.1, self.keys).map(Box::from),
            idempotency_mode: key.and_then(|_| self.pick(&modes)),
            labels: label.into_iter().map(|name| (name.into(), "5".into())).collect(),
            ..TaskMetadata::default()
        };
        let is_dead = options.idempotency_mode.is_none() && self.rng.one_in(20);
        let has_run = is_dead || self.rng.one_in(20);
        let last_attempt = has_run.then(|| Box::new(LastAttempt { is_dead, number: 1, ..LastAttempt::default() }));
        let options = TaskMetadata { last_attempt, ..options };
        let payload = self.payload();
        let create = Create {
            priority: self.priority(),
            schedule: self.ready_at(shard),
            webhook: self.maybe(6, &[WEBHOOK]).unwrap_or_default(),
            max_attempts: Some(self.pick(&[1, 1, 2, 4])),
            options: options.stored(),
            ..Create::new(tenant, command, &payload)
        };
        let create = match self.rng.one_in(self.suspect_odds) {
            true => Create { max_attempts: Some(self.pick(&[3, 3, 4])), ..suspect(create) },
            false => create,
        };
        encoded(&Op::Create(match key {
            Some(key) => create.keyed(key),
            None if self.rng.one_in(30) => create.in_session(session_key(shard.entry().0, shard.entry().0 / 2)),
            None => create,
        }))
    }

    fn claim(&mut self) -> Vec<u8> {
        let (tenant, command) = self.queue();
        let (commands, order) = match self.rng.below(4) {
            0 => (Vec::new(), ClaimOrder::Fair),
            1 => (vec![command], ClaimOrder::Request),
            _ => (vec!["print", "mail"], self.pick(&[ClaimOrder::Request, ClaimOrder::Priority, ClaimOrder::Fair])),
        };
        let (lease, bytes_max) = (Some(Millis(self.pick(&[1_000, 4_000]))), self.maybe(8, &[3_000]));
        encoded(&Op::Claim(Claim {
            tenant,
            commands,
            order,
            lease,
            bytes_max,
            free_slots: self.pick(&[None, None, Some(1)]),
            ..claim(self.pick(&[1, 1, 2, 4, 12]))
        }))
    }

    fn report(&mut self) -> Option<Vec<u8>> {
        let among = self.pick(&[6, 6, 60]);
        let place = self.recent(self.grants.len(), among)?;
        let Grant { task, token, .. } = self.grants[place].clone();
        let credential = self.pick(&[Credential::Token(token), Credential::Worker("w1")]);
        let lease = LeaseRef { tenant: &task.tenant, task: task.id.key, credential };
        Some(encoded(&match self.rng.below(13) {
            0 => Op::Extend { lease, length: Some(Millis(2_000)) },
            1 => Op::Progress { lease, length: Some(Millis(2_000)), percent: 40, text: "page 4" },
            2 => Op::Save { lease, values: vec![("expiresAt", "4")] },
            3 => Op::Log { lease, offset: None, text: "a line\n" },
            4 => lease.end(End::Release { delay: self.delay() }),
            5 => lease.end(End::fail(None, "no")),
            6 | 7 => lease.end(End::complete(b"{}", "")),
            11 => self.pick(&[Op::Start as fn(_) -> _, Op::Defer])(lease),
            12 => {
                let (delay, failure) = (self.delay(), queue::failure::Failure::plain("again"));
                lease.end(End::Resubmit {
                    delay,
                    failure,
                    payload: b"[\"again\"]",
                    priority: self.pick(&[None, Some(3)]),
                })
            }
            _ => lease.end(End::retry(self.delay(), "busy")),
        }))
    }

    fn change_of_waiting(&mut self, shard: &Shard) -> Option<Vec<u8>> {
        let view = self.task(shard, WAITING)?;
        let (tenant, task, payload) = (&*view.tenant, view.id.key, self.payload());
        let edit = Edit {
            version: None,
            tenant,
            task,
            priority: self.rng.one_in(3).then(|| self.priority()),
            schedule: self.rng.one_in(3).then(|| self.ready_at(shard)),
            payload: self.rng.one_in(2).then_some(payload.as_slice()),
            max_attempts: self.maybe(4, &[3]),
            webhook: self.maybe(6, &["", WEBHOOK]),
        };
        Some(encoded(&match self.rng.below(6) {
            0 | 1 => Op::Cancel { tenant, task, reason: "typo", force: self.rng.one_in(2) },
            2 => Op::Delete(Delete { tenant, task, ended_at: None, key: scope_of(&view) }),
            3 => Op::Rewrite(edit),
            _ => Op::Edit(edit),
        }))
    }

    fn change_of_ended(&mut self, shard: &Shard) -> Option<Vec<u8>> {
        let view = self.task(shard, REDRIVABLE)?;
        let (tenant, task, key) = (&*view.tenant, view.id.key, scope_of(&view));
        let (ended_at, record) = (view.ended_at.unwrap_or_default(), &self.record(&view));
        let (keep_attempts, delay, priority) = (self.rng.one_in(2), self.delay(), self.maybe(4, &[9]));
        let redrive = Redrive { tenant, task, ended_at, record, keep_attempts, delay, priority };
        Some(encoded(&match self.rng.below(7) {
            0 => Op::Delete(Delete { tenant, task, ended_at: Some(ended_at), key }),
            1 => Op::Discard(Discard { tenant, task, finished_at: view.updated_at, key, command: Some(&view.command) }),
            2 => Op::Amend(Amend { tenant, task, ended_at, record }),
            3 => Op::Redrive(redrive),
            _ => Op::Readmit(redrive),
        }))
    }

    fn bulk_step(&mut self, shard: &Shard) -> Option<Vec<u8>> {
        let (Answer::Operations(running), _) = shard.query(&Query::Operations { tenant: None, running: true }) else {
            panic!("asked for operations")
        };
        let items = [self.change_of_waiting(shard)?, self.change_of_ended(shard)?, self.change_of_ended(shard)?];
        Some(encoded(&Op::BulkStep(BulkStep {
            tenant: "acme",
            id: BULK,
            after: running[0].steps,
            cursor: b"there",
            is_last: false,
            items: items.iter().map(Vec::as_slice).collect(),
            counted: 0,
            samples: Vec::new(),
            notes: vec![ItemNote::default(); items.len()],
        })))
    }

    fn callback(&mut self, shard: &Shard) -> Option<Vec<u8>> {
        if self.rng.one_in(4) {
            let view = self.task(shard, REDRIVABLE)?;
            let (tenant, command, task) = (&*view.tenant, &*view.command, view.id.key);
            let (ending, ended) = (ending_of(&view), view.updated_at);
            let resend = Resend { tenant, command, task, ending, url: &view.webhook, ended, slice: None };
            return Some(encoded(&Op::Callback(CallbackOp::Resend(resend))));
        }
        let of = CallbacksOf { has_failed: Some(false), limit: 4, ..CallbacksOf::default() };
        let (Answer::Callbacks(page), _) = shard.query(&Query::Callbacks(of)) else { panic!("asked for callbacks") };
        let callback = &page.found[self.recent(page.found.len(), 4)?];
        let ended = shard.history(callback.task).and_then(|view| Some((view.ended_at?, self.record(&view))));
        let (ended_at, record) = ended.unwrap_or_default();
        let is_delivered = self.rng.one_in(2);
        let end = CallbackEnd { id: callback.id(), is_delivered, reason: "200", ended_at, record: &record };
        Some(encoded(&Op::Callback(CallbackOp::End(end))))
    }

    fn schedule_step(&mut self, shard: &Shard) -> Vec<u8> {
        let of = SchedulesOf { tenant: SCHEDULE.tenant.into(), command: None, name: None, after: None, limit: 1 };
        let (Answer::Schedules(page), _) = shard.query(&Query::Schedules(of)) else { panic!("asked for schedules") };
        encoded(&Op::Schedule(ScheduleOp::Step(ScheduleStep {
            of: SCHEDULE,
            version: page.found[0].version,
            run: Some(shard.stamps.schedule),
            skipped: None,
            next: Some(self.time(shard)),
            skips_overlap: !self.rng.one_in(4),
        })))
    }

    fn batch(&mut self, shard: &Shard) -> Vec<u8> {
        if let Some(id) = self.batches.pop_if(|_| self.rng.one_in(2)) {
            return encoded(&Op::Batch(BatchOp::Cancel { tenant: "acme", id }));
        }
        let id = new_id(ShardId(0), std::array::from_fn(|_| self.rng.next_u64() as u8));
        self.batches.push(id);
        let task = Create::new("acme", "mail", b"1");
        let part = NewPart { name: "", depends_on: Vec::new(), after_all: None, when: None, shard: ShardId(0), task };
        encoded(&Op::Batch(BatchOp::Add(AddTasks {
            tenant: "acme",
            id,
            is_new: true,
            absent_at: shard.entry(),
            is_sealed: true,
            tasks: vec![part; 3],
            ..AddTasks::default()
        })))
    }

    fn administration(&mut self) -> Vec<u8> {
        let (tenant, command) = self.queue();
        let limits = QueueLimits {
            pending: self.maybe(4, &[10, 40]),
            in_flight: self.maybe(4, &[5]),
            rate: self.rng.one_in(4).then(|| Rate::per_minute(600, 3)),
            pending_per_key: self.maybe(6, &[20]),
            in_flight_per_key: self.maybe(2, &[1, 3, 8]),
            rate_per_key: self.maybe(3, &[1, 6]).map(|burst| Rate::per_minute(120, burst)),
            ..QueueLimits::default()
        };
        let weights = KEYS.map(|key| self.maybe(3, &[2, 6]).map(|weight| (key.into(), weight)));
        let fairness_weights = weights.into_iter().flatten().collect();
        let idempotency_window = self.maybe(2, &[Millis(3_000), Millis(20_000)]);
        let policy = QueuePolicy { limits, fairness_weights, idempotency_window, ..QueuePolicy::default() };
        let policy = (!self.rng.one_in(3)).then(|| Arc::new(policy));
        encoded(&match self.rng.below(10) {
            0 => Op::Pause { tenant, command, length: Some(Millis(2_000)), reason: "", by: "ann" },
            1 => Op::Resume { tenant, command },
            2 => Op::LimitTenant { tenant, limits: TenantLimits { in_flight: self.maybe(3, &[8]), rate: None } },
            3 => Op::SetQuota { tenant, quota: Quota { tasks: self.maybe(4, &[60]), bytes: self.maybe(4, &[200]) } },
            4 => Op::Conserve(self.rng.one_in(3)),
            5 => Op::DeleteQueue { tenant, command, by: "ann" },
            6 | 7 => Op::DeleteQueue { tenant: "other", command: "mail", by: "ann" },
            _ => Op::SetPolicy(SetPolicy { tenant, command, policy, version: None, by: "ann" }),
        })
    }

    /// Returns the record of a task with a new payload.
    fn record(&mut self, task: &TaskView) -> Vec<u8> {
        record::encoded(&TaskView { payload: Payload::Resident(self.payload().into()), ..task.clone() })
    }

    /// The last queue is rare, so that it is sometimes empty and can be deleted.
    fn queue(&mut self) -> (&'static str, &'static str) {
        match self.rng.below(40) {
            0..=26 => ("acme", "mail"),
            27..=38 => ("acme", "print"),
            _ => ("other", "mail"),
        }
    }

    fn payload(&mut self) -> Vec<u8> {
        self.rng.below(200).to_string().into_bytes()
    }

    fn priority(&mut self) -> u8 {
        self.pick(&[0, 0, 0, 5, 9])
    }

    fn ready_at(&mut self, shard: &Shard) -> ReadyAt {
        match self.rng.below(5) {
            0 => ReadyAt::After(self.delay()),
            1 => ReadyAt::At(self.time(shard)),
            _ => ReadyAt::Now,
        }
    }

    fn delay(&mut self) -> Millis {
        Millis(self.pick(&[0, 500, 5_000, 15_000]))
    }

    /// Returns a round time, so that many tasks are due at once.
    fn time(&mut self, shard: &Shard) -> ScheduleTime {
        ScheduleTime((shard.stamps.schedule.0 + self.rng.below(15_000)).next_multiple_of(4_000))
    }

    /// Returns one of the last `among` places of a list.
    fn recent(&mut self, length: usize, among: usize) -> Option<usize> {
        Some(length.checked_sub(1)? - self.rng.below(length.min(among) as u64) as usize)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn maybe<T: Copy>(&mut self, one_in: u64, choices: &[T]) -> Option<T> {
        self.rng.one_in(one_in).then(|| self.pick(choices))
    }
}

fn scope_of(task: &TaskView) -> Option<[u8; 16]> {
    (!task.idempotency_key.is_empty()).then(|| scope_digest(&task.tenant, &task.command, &task.idempotency_key))
}
