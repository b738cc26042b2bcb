//! Lets a running task add tasks or a child batch to its own batch.
//!
//! The key of a request results from the id of the task, so the same request of a later attempt has no further effect.

use api::v1::limits::NAME_BYTES_MAX;
use api::v1::resources::Batch;
use api::v1::{BatchBody, ChildrenBody};
use api::{ApiResult, Code, Problem};
use base::Position;
use data_encoding::HEXLOWER;
use queue::batches::{AddTasks, Parent, batch_id, home_of, new_id};
use queue::{TaskView, idempotency};
use serde_json::value::RawValue;

use crate::batches::changes::Change;
use crate::batches::members::{parse_batch, parse_tasks, parsed_bytes};
use crate::batches::service::{Batches, digest};
use crate::caller::Caller;
use crate::checks::no_unknown_field;
use crate::create::TraceContext;
use crate::error::{MapField, invalid_body};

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
        let request = |content: &[&[&RawValue]]| {
            let key = request_key(task, body.key.as_deref(), content)?;
            ApiResult::Ok(AddTasks { id: parent.batch, key, parent: Some(parent), ..AddTasks::default() })
        };
        match (&body.tasks, body.batch) {
            (Some(tasks), None) => {
                let _room = self.rooms.batches.reserve(parsed_bytes(tasks)).await?;
                self.add_members(caller, request(&[tasks])?, &parse_tasks(caller, tasks)?, trace).await
            }
            (None, Some(json)) => {
                let child = read_child(json).map_err(|problem| problem.map_field("batch"))?;
                let tasks = child.tasks.as_deref().unwrap_or_default();
                let _room = self.rooms.batches.reserve(parsed_bytes(tasks)).await?;
                let (members, description) =
                    parse_batch(caller, &child).map_err(|problem| problem.map_field("batch"))?;
                let name = serde_json::value::to_raw_value(&description.name).expect("a text is JSON");
                let request = request(&[tasks, &[&name], child.labels.as_slice(), child.callbacks.as_slice()])?;
                let id = new_id(home_of(&parent.batch), request.key);
                let request = AddTasks { id, is_new: true, is_sealed: true, description, ..request };
                self.add_members(caller, request, &members, trace).await
            }
            _ => Err(invalid_body("the request must have either tasks or batch")),
        }
    }
}

fn parent_of(task: &TaskView) -> ApiResult<Parent> {
    let part = task.options.as_ref().and_then(|options| options.batch.as_deref());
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
    Ok(child)
}

/// Identifies a request of a task by its own key, or else by its `content`: lists whose order does not count.
fn request_key(task: &TaskView, own: Option<&str>, content: &[&[&RawValue]]) -> ApiResult<[u8; 16]> {
    let name = match own {
        Some(key) if !(1..=NAME_BYTES_MAX).contains(&key.len()) => {
            let detail = format!("key must have 1 to {NAME_BYTES_MAX} bytes");
            return Err(Box::new(Problem::new(Code::InvalidField, detail).field("key")));
        }
        // Tasks and a child batch have different numbers of lists, so they can have the same key.
        Some(key) => format!("{} {key}", content.len()),
        None => content.iter().map(|list| sorted_digests(list) + ";").collect(),
    };
    Ok(idempotency::scope_digest(&task.tenant, &task.id.to_string(), &name))
}

fn sorted_digests(list: &[&RawValue]) -> String {
    let mut digests: Vec<[u8; 16]> = list.iter().map(|json| digest(json.get().as_bytes())).collect();
    digests.sort_unstable();
    HEXLOWER.encode(digests.as_flattened())
}
