//! Lets a running task add tasks or a child batch to its own batch.
//!
//! The keys of a request and of its children result from the id of the task, so a later attempt adds only what is new.

use api::v1::resources::Batch;
use api::v1::{BatchBody, ChildrenBody};
use api::{ApiResult, Code, Problem};
use base::Position;
use cluster::Freshness;
use data_encoding::HEXLOWER;
use queue::batches::{AddTasks, Addition, BatchId, Parent, Recognition, batch_id, home_of, new_id};
use queue::history::{HistoryKind, entries};
use queue::{TaskView, idempotency};
use serde_json::value::RawValue;

use crate::batches::changes::{Added, Change};
use crate::batches::choices::when_full;
use crate::batches::identities::{Children, check_key, shortened};
use crate::batches::members::{check_count, parse_batch, parse_tasks, parsed_bytes};
use crate::batches::service::{Batches, digest};
use crate::caller::Caller;
use crate::checks::no_unknown_field;
use crate::create::TraceContext;
use crate::error::{MapField, invalid_body};
use crate::lookup::{self, Search};
use crate::queries;

const MAY_DOUBLE: &str = "this task has started before the upgrade to version 0.5, and no earlier attempt has sent \
                          this request; children that it has added before the upgrade are added again";

const DISCARDED: &str = "an earlier request of this task has used a key for other content, or for a child batch that \
                         can no longer change; the new content was not added";

const REPEATED: &str = "this attempt has already sent the same children, so nothing was added; to add equal ones on \
                        purpose, send them in one request, or give each its own key";

const UNMATCHED_TASKS: &str = "an earlier attempt has added tasks that this one has not sent so far, and they still \
                               count; if the new tasks replace them, both run: give each task a key";

const UNMATCHED_BATCH: &str = "this child batch is new, and one of an earlier attempt still counts; if they are meant \
                               to be the same, their tasks run twice: send a batchKey in each attempt";

impl Batches {
    /// Adds the children of `task`, whose lease the caller holds. Returns the batch that has received the tasks.
    pub async fn add_children(
        &self,
        caller: Caller<'_>,
        task: &TaskView,
        body: &ChildrenBody<'_>,
        trace: &TraceContext,
    ) -> ApiResult<(Position, Batch)> {
        let parent = parent_of(task)?;
        let added = self.add_to_parent(caller, task, parent, body, trace).await;
        if added.as_ref().is_err_and(|problem| matches!(problem.code, Code::BatchNotFound | Code::BatchSealed))
            && (Change { shards: &self.shards, tenant: caller.tenant(), id: parent.batch }).has_called(task.id).await?
        {
            let detail = "a callback task cannot add to its batch; create another batch, or use dependsOnAll instead";
            return Err(Box::new(Problem::new(Code::BatchSealed, detail)));
        }
        added
    }

    async fn add_to_parent(
        &self,
        caller: Caller<'_>,
        task: &TaskView,
        parent: Parent,
        body: &ChildrenBody<'_>,
        trace: &TraceContext,
    ) -> ApiResult<(Position, Batch)> {
        let locate = |problem: Box<Problem>| if body.batch.is_some() { problem.map_field("batch") } else { problem };
        let batch_key = body.batch_key.as_deref().map(|key| check_key("batchKey", key)).transpose()?;
        let child = body.batch.map(read_child).transpose().map_err(locate)?;
        let tasks = match (&body.tasks, &child) {
            (Some(_), None) if batch_key.is_some() => {
                return Err(invalid_body("batchKey requires batch").map_field("batchKey"));
            }
            (Some(tasks), None) => tasks.as_slice(),
            (None, Some(child)) => child.tasks.as_deref().unwrap_or_default(),
            _ => return Err(invalid_body("the request must have either tasks or batch")),
        };
        check_count(tasks).map_err(locate)?;
        let copied: usize = tasks.iter().map(|json| json.get().len()).sum();
        let _room = self.rooms.batches.reserve(parsed_bytes(tasks) + copied).await?;
        let id = adder_name(task);
        let children = Children::read(&id, tasks).map_err(locate)?;
        let when_full = when_full(body.when_full.as_deref().or(child.as_ref().and_then(|of| of.when_full.as_deref())))?;
        let request = AddTasks {
            id: parent.batch,
            key: request_key(task, body, tasks, child.as_ref())?,
            body: children.digest(child.as_ref()),
            parent: Some(parent),
            recognition: Some(Box::new(recognition(task, body, &children, child.as_ref()))),
            ..AddTasks::default()
        };
        if self.may_double(task, &request).await? {
            caller.warnings.add("tasks", MAY_DOUBLE);
        }
        let new_id = new_id(home_of(&parent.batch), request.key);
        let added = if let Some(child) = child {
            let child = BatchBody { tasks: Some(children.tasks()), ..child };
            let (members, description) = parse_batch(caller, &child).map_err(locate)?;
            let request = AddTasks { id: new_id, is_new: true, is_sealed: true, description, ..request };
            self.add_members(caller, request, &members, when_full, trace).await?
        } else {
            self.add_members(caller, request, &parse_tasks(caller, &children.tasks())?, when_full, trace).await?
        };
        if let Some((field, detail)) = warning(&added, new_id, body, &children) {
            caller.warnings.add(field, detail);
        }
        Ok(added.into_response())
    }

    /// Returns whether an earlier attempt may have added some of the children under the rules of version 0.4. These
    /// record one digest for a request, and neither its sender nor its tasks.
    async fn may_double(&self, task: &TaskView, request: &AddTasks<'_>) -> ApiResult<bool> {
        // Every task that starts under the newer rules has this flag.
        if task.options.as_ref().and_then(|options| options.batch.as_ref()).is_some_and(|part| part.waits_for_room) {
            return Ok(false);
        }
        let change = Change { shards: &self.shards, tenant: &task.tenant, id: request.id };
        Ok((task.attempts > 1 || self.was_redriven(task).await?) && !change.adds_nothing(request).await?)
    }

    async fn was_redriven(&self, task: &TaskView) -> ApiResult<bool> {
        let question = queries::history(task.tenant.clone(), task.id, None);
        let search = Search { tenant: &task.tenant, id: task.id, question, freshness: Freshness::STALE, wait: None };
        let (_, Some(task)) = lookup::without_payload(&self.shards, &search).await? else { return Ok(false) };
        Ok(entries(&task).unwrap_or_default().iter().any(|entry| entry.what == HistoryKind::Redriven))
    }
}

/// Says how the children of a task may differ from what it has meant to add. SDKs log these two fields. `new_id`: the
/// id that a new child batch would have.
fn warning(
    added: &Added,
    new_id: BatchId,
    body: &ChildrenBody<'_>,
    children: &Children<'_>,
) -> Option<(&'static str, &'static str)> {
    match added.addition? {
        Addition::Done { has_discarded: true, .. } if added.batch.is_cancelled => {
            Some(("tasks", "the batch for these tasks is cancelled; the new ones were not added"))
        }
        Addition::Done { has_discarded: true, .. } => Some(("key", DISCARDED)),
        // A key asks for this effect.
        Addition::Repeated(_) if children.keyless.is_empty() => None,
        Addition::Repeated(_) => Some(("tasks", REPEATED)),
        Addition::Unmatched(id) if id == new_id && body.batch_key.is_none() => Some(("tasks", UNMATCHED_BATCH)),
        Addition::Unmatched(_) => Some(("tasks", UNMATCHED_TASKS)),
        Addition::Done { .. } | Addition::Dormant(_) => None,
    }
}

/// Returns [`Recognition::saved`]. Batches store it, so it must not change.
fn saved_digest(task: &TaskView) -> u64 {
    let Some(saved) = task.options.as_ref().map(|options| &options.saved).filter(|saved| !saved.is_empty()) else {
        return 0;
    };
    let text = serde_json::to_string(saved).expect("texts are JSON");
    shortened(idempotency::scope_digest("", "saved", &text))
}

fn recognition(
    task: &TaskView,
    body: &ChildrenBody<'_>,
    children: &Children<'_>,
    child: Option<&BatchBody<'_>>,
) -> Recognition {
    let run =
        task.options.as_ref().and_then(|options| options.batch.as_ref()).map_or(0, |part| part.run + part.revision);
    let (batch_key, saved) = (body.batch_key.as_deref(), Some(saved_digest(task)));
    let is_marked = batch_key.is_some() || children.has_keys() || children.has_occurrences;
    // Requests with different keys can have equal tasks on purpose.
    if body.key.is_some() && !is_marked {
        return Recognition { task: Some(task.id), run, saved, ..Recognition::default() };
    }
    // The number of an attempt repeats after a redrive, and a lease token is optional.
    let claim = format!("{} {}", task.attempts, task.updated_at.0);
    let attempt = shortened(idempotency::scope_digest("", "attempt", body.lease_token.as_deref().unwrap_or(&claim)));
    let batch = child.map(|child| children.child_match(child, batch_key));
    // Each attempt counts occurrences from its own beginning, which saved state moves.
    let is_numbered = (body.key.is_some() || children.has_occurrences) && saved == Some(0);
    let counts_equals = child.is_none() && !is_numbered;
    let unnumbered = if counts_equals { children.keyless.clone() } else { Vec::new() };
    Recognition { task: Some(task.id), run, attempt, tasks: children.identities.clone(), unnumbered, batch, saved }
}

/// Returns the scope of all keys. With another revision, a task recognises none of its earlier children.
fn adder_name(task: &TaskView) -> String {
    match task.options.as_ref().and_then(|options| options.batch.as_ref()).map_or(0, |part| part.revision) {
        0 => task.id.to_string(),
        revision => format!("{} {revision}", task.id),
    }
}

fn parent_of(task: &TaskView) -> ApiResult<Parent> {
    let part = task.options.as_ref().and_then(|options| options.batch.as_deref());
    if part.is_some_and(|part| part.is_detached) {
        let detail = "the task was redriven by force and its batch no longer counts it, so it cannot add to the batch";
        return Err(Box::new(Problem::new(Code::BatchSealed, detail)));
    }
    let parent = part.and_then(|part| Some(Parent { batch: batch_id(&part.id)?, number: part.number }));
    let detail = "the task belongs to no batch, so it cannot add to one; create it with POST /v1/codeq/batches";
    parent.ok_or_else(|| Box::new(Problem::new(Code::NotInBatch, detail)))
}

fn read_child(json: &RawValue) -> ApiResult<BatchBody<'_>> {
    let child: BatchBody<'_> =
        serde_json::from_str(json.get()).map_err(|error| invalid_body(format!("invalid batch: {error}")))?;
    no_unknown_field(child.unknown.as_deref())?;
    if child.open == Some(true) {
        let detail = "a child batch cannot be open; its tasks can add further ones while they run";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("open")));
    }
    if child.on_redrive.is_some() {
        let detail = "a child batch follows its parent; set onRedrive in the outermost batch";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("onRedrive")));
    }
    Ok(child)
}

/// Identifies a whole request by its own key, or else by its bytes. Batches have the keys that version 0.4 recorded.
fn request_key(
    task: &TaskView,
    body: &ChildrenBody<'_>,
    tasks: &[&RawValue],
    child: Option<&BatchBody<'_>>,
) -> ApiResult<[u8; 16]> {
    let mut lists = vec![sorted_digests(tasks)];
    if let Some(child) = child {
        let name = serde_json::value::to_raw_value(child.name.as_deref().unwrap_or_default()).expect("a text is JSON");
        lists.push(sorted_digests(&[&*name]));
        lists.extend([child.labels, child.callbacks].map(|json| sorted_digests(json.as_slice())));
    }
    let name = match body.key.as_deref() {
        // Tasks and a child batch have different numbers of lists, so they can have the same key.
        Some(key) => format!("{} {}", lists.len(), check_key("key", key)?),
        None => format!("{};{}", lists.join(";"), body.batch_key.as_deref().unwrap_or_default()),
    };
    Ok(idempotency::scope_digest(&task.tenant, &adder_name(task), &name))
}

fn sorted_digests(list: &[&RawValue]) -> String {
    let mut digests: Vec<[u8; 16]> = list.iter().map(|json| digest(json.get().as_bytes())).collect();
    digests.sort_unstable();
    HEXLOWER.encode(digests.as_flattened())
}
