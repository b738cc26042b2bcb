//! Sets, pauses, deletes, reads and runs schedules.

use std::sync::Arc;

use api::v1::ScheduleBody;
use api::v1::resources::{Schedule, SchedulePage};
use api::{ApiResult, Code, Problem};
use base::codec::{Malformed, Reader, Write};
use base::{Position, ShardId};
use cluster::Freshness;
use config::settings::{Names, Settings};
use queue::Rejection;
use queue::admission::Demand;
use queue::op::{Create, ReadyAt};
use queue::schedules::{ScheduleName, ScheduleOp, SchedulesOf, SetSchedule, TaskSchedule, scheduled};

use crate::caller::Caller;
use crate::create::{NewTask, OwnValues, TaskCreator, TraceContext};
use crate::cursor::PageRequest;
use crate::error::{MapField, outdated};
use crate::reading::{Consistency, Observed, ReadOptions, after_write};
use crate::room::Rooms;
use crate::schedules::origin::rule_to_store;
use crate::schedules::problem::invalid;
use crate::schedules::request::{self, ScheduleFields};
use crate::schedules::view::to_api;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::warnings::Warnings;
use crate::writing::{apply, refusal};
use crate::{operations, queries};

/// Administers schedules.
pub struct Schedules {
    pub(super) shards: Shards,
    settings: Arc<Settings>,
    pub(super) creator: TaskCreator,
    rooms: Arc<Rooms>,
}

/// The valid name of a schedule, which need not exist.
#[derive(Clone, Copy)]
pub struct ScheduleRef<'a> {
    pub(super) name: ScheduleName<'a>,
    /// The shard of its queue.
    pub shard: ShardId,
}

/// A valid schedule, ready to be set.
pub struct NewSchedule<'a>(pub(super) SetSchedule<'a>);

/// The schedule that a request has stored.
pub struct StoredSchedule {
    /// The schedule.
    pub schedule: Schedule,
    /// Whether the queue had no schedule with this name before.
    pub is_new: bool,
}

/// A schedule, with the reason why the state machine would refuse its task now.
pub(super) type Found = (TaskSchedule, Option<Rejection>);

/// Warns that the owner of a declared schedule will undo `what` the request does.
fn warn_of_owner(known: Option<&Found>, what: &str, warnings: &Warnings) {
    if let Some(owner) = known.and_then(|(schedule, _)| schedule.owner.as_deref()) {
        let advice = "change the schedule in its code, or pause it";
        warnings.add("name", format!("{owner} declares this schedule, and undoes the {what} while it runs; {advice}"));
    }
}

impl Schedules {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Schedules {
        Schedules {
            shards: shards.clone(),
            settings: shared.settings.clone(),
            creator: TaskCreator::new(shared, shards),
            rooms: shared.rooms.clone(),
        }
    }

    /// Checks the name of a schedule and of its queue.
    pub fn named<'a>(&self, caller: Caller<'a>, command: &'a str, name: &'a str) -> ApiResult<ScheduleRef<'a>> {
        let command = self.settings.limits.names.check(command)?;
        if Names::Plain.check(name).is_err() {
            let detail = "the name of a schedule has 1 to 128 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-'";
            return Err(invalid("name", detail));
        }
        caller.check_queue(command)?;
        let tenant = caller.tenant();
        Ok(ScheduleRef { name: ScheduleName { tenant, command, name }, shard: self.shards.home_of(tenant, command) })
    }

    /// Reads the fields of a new schedule.
    pub fn fields<'a>(
        &self,
        caller: Caller<'_>,
        of: ScheduleRef<'a>,
        body: &ScheduleBody<'a>,
    ) -> ApiResult<ScheduleFields<'a>> {
        request::read(caller, of.name.command, body)
    }

    /// Checks the task of a new schedule.
    pub fn check<'a>(
        &self,
        caller: Caller<'a>,
        of: ScheduleRef<'a>,
        fields: &'a ScheduleFields<'_>,
    ) -> ApiResult<NewSchedule<'a>> {
        let mut task = NewTask::of_body(&fields.task, caller.warnings)
            .and_then(|task| self.creator.check(caller, task, &TraceContext::default()))
            .map_err(|problem| problem.map_field("task"))?;
        if fields.starts_batch {
            Arc::make_mut(task.options.get_or_insert_default()).starts_batch = true;
        }
        let ScheduleFields { rule, missed, json, .. } = fields;
        Ok(NewSchedule(SetSchedule { name: of.name.name, rule, missed: *missed, request: json, task }))
    }

    /// Creates or replaces a schedule. With `version`, only if it still has that one; 0 stands for no schedule.
    pub async fn set(
        &self,
        caller: Caller<'_>,
        of: ScheduleRef<'_>,
        NewSchedule(set): NewSchedule<'_>,
        version: Option<u64>,
    ) -> ApiResult<(Position, StoredSchedule)> {
        self.shards.check_running()?;
        if !set.task.webhook.is_empty() {
            self.creator.webhooks().prepare(of.shard).await;
        }
        self.check_policy(caller, of.shard, &set.task).await?;
        let (_, known) = self.find(of, Freshness::Linearizable).await?;
        warn_of_owner(known.as_ref(), "change", caller.warnings);
        let rule = rule_to_store(&self.shards, &set, known.as_ref().map(|(stored, _)| stored), caller.warnings);
        let set = Box::new(SetSchedule { rule: &rule, ..set });
        let changed = match (version, &known) {
            (Some(0), _) => {
                let detail = "a schedule with this name exists; edit it, or choose another name";
                Box::new(Problem::new(Code::VersionMismatch, detail).field("name"))
            }
            (_, Some(_)) => outdated("the schedule has changed"),
            (_, None) => outdated("the schedule was deleted"),
        };
        let op = match version {
            Some(version) => ScheduleOp::Replace { set, version },
            None => ScheduleOp::SetAmongMany(set),
        };
        let explained = |problem: Box<Problem>| if problem.code == Code::VersionMismatch { changed } else { problem };
        let (position, schedule) = self.change(of, op).await.map_err(explained)?;
        Ok((position, StoredSchedule { schedule, is_new: known.is_none() }))
    }

    /// Refuses the task of a schedule if the policy of its queue refuses it at every run.
    pub(super) async fn check_policy(&self, caller: Caller<'_>, shard: ShardId, task: &Create<'_>) -> ApiResult<()> {
        let question = queries::queue(caller.tenant().clone(), task.command.into());
        let (_, queue) = self.shards.read(shard, question, Freshness::Linearizable).await?;
        let Some(own) = queue.policy else { return Ok(()) };
        OwnValues::of(task).foresee(&own.policy, &self.settings.policy, caller.warnings);
        match own.policy.limits.payload_bytes.filter(|most| task.payload.len() as u64 > *most) {
            Some(most) => Err(refusal(&Rejection::PayloadTooLarge { most }).map_field("task")),
            None => Ok(()),
        }
    }

    /// Pauses or resumes a schedule.
    pub async fn set_paused(&self, of: ScheduleRef<'_>, is_paused: bool) -> ApiResult<(Position, Schedule)> {
        self.shards.check_running()?;
        self.change(of, ScheduleOp::Pause { of: of.name, is_paused }).await
    }

    /// Deletes a schedule. A repeated deletion succeeds.
    pub async fn delete(&self, caller: Caller<'_>, of: ScheduleRef<'_>) -> ApiResult<Position> {
        self.shards.check_running()?;
        let (_, known) = self.find(of, Freshness::STALE).await?;
        warn_of_owner(known.as_ref(), "deletion", caller.warnings);
        match self.shards.submit(of.shard, &operations::schedule(ScheduleOp::Remove(of.name))).await? {
            (position, Ok(_) | Err(Rejection::NoSchedule)) => Ok(position),
            (_, Err(rejection)) => Err(refusal(&rejection)),
        }
    }

    /// Reads a schedule.
    pub async fn read(&self, of: ScheduleRef<'_>, options: &ReadOptions) -> ApiResult<Observed<Schedule>> {
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let (position, found) = self.find(of, reading.freshness(of.shard)).await?;
        reading.observed(position, self.describe(&found.ok_or_else(not_found)?))
    }

    /// Lists the schedules of the tenant, or of one queue, by queue and name.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        command: Option<&str>,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<SchedulePage>> {
        let query = SchedulesOf {
            tenant: caller.tenant().clone(),
            command: command.map(|command| self.settings.limits.names.check(command)).transpose()?.map(Arc::from),
            name: None,
            after: page.start(decode_place)?,
            limit: page.limit + 1,
        };
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        let by_shard = reading.read_all(|| queries::schedules(query.clone())).await?;
        // The response repeats the tasks, which the state machine shares until then.
        let bytes = by_shard.value.iter().flat_map(|page| &page.found).map(|schedule| schedule.request.len()).sum();
        let room = self.rooms.responses.reserve(bytes).await?;
        Ok(Observed { room, ..by_shard }.map(|by_shard| {
            let mut found: Vec<Found> =
                by_shard.into_iter().flat_map(|page| page.found.into_iter().zip(page.refusals)).collect();
            found.sort_by_key(|(schedule, _)| schedule.key());
            // The cursor is that of the whole page, also if the token does not show all of it.
            let next_cursor = page.cut(&mut found, |(last, _), place| {
                place.put_bytes(last.command.as_bytes());
                place.put_bytes(last.name.as_bytes());
            });
            found.retain(|(schedule, _)| caller.principal.may_in(caller.action, &schedule.command));
            SchedulePage { schedules: found.iter().map(|found| self.describe(found)).collect(), next_cursor }
        }))
    }

    /// Reads a schedule in order to run it now.
    pub async fn load(&self, of: ScheduleRef<'_>) -> ApiResult<TaskSchedule> {
        self.creator.check_running()?;
        let (_, found) = self.find(of, Freshness::Linearizable).await?;
        Ok(found.ok_or_else(not_found)?.0)
    }

    /// Returns the task of a run beside those of the schedule, with this idempotency key.
    pub fn extra_run<'a>(&self, schedule: &'a TaskSchedule, key: Option<&'a str>, trace: &TraceContext) -> Create<'a> {
        let task = schedule.task();
        let options = scheduled(&task, &schedule.name, None);
        let task = Create { schedule: ReadyAt::Now, key: None, options, ..task };
        let task = match key {
            Some(key) => task.keyed(key),
            None => task,
        };
        trace.add_to(task)
    }

    /// Applies a change and returns the schedule.
    async fn change(&self, of: ScheduleRef<'_>, op: ScheduleOp<'_>) -> ApiResult<(Position, Schedule)> {
        let (position, _) = apply(&self.shards, of.shard, &operations::schedule(op)).await?;
        let (_, found) = self.find(of, after_write(&self.shards, position)).await?;
        Ok((position, self.describe(&found.ok_or_else(not_found)?)))
    }

    pub(super) async fn find(&self, of: ScheduleRef<'_>, freshness: Freshness) -> ApiResult<(Position, Option<Found>)> {
        let ScheduleName { tenant, command, name } = of.name;
        let (command, name) = (Some(command.into()), Some(name.into()));
        let query = SchedulesOf { tenant: tenant.into(), command, name, after: None, limit: 1 };
        let (position, page) = self.shards.read(of.shard, queries::schedules(query), freshness).await?;
        Ok((position, page.found.into_iter().zip(page.refusals).next()))
    }

    fn describe(&self, (schedule, rejection): &Found) -> Schedule {
        to_api(
            schedule,
            rejection.as_ref().map(refusal).or_else(|| self.shards.admit(&schedule.tenant, Demand::AddsTasks).err()),
        )
    }
}

fn not_found() -> Box<Problem> {
    refusal(&Rejection::NoSchedule)
}

fn decode_place(bytes: &[u8]) -> Result<(Arc<str>, Arc<str>), Malformed> {
    let mut reader = Reader::new(bytes);
    let place = (reader.text()?.into(), reader.text()?.into());
    reader.finish()?;
    Ok(place)
}
