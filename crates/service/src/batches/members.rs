//! Checks the tasks that a request adds to a batch.

use std::collections::BTreeMap;

use api::json::Object;
use api::v1::{CallbacksBody, CreateBody, PartBody};
use api::{ApiResult, Code, Problem};
use cluster::Freshness;
use queue::batches::{DEPENDENCIES_MAX, NewPart, TASKS_MAX, When};
use queue::outcome::QueueStats;
use queue::{Policy, Rejection};
use serde_json::value::RawValue;

use crate::caller::Caller;
use crate::create::{Creating, NewTask, OwnValues, TraceContext};
use crate::error::{MapField, batch_too_large, invalid_body};
use crate::shards::Shards;
use crate::writing::refusal;
use crate::{checks, dialect, queries};

// The schema states the limit that the state machine has.
const _: () = assert!(TASKS_MAX == api::v1::limits::BATCH_TASKS_MAX);

/// Maximum length of a task's name in its batch, in bytes.
const NAME_MAX: usize = 128;

/// A task in a request.
pub(super) struct Member<'a> {
    part: PartBody<'a>,
    task: CreateBody<'a>,
    /// The condition of a callback task.
    when: Option<When>,
    /// Its path in the request.
    field: String,
}

/// Parses the field `tasks`.
pub(super) fn parse_tasks<'a>(caller: Caller<'_>, tasks: &[&'a RawValue]) -> ApiResult<Vec<Member<'a>>> {
    if tasks.len() > TASKS_MAX {
        return Err(batch_too_large(TASKS_MAX));
    }
    tasks.iter().enumerate().map(|(index, json)| Member::parse(caller, json, None, format!("tasks[{index}]"))).collect()
}

/// Parses the field `callbacks`.
pub(super) fn parse_callbacks<'a>(caller: Caller<'_>, json: Option<&'a RawValue>) -> ApiResult<Vec<Member<'a>>> {
    let Some(json) = json else { return Ok(Vec::new()) };
    let callbacks: CallbacksBody<'_> = serde_json::from_str(json.get())
        .map_err(|error| invalid_body(format!("invalid callbacks: {error}")).map_field("callbacks"))?;
    checks::no_unknown_field(callbacks.unknown.as_deref()).map_err(|problem| problem.map_field("callbacks"))?;
    let all = [(When::Ended, callbacks.ended), (When::Succeeded, callbacks.succeeded), (When::Died, callbacks.died)];
    let parse = |when: When, json| Member::parse(caller, json, Some(when), format!("callbacks.{}", when.name()));
    all.into_iter().filter_map(|(when, json)| Some(parse(when, json?))).collect()
}

impl<'a> Member<'a> {
    fn parse(caller: Caller<'_>, json: &'a RawValue, when: Option<When>, field: String) -> ApiResult<Member<'a>> {
        let invalid = |error: serde_json::Error| invalid_body(format!("invalid task: {error}")).map_field(&field);
        let task: CreateBody<'_> = serde_json::from_str(json.get()).map_err(invalid)?;
        let part: PartBody<'_> = serde_json::from_str(json.get()).map_err(invalid)?;
        for mistake in task.mistakes() {
            dialect::check(caller.dialect, mistake, caller.warnings).map_err(|problem| problem.map_field(&field))?;
        }
        Ok(Member { part, task, when, field })
    }

    /// Converts the task to its part of an operation.
    pub(super) fn check(
        &'a self,
        creating: &Creating,
        caller: Caller<'a>,
        trace: &TraceContext,
    ) -> ApiResult<NewPart<'a>> {
        let name = self.part.name.as_deref().unwrap_or_default();
        let depends_on: Vec<&str> = self.part.depends_on.iter().flatten().map(|name| &**name).collect();
        let task = self
            .check_relations(name, &depends_on)
            .and_then(|()| creating.check(caller, NewTask::of_body(&self.task, caller.warnings)?, trace))
            .map_err(|problem| problem.map_field(&self.field))?;
        Ok(NewPart { name, depends_on, when: self.when, shard: creating.shard_of(&task), task })
    }

    fn check_relations(&self, name: &str, depends_on: &[&str]) -> ApiResult<()> {
        let bad = |field: &str, code, detail: String| Err(Box::new(Problem::new(code, detail).field(field)));
        if self.task.idempotency_key.is_some() {
            let detail = "a batch creates each of its tasks once; remove idempotencyKey";
            return bad("idempotencyKey", Code::InvalidField, detail.into());
        }
        if name.len() > NAME_MAX {
            return bad("name", Code::InvalidDependency, format!("the name of a task has at most {NAME_MAX} bytes"));
        }
        if depends_on.len() > DEPENDENCIES_MAX {
            let detail = format!("a task can depend on at most {DEPENDENCIES_MAX} others");
            return bad("dependsOn", Code::InvalidDependency, detail);
        }
        if self.when.is_some() && !(name.is_empty() && depends_on.is_empty()) {
            return bad("dependsOn", Code::InvalidDependency, "a callback task has no name and no dependsOn".into());
        }
        Ok(())
    }
}

/// The checked tasks of a request, and the members from which they come.
pub(super) struct Admission<'a> {
    pub(super) caller: Caller<'a>,
    pub(super) members: &'a [Member<'a>],
    pub(super) parts: &'a [NewPart<'a>],
    /// The policy of queues without their own.
    pub(super) general: &'a Policy,
}

impl Admission<'_> {
    /// Refuses tasks that their queues would refuse now. Tasks that start later do not wait for room in their queues.
    pub(super) async fn check(&self, shards: &Shards) -> ApiResult<()> {
        let mut by_queue: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, part) in self.parts.iter().enumerate() {
            by_queue.entry(part.task.command).or_default().push(index);
        }
        for (command, indexes) in by_queue {
            let shard = self.parts[indexes[0]].shard;
            if let (_, true) = shards.read(shard, queries::is_full(), Freshness::STALE).await? {
                return Err(refusal(&Rejection::TooManyTasks));
            }
            let (_, quota) = shards.read(shard, queries::quota(self.caller.tenant().clone()), Freshness::STALE).await?;
            quota.check_task().map_err(|rejection| refusal(&rejection))?;
            let question = queries::queue(self.caller.tenant().clone(), command.into());
            let (_, queue) = shards.read(shard, question, Freshness::STALE).await?;
            self.check_policy(&queue, &indexes)?;
        }
        Ok(())
    }

    /// Checks the tasks at `indexes` against the policy of their queue.
    fn check_policy(&self, queue: &QueueStats, indexes: &[usize]) -> ApiResult<()> {
        let Some(own) = &queue.policy else { return Ok(()) };
        let (limits, warnings) = (own.policy.limits, self.caller.warnings);
        let mut starting = 0;
        for &index in indexes {
            let part = &self.parts[index];
            let foresee = || OwnValues::of(&part.task).foresee(&own.policy, self.general, warnings);
            if part.when.is_none() {
                warnings.of_item("tasks", index, foresee)
            } else {
                foresee()
            }
            if let Some(most) = limits.payload_bytes.filter(|most| part.task.payload.len() as u64 > *most) {
                return Err(refusal(&Rejection::PayloadTooLarge { most }).map_field(&self.members[index].field));
            }
            starting += u64::from(part.when.is_none() && part.depends_on.is_empty());
        }
        let Some(most) = limits.pending.filter(|_| starting > 0) else { return Ok(()) };
        if starting > most {
            let detail = format!(
                "the request starts {starting} tasks in the queue {}, whose policy allows {most} waiting tasks \
                 (limits.maxPending); add them to an open batch in parts",
                queue.command
            );
            return Err(Box::new(Problem::new(Code::BatchTooLarge, detail)));
        }
        if queue.depth.ready_total() + queue.depth.delayed + starting > most {
            return Err(refusal(&Rejection::QueueFull));
        }
        Ok(())
    }
}
