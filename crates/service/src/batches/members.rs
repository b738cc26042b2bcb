//! Checks the tasks that a request adds to a batch.

use std::collections::BTreeMap;

use api::json::{Object, Text};
use api::v1::limits::{BATCH_DEPENDENCIES_MAX, BATCH_TASKS_MAX, NAME_BYTES_MAX};
use api::v1::{BatchBody, CallbacksBody, CreateBody, DependencyBody, PartBody};
use api::{ApiResult, Code, Problem};
use cluster::Freshness;
use queue::admission::Demand;
use queue::batches::{DEPENDENCIES_MAX, DependsOn, Description, IfFailed, NewPart, When};
use queue::outcome::QueueStats;
use queue::{Policy, Rejection};
use serde_json::value::RawValue;

use crate::caller::Caller;
use crate::create::{NewTask, OwnValues, TaskCreator, TraceContext};
use crate::error::{MapField, batch_too_large, invalid_body};
use crate::options::{check_labels, read_labels};
use crate::shards::Shards;
use crate::writing::refusal;
use crate::{checks, dialect, queries};

/// A task in a request.
pub(super) struct Member<'a> {
    part: PartBody<'a>,
    task: CreateBody<'a>,
    /// The items of `dependsOn`.
    depends_on: Vec<Dependency<'a>>,
    /// The condition of a callback task.
    when: Option<When>,
    /// Its path in the request.
    field: String,
}

/// An item of `dependsOn`. It is small, because a request has up to [`BATCH_DEPENDENCIES_MAX`] of them.
struct Dependency<'a> {
    name: Text<'a>,
    /// `None`: the task's field decides.
    if_failed: Option<IfFailed>,
}

pub(super) fn check_count(tasks: &[&RawValue]) -> ApiResult<()> {
    if tasks.len() > BATCH_TASKS_MAX {
        let detail = format!("a request adds at most {BATCH_TASKS_MAX} tasks to a batch; add further ones in parts");
        return Err(Box::new(Problem { detail, ..*batch_too_large(BATCH_TASKS_MAX) }));
    }
    Ok(())
}

/// Parses the field `tasks`.
pub(super) fn parse_tasks<'a>(caller: Caller<'_>, tasks: &[&'a RawValue]) -> ApiResult<Vec<Member<'a>>> {
    check_count(tasks)?;
    let (mut members, mut dependencies) = (Vec::with_capacity(tasks.len()), 0);
    for (index, json) in tasks.iter().enumerate() {
        let member = Member::parse(caller, json, None, format!("tasks[{index}]"))?;
        dependencies += member.depends_on.len();
        if dependencies > BATCH_DEPENDENCIES_MAX {
            let detail = format!(
                "the tasks of a request have at most {BATCH_DEPENDENCIES_MAX} names in dependsOn together; use \
                 dependsOnAll, or add them to an open batch in parts"
            );
            return Err(Box::new(Problem::new(Code::BatchTooLarge, detail).field("tasks")));
        }
        members.push(member);
    }
    Ok(members)
}

/// Estimates the memory that [`parse_tasks`] and the operation take. It can be many times the size of the text.
pub(super) fn parsed_bytes(tasks: &[&RawValue]) -> usize {
    // The request, the operation of the current try, and the decoded entry.
    const COPIES: usize = 3;
    // The shortest item of `dependsOn` is `"",`.
    let dependencies: usize = tasks.iter().map(|json| (json.get().len() / 3).min(DEPENDENCIES_MAX)).sum();
    tasks.len() * (size_of::<Member<'_>>() + COPIES * size_of::<NewPart<'_>>())
        + dependencies.min(BATCH_DEPENDENCIES_MAX) * (size_of::<Dependency<'_>>() + COPIES * size_of::<DependsOn<'_>>())
}

/// Parses the tasks and the callback tasks of a new batch, and checks its name and its labels.
pub(super) fn parse_batch<'a>(caller: Caller<'_>, body: &BatchBody<'a>) -> ApiResult<(Vec<Member<'a>>, Description)> {
    let name = body.name.as_deref().unwrap_or_default();
    if name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        let detail = format!("the name of a batch has at most {NAME_BYTES_MAX} bytes, and no control characters");
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("name")));
    }
    let labels = body.labels.map(|json| read_labels(json.get()).and_then(check_labels)).transpose()?;
    let mut members = parse_tasks(caller, body.tasks.as_deref().unwrap_or_default())?;
    members.extend(parse_callbacks(caller, body.callbacks)?);
    Ok((members, Description { name: name.into(), labels: labels.unwrap_or_default() }))
}

/// Parses an item of `dependsOn`.
fn parse_dependency(json: &RawValue) -> ApiResult<Dependency<'_>> {
    let mut dependency = DependencyBody::default();
    if json.get().starts_with('{') {
        dependency = serde_json::from_str(json.get()).unwrap_or_default();
        checks::no_unknown_field(dependency.unknown.as_deref()).map_err(|problem| problem.map_field("dependsOn"))?;
    } else if json.get().starts_with('"') {
        dependency.name = serde_json::from_str(json.get()).ok();
    }
    let Some(name) = dependency.name else {
        return Err(invalid_body("an item of dependsOn must be a name, or an object with name and ifFailed")
            .map_field("dependsOn"));
    };
    Ok(Dependency { name, if_failed: dependency.if_failed.as_deref().map(if_failed).transpose()? })
}

/// Reads the field `ifFailed`.
fn if_failed(given: &str) -> ApiResult<IfFailed> {
    let known = IfFailed::NAMES.iter().find(|(_, name)| *name == given).map(|(if_failed, _)| *if_failed);
    let problem = || Problem::new(Code::InvalidDependency, "ifFailed must be wait, cancel or run").field("ifFailed");
    known.ok_or_else(|| Box::new(problem()))
}

/// Parses the field `callbacks`.
fn parse_callbacks<'a>(caller: Caller<'_>, json: Option<&'a RawValue>) -> ApiResult<Vec<Member<'a>>> {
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
        let mut part: PartBody<'_> = serde_json::from_str(json.get()).map_err(invalid)?;
        for mistake in task.mistakes() {
            dialect::check(caller.dialect, mistake, caller.warnings).map_err(|problem| problem.map_field(&field))?;
        }
        let names = part.depends_on.take().unwrap_or_default();
        if names.len() > DEPENDENCIES_MAX {
            let detail =
                format!("a task can name at most {DEPENDENCIES_MAX} others; use dependsOnAll to wait for more");
            return Err(Box::new(Problem::new(Code::InvalidDependency, detail).field("dependsOn")).map_field(&field));
        }
        let mut depends_on = Vec::with_capacity(names.len());
        for json in names {
            depends_on.push(parse_dependency(json).map_err(|problem| problem.map_field(&field))?);
        }
        Ok(Member { depends_on, part, task, when, field })
    }

    /// Converts the task to its part of an operation.
    pub(super) fn check(
        &'a self,
        creator: &TaskCreator,
        caller: Caller<'a>,
        trace: &TraceContext,
    ) -> ApiResult<NewPart<'a>> {
        self.convert(creator, caller, trace).map_err(|problem| problem.map_field(&self.field))
    }

    fn convert(&'a self, creator: &TaskCreator, caller: Caller<'a>, trace: &TraceContext) -> ApiResult<NewPart<'a>> {
        let name = self.part.name.as_deref().unwrap_or_default();
        self.check_relations(name)?;
        let of_task = self.part.if_failed.as_deref().map_or(Ok(IfFailed::Wait), if_failed)?;
        let dependency =
            |on: &'a Dependency<'a>| DependsOn { name: &on.name, if_failed: on.if_failed.unwrap_or(of_task) };
        let depends_on = self.depends_on.iter().map(dependency).collect();
        let after_all = (self.part.depends_on_all == Some(true)).then_some(of_task);
        let task = creator.check(caller, NewTask::of_body(&self.task, caller.warnings)?, trace)?;
        Ok(NewPart { name, depends_on, after_all, when: self.when, shard: creator.home_of(&task), task })
    }

    fn check_relations(&self, name: &str) -> ApiResult<()> {
        let bad = |field: &str, code, detail: String| Err(Box::new(Problem::new(code, detail).field(field)));
        let has_dependencies = !self.depends_on.is_empty() || self.part.depends_on_all == Some(true);
        if self.task.idempotency_key.is_some() {
            let detail = "a batch creates each of its tasks once; remove idempotencyKey";
            return bad("idempotencyKey", Code::InvalidField, detail.into());
        }
        if name.len() > NAME_BYTES_MAX {
            return bad(
                "name",
                Code::InvalidDependency,
                format!("the name of a task has at most {NAME_BYTES_MAX} bytes"),
            );
        }
        if self.when.is_some() && (has_dependencies || !name.is_empty()) {
            return bad("dependsOn", Code::InvalidDependency, "a callback task has no name and no dependsOn".into());
        }
        if self.part.if_failed.is_some() && !has_dependencies {
            return bad("ifFailed", Code::InvalidDependency, "ifFailed requires dependsOn or dependsOnAll".into());
        }
        Ok(())
    }
}

/// The checked tasks of a request, and the members from which they come.
pub(super) struct Admission<'a> {
    pub(super) caller: Caller<'a>,
    pub(super) members: &'a [Member<'a>],
    pub(super) parts: &'a [NewPart<'a>],
    pub(super) demand: Demand,
    /// The policy of queues without their own.
    pub(super) general: &'a Policy,
    /// The tasks wait for `maxPending` and for the quota of live tasks. Otherwise these refuse the request.
    pub(super) waits_for_room: bool,
}

impl Admission<'_> {
    /// Refuses tasks that the cluster or their queues would refuse now.
    pub(super) async fn check(&self, shards: &Shards) -> ApiResult<()> {
        shards.admit(self.caller.tenant(), self.demand)?;
        // A shard at its limit of live tasks refuses a producer, whose tasks could not start.
        let of_queues = if self.demand == Demand::AddsToBatch { Demand::AddsTasks } else { self.demand };
        let mut by_queue: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, part) in self.parts.iter().enumerate() {
            by_queue.entry(part.task.command).or_default().push(index);
        }
        for (command, indexes) in by_queue {
            let shard = self.parts[indexes[0]].shard;
            let question = queries::refusal(self.caller.tenant().clone(), of_queues);
            if let (_, Some(rejection)) = shards.read(shard, question, Freshness::STALE).await? {
                return Err(shards.refuse(self.caller.tenant(), &rejection));
            }
            if !self.waits_for_room {
                let (_, quota) =
                    shards.read(shard, queries::quota(self.caller.tenant().clone()), Freshness::STALE).await?;
                quota.check_task().map_err(|rejection| shards.refuse(self.caller.tenant(), &rejection))?;
            }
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
            starting += u64::from(part.when.is_none() && part.depends_on.is_empty() && part.after_all.is_none());
        }
        let Some(most) = limits.pending.filter(|_| starting > 0 && !self.waits_for_room) else { return Ok(()) };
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
