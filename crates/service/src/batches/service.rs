//! Creates, extends and cancels batches.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ApiResult;
use api::v1::resources::Batch;
use api::v1::{AddTasksBody, BatchBody, OnRedrive, WhenFull};
use base::{Position, ShardId};
use config::settings::Settings;
use futures_util::future::join_all;
use queue::batches::{AddTasks, BatchId, batch_id, batch_text, home_of, new_id};
use queue::idempotency;
use queue::op::ReadyAt;

use crate::batch_queues::BatchQueues;
use crate::batches::changes::{Added, Change};
use crate::batches::choices::{on_redrive, when_full};
use crate::batches::members::{Admission, Member, parse_batch, parse_tasks, parsed_bytes};
use crate::batches::resources::batch_to_api;
use crate::batches::stored::not_found;
use crate::bulk::Bulk;
use crate::caller::Caller;
use crate::create::{TaskCreator, TraceContext};
use crate::ids;
use crate::room::Rooms;
use crate::shards::Shards;
use crate::shared_state::SharedState;

/// Creates, extends, cancels and reads batches.
pub struct Batches {
    pub(super) shards: Shards,
    pub(super) rooms: Arc<Rooms>,
    pub(super) batch_queues: Arc<BatchQueues>,
    settings: Arc<Settings>,
    creator: TaskCreator,
    bulk: Bulk,
}

/// What a request that adds tasks has beside its fields.
pub struct Submission<'a> {
    /// Its idempotency key.
    pub key: Option<String>,
    /// Its body. A repetition must have the same bytes.
    pub json: &'a [u8],
    /// Its trace context.
    pub trace: TraceContext,
}

impl Submission<'_> {
    /// Returns a request without tasks to the batch `id`, or for a new batch if that is empty.
    fn request(&self, caller: Caller<'_>, id: &str) -> AddTasks<'static> {
        let key =
            self.key.as_deref().map_or_else(ids::random, |key| idempotency::scope_digest(caller.tenant(), id, key));
        AddTasks { key, body: digest(self.json), ..AddTasks::default() }
    }
}

/// Returns the digest of a JSON text, in which white space does not count.
pub(super) fn digest(json: &[u8]) -> [u8; 16] {
    idempotency::body_digest(json, 0, "", None, &ReadyAt::Now)
}

impl Batches {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Batches {
        Batches {
            shards: shards.clone(),
            rooms: shared.rooms.clone(),
            batch_queues: shared.batch_queues.clone(),
            settings: shared.settings.clone(),
            creator: TaskCreator::new(shared, shards),
            bulk: Bulk::new(shared, shards),
        }
    }

    /// Creates a batch.
    pub async fn create(
        &self,
        caller: Caller<'_>,
        body: &BatchBody<'_>,
        submission: &Submission<'_>,
    ) -> ApiResult<(Position, Batch)> {
        let _room = self.rooms.batches.reserve(parsed_bytes(body.tasks.as_deref().unwrap_or_default())).await?;
        let (members, description) = parse_batch(caller, body)?;
        let request = submission.request(caller, "");
        let home = ShardId(u16::from_be_bytes([request.key[0], request.key[1]]) % self.shards.count());
        let (id, is_sealed) = (new_id(home, request.key), !body.open.unwrap_or(false));
        let keeps_runs = on_redrive(body.on_redrive.as_deref())? == OnRedrive::Keep;
        let request = AddTasks { id, is_new: true, is_sealed, description, keeps_runs, ..request };
        let when_full = when_full(body.when_full.as_deref())?;
        self.add_members(caller, request, &members, when_full, &submission.trace).await.map(Added::into_response)
    }

    /// Adds tasks to an open batch, or seals it.
    pub async fn add(
        &self,
        caller: Caller<'_>,
        id: &str,
        body: &AddTasksBody<'_>,
        submission: &Submission<'_>,
    ) -> ApiResult<(Position, Batch)> {
        let is_sealed = body.seal.unwrap_or(false);
        let request = AddTasks { id: self.read_id(id)?, is_sealed, ..submission.request(caller, id) };
        let tasks = body.tasks.as_deref().unwrap_or_default();
        let _room = self.rooms.batches.reserve(parsed_bytes(tasks)).await?;
        let (members, when_full) = (parse_tasks(caller, tasks)?, when_full(body.when_full.as_deref())?);
        self.add_members(caller, request, &members, when_full, &submission.trace).await.map(Added::into_response)
    }

    /// Checks tasks, and submits `request` with them and with the caller's tenant.
    pub(super) async fn add_members(
        &self,
        caller: Caller<'_>,
        request: AddTasks<'_>,
        members: &[Member<'_>],
        when_full: WhenFull,
        trace: &TraceContext,
    ) -> ApiResult<Added> {
        let parts = members.iter().map(|member| member.check(&self.creator, caller, trace));
        let parts = parts.collect::<ApiResult<Vec<_>>>()?;
        self.shards.check_running()?;
        let tenant = caller.tenant();
        let change = Change { shards: &self.shards, tenant, id: request.id };
        let (general, waits_for_room) = (&self.settings.policy, when_full == WhenFull::Wait);
        let request = AddTasks { tasks: parts, ..request };
        let (parts, demand) = (&request.tasks, request.demand());
        let admission = Admission { caller, members, parts, demand, general, waits_for_room };
        // A batch frees its memory only when it ends, so a request that only seals it needs no room.
        if (request.is_new || !parts.is_empty())
            && let Err(refusal) = admission.check(&self.shards).await
            // The tasks of the first request can be the cause, and its repetition adds none.
            && !change.adds_nothing(&request).await?
        {
            return Err(refusal);
        }
        let with_webhooks: BTreeSet<ShardId> =
            parts.iter().filter(|part| !part.task.webhook.is_empty()).map(|part| part.shard).collect();
        join_all(with_webhooks.into_iter().map(|shard| self.creator.webhooks().prepare(shard))).await;
        change.add(AddTasks { tenant, ..request }).await
    }

    /// Cancels a batch with its tasks.
    pub async fn cancel(&self, caller: Caller<'_>, id: &str) -> ApiResult<(Position, Batch)> {
        let id = self.read_id(id)?;
        self.shards.check_running()?;
        // A redrive that continued would start tasks again behind the cancellation.
        self.bulk.stop_redrives_of(caller, &batch_text(&id)).await?;
        let change = Change { shards: &self.shards, tenant: caller.tenant(), id };
        let ((position, batch), was_closed) = change.cancel().await?;
        if was_closed && batch.is_cancelled {
            self.bulk.cancel_detached(caller, &batch_text(&id)).await?;
        }
        Ok((position, batch_to_api(&batch)))
    }

    pub(super) fn read_id(&self, text: &str) -> ApiResult<BatchId> {
        batch_id(text).filter(|id| home_of(id).0 < self.shards.count()).ok_or_else(not_found)
    }
}
