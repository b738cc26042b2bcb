//! The items in the lists of a batch: which tasks they include, with their errors, payloads and results.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ApiResult;
use api::v1::resources::{BatchMember, BatchResult};
use auth::Action;
use cluster::Freshness;
use queue::batches::{BatchId, BatchOf, BatchView, PartView, Standing, definition_of};
use queue::op::Create;
use queue::{Op, State, TaskView, codec};
use serde_json::value::RawValue;

use crate::batches::inputs::{Ended, output_of};
use crate::batches::resources::{part_to_api, state_name};
use crate::batches::stored::{self, TASKS_PER_READ, summary_of};
use crate::caller::Caller;
use crate::filter::{bad, unknown_parameter};
use crate::shards::Shards;
use crate::{find, queries};

/// The error of a task with [`Standing::Lost`].
const LOST: &str = "the inputs of this task have changed since it ran; run `codeq batch rerun` or `codeq batch skip`";

/// The parameters of the list of a batch's tasks.
#[derive(Debug, Default)]
pub struct MemberQuery {
    /// Empty for all.
    states: BTreeSet<&'static str>,
    pub(super) with_payload: bool,
}

impl MemberQuery {
    /// The states of a task in a batch.
    pub const STATES: [&'static str; 6] = ["WAITING", "ACTIVE", "COMPLETED", "FAILED", "DEAD", "CANCELLED"];

    /// Adds a parameter.
    ///
    /// # Errors
    /// The name is unknown, or the value is invalid.
    pub fn add(&mut self, name: &str, value: &str) -> ApiResult<()> {
        match (name, value) {
            ("state", _) => {
                let state = Self::STATES.into_iter().find(|state| *state == value);
                let invalid = || bad(name, value, "WAITING, ACTIVE, COMPLETED, FAILED, DEAD or CANCELLED");
                self.states.insert(state.ok_or_else(invalid)?);
            }
            ("include", "payload") => self.with_payload = true,
            ("include", _) => return Err(bad(name, value, "payload")),
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    }

    pub(super) fn selects(&self, part: &PartView) -> bool {
        self.states.is_empty() || self.states.contains(state_name(part.has_started, part.state))
    }
}

/// The parameters of the list of a batch's results. Without them, a sum over a batch and its child batches has each
/// value once.
#[derive(Debug, Default)]
pub struct ResultQuery {
    with_final: bool,
    with_children: bool,
    /// Empty for all.
    commands: BTreeSet<String>,
}

impl ResultQuery {
    /// Adds a parameter.
    ///
    /// # Errors
    /// The name is unknown, or the value is invalid.
    pub fn add(&mut self, name: &str, value: &str) -> ApiResult<()> {
        for item in value.split(',') {
            match (name, item) {
                ("include", "final") => self.with_final = true,
                ("include", "children") => self.with_children = true,
                ("include", _) => return Err(bad(name, value, "children, final or both")),
                ("command", "") => return Err(bad(name, value, "the name of a queue")),
                ("command", _) => drop(self.commands.insert(item.into())),
                _ => return Err(unknown_parameter(name)),
            }
        }
        Ok(())
    }

    pub(super) fn selects(&self, part: &PartView) -> bool {
        let is_of_queue = self.commands.is_empty() || self.commands.contains(&*part.command);
        part.state.is_some() && (self.with_final || !part.follows_all) && is_of_queue
    }
}

/// A task of a batch with its payload.
pub(super) enum Definition {
    Record(Arc<TaskView>),
    /// Its encoded creation.
    Encoded(Arc<[u8]>),
}

impl Definition {
    pub(super) fn creation(&self) -> Option<Create<'_>> {
        match self {
            Definition::Record(task) => definition_of(task),
            Definition::Encoded(bytes) => match codec::decode(bytes) {
                Ok(Op::Create(create)) => Some(create),
                _ => None,
            },
        }
    }
}

/// One task of a batch, as a request reads it.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) shards: &'a Shards,
    pub(super) batch: &'a BatchView,
    pub(super) part: &'a PartView,
    /// For the read at the shard of its queue.
    pub(super) freshness: Freshness,
}

impl Item<'_> {
    /// Returns the task with the size of its texts.
    pub(super) async fn member(self, caller: Caller<'_>, query: &MemberQuery) -> ApiResult<(BatchMember, usize)> {
        let error = self.error().await?.filter(|_| caller.principal.may(Action::ReadPayloads));
        let mut member = BatchMember { error, ..part_to_api(self.part) };
        if query.with_payload && self.part.child.is_none() {
            let definition = self.definition().await?;
            let task = definition.as_ref().and_then(Definition::creation);
            let task = task.filter(|task| caller.principal.may_in(Action::ReadPayloads, task.command));
            member.payload = task.and_then(|task| serde_json::from_slice(task.payload).ok());
            member.payload_omitted = member.payload.is_none();
        }
        let bytes = size(member.payload.as_deref(), member.error.as_deref());
        Ok((member, bytes))
    }

    /// Returns the ended task with the size of its texts.
    pub(super) async fn result(self, query: &ResultQuery) -> ApiResult<(BatchResult, usize)> {
        let error = self.error().await?;
        let BatchMember { number, name, state, task_id, command, parent, child_batch_id, skipped, .. } =
            part_to_api(self.part);
        let item = BatchResult { number, name, state, task_id, command, parent, ..BatchResult::default() };
        let mut item = BatchResult { child_batch_id, error, skipped, ..item };
        if self.part.state == Some(State::Completed) && (query.with_children || self.part.child.is_none()) {
            let (result, should_exist) = match self.part.child {
                Some(child) => self.result_of_child(child).await?,
                None => (self.output().await?, true),
            };
            item.result = result.and_then(|result| RawValue::from_string(result.to_string()).ok());
            (item.result_omitted, item.no_result) = (should_exist && item.result.is_none(), !should_exist);
        }
        let bytes = size(item.result.as_deref(), item.error.as_deref());
        Ok((item, bytes))
    }

    /// Returns the result of a child batch, and false if it is known to have none.
    async fn result_of_child(self, id: BatchId) -> ApiResult<(Option<Arc<str>>, bool)> {
        // This node has just read its parent, which has the same shard.
        let child = stored::read(self.shards, &summary_of(id), Freshness::STALE).await?;
        let Some(child) = child else { return Ok((None, true)) };
        for of in places_of_final_task(&child) {
            let Some(batch) = &stored::read(self.shards, &of, Freshness::STALE).await? else { return Ok((None, true)) };
            let Some(part) = batch.tasks.iter().rfind(|part| part.is_after_all) else { continue };
            return match part.state {
                Some(State::Completed) => Ok((Item { batch, part, ..self }.output().await?, true)),
                _ => Ok((None, part.standing != Standing::Skipped)),
            };
        }
        Ok((None, false))
    }

    async fn error(self) -> ApiResult<Option<String>> {
        match self.part.state {
            None | Some(State::Completed) => Ok(None),
            Some(_) if self.part.standing == Standing::Lost => Ok(Some(LOST.into())),
            Some(_) => Ok(self.output().await?.map(|error| error.to_string())),
        }
    }

    async fn output(self) -> ApiResult<Option<Arc<str>>> {
        let Some(task) = self.part.task else { return Ok(None) };
        let has_completed = self.part.state == Some(State::Completed);
        let ended = Ended { batch: self.batch.id, task, has_completed, stored: self.part.result };
        output_of(self.shards, &self.batch.tenant, ended, self.freshness).await
    }

    /// Finds the task in its queue or in its batch. `None` if it was deleted, or is on its way between them.
    pub(super) async fn definition(self) -> ApiResult<Option<Definition>> {
        let Item { shards, batch, part, freshness } = self;
        if let Some(id) = part.task
            && let (_, Some(task)) = find::task(shards, &batch.tenant, id, freshness).await?
        {
            return Ok(Some(Definition::Record(task)));
        }
        if part.definition.is_some() || part.held.is_none() {
            return Ok(part.definition.clone().map(Definition::Encoded));
        }
        let question = queries::held_task(batch.id, part.number);
        Ok(shards.read(part.shard, question, freshness).await?.1.map(Definition::Encoded))
    }
}

/// Returns the reads that can find the task whose result is that of the batch. A batch that has not changed since
/// version 0.4 does not name this task, so all its tasks are searched, from the end.
fn places_of_final_task(batch: &BatchView) -> Vec<BatchOf> {
    let read = |from, limit| BatchOf { id: batch.id, from, limit };
    match &batch.progress {
        Some(progress) => Vec::from_iter(progress.final_task.map(|number| read(number, 1))),
        None => (0..batch.parts).step_by(TASKS_PER_READ).rev().map(|from| read(from, TASKS_PER_READ)).collect(),
    }
}

fn size(json: Option<&RawValue>, error: Option<&str>) -> usize {
    json.map_or(0, |json| json.get().len()) + error.map_or(0, str::len)
}
