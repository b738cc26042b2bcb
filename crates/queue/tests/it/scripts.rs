//! Scripts with expected output for every transition of the life cycle and every rule.
//!
//! Each file in `testdata/` is a test. `UPDATE_GOLDENFILES=1 cargo test -p queue` writes the current output to the
//! files. Review the difference before you commit it. [`Script::run`] explains the commands.

use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;

use base::machine::{Admission, StateMachine, WaitKey};
use base::{Millis, ScheduleTime, ShardId};
use goldenscript::{ArgumentConsumer, Command, Context};
use queue::batches::{AddTasks, BatchId, BatchOf, BatchOp, NewPart, When};
use queue::history::{HistoryKind, entries, numbered};
use queue::op::{
    Amend, BulkStart, BulkStep, Claim, ClaimOrder, Create, CreationKey, Credential, Delete, Discard, Edit, End,
    IdempotencyKey, LeaseRef, ReadyAt, Redrive, SetPolicy,
};
use queue::options::TaskMetadata;
use queue::outbox::OutboxOp;
use queue::outcome::{Outcome, Query, Rejection, State, TaskView};
use queue::policy::{LeaseBounds, Retention};
use queue::queue_policy::{QueuePolicy, Rate, TenantLimits};
use queue::schedules::{Every, Missed, Next, ScheduleName, ScheduleOp, SchedulesOf, SetSchedule, Timetable};
use queue::subscriptions::{Mode, Subscribe, Subscription, SubscriptionOp};
use queue::webhooks::{Callback, CallbackEnd, CallbackId, CallbackOp, CallbacksOf, Resend};
use queue::{Answer, Backoff, BackoffPolicy, LeaseToken, Op, Payload, TaskId, TaskKey};

use crate::support::{INFO, Shard};

/// Wall time at the start of every script: 2026-01-01T00:00:00Z.
const START: u64 = 1_767_225_600_000;

struct Script {
    shard: Shard,
    /// Milliseconds since the start.
    now: u64,
    /// Tasks in order of creation: t1, t2, ….
    tasks: Vec<TaskId>,
    /// Lease tokens in order of claims: 1, 2, ….
    tokens: Vec<LeaseToken>,
    /// The last printed state of each task.
    shown: Vec<String>,
    /// Waiting workers with their encoded claims and the events for which they wait.
    waiting: Vec<(String, Vec<u8>, Vec<WaitKey>)>,
}

type Outcomes = Result<String, Box<dyn Error>>;

impl Script {
    fn new() -> Script {
        let shard = Shard::new(START);
        Script { shard, now: 0, tasks: Vec::new(), tokens: Vec::new(), shown: Vec::new(), waiting: Vec::new() }
    }

    fn apply(&mut self, op: &Op<'_>) -> String {
        let outcome = self.shard.apply(op);
        let line = match outcome {
            Outcome::Created(created) => {
                self.tasks.push(created.id);
                self.shown.push(String::new());
                String::new()
            }
            Outcome::Replayed(id) => format!("replayed {}\n", self.name(id)),
            Outcome::Claimed(grants) if grants.is_empty() => "nothing to claim\n".into(),
            Outcome::Claimed(grants) => {
                let mut lines = String::new();
                for grant in grants {
                    self.tokens.push(grant.token);
                    let (task, token) = (self.name(grant.task.id), self.tokens.len());
                    writeln!(lines, "granted {task} for {} with token {token}", seconds(grant.length.0))
                        .expect("a string takes all");
                }
                lines
            }
            Outcome::Extended { remaining, cancel_requested, .. } => {
                let cancel = if cancel_requested { ", asked to stop" } else { "" };
                format!("extended, {} remain{cancel}\n", seconds(remaining.0))
            }
            Outcome::Retried { delay, attempts } => format!("retry after {}, attempts {attempts}\n", seconds(delay.0)),
            Outcome::Finished { attempt, .. } => format!("finished by attempt {attempt}\n"),
            Outcome::CancelRequested(_) => "cancel requested\n".into(),
            Outcome::PolicySet { policy, created } => {
                let what = if created { "created" } else { "set" };
                let (since, last) = (policy.created_at.0 - START, policy.updated_at.0 - START);
                format!("{what}, version {}, of {}, changed {}\n", policy.version, seconds(since), seconds(last))
            }
            Outcome::Rejected(rejection) => format!("rejected: {}\n", self.reason(rejection)),
            Outcome::Released
            | Outcome::KeptApart
            | Outcome::DeadLettered { .. }
            | Outcome::Cancelled(_)
            | Outcome::Redriven(_)
            | Outcome::Edited(_)
            | Outcome::Added(_)
            | Outcome::Stored(_)
            | Outcome::Done
            | Outcome::Configured => String::new(),
        };
        line + &self.changes()
    }

    fn name(&self, id: TaskId) -> String {
        let place = self.tasks.iter().position(|known| *known == id).expect("the task was created here");
        format!("t{}", place + 1)
    }

    fn reason(&self, rejection: Rejection) -> String {
        match rejection {
            Rejection::KeyConflict { first } => format!("key bound by {} to another body", self.name(first)),
            Rejection::LeaseLost { held: true } => "lease lost, another worker holds the task".into(),
            Rejection::LeaseLost { held: false } => "lease lost, no worker holds the task".into(),
            Rejection::NotLive => "no live task".into(),
            Rejection::NotLeased => "not leased".into(),
            Rejection::NotOwner => "held by another worker".into(),
            Rejection::NotEnded => "the task is live".into(),
            Rejection::RecordChanged => "the record has changed".into(),
            Rejection::TooManyTasks => "too many tasks".into(),
            Rejection::TooManyQueues => "too many queues".into(),
            Rejection::IsLeased => "a worker holds the task".into(),
            Rejection::OperationConflict { with } => format!("operation {} is under way", with[0]),
            Rejection::NoOperation => "no such operation".into(),
            Rejection::OperationState => "not in this state of the operation".into(),
            Rejection::TooManyOperations => "too many operations".into(),
            Rejection::QueueFull => "the queue is full".into(),
            Rejection::PayloadTooLarge { most } => format!("the payload has more than {most} bytes"),
            Rejection::VersionMismatch { current } => format!("the policy has version {current}"),
            Rejection::NoCallback => "no such callback".into(),
            Rejection::KeyFull => "the fairness key is full".into(),
            Rejection::KeyCollision => "the key collides".into(),
            Rejection::NoSubscription => "no such subscription".into(),
            Rejection::TooManySubscriptions => "too many subscriptions".into(),
            Rejection::NoSchedule => "no such schedule".into(),
            Rejection::TooManySchedules => "too many schedules".into(),
            Rejection::NoBatch => "no such batch".into(),
            Rejection::BatchSealed => "the batch is sealed".into(),
            Rejection::BatchFull => "no room for the batch".into(),
            Rejection::BatchLimit(limit) => format!("the limit {limit:?} of batches is reached"),
            Rejection::BatchDormant => "the batch is dormant".into(),
            Rejection::ParentEnded => "the parent task has ended".into(),
            Rejection::StateTooLarge => "the saved state is too large".into(),
            Rejection::BatchConflict => "another request has this key".into(),
            Rejection::UnknownDependency { place } => format!("task {place} depends on a task that is not before it"),
            Rejection::DuplicateName { place } => format!("the name of task {place} is taken"),
            Rejection::QueueHasTasks => "the queue has tasks".into(),
            Rejection::QueueHasSchedules => "the queue has schedules".into(),
            Rejection::TaskQuota { most } => format!("the tenant has its {most} tasks"),
            Rejection::StorageQuota { most } => format!("the tenant stores its {most} bytes"),
            Rejection::ByteQuota { most } => format!("the tenant has its {most} bytes"),
            Rejection::SequenceSettled => "the sequence is settled".into(),
            Rejection::TooManySessions => "too many sessions".into(),
            Rejection::TooManyUnsettled => "too many unsettled sequences".into(),
            Rejection::WrongShard => "wrong shard".into(),
            Rejection::IsSpread => "is spread".into(),
            Rejection::TooManySpread => "too many spread queues".into(),
        }
    }

    /// Prints a line for each task whose state has changed.
    fn changes(&mut self) -> String {
        let mut lines = String::new();
        for (place, id) in self.tasks.clone().into_iter().enumerate() {
            let description = self.describe(id);
            if description != self.shown[place] {
                writeln!(lines, "t{} {description}", place + 1).expect("a string takes all");
                self.shown[place] = description;
            }
        }
        lines.push_str(&self.woken());
        lines
    }

    fn describe(&mut self, id: TaskId) -> String {
        let Some(task) = self.shard.task(id) else {
            return "is gone".into();
        };
        let at = |time: Option<ScheduleTime>| seconds(time.expect("it has a time").0.saturating_sub(START));
        let mut text = match task.state {
            State::Ready => "ready".into(),
            State::Delayed => format!("delayed until {}", at(task.run_at)),
            State::Leased => {
                format!("leased by {} until {}", task.worker.as_deref().unwrap_or("?"), at(task.lease_until))
            }
            State::Completed => format!("completed with {}", result(&task)),
            State::Failed => "failed".into(),
            State::Dead => "dead".into(),
            State::Cancelled => "cancelled".into(),
        };
        write!(text, ", attempts {} of {}", task.attempts, task.max_attempts).expect("a string takes all");
        if !task.error.is_empty() {
            write!(text, ", error {:?}", task.error).expect("a string takes all");
        }
        if task.cancel_requested {
            text.push_str(", asked to stop");
        }
        if let Some(options) = &task.options {
            write!(text, ", options {}", options.to_json()).expect("a string takes all");
        }
        text
    }

    /// Parses `t1` or a task id.
    fn task(&self, name: Option<&str>) -> Result<TaskId, Box<dyn Error>> {
        let name = name.ok_or("which task?")?;
        match name.strip_prefix('t').and_then(|number| number.parse::<usize>().ok()) {
            Some(number) => Ok(*self.tasks.get(number - 1).ok_or("no such task")?),
            None => name.parse().map_err(|_| "neither t<n> nor a task id".into()),
        }
    }

    /// Parses a lease: a task, and `token=<n>`, `token=bogus` or `worker=<name>`.
    fn lease<'a>(&self, args: &mut ArgumentConsumer<'a>) -> Result<LeaseRef<'a>, Box<dyn Error>> {
        let task = self.task(args.next_pos())?;
        let tenant = args.take_key("tenant").unwrap_or("acme");
        let credential = match (args.take_key("token"), args.take_key("worker")) {
            (Some("bogus"), None) => Credential::Unknown,
            (Some(number), None) => Credential::Token(self.tokens[number.parse::<usize>()? - 1]),
            (None, worker) => Credential::Worker(worker.unwrap_or("w1")),
            _ => return Err("a token or a worker, not both".into()),
        };
        Ok(LeaseRef { tenant, task: task.key, credential })
    }

    fn create(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let tenant = args.take_key("tenant").unwrap_or("acme");
        let command = args.next_pos().ok_or("which queue?")?;
        let payload = args.take_key("payload").unwrap_or("{}");
        let priority = args.take_key("priority").unwrap_or("0").parse()?;
        let webhook = args.take_key("webhook").unwrap_or("");
        let max_attempts = args.take_key("max").map(str::parse).transpose()?;
        let schedule = match (args.take_key("delay"), args.take_key("at")) {
            (None, None) => ReadyAt::Now,
            (Some(delay), None) => ReadyAt::After(millis(delay)?),
            (None, Some(at)) => ReadyAt::At(ScheduleTime(START) + millis(at)?),
            _ => return Err("delay or at, not both".into()),
        };
        let key = args.take_key("key").map(|text| {
            CreationKey::Ordinary(IdempotencyKey {
                text,
                scope: queue::idempotency::scope_digest(tenant, command, text),
                body: queue::idempotency::body_digest(payload.as_bytes(), priority, webhook, max_attempts, &schedule),
            })
        });
        let payload = payload.as_bytes();
        let options = TaskMetadata::from_json(args.take_key("options").unwrap_or_default());
        let options = options.map_err(|_| "no such options")?;
        Ok(self.apply(&Op::Create(Create {
            tenant,
            command,
            priority,
            payload,
            schedule,
            webhook,
            max_attempts,
            key,
            options,
        })))
    }

    fn claim(&mut self, args: &mut ArgumentConsumer<'_>, waits: bool) -> Outcomes {
        let commands: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        let order = match args.take_key("order") {
            None if commands.is_empty() => ClaimOrder::Fair,
            None | Some("request") => ClaimOrder::Request,
            Some("priority") => ClaimOrder::Priority,
            Some("fair") => ClaimOrder::Fair,
            Some(_) => return Err("request, priority or fair".into()),
        };
        let claim = Claim {
            records_instances: false,
            free_slots: args.take_key("slots").map(str::parse).transpose()?,
            tenant: args.take_key("tenant").unwrap_or("acme"),
            worker: args.take_key("worker").unwrap_or("w1"),
            instance: args.take_key("instance").unwrap_or(""),
            commands,
            order,
            count: args.take_key("count").unwrap_or("1").parse()?,
            lease: args.take_key("lease").map(millis).transpose()?,
            bytes_max: args.take_key("bytes").map(str::parse).transpose()?,
        };
        if !waits {
            return Ok(self.apply(&Op::Claim(claim)));
        }
        let (mut bytes, mut keys) = (Vec::new(), Vec::new());
        queue::codec::encode(&Op::Claim(claim.clone()), &mut bytes);
        Ok(match self.shard.machine.admit(&bytes, &mut keys) {
            Admission::Nothing(_) => {
                self.waiting.push((claim.worker.into(), bytes, keys));
                String::new()
            }
            _ => "finds a task\n".into(),
        })
    }

    /// Lists the waiting workers that the last entry has woken.
    fn woken(&mut self) -> String {
        let Script { waiting, shard, .. } = self;
        let available = |key: &WaitKey| match shard.effects.woken.contains(key) {
            true => shard.machine.available(*key),
            false => 0,
        };
        let woken = waiting.extract_if(.., |(_, claim, keys)| match keys.iter().map(available).max() {
            // The claim may have to wait for other keys now.
            Some(usize::MAX) => {
                let mut now = Vec::new();
                let finds_task = !matches!(shard.machine.admit(claim, &mut now), Admission::Nothing(_));
                *keys = now;
                finds_task
            }
            most => most > Some(0),
        });
        woken.map(|(worker, ..)| format!("{worker} is woken\n")).collect()
    }

    fn topic(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let command = args.next_pos().ok_or("which queue?")?;
        let policy = match args.next_pos().ok_or("which policy?")? {
            "none" => None,
            json => Some(Arc::new(QueuePolicy::from_json(json).map_err(|_| "no such policy")?)),
        };
        let version = args.take_key("version").map(str::parse).transpose()?;
        Ok(self.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command, policy, version, by: "ann" })))
    }

    /// Describes the pause of a queue. Empty if the queue was never paused.
    fn pause_of(&mut self, tenant: &str, command: &str) -> String {
        let (answer, _) = self.shard.query(&Query::Queue { tenant: tenant.into(), command: command.into() });
        let Answer::Queue(stats) = answer else { unreachable!("a queue was asked for") };
        stats.pause.map_or(String::new(), |pause| {
            let until = pause.until.map_or("resumed".into(), |time| seconds(time.0 - START));
            format!("{command} is paused until {until} by {}: {:?}\n", pause.by, pause.reason)
        })
    }

    fn redrive(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let id = self.task(args.next_pos())?;
        let task = self.shard.task(id).ok_or("it is gone")?;
        let row = self.shard.record(task.clone());
        let stale = args.take_key("stale").is_some();
        let ended_at = task.ended_at.unwrap_or_default();
        let redrive = Redrive {
            tenant: args.take_key("tenant").unwrap_or("acme"),
            task: id.key,
            ended_at: if stale { base::Index(ended_at.0 - 1) } else { ended_at },
            record: &row,
            keep_attempts: args.take_key("attempts") == Some("keep"),
            delay: args.take_key("delay").map(millis).transpose()?.unwrap_or_default(),
            priority: args.take_key("priority").map(str::parse).transpose()?,
        };
        Ok(self.apply(&Op::Redrive(redrive)))
    }

    fn edit(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let task = self.task(args.next_pos())?.key;
        let schedule = match (args.take_key("delay"), args.take_key("at")) {
            (None, None) => None,
            (Some("none"), None) => Some(ReadyAt::Now),
            (Some(delay), None) => Some(ReadyAt::After(millis(delay)?)),
            (None, Some(at)) => Some(ReadyAt::At(ScheduleTime(START) + millis(at)?)),
            _ => return Err("delay or at, not both".into()),
        };
        let edit = Edit {
            version: None,
            tenant: args.take_key("tenant").unwrap_or("acme"),
            task,
            priority: args.take_key("priority").map(str::parse).transpose()?,
            schedule,
            payload: args.take_key("payload").map(str::as_bytes),
            max_attempts: args.take_key("max").map(str::parse).transpose()?,
            webhook: args.take_key("webhook"),
        };
        Ok(self.apply(&Op::Edit(edit)))
    }

    fn amend(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let id = self.task(args.next_pos())?;
        let mut task = self.shard.task(id).ok_or("it is gone")?;
        let ended_at = task.ended_at.unwrap_or_default();
        if let Some(payload) = args.take_key("payload") {
            task.payload = Payload::Resident(payload.as_bytes().into());
        }
        if let Some(most) = args.take_key("max") {
            task.max_attempts = most.parse()?;
        }
        let row = self.shard.record(task);
        let amend = Amend {
            tenant: args.take_key("tenant").unwrap_or("acme"),
            task: id.key,
            ended_at: if args.take_key("stale").is_some() { base::Index(ended_at.0 - 1) } else { ended_at },
            record: &row,
        };
        Ok(self.apply(&Op::Amend(amend)))
    }

    /// Creates a deletion of a task in its current state.
    fn deletion(&mut self, id: TaskId) -> Delete<'static> {
        let task = self.shard.task(id);
        let ended_at = task.as_ref().and_then(|task| task.ended_at);
        let key = task.filter(|task| !task.idempotency_key.is_empty());
        let key = key.map(|task| queue::idempotency::scope_digest("acme", &task.command, &task.idempotency_key));
        Delete { tenant: "acme", task: id.key, ended_at, key }
    }

    /// Prints a line for each callback.
    fn callbacks(&self) -> String {
        let of = CallbacksOf { limit: 100, ..CallbacksOf::default() };
        let (Answer::Callbacks(page), _) = self.shard.query(&Query::Callbacks(of)) else {
            unreachable!("callbacks were asked for")
        };
        let mut lines = String::new();
        for callback in page.found {
            let state =
                if callback.has_failed { "failed".into() } else { format!("due at {}", seconds(callback.due.0)) };
            let own = if callback.record.is_some() { ", with a record" } else { "" };
            let (task, ending, tries) = (self.name(callback.task), callback.ending, callback.tries);
            writeln!(lines, "callback {task}-{ending} {state} after {tries} tries {:?}{own}", callback.error)
                .expect("a string takes all");
        }
        lines
    }

    fn call(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let task = self.task(args.next_pos())?;
        let id = CallbackId { task: task.key, ending: args.take_key("ending").unwrap_or("1").parse()? };
        let reason = args.take_key("reason").unwrap_or("200");
        let tries = args.take_key("tries").unwrap_or("0").parse()?;
        if let Some(delay) = args.take_key("after") {
            let retry = CallbackOp::Retry { id, tries, delay: millis(delay)?, error: reason };
            return Ok(self.apply(&Op::Callback(retry)) + &self.callbacks());
        }
        let ended = self.shard.history(task).filter(|view| view.ended_at.is_some());
        let ended_at = ended.as_ref().and_then(|view| view.ended_at).unwrap_or_default();
        let ended_at = if args.take_key("stale").is_some() { base::Index(ended_at.0 - 1) } else { ended_at };
        let record = ended.map(|view| self.shard.record(view)).unwrap_or_default();
        let is_delivered = args.take_key("fails").is_none();
        let end = CallbackEnd { id, is_delivered, reason, ended_at, record: &record };
        Ok(self.apply(&Op::Callback(CallbackOp::End(end))) + &self.callbacks())
    }

    /// Prints a line for each subscription.
    fn subscriptions(&self) -> String {
        let (Answer::Subscriptions(all), _) = self.shard.query(&Query::Subscriptions(None)) else {
            unreachable!("subscriptions were asked for")
        };
        let line = |one: Subscription| {
            let queues = if one.commands.is_empty() { "all queues".into() } else { one.commands.join(", ") };
            let (number, mode, end) = (one.id[0], one.mode.name(), seconds(one.ends.0));
            format!("subscription {number} of {} to {queues}, {mode}, until {end}\n", one.tenant)
        };
        all.into_iter().map(line).collect()
    }

    fn drive(&mut self, twice: bool, stale: bool) -> String {
        let mut lines = String::new();
        loop {
            let query = Query::DueSchedules { after: None, limit: 100 };
            let (Answer::Schedules(page), _) = self.shard.query(&query) else {
                unreachable!("schedules were asked for")
            };
            let mut has_moved = false;
            for schedule in &page.found {
                let times = sim::record::timetable(&schedule.rule);
                let mut step = schedule.step(&times, page.now).expect("a due schedule has a step");
                step.version -= u64::from(stale);
                for _ in 0..1 + u64::from(twice) {
                    let applied = self.apply(&Op::Schedule(ScheduleOp::Step(step)));
                    has_moved |= !applied.starts_with("rejected");
                    lines.push_str(&applied);
                }
            }
            if !has_moved {
                return lines;
            }
        }
    }

    /// Adds tasks to a batch.
    fn add_to_batch(&mut self, args: &mut ArgumentConsumer<'_>, is_new: bool) -> Outcomes {
        let id = operation(args.next_pos())?;
        let given: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        let shard = ShardId(args.take_key("shard").unwrap_or("0").parse()?);
        let key = [args.take_key("key").unwrap_or("0").parse()?; 16];
        let body = [args.take_key("body").unwrap_or("0").parse()?; 16];
        let is_sealed = args.take_key("seal").is_some() || (is_new && args.take_key("open").is_none());
        let part = |text| {
            let (name, on) = str::split_once(text, ':').unwrap_or((text, ""));
            let depends_on = on.split(',').filter(|name| !name.is_empty()).map(Into::into).collect();
            NewPart { name, depends_on, after_all: None, when: None, shard, task: Create::new("acme", "work", b"{}") }
        };
        let mut tasks: Vec<NewPart<'_>> = given.into_iter().map(part).collect();
        for (when, name) in When::NAMES {
            if let Some(command) = args.take_key(name) {
                let task = Create::new("acme", command, b"{}");
                tasks.push(NewPart {
                    name: "",
                    depends_on: Vec::new(),
                    after_all: None,
                    when: Some(when),
                    shard: ShardId(0),
                    task,
                });
            }
        }
        let add =
            AddTasks { tenant: "acme", id: batch(id), is_new, key, body, is_sealed, tasks, ..AddTasks::default() };
        Ok(self.apply(&Op::Batch(BatchOp::Add(add))))
    }

    /// Proposes the operations in the outbox, as the leader does. `times`: how often each is proposed.
    fn send(&mut self, times: usize) -> String {
        let mut lines = String::new();
        while let (Answer::Outbox(dispatches), _) = self.shard.query(&Query::Outbox)
            && !dispatches.is_empty()
        {
            for dispatch in dispatches {
                let op = queue::codec::decode(&dispatch.operation).expect("it was encoded");
                let Op::Outbox(OutboxOp::Deliver(delivery)) = &op else { unreachable!("an outbox has deliveries") };
                if dispatch.to == ShardId(0) {
                    (0..times).for_each(|_| lines.push_str(&self.deliver(&op)));
                } else {
                    let (to, first) = (dispatch.to.0, delivery.first);
                    for (number, operation) in (first..).zip(&delivery.operations) {
                        let operation = queue::codec::decode(operation).expect("it was encoded");
                        let what = match operation {
                            Op::Create(create) => format!("create a task of {}", create.command),
                            Op::Batch(BatchOp::Report(report)) => format!("report {:?}", report.state),
                            other => format!("{other:?}"),
                        };
                        writeln!(lines, "to shard {to}, {number}: {what}").expect("a string takes all");
                    }
                }
                self.apply(&queue::codec::decode(&dispatch.confirmation).expect("it was encoded"));
            }
        }
        lines
    }

    /// Applies a delivery, and learns which tasks it has created.
    fn deliver(&mut self, op: &Op<'_>) -> String {
        let outcome = self.shard.apply(op);
        let entry = self.shard.entry();
        for rank in 0.. {
            let id = TaskId::new(INFO.incarnation, INFO.shard, TaskKey::new(entry, rank));
            if self.shard.task(id).is_none() {
                break;
            }
            self.tasks.push(id);
            self.shown.push(String::new());
        }
        let refused = if outcome == Outcome::Done { "" } else { "refused\n" };
        refused.to_owned() + &self.changes()
    }

    /// Prints each batch from 1 to 9 with its tasks.
    fn batches(&self) -> String {
        let mut lines = String::new();
        for number in 1..10 {
            let of = BatchOf { id: batch([number; 16]), from: 0, limit: 100 };
            let Some(batch) = self.shard.batch(&of).map(|found| found.view(&of)) else { continue };
            let state = match (batch.is_sealed, batch.is_cancelled) {
                (_, true) => "cancelled",
                (true, _) => "sealed",
                _ => "open",
            };
            let called: Vec<&str> = batch.called.iter().map(|(when, _)| when.name()).collect();
            let counts = format!("{:?}", batch.counts).replace("Counts ", "");
            writeln!(lines, "batch {number} {state} {counts} called {called:?}").expect("a string takes all");
            for task in &batch.tasks {
                let id = task.task.map_or("no task".into(), |id| self.name(id));
                let state = task.state.map_or(if task.has_started { "active" } else { "waiting" }, State::name);
                writeln!(lines, "  {} {:?} {id} {state}", task.number, &*task.name).expect("a string takes all");
            }
        }
        lines
    }

    /// Prints a line for each schedule.
    fn schedules(&self) -> String {
        let mut lines = String::new();
        for tenant in ["acme", "other"] {
            let of = SchedulesOf { tenant: tenant.into(), limit: 100, ..SchedulesOf::default() };
            let (Answer::Schedules(page), _) = self.shard.query(&Query::Schedules(of)) else {
                unreachable!("schedules were asked for")
            };
            let at = |time: ScheduleTime| seconds(time.0 - START);
            for schedule in page.found {
                let next = match schedule.next {
                    Next::At(slot) => format!("next at {}", at(slot)),
                    Next::After(time) => format!("next after {}", at(time)),
                    Next::Ended => "ended".into(),
                };
                let paused = if schedule.is_paused { ", paused" } else { "" };
                let last = schedule.last.map(|(slot, task)| format!(", last {} as {}", at(slot), self.name(task)));
                let skipped = schedule.skipped.map(|(from, to)| format!(", skipped {} to {}", at(from), at(to)));
                let (command, name, runs) = (&schedule.command, &schedule.name, schedule.runs);
                let (last, skipped) = (last.unwrap_or_default(), skipped.unwrap_or_default());
                writeln!(lines, "{tenant}/{command}/{name} {next}{paused}, {runs} runs{last}{skipped}")
                    .expect("a string takes all");
            }
        }
        lines
    }

    fn step(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let id = operation(args.next_pos())?;
        let mut items = Vec::new();
        while let Some(item) = args.next_pos() {
            let (what, name) = item.split_once('-').ok_or("redrive-tN, delete-tN or cancel-tN")?;
            let task = self.task(Some(name))?;
            let record = self.shard.task(task).map(|view| (view.ended_at, self.shard.record(view)));
            let op = match (what, &record) {
                ("redrive", Some((ended_at, record))) => Op::Redrive(Redrive {
                    tenant: "acme",
                    task: task.key,
                    ended_at: ended_at.unwrap_or_default(),
                    record,
                    keep_attempts: false,
                    delay: Millis(0),
                    priority: None,
                }),
                ("delete", _) => Op::Delete(self.deletion(task)),
                ("cancel", _) => Op::Cancel { tenant: "acme", task: task.key, reason: "", force: false },
                _ => return Err("redrive-tN, delete-tN or cancel-tN".into()),
            };
            let mut bytes = Vec::new();
            queue::codec::encode(&op, &mut bytes);
            items.push(bytes);
        }
        let step = BulkStep {
            tenant: args.take_key("tenant").unwrap_or("acme"),
            id,
            after: args.take_key("after").unwrap_or("0").parse()?,
            cursor: b"there",
            is_last: args.take_key("last").is_some(),
            items: items.iter().map(Vec::as_slice).collect(),
            counted: args.take_key("count").unwrap_or("0").parse()?,
            samples: Vec::new(),
            notes: Vec::new(),
        };
        Ok(self.apply(&Op::BulkStep(step)) + &self.operations())
    }

    fn operations(&self) -> String {
        let (answer, _) = self.shard.query(&Query::Operations { tenant: Some("acme".into()), running: false });
        let Answer::Operations(all) = answer else { unreachable!("operations were asked for") };
        let mut lines = String::new();
        for operation in all {
            let end = operation.finished_at.map_or(String::new(), |end| format!(", ended {}", seconds(end.0 - START)));
            let total = operation.estimated_total.map_or(String::new(), |total| format!(" of {total}"));
            let numbers = (operation.processed, operation.changed, operation.skipped);
            let (id, kind, state) = (operation.id[0], operation.kind.name(), operation.state.name());
            writeln!(lines, "operation {id} {kind} {state}: {numbers:?}{total}, {} steps{end}", operation.steps)
                .expect("a string takes all");
        }
        lines
    }

    fn policy(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcomes {
        let mut policy = self.shard.policy();
        while let Some((name, value)) = args.next_key() {
            match name {
                "backoff" => {
                    let known = BackoffPolicy::NAMES.iter().find(|(_, known)| *known == value);
                    policy.backoff = Backoff { policy: known.ok_or("no such backoff")?.0, ..policy.backoff };
                }
                "base" => policy.backoff.base = millis(value)?,
                "max_backoff" => policy.backoff.max = millis(value)?,
                "lease" => policy.lease = LeaseBounds { default: millis(value)?, ..policy.lease },
                "max_attempts" => policy.max_attempts = value.parse()?,
                "window" => policy.idempotency_window = millis(value)?,
                "retention" => {
                    let kept = millis(value)?;
                    policy.retention = Retention { completed: kept, failed: kept, dead: kept };
                }
                "error_bytes" => policy.error_bytes_max = value.parse()?,
                "history" => policy.history_entries_max = value.parse()?,
                _ => return Err(format!("no policy is called {name}").into()),
            }
        }
        Ok(self.apply(&Op::Configure(policy)))
    }

    /// Advances the clocks. Applies each due change at its time, as a leader does with a timer.
    fn advance(&mut self, by: Millis, wall_only: bool) -> String {
        let end = self.now + by.0;
        let mut lines = String::new();
        if wall_only {
            self.shard.jump_wall_clock(by);
            self.shard.tick();
            return self.changes();
        }
        while let Some(due) = self.shard.next_due_within(Millis(end - self.now)) {
            self.now += due.0;
            self.shard.advance(due);
            self.shard.tick();
            let changes = self.changes();
            for line in changes.lines() {
                writeln!(lines, "at {}: {line}", seconds(self.now)).expect("a string takes all");
            }
        }
        self.shard.advance(Millis(end - self.now));
        self.now = end;
        lines
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _context: &Context) -> Outcomes {
        let mut args = command.consume_args();
        let output = match command.name.as_str() {
            // create QUEUE [tenant=T] [payload=JSON] [priority=0-9] [delay=D | at=D] [max=N] [key=K] [webhook=URL]
            "create" => self.create(&mut args)?,
            // claim [QUEUE…] [tenant=T] [worker=W] [instance=I] [count=N] [lease=D] [order=request|priority|fair]
            // [bytes=N]
            "claim" => self.claim(&mut args, false)?,
            // wait …: as `claim`, but waits until there is a task, and prints when the worker is woken
            "wait" => self.claim(&mut args, true)?,
            // topic QUEUE JSON|none [version=N]: sets or removes the policy of a queue
            "topic" => self.topic(&mut args)?,
            // limit [in-flight=N] [rate=N burst=N]: sets the limits of the tenant
            "limit" => {
                let in_flight = args.take_key("in-flight").map(str::parse).transpose()?;
                let per_minute = args.take_key("rate").map(str::parse).transpose()?;
                let burst = args.take_key("burst").map(str::parse).transpose()?;
                let rate = per_minute.zip(burst).map(|(per_minute, burst)| Rate::per_minute(per_minute, burst));
                self.apply(&Op::LimitTenant { tenant: "acme", limits: TenantLimits { in_flight, rate } })
            }
            // extend tN [token=N | worker=W] [by=D]
            "extend" => {
                let lease = self.lease(&mut args)?;
                let length = args.take_key("by").map(millis).transpose()?;
                self.apply(&Op::Extend { lease, length })
            }
            // start tN, defer tN
            "start" | "defer" => {
                let lease = self.lease(&mut args)?;
                self.apply(&if command.name == "start" { Op::Start(lease) } else { Op::Defer(lease) })
            }
            // resubmit tN payload=JSON [delay=D] [priority=N]
            "resubmit" => {
                let lease = self.lease(&mut args)?;
                self.apply(&lease.end(End::Resubmit {
                    delay: millis(args.take_key("delay").unwrap_or("0s"))?,
                    failure: queue::failure::Failure::plain("again"),
                    payload: args.take_key("payload").ok_or("which payload?")?.as_bytes(),
                    priority: args.take_key("priority").map(str::parse).transpose()?,
                }))
            }
            // release tN [token=N | worker=W]
            "release" => {
                let lease = self.lease(&mut args)?;
                self.apply(&lease.end(End::Release { delay: Millis(0) }))
            }
            // snooze tN [token=N | worker=W] delay=D
            "snooze" => {
                let lease = self.lease(&mut args)?;
                let delay = millis(args.take_key("delay").ok_or("for how long?")?)?;
                self.apply(&lease.end(End::Release { delay }))
            }
            // progress tN [token=N | worker=W] [by=D] percent=N [text=TEXT]
            "progress" => {
                let lease = self.lease(&mut args)?;
                let length = args.take_key("by").map(millis).transpose()?;
                let percent = args.take_key("percent").ok_or("how much?")?.parse()?;
                let text = args.take_key("text").unwrap_or_default();
                self.apply(&Op::Progress { lease, length, percent, text })
            }
            // nack tN [token=N | worker=W] [delay=D] [reason=TEXT]
            "nack" => {
                let lease = self.lease(&mut args)?;
                let delay = args.take_key("delay").map(millis).transpose()?;
                self.apply(&lease.end(End::nack(delay, args.take_key("reason").unwrap_or(""))))
            }
            // retry tN [token=N | worker=W] delay=D
            "retry" => {
                let lease = self.lease(&mut args)?;
                let delay = millis(args.take_key("delay").ok_or("which delay?")?)?;
                self.apply(&lease.end(End::retry(delay, "")))
            }
            // complete tN [token=N | worker=W] [result=JSON] [error=TEXT]
            "complete" => {
                let lease = self.lease(&mut args)?;
                let result = args.take_key("result").unwrap_or("{}").as_bytes();
                self.apply(&lease.end(End::complete(result, args.take_key("error").unwrap_or(""))))
            }
            // fail tN [token=N | worker=W] error=TEXT
            "fail" => {
                let lease = self.lease(&mut args)?;
                let error = args.take_key("error").ok_or("why?")?;
                self.apply(&lease.end(End::fail(None, error)))
            }
            // cancel tN [tenant=T] [reason=TEXT] [force=yes]
            "cancel" => {
                let task = self.task(args.next_pos())?.key;
                let tenant = args.take_key("tenant").unwrap_or("acme");
                let reason = args.take_key("reason").unwrap_or("");
                self.apply(&Op::Cancel { tenant, task, reason, force: args.take_key("force").is_some() })
            }
            // redrive tN [attempts=keep] [delay=D] [priority=N] [stale=yes]
            "redrive" => self.redrive(&mut args)?,
            // edit tN [tenant=T] [priority=N] [delay=D|none | at=D] [payload=JSON] [max=N] [webhook=URL]
            "edit" => self.edit(&mut args)?,
            // amend tN [tenant=T] [payload=JSON] [max=N] [stale=yes]: changes its current record
            "amend" => self.amend(&mut args)?,
            // delete tN [stale=yes]: deletes it in its current state
            "delete" => {
                let task = self.task(args.next_pos())?;
                let mut delete = self.deletion(task);
                if args.take_key("stale").is_some() {
                    delete.ended_at = Some(base::Index(1));
                }
                self.apply(&Op::Delete(delete))
            }
            // discard tN [at=T]: deletes it as completed at this time, by default at its real end
            "discard" => {
                let id = self.task(args.next_pos())?;
                let Delete { tenant, task, key, .. } = self.deletion(id);
                let at = args.take_key("at").map(millis).transpose()?.map(|at| ScheduleTime(START) + at);
                let ended = self.shard.task(id).and_then(|task| task.finished_at);
                let finished_at = at.or(ended).unwrap_or(ScheduleTime(0));
                self.apply(&Op::Discard(Discard { tenant, task, finished_at, key, command: None }))
            }
            // begin N KIND [QUEUE…] [all=yes]
            "begin" => {
                let id = operation(args.next_pos())?;
                let kind = args.next_pos().and_then(queue::bulk::BulkKind::from_name).ok_or("no such kind")?;
                let commands: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
                let takes_all = args.take_key("all").is_some();
                let begin = BulkStart {
                    tenant: "acme",
                    id,
                    kind,
                    commands,
                    request: b"{}",
                    dry_run: false,
                    takes_all,
                    by: "ann",
                    is_checked: false,
                };
                self.apply(&Op::BulkStart(begin)) + &self.operations()
            }
            // step N [after=N] [last=yes] [count=N] [redrive-tN | delete-tN | cancel-tN]…
            "step" => self.step(&mut args)?,
            // turn N STATE [tenant=T] [error=TEXT]
            "turn" => {
                let id = operation(args.next_pos())?;
                let to = args.next_pos().and_then(queue::bulk::BulkState::from_name).ok_or("no such state")?;
                let tenant = args.take_key("tenant").unwrap_or("acme");
                let error = args.take_key("error").unwrap_or("");
                self.apply(&Op::BulkSetState { tenant, id, to, error }) + &self.operations()
            }
            // operations: lists all bulk operations
            "operations" => self.operations(),
            // pause QUEUE [tenant=T] [for=D] [reason=TEXT] [by=WHO]
            "pause" => {
                let command = args.next_pos().ok_or("which queue?")?;
                let tenant = args.take_key("tenant").unwrap_or("acme");
                let length = args.take_key("for").map(millis).transpose()?;
                let reason = args.take_key("reason").unwrap_or("");
                let by = args.take_key("by").unwrap_or("ann");
                self.apply(&Op::Pause { tenant, command, length, reason, by }) + &self.pause_of(tenant, command)
            }
            // resume QUEUE [tenant=T]
            "resume" => {
                let command = args.next_pos().ok_or("which queue?")?;
                let tenant = args.take_key("tenant").unwrap_or("acme");
                self.apply(&Op::Resume { tenant, command }) + &self.pause_of(tenant, command)
            }
            // policy [backoff=NAME] [base=D] [max_backoff=D] [lease=D] [max_attempts=N] [window=D]
            //   [retention=D] [error_bytes=N] [history=N]
            "policy" => self.policy(&mut args)?,
            // advance D [clock=wall]: advances both clocks, or only the wall clock
            "advance" => {
                let by = millis(args.next_pos().ok_or("by how much?")?)?;
                let wall_only = args.take_key("clock") == Some("wall");
                self.advance(by, wall_only)
            }
            // outage D: no node runs; only the wall clock advances, and the next leader continues from the last lease
            // stamp
            "outage" => {
                self.shard.jump_wall_clock(millis(args.next_pos().ok_or("how long?")?)?);
                self.shard.tick();
                self.changes()
            }
            // restart: saves a checkpoint and restores the state from it
            "restart" => {
                self.shard.restart();
                self.changes()
            }
            // save: saves a checkpoint and keeps the state in memory
            "save" => {
                self.shard.save(usize::MAX, |_| ());
                self.changes()
            }
            // memory BYTES: limits the memory for payloads; further ones are kept only in the checkpoint
            "memory" => {
                self.shard.machine.limit_payload_memory(args.next_pos().ok_or("how much?")?.parse()?);
                String::new()
            }
            // show tN: prints all visible properties of the task
            "show" => {
                let id = self.task(args.next_pos())?;
                self.shard.task(id).map(|task| show(&task)).unwrap_or_else(|| "gone\n".into())
            }
            // history tN: prints the history of the task
            "history" => {
                let id = self.task(args.next_pos())?;
                self.shard.history(id).map(|task| history(&task)).unwrap_or_else(|| "gone\n".into())
            }
            // stats QUEUE [tenant=T]
            "stats" => {
                let command = args.next_pos().ok_or("which queue?")?;
                let tenant = args.take_key("tenant").unwrap_or("acme");
                let (answer, _) = self.shard.query(&Query::Queue { tenant: tenant.into(), command: command.into() });
                let Answer::Queue(stats) = answer else { unreachable!("a queue was asked for") };
                format!("{:?}\n{:?}\n", stats.depth, stats.totals) + &self.pause_of(tenant, command)
            }
            // busy QUEUE: prints its workers and the time of the next due task
            "busy" => {
                let command = args.next_pos().ok_or("which queue?")?;
                let (answer, _) = self.shard.query(&Query::Queue { tenant: "acme".into(), command: command.into() });
                let Answer::Queue(stats) = answer else { unreachable!("a queue was asked for") };
                let next = stats.next_due.map_or("nothing delayed".into(), |time| {
                    format!("next due at {}", seconds(time.0.saturating_sub(START)))
                });
                format!("{} leases of {} workers, {next}\n", stats.depth.leased, stats.consumers)
            }
            // callbacks [begin=yes] [adopt=yes]: lists the callbacks; first starts to record them, or to keep them
            "callbacks" => {
                if args.take_key("begin").is_some() {
                    self.apply(&Op::Callback(CallbackOp::Begin));
                }
                if args.take_key("adopt").is_some() {
                    self.apply(&Op::Callback(CallbackOp::Adopt));
                }
                self.callbacks()
            }
            // keep: copies results into the callbacks that delay the deletion of their tasks
            "keep" => {
                let of = CallbacksOf { is_overdue: true, limit: 100, ..CallbacksOf::default() };
                let (Answer::Callbacks(page), _) = self.shard.query(&Query::Callbacks(of)) else {
                    unreachable!("callbacks were asked for")
                };
                let mut lines = String::new();
                for callback in page.found {
                    let record = Callback::record_of(&self.shard.task(callback.task).ok_or("it is gone")?);
                    lines += &self.apply(&Op::Callback(CallbackOp::Keep { id: callback.id(), record: &record }));
                }
                lines + &self.callbacks()
            }
            // again tN: restarts the tries of the task's first callback
            "again" => {
                let id = CallbackId { task: self.task(args.next_pos())?.key, ending: 1 };
                self.apply(&Op::Callback(CallbackOp::Restart(id))) + &self.callbacks()
            }
            // call tN [ending=N] [tries=N] [after=D] [fails=yes] [stale=yes] [reason=TEXT]: records a try of a
            // callback, after which the next one is due after D, or the callback has been delivered or has failed
            "call" => self.call(&mut args)?,
            // resend tN: repeats the callback of an ended task
            "resend" => {
                let id = self.task(args.next_pos())?;
                let task = self.shard.task(id).ok_or("it is gone")?;
                let resend = Resend {
                    tenant: args.take_key("tenant").unwrap_or("acme"),
                    command: &task.command,
                    task: id.key,
                    ending: queue::webhooks::ending_of(&task),
                    url: &task.webhook,
                    ended: task.finished_at.unwrap_or_default(),
                    slice: None,
                };
                self.apply(&Op::Callback(CallbackOp::Resend(resend))) + &self.callbacks()
            }
            // subscribe N [QUEUE…] [tenant=T] [for=D] [mode=MODE] [most=N]
            "subscribe" => {
                let id = operation(args.next_pos())?;
                let subscribe = Subscribe {
                    id,
                    commands: std::iter::from_fn(|| args.next_pos()).collect(),
                    tenant: args.take_key("tenant").unwrap_or("acme"),
                    url: "http://example.com/ready",
                    mode: Mode::from_name(args.take_key("mode").unwrap_or("fanout")).ok_or("no such mode")?,
                    group: args.take_key("group").unwrap_or(""),
                    min_interval: Millis(0),
                    length: millis(args.take_key("for").unwrap_or("5m"))?,
                    tenant_max: args.take_key("most").unwrap_or("10").parse()?,
                };
                self.apply(&Op::Subscription(SubscriptionOp::Add(subscribe))) + &self.subscriptions()
            }
            // renew N [tenant=T] [for=D]
            "renew" => {
                let id = operation(args.next_pos())?;
                let tenant = args.take_key("tenant").unwrap_or("acme");
                let length = millis(args.take_key("for").unwrap_or("5m"))?;
                self.apply(&Op::Subscription(SubscriptionOp::Renew { tenant, id, length })) + &self.subscriptions()
            }
            // unsubscribe N [tenant=T]
            "unsubscribe" => {
                let id = operation(args.next_pos())?;
                let tenant = args.take_key("tenant").unwrap_or("acme");
                self.apply(&Op::Subscription(SubscriptionOp::Remove { tenant, id })) + &self.subscriptions()
            }
            "subscriptions" => self.subscriptions(),
            // schedule QUEUE NAME every=D [tenant=T] [missed=once|all|skip] [payload=JSON] [priority=N] [start=D]
            // [end=D] [overlap=skip]: creates or replaces a schedule. Start and end count from the start of the script
            "schedule" => {
                let (command, name) = (args.next_pos().ok_or("which queue?")?, args.next_pos().ok_or("which name?")?);
                let slots = Every(millis(args.take_key("every").ok_or("how often?")?)?);
                let mut time = |name| args.take_key(name).map(|text| millis(text).map(|ms| ScheduleTime(START) + ms));
                let (start, end) = (time("start").transpose()?, time("end").transpose()?);
                let skips_overlap = args.take_key("overlap") == Some("skip");
                let rule = sim::record::rule(Timetable { slots, start, end, skips_overlap });
                let tenant = args.take_key("tenant").unwrap_or("acme");
                let payload = args.take_key("payload").unwrap_or("{}").as_bytes();
                let priority = args.take_key("priority").unwrap_or("0").parse()?;
                let task = Create { priority, ..Create::new(tenant, command, payload) };
                let missed = Missed::from_name(args.take_key("missed").unwrap_or("once")).ok_or("once, all or skip")?;
                let set = SetSchedule { name, rule: &rule, missed, request: "{}", task };
                self.apply(&Op::Schedule(ScheduleOp::Set(Box::new(set))))
            }
            // schedule-pause, schedule-resume, schedule-delete QUEUE NAME
            what @ ("schedule-pause" | "schedule-resume" | "schedule-delete") => {
                let (command, name) = (args.next_pos().ok_or("which queue?")?, args.next_pos().ok_or("which name?")?);
                let of = ScheduleName { tenant: "acme", command, name };
                self.apply(&Op::Schedule(match what {
                    "schedule-delete" => ScheduleOp::Remove(of),
                    _ => ScheduleOp::Pause { of, is_paused: what == "schedule-pause" },
                }))
            }
            // drive [twice=yes] [stale=yes]: takes the due steps of all schedules, as the leader does. Proposes each
            // step twice, or for an earlier version
            "drive" => self.drive(args.take_key("twice").is_some(), args.take_key("stale").is_some()),
            // batch N [NAME | NAME:NAME,…]… [open=yes] [ended=QUEUE] [succeeded=QUEUE] [died=QUEUE] [key=N] [body=N]
            // [shard=N]: creates a batch of tasks in the queue `work`, with names and dependencies. With `shard`, their
            // queue is in another shard
            "batch" => self.add_to_batch(&mut args, true)?,
            // batch-add N [NAME | NAME:NAME,…]… [key=N] [body=N] [seal=yes]: adds tasks
            "batch-add" => self.add_to_batch(&mut args, false)?,
            // batch-cancel N
            "batch-cancel" => {
                let id = batch(operation(args.next_pos())?);
                self.apply(&Op::Batch(BatchOp::Cancel { tenant: "acme", id }))
            }
            // batches: lists all batches
            "batches" => self.batches(),
            // send [twice=yes]: sends the operations in the outbox to their shards
            "send" => self.send(1 + usize::from(args.take_key("twice").is_some())),
            // schedules: lists all schedules
            "schedules" => self.schedules(),
            // tables: prints the number of rows in the last checkpoint, by table
            "tables" => self.shard.tables(),
            other => return Err(format!("no command is called {other}").into()),
        };
        args.reject_next()?;
        Ok(output)
    }
}

fn show(task: &TaskView) -> String {
    let payload = match &task.payload {
        Payload::Resident(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Payload::Stored(bytes) => format!("({bytes} bytes in the checkpoint)"),
    };
    let since = |time: ScheduleTime| seconds(time.0.saturating_sub(START));
    let mut text = format!(
        "{} {}/{} {} priority {} payload {payload}\n",
        task.id,
        task.tenant,
        task.command,
        task.state.name(),
        task.priority
    );
    writeln!(text, "created {} updated {}", since(task.created_at), since(task.updated_at))
        .expect("a string takes all");
    if let Some(time) = task.finished_at {
        writeln!(text, "finished {} result {}", since(time), result(task)).expect("a string takes all");
    }
    if !task.webhook.is_empty() || !task.idempotency_key.is_empty() {
        writeln!(text, "webhook {:?} key {:?}", task.webhook, task.idempotency_key).expect("a string takes all");
    }
    text
}

fn history(task: &TaskView) -> String {
    let mut text = String::new();
    for ((index, place), entry) in numbered(entries(task).expect("it reads back")) {
        let state = |state: Option<State>| state.map_or("-", State::name);
        write!(text, "{index}.{place} ").expect("a string takes all");
        if entry.what != HistoryKind::Truncated {
            let who = [entry.actor.name(), entry.worker].join(" ");
            let (from, to) = (state(entry.from), state(entry.to));
            let at = seconds(entry.at.0.saturating_sub(START));
            write!(text, "{at} by {}: {from} to {to}, attempt {}: ", who.trim_end(), entry.attempt)
                .expect("a string takes all");
        }
        text.push_str(entry.what.name());
        for (name, time) in [("after", entry.delay), ("for", entry.lease)] {
            time.into_iter().for_each(|time| write!(text, " {name} {}", seconds(time.0)).expect("a string takes all"));
        }
        if entry.count != 1 {
            write!(text, " × {}", entry.count).expect("a string takes all");
        }
        if !entry.reason.is_empty() {
            write!(text, " {:?}", entry.reason).expect("a string takes all");
        }
        text.push('\n');
    }
    text
}

fn result(task: &TaskView) -> String {
    task.result.as_ref().map_or("none".into(), |bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// The id of a batch in this shard.
fn batch(id: [u8; 16]) -> BatchId {
    queue::batches::new_id(INFO.shard, id)
}

fn operation(number: Option<&str>) -> Result<[u8; 16], Box<dyn Error>> {
    Ok([number.ok_or("which operation?")?.parse()?; 16])
}

fn seconds(millis: u64) -> String {
    format!("{}.{:03}", millis / 1000, millis % 1000)
}

/// Parses a duration: `250ms`, `5s`, `10m`, `24h`, `7d` or 0.
fn millis(text: &str) -> Result<Millis, Box<dyn Error>> {
    if text == "0" {
        return Ok(Millis(0));
    }
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    for (unit, factor) in units {
        if let Some(Ok(number)) = text.strip_suffix(unit).map(str::parse::<u64>) {
            return Ok(Millis(number * factor));
        }
    }
    Err(format!("{text:?} is no duration").into())
}

/// One test for each file in `testdata/`, and one that fails if a file has no test.
macro_rules! scripts {
    ($($folder:ident { $($file:ident),* $(,)? })*) => {
        $(mod $folder {
            $(#[test]
            fn $file() {
                let path = concat!("testdata/", stringify!($folder), "/", stringify!($file));
                goldenscript::run(&mut super::Script::new(), path).expect("the output is the expected one");
            })*
        })*

        #[test]
        #[expect(clippy::disallowed_methods, reason = "the scripts are on disk")]
        fn every_script_is_run() {
            let listed: Vec<String> = vec![$($(concat!(stringify!($folder), "/", stringify!($file)).to_owned()),*),*];
            let mut found = Vec::new();
            for folder in std::fs::read_dir("testdata").expect("the folder exists") {
                let folder = folder.expect("it can be listed").path();
                let name = folder.file_name().expect("it has a name").to_string_lossy().into_owned();
                if name == "golden" {
                    continue;
                }
                for file in std::fs::read_dir(&folder).expect("it can be listed") {
                    found.push(format!("{name}/{}", file.expect("it can be listed").file_name().to_string_lossy()));
                }
            }
            found.sort();
            let mut sorted = listed.clone();
            sorted.sort();
            assert_eq!(found, sorted);
        }
    };
}

scripts! {
    lifecycle {
        create, delay, run_at, claim, complete, fail, nack, release, snooze, expiry, cancel, redrive,
        redrive_keep, options, resubmit
    }
    keys { ordering, fairness, limits, rate }
    options { expiry, attempt_timeout, retry, progress }
    backoff { fixed, linear, exponential, exp_equal_jitter, exp_full_jitter, explicit_delay, kept_delay }
    lease { length, extend, late_completion, tokens, workers, holders, tenants, outage, wall_jump, prefetch }
    order { priority, fifo, several_queues, all_queues, returns_go_to_the_tail, size }
    topic { new_tasks, attempts, leases, in_flight, consumers, rate, turns, retention, keys, versions, restart, tenant }
    pause { queue, by_itself, turns, restart }
    edit { waiting, payload_memory, amend, delete }
    operations { steps, conflicts, stop, restart, kept, forget }
    history { life, refused, others, truncated }
    idempotency { repeat, conflict, window, scope, outlives_the_task, until_ended, replace, debounce, late_request }
    retention { slices, live_tasks_stay, keyed, discard, discard_own }
    checkpoint { restart_everywhere, born_and_ended_between, payload_memory }
    webhooks { callbacks, redriven, deleted, kept, resent, subscriptions }
    schedules { slots, missed, changes, full, period, overlap }
    batches { callbacks, dependencies, open, cancel, shards }
}
