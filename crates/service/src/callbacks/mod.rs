//! Callbacks: the results of tasks on their way to webhooks.

mod purge;

use std::sync::Arc;

use api::v1::resources::{Callback, CallbackPage, RedeliverBody, Redelivered, WebhookSecret};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::codec::{Malformed, Reader, Write};
use base::{Position, ShardId};
use cluster::Freshness;
use queue::checkpoint::COMPLETED;
use queue::webhooks::{CallbackId, CallbackOp, CallbacksOf, Resend, ending_of};
use queue::{Rejection, State, TaskId, TaskKey};

use crate::caller::Caller;
use crate::checks::no_unknown_field;
use crate::create::WebhookGate;
use crate::cursor::PageRequest;
use crate::error::{LegacyErrorText, rows_unavailable, task_not_found};
use crate::filter::{after, bad, before, unknown_parameter};
use crate::multi_submit::MultiSubmit;
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::webhooks::Webhooks;
use crate::wire::{self, has_ended};
use crate::writing::refusal;
use crate::{find, operations, queries};

const PENDING: &str = "PENDING";
const FAILED: &str = "FAILED";

/// Number of operations of a redelivery by filter, or of a purge, in one entry.
const CHANGES_PER_ENTRY: usize = 500;

/// Number of callbacks of a deleted task among which a redelivery takes the latest.
const ENDINGS_MAX: usize = 100;

/// Lists, repeats and deletes the calls of webhooks.
pub struct Callbacks {
    shards: Shards,
    webhooks: WebhookGate,
    current: Arc<Webhooks>,
}

/// Selects callbacks.
#[derive(Debug, Default)]
pub struct CallbackFilter(CallbacksOf);

impl CallbackFilter {
    /// Adds a condition.
    ///
    /// # Errors
    /// The name is unknown, or the value is invalid.
    pub fn add(&mut self, name: &str, value: &str) -> ApiResult<()> {
        let CallbackFilter(of) = self;
        match name {
            "state" if [PENDING, FAILED].contains(&value) => of.has_failed = Some(value == FAILED),
            "state" => return Err(bad(name, value, "PENDING or FAILED")),
            "command" => of.command = Some(value.into()),
            "urlPrefix" => of.url_prefix = Some(value.into()),
            "finishedAfter" => after(&mut of.ended, name, value)?,
            "finishedBefore" => before(&mut of.ended, name, value)?,
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    }

    fn of(self, caller: Caller<'_>) -> CallbacksOf {
        CallbacksOf { tenant: Some(caller.tenant().clone()), ..self.0 }
    }
}

impl Callbacks {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Callbacks {
        Callbacks {
            shards: shards.clone(),
            webhooks: WebhookGate::new(shared, shards),
            current: shared.webhooks.clone(),
        }
    }

    /// Returns the current secret of the caller's tenant. The shared secret stays hidden: it signs for all tenants.
    pub async fn secret(&self, caller: Caller<'_>) -> ApiResult<WebhookSecret> {
        let mut secrets = self.current.settings().secrets.of_tenant(caller.tenant());
        secrets.extend(self.current.generated_secret(&self.shards, caller.tenant()).await?);
        let detail = "this server has only a shared secret, or a member of version 0.6; its operator must set \
                      webhook.tenantKeys";
        let secret = secrets.first().ok_or_else(|| Box::new(Problem::new(Code::NoWebhookSecret, detail)))?;
        Ok(WebhookSecret { tenant_id: caller.tenant().to_string(), secret: secret.text().into() })
    }

    /// Restarts the tries of the results that meet the conditions. After an error, some of them may have restarted.
    pub async fn redeliver_many(&self, caller: Caller<'_>, body: &RedeliverBody<'_>) -> ApiResult<Redelivered> {
        no_unknown_field(body.unknown.as_deref())?;
        let mut filter = CallbackFilter::default();
        let conditions = [
            ("state", Some(body.state.as_deref().unwrap_or(FAILED))),
            ("command", body.command.as_deref()),
            ("urlPrefix", body.url_prefix.as_deref()),
            ("finishedAfter", body.finished_after.as_deref()),
            ("finishedBefore", body.finished_before.as_deref()),
        ];
        conditions.into_iter().try_for_each(|(name, value)| value.map_or(Ok(()), |value| filter.add(name, value)))?;
        let (matched, redelivered) =
            self.change_all(filter.of(caller), CallbackOp::Restart, body.dry_run == Some(true)).await?;
        Ok(Redelivered { matched, redelivered })
    }

    /// Proposes `change` for the callbacks of all shards that meet the conditions. Returns how many have met them, and
    /// how many have changed. The others were delivered meanwhile.
    async fn change_all(
        &self,
        mut of: CallbacksOf,
        change: fn(CallbackId) -> CallbackOp<'static>,
        is_dry_run: bool,
    ) -> ApiResult<(u64, u64)> {
        self.shards.check_running()?;
        of.limit = CHANGES_PER_ENTRY;
        let (mut matched, mut changed) = (0, 0);
        for shard in self.shards.all() {
            loop {
                let question = queries::callbacks(of.clone());
                let (_, page) = self.shards.read(shard, question, Freshness::Linearizable).await?;
                matched += page.found.len() as u64;
                let mut changes = MultiSubmit::default();
                for callback in page.found.iter().filter(|_| !is_dry_run) {
                    changes.push(shard, &operations::callback(change(callback.id())));
                }
                for item in changes.submit(&self.shards).await?.items {
                    changed += u64::from(item?.1.is_ok());
                }
                of.from = page.next;
                if of.from.is_none() {
                    break;
                }
            }
        }
        Ok((matched, changed))
    }

    /// Restarts the last callback of a task, or that of its `ending`. Returns `None` if the shard has none.
    async fn restart_one(
        &self,
        caller: Caller<'_>,
        id: TaskId,
        ending: Option<u32>,
    ) -> ApiResult<Option<(Position, Callback)>> {
        let from = Some(CallbackId { task: id.key, ending: ending.unwrap_or(0) });
        let of = CallbacksOf { from, limit: ENDINGS_MAX, ..CallbackFilter::default().of(caller) };
        let (_, page) = self.shards.read(id.shard, queries::callbacks(of), Freshness::Linearizable).await?;
        let found = page.found.iter().rfind(|kept| kept.task == id && ending.is_none_or(|own| own == kept.ending));
        let Some(kept) = found else { return Ok(None) };
        let restart = operations::callback(CallbackOp::Restart(kept.id()));
        let (position, outcome) = self.shards.submit(id.shard, &restart).await?;
        Ok(outcome
            .ok()
            .map(|()| (position, Callback { state: PENDING, tries: 0, error: String::new(), ..shown(kept) })))
    }

    /// Returns the slice of a completed task.
    async fn slice_of(&self, id: TaskId) -> ApiResult<u32> {
        let node = self.shards.node();
        let find =
            async || node.find_row(id.shard, &[COMPLETED], id.key.0 as i64).await.map_err(|why| rows_unavailable(&why));
        let found = match find().await? {
            None if node.show(self.shards.propose_timeout()).await => find().await?,
            None => return Err(Box::new(Problem::new(Code::TooStale, "this node has not saved the task yet"))),
            found => found,
        };
        found.map(|(_, row)| row.slice).ok_or_else(|| task_not_found(LegacyErrorText::Tasks))
    }

    /// Sends the result of an ended task to its webhook again.
    pub async fn redeliver(&self, caller: Caller<'_>, id: &str) -> ApiResult<(Position, Callback)> {
        let id = self.shards.task_id(id, LegacyErrorText::Tasks)?;
        let (_, task) = find::task(&self.shards, caller.tenant(), id, Freshness::Linearizable).await?;
        let Some(task) = task else {
            return self.restart_one(caller, id, None).await?.ok_or_else(|| task_not_found(LegacyErrorText::Tasks));
        };
        let not_finished =
            || Box::new(Problem::new(Code::NotFinished, "the task has not ended, so it has no result to send"));
        let ended = task.finished_at.filter(|_| has_ended(task.state)).ok_or_else(not_finished)?;
        if task.webhook.is_empty() {
            return Err(Box::new(Problem::new(Code::InvalidWebhookUrl, "the task has no webhook").field("webhook")));
        }
        self.webhooks.check(&task.webhook)?;
        self.webhooks.prepare(id.shard).await;
        let ending = ending_of(&task);
        // A new callback would lack the copy of the result that outlives the task.
        if let Some(restarted) = self.restart_one(caller, id, Some(ending)).await? {
            return Ok(restarted);
        }
        let slice = if task.state == State::Completed { Some(self.slice_of(id).await?) } else { None };
        let resend = Resend {
            tenant: &task.tenant,
            command: &task.command,
            task: id.key,
            ending,
            url: &task.webhook,
            ended,
            slice,
        };
        let callback = Callback {
            task_id: id.to_string(),
            command: task.command.to_string(),
            webhook: task.webhook.to_string(),
            state: PENDING,
            tries: 0,
            webhook_id: webhook_id(id, ending),
            ended_at: wire::time(ended),
            error: String::new(),
        };
        match self.shards.submit(id.shard, &operations::callback(CallbackOp::Resend(resend))).await? {
            (position, Ok(())) => Ok((position, callback)),
            (_, Err(Rejection::NotEnded)) => Err(not_finished()),
            (_, Err(rejection)) => Err(refusal(&rejection)),
        }
    }

    /// Lists the results that wait for their webhook, or have failed, in the order of the tasks in each shard.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        filter: CallbackFilter,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<CallbackPage>> {
        // The matches of a longer prefix would reveal the URLs.
        if filter.0.url_prefix.as_deref().is_some_and(|prefix| wire::origin_of(prefix) != prefix.trim_end_matches('/'))
        {
            caller.principal.check_all(Action::ReadPayloads)?;
        }
        let visible = |mut callback: Callback| {
            if !caller.principal.may_in(Action::ReadPayloads, &callback.command) {
                callback.webhook = wire::origin_of(&callback.webhook).into();
            }
            callback
        };
        let (first_shard, mut from) = page.start(decode_place)?.unzip();
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        let query = filter.of(caller);
        let (mut found, mut next) = (Observed::new(Vec::new()), None);
        for shard in self.shards.all().filter(|shard| Some(*shard) >= first_shard) {
            if found.value.len() >= page.limit {
                next = Some((shard, CallbackId { task: TaskKey(0), ending: 0 }));
                break;
            }
            let query = CallbacksOf { from: from.take(), limit: page.limit - found.value.len(), ..query.clone() };
            let (position, of_shard) = reading.read(shard, queries::callbacks(query)).await?;
            reading.include(position, &mut found)?;
            found.value.extend(of_shard.found.iter().map(shown).map(visible));
            // A page also ends where the search has examined many callbacks.
            if let Some(id) = of_shard.next {
                next = Some((shard, id));
                break;
            }
        }
        Ok(found.map(|webhooks| CallbackPage {
            partial: next.is_some() && webhooks.len() < page.limit,
            next_cursor: next.map(|place| page.cursor_at(&encode_place(place))),
            webhooks,
        }))
    }
}

fn shown(callback: &queue::webhooks::Callback) -> Callback {
    Callback {
        task_id: callback.task.to_string(),
        command: callback.command.to_string(),
        webhook: callback.url.to_string(),
        state: if callback.has_failed { FAILED } else { PENDING },
        tries: callback.tries,
        webhook_id: webhook_id(callback.task, callback.ending),
        ended_at: wire::time(callback.ended),
        error: callback.error.to_string(),
    }
}

fn webhook_id(task: TaskId, ending: u32) -> String {
    format!("res-{task}-{ending}")
}

fn encode_place((shard, id): (ShardId, CallbackId)) -> Vec<u8> {
    let mut place = Vec::new();
    place.put_u16(shard.0);
    place.put_varint(id.task.0);
    place.put_varint(u64::from(id.ending));
    place
}

fn decode_place(bytes: &[u8]) -> Result<(ShardId, CallbackId), Malformed> {
    let mut reader = Reader::new(bytes);
    let shard = ShardId(reader.u16()?);
    Ok((shard, CallbackId { task: TaskKey(reader.varint()?), ending: reader.narrow()? }))
}
