//! Submits new tasks, and resolves repeated idempotency keys.

use std::sync::Arc;

use api::v1::ImportedBody;
use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ScheduleTime, ShardId};
use cluster::Freshness;
use config::settings::Limits;
use queue::op::{Create, CreationKey};
use queue::options::TaskMetadata;
use queue::outcome::Created;
use queue::{Payload, Rejection, State, TaskId, TaskView};

use crate::caller::Caller;
use crate::create::imported::with_last_attempt;
use crate::create::new_task::NewTask;
use crate::create::own_values::OwnValues;
use crate::create::routing::{Creations, Router};
use crate::create::successor::Succession;
use crate::create::webhooks::WebhookGate;
use crate::error::{LegacyErrorText, rejected};
use crate::multi_submit::Submitted;
use crate::operations::{self, Creation};
use crate::shards::{Applied, Shards};
use crate::shared_state::SharedState;
use crate::warnings::Warnings;
use crate::{dialect, find};

/// How long a response waits until this node has applied the leader's entry.
const FIRST_TASK_WAIT: Millis = Millis(2_000);

/// Creates tasks.
pub struct TaskCreator {
    shards: Shards,
    limits: Limits,
    default_max_attempts: u32,
    error_bytes_max: usize,
    router: Router,
}

/// The task to return to a producer.
pub enum CreateResult {
    /// A new task. The request has its other fields.
    New(Created),
    /// The first task of a repeated idempotency key.
    Replayed(Arc<TaskView>),
}

impl CreateResult {
    /// Warns of the values of `create` that have not taken effect.
    pub fn warn_of_values(&self, create: &Create<'_>, warnings: &Warnings) {
        match self {
            CreateResult::New(created) => OwnValues::of(create).compare(created, warnings),
            CreateResult::Replayed(_) => OwnValues::of(create).replayed(warnings),
        }
    }
}

/// The trace context of a request, which its tasks store. The default is none.
#[derive(Default)]
pub struct TraceContext(Option<Arc<TaskMetadata>>);

impl TraceContext {
    /// Returns the trace context in `traced`.
    pub fn new(traced: TaskMetadata) -> TraceContext {
        TraceContext(traced.stored())
    }

    /// Adds the context to a checked task.
    pub(crate) fn add_to<'a>(&self, mut create: Create<'a>) -> Create<'a> {
        if let TraceContext(Some(trace)) = self {
            create.options = match create.options {
                None => Some(trace.clone()),
                Some(own) => {
                    let TaskMetadata { trace_parent, trace_state, .. } = trace.as_ref().clone();
                    TaskMetadata { trace_parent, trace_state, ..Arc::unwrap_or_clone(own) }.stored()
                }
            };
        }
        create
    }
}

impl TaskCreator {
    /// Returns the service for a thread that uses `shards`.
    pub fn new(shared: &SharedState, shards: &Shards) -> TaskCreator {
        TaskCreator {
            shards: shards.clone(),
            limits: shared.settings.limits,
            default_max_attempts: shared.settings.policy.max_attempts,
            error_bytes_max: shared.settings.policy.error_bytes_max,
            router: Router {
                shards: shards.clone(),
                webhooks: WebhookGate::new(shared, shards),
                spreads_new: shared.settings.spreads_queues && shards.count() > 1,
            },
        }
    }

    /// Returns the gate for the webhooks of tasks.
    pub fn webhooks(&self) -> &WebhookGate {
        &self.router.webhooks
    }

    /// Checks the header with which a request names the task that it continues.
    pub async fn succession(&self, caller: Caller<'_>, header: Option<&str>) -> Succession {
        let Some(header) = header else { return Succession::default() };
        Box::pin(Succession::of(&self.shards, caller, header)).await
    }

    /// Returns the maximum number of tasks in a request.
    pub fn batch_size_max(&self) -> usize {
        self.limits.batch_create_max
    }

    /// Returns the shards that any node may choose for a new task. The iterator does no work until it is used.
    pub fn shards_of<'a>(&'a self, create: &'a Create<'_>) -> impl Iterator<Item = ShardId> {
        std::iter::once(create).flat_map(|create| self.shards.of_queue(create.tenant, create.command))
    }

    /// Returns the home of a task's queue, in which batches and schedules create it.
    pub fn home_of(&self, create: &Create<'_>) -> ShardId {
        self.shards.home_of(create.tenant, create.command)
    }

    /// Checks that this node runs. Call it once for a request, before its tasks are submitted.
    ///
    /// # Errors
    /// It does not.
    pub fn check_running(&self) -> ApiResult<()> {
        self.shards.check_running()
    }

    /// Converts a task to an operation that all members can apply.
    ///
    /// # Errors
    /// The task is invalid.
    pub fn check<'a>(&self, caller: Caller<'a>, task: NewTask<'a>, trace: &TraceContext) -> ApiResult<Create<'a>> {
        self.check_at(self.shards.now(), caller, task, trace)
    }

    /// The same as [`TaskCreator::check`], for many tasks that arrived at `now`.
    ///
    /// # Errors
    /// The task is invalid.
    pub fn check_at<'a>(
        &self,
        now: ScheduleTime,
        caller: Caller<'a>,
        task: NewTask<'a>,
        trace: &TraceContext,
    ) -> ApiResult<Create<'a>> {
        let (mut create, key) = task.check(caller, &self.limits, now)?;
        self.webhooks().check(create.webhook)?;
        if let Some(text) = key {
            create = match create.parse_session_key(text) {
                Some(key) => create.in_session(key),
                None => create.keyed(text),
            };
        }
        Ok(trace.add_to(create))
    }

    /// Converts a task to the operation that adds it as the retry or dead letter `body`.
    ///
    /// # Errors
    /// The task is invalid, also for a dead letter.
    pub fn check_imported<'a>(
        &self,
        caller: Caller<'a>,
        mut task: NewTask<'a>,
        body: &ImportedBody<'_>,
        trace: &TraceContext,
    ) -> ApiResult<Create<'a>> {
        let now = self.shards.now();
        // A redrive would remove such an expiry too.
        task.options.expires_at.take_if(|time| body.dead == Some(true) && time.parse().is_some_and(|time| time <= now));
        with_last_attempt(self.check_at(now, caller, task, trace)?, body, self.error_bytes_max)
    }

    /// Creates a task, or returns the first task of its idempotency key.
    ///
    /// # Errors
    /// The queue refuses the task, or the shard is not available.
    pub async fn create(&self, caller: Caller<'_>, create: &Create<'_>) -> ApiResult<(Position, CreateResult)> {
        let route = self.router.route(create);
        if let Some(shard) = route.shard_for(create).filter(|_| !self.router.tries_to_spread(&route)) {
            if !create.webhook.is_empty() {
                Box::pin(self.webhooks().prepare(shard)).await;
            }
            let submitted = self.shards.submit(shard, &operations::create(create.clone()));
            let applied = submitted.await?;
            if !matches!(applied, (_, Err(Rejection::WrongShard))) {
                return self.result_of(caller, applied, create).await;
            }
        }
        // Boxed, because few tasks need more than one operation.
        let while_spreading = Box::pin(async {
            let mut tasks = Creations::default();
            self.add(&mut tasks, create.clone());
            let applied = self.create_all(tasks).await?.items.swap_remove(0)?;
            self.result_of(caller, applied, create).await
        });
        while_spreading.await
    }

    /// Adds a task to those that [`TaskCreator::create_all`] will submit.
    pub fn add(&self, tasks: &mut Creations, create: Create<'_>) {
        self.router.add(tasks, create);
    }

    /// Submits tasks. The call itself queues the operations. Pass each outcome to [`TaskCreator::settle`].
    ///
    /// # Errors
    /// No task is known to have been created.
    pub fn create_all(&self, tasks: Creations) -> impl Future<Output = ApiResult<Submitted<Creation>>> + use<> {
        self.router.submit(tasks)
    }

    /// Returns the final outcome of a creation. `create` returns its operation; only a conflict of keys needs it.
    ///
    /// # Errors
    /// The queue has refused the task.
    pub async fn settle<'c>(
        &self,
        caller: Caller<'_>,
        (position, outcome): Applied<Creation>,
        create: impl FnOnce() -> ApiResult<Create<'c>>,
    ) -> ApiResult<(Position, Creation)> {
        let mut applied = (position, dialect::creation(caller, outcome));
        if let (_, Err(Rejection::KeyConflict { first })) = applied
            && let Ok(create) = create()
            && let Some(repeated) = Box::pin(self.repeat_as_first(create, first, position)).await?
        {
            applied = repeated;
        }
        let (position, outcome) = applied;
        Ok((position, outcome.map_err(|rejection| rejected(&rejection, LegacyErrorText::Tasks, None))?))
    }

    /// Repeats a creation with the payload of the first task if the idempotency key is bound to other bytes, but both
    /// payloads have the same JSON value. Otherwise returns `None`.
    ///
    /// The log binds a key to a digest of the payload's bytes. That digest cannot change its meaning, because
    /// checkpoints store it and old logs depend on it. So this function compares the values, and
    /// submits the bytes to which the key is bound.
    async fn repeat_as_first(
        &self,
        create: Create<'_>,
        first: TaskId,
        position: Position,
    ) -> ApiResult<Option<Applied<Creation>>> {
        let (_, task) = self.find_after(position, &create.tenant.into(), first).await?;
        let (Some(Payload::Resident(payload)), Some(key)) = (task.as_ref().map(|task| &task.payload), create.key)
        else {
            return Ok(None);
        };
        let text = |payload| std::str::from_utf8(payload).unwrap_or_default();
        // If the bytes are equal, another field of the request differs.
        if **payload == *create.payload || !api::value::is_same(text(payload), text(create.payload)) {
            return Ok(None);
        }
        let repeated = match key {
            CreationKey::Ordinary(key) => Create { payload, ..create }.keyed(key.text),
            CreationKey::Session { key, .. } => Create { payload, ..create }.in_session(key),
        };
        self.shards.submit(position.shard, &operations::create(repeated)).await.map(Some)
    }

    /// The same as [`TaskCreator::settle`], with the first task of a repeated idempotency key in its current state.
    ///
    /// # Errors
    /// The queue has refused the task, or the first task cannot be read.
    pub async fn result_of(
        &self,
        caller: Caller<'_>,
        applied: Applied<Creation>,
        create: &Create<'_>,
    ) -> ApiResult<(Position, CreateResult)> {
        let (position, creation) = self.settle(caller, applied, || Ok(create.clone())).await?;
        let first = match creation {
            Creation::New(created) => return Ok((position, CreateResult::New(created))),
            Creation::Replayed(first) => first,
        };
        let (position, task) = Box::pin(self.find_after(position, caller.tenant(), first)).await?;
        // A session remembers a task beyond its deletion, whereas an ordinary key is free again.
        let is_in_session = matches!(create.additional_key().or(create.key), Some(CreationKey::Session { .. }))
            || create.session_in_text().is_some();
        let task = task.or_else(|| is_in_session.then(|| Arc::new(self.deleted_task(first, create))));
        let task = task.ok_or_else(|| {
            let detail = "the first task of this idempotency key no longer exists; retry the request";
            Box::new(Problem::new(Code::Overloaded, detail).retry_after(1000))
        })?;
        Ok((position, CreateResult::Replayed(task)))
    }

    /// Describes a task that no longer exists, from the request that has created it.
    fn deleted_task(&self, id: TaskId, create: &Create<'_>) -> TaskView {
        let now = self.shards.now();
        TaskView {
            id,
            tenant: create.tenant.into(),
            command: create.command.into(),
            payload: Payload::Resident(create.payload.into()),
            priority: create.priority,
            state: State::Ready,
            worker: None,
            instance: None,
            lease_until: None,
            attempts: 0,
            max_attempts: create.max_attempts.unwrap_or(self.default_max_attempts),
            error: Box::default(),
            run_at: None,
            created_at: now,
            updated_at: now,
            finished_at: None,
            ended_at: None,
            result: None,
            webhook: create.webhook.into(),
            idempotency_key: Box::default(),
            cancel_requested: false,
            options: create.options.clone(),
            history: Vec::new(),
        }
    }

    async fn find_after(&self, position: Position, tenant: &Arc<str>, id: TaskId) -> ApiResult<find::Found> {
        let freshness = Freshness::AtLeast { index: position.index, up_to: FIRST_TASK_WAIT };
        find::task(&self.shards, tenant, id, freshness).await
    }
}
