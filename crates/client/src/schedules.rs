//! Schedules: tasks that the server creates at the times of a cron expression or at an interval.

use std::time::{Duration, SystemTime};

use api::Code;
use bytes::Bytes;
use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::{body, path_segment};
use crate::routes::optional;
use crate::task::{NewTask, Task, rfc3339, seconds, time};

const SCHEDULES: &str = "/v1/codeq/schedules";

/// What the server does with runs that it missed during an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Missed {
    /// Create a task for the latest one.
    #[default]
    Once,
    /// Create a task for each of the latest 100.
    All,
    /// Create no task, unless the latest one is at most a minute late.
    Skip,
}

/// A schedule to create or replace.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NewSchedule {
    #[serde(skip)]
    pub(crate) name: String,
    task: NewTask,
    #[serde(skip_serializing_if = "Option::is_none")]
    cron: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    interval_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
    missed: Missed,
    #[serde(skip_serializing_if = "Option::is_none")]
    overlap: Option<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    batch: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_at: Option<String>,
}

impl NewSchedule {
    /// Creates `task` at the times of a cron expression, such as `30 2 * * 1-5`. `name` is unique in the queue of the
    /// task.
    pub fn cron(name: &str, cron: &str, task: NewTask) -> NewSchedule {
        NewSchedule::new(name, Some(cron.into()), None, task)
    }

    /// Creates `task` at the multiples of `interval` since the Unix epoch: an interval of 15 minutes runs at each
    /// quarter of an hour. With [`NewSchedule::start_at`], the interval counts from that time.
    pub fn every(name: &str, interval: Duration, task: NewTask) -> NewSchedule {
        NewSchedule::new(name, None, Some(seconds(interval)), task)
    }

    fn new(name: &str, cron: Option<String>, interval_seconds: Option<f64>, task: NewTask) -> NewSchedule {
        NewSchedule {
            name: name.into(),
            task,
            cron,
            interval_seconds,
            time_zone: None,
            missed: Missed::Once,
            overlap: None,
            batch: false,
            start_at: None,
            end_at: None,
        }
    }

    /// Sets the time zone of the cron expression, such as `Europe/Berlin`. Default: UTC.
    #[must_use]
    pub fn time_zone(mut self, name: &str) -> NewSchedule {
        self.time_zone = Some(name.into());
        self
    }

    /// Sets what happens to missed runs. Default: [`Missed::Once`].
    #[must_use]
    pub fn missed(mut self, missed: Missed) -> NewSchedule {
        self.missed = missed;
        self
    }

    /// Skips each run while the task of the last one has not ended.
    #[must_use]
    pub fn skip_overlap(self) -> NewSchedule {
        NewSchedule { overlap: Some("skip"), ..self }
    }

    /// Starts a batch with each run, to which its task can add. The run lasts until the batch has ended.
    #[must_use]
    pub fn batch(self) -> NewSchedule {
        NewSchedule { batch: true, ..self }
    }

    /// Sets the time before which the schedule does not run. An interval counts from this time.
    #[must_use]
    pub fn start_at(self, time: SystemTime) -> NewSchedule {
        NewSchedule { start_at: Some(rfc3339(time)), ..self }
    }

    /// Sets the time after which the schedule does not run.
    #[must_use]
    pub fn end_at(self, time: SystemTime) -> NewSchedule {
        NewSchedule { end_at: Some(rfc3339(time)), ..self }
    }
}

/// A schedule as the server returns it.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Schedule {
    /// The name.
    pub name: String,
    /// The name of the queue.
    pub command: String,
    /// The cron expression. Empty if the schedule has an interval.
    #[serde(default)]
    pub cron: String,
    /// The interval in seconds, if the schedule has no cron expression.
    #[serde(default)]
    pub interval_seconds: Option<f64>,
    /// The time zone.
    pub time_zone: String,
    /// What happens to missed runs.
    pub missed: Missed,
    /// Whether it is paused.
    pub paused: bool,
    /// The next runs. Empty if it is paused or has ended.
    pub next_runs: Vec<Run>,
    /// The number of runs so far.
    pub runs: u64,
    /// The last run.
    #[serde(default)]
    pub last_run: Option<Run>,
}

/// A run of a schedule.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Run {
    /// The time.
    #[serde(deserialize_with = "time")]
    pub at: SystemTime,
    /// The time in the time zone of the schedule, in RFC 3339 format.
    #[serde(default)]
    pub local: String,
    /// The id of the created task. Empty for a future run.
    #[serde(default)]
    pub task_id: String,
}

/// The result of [`Client::declare_schedules`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Declared {
    /// Whether these are the owner's schedules now. If not, a later list has superseded this one.
    pub is_in_effect: bool,
    /// The time after which a running program repeats the declaration.
    pub renew_after: Duration,
}

#[derive(Serialize)]
struct Declaration<'a> {
    schedules: Vec<NamedSchedule<'a>>,
}

#[derive(Serialize)]
struct NamedSchedule<'a> {
    command: &'a str,
    name: &'a str,
    #[serde(flatten)]
    schedule: &'a NewSchedule,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeclarationAnswer {
    in_effect: bool,
    renew_after_seconds: f64,
}

fn named(schedule: &NewSchedule) -> NamedSchedule<'_> {
    NamedSchedule { command: &schedule.task.command, name: &schedule.name, schedule }
}

fn path(command: &str, name: &str, rest: &str) -> String {
    format!("{SCHEDULES}/{}/{}{rest}", path_segment(command), path_segment(name))
}

/// Schedules are identified by their queue and their name in it.
impl Client {
    /// Creates a schedule, or replaces the one with the same queue and name. Call it at each start of your program: the
    /// same schedule again changes nothing.
    ///
    /// ```
    /// # async fn example(client: codeq_client::Client) -> Result<(), codeq_client::Error> {
    /// use codeq_client::{NewSchedule, NewTask};
    ///
    /// let report = NewTask::new("report", &serde_json::json!({"kind": "daily"}))?;
    /// let nightly = NewSchedule::cron("nightly", "30 2 * * *", report).time_zone("Europe/Berlin");
    /// let schedule = client.set_schedule(&nightly).await?;
    /// println!("next run: {}", schedule.next_runs[0].local);
    /// # Ok(())
    /// # }
    /// # let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    /// # runtime.block_on(async {
    /// #     let server = codeq_testserver::TestServer::start().await;
    /// #     example(server.client()).await.expect("it runs");
    /// #     server.stop().await;
    /// # });
    /// ```
    ///
    /// # Errors
    /// See [`Error`]. `invalid_schedule` if the cron expression or the time zone is invalid.
    pub async fn set_schedule(&self, schedule: &NewSchedule) -> Result<Schedule, Error> {
        let path = path(&schedule.task.command, &schedule.name, "");
        self.ask(&self.prepare(Method::PUT, &path, body(schedule), Repeat::Always)?).await
    }

    /// Sets `schedules`, and deletes the other schedules of `owner`. A list that a later one has superseded changes
    /// nothing while the later one is being repeated. [`WorkerBuilder::schedules`](crate::WorkerBuilder::schedules)
    /// declares and repeats a list.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn declare_schedules(&self, owner: &str, schedules: &[NewSchedule]) -> Result<Declared, Error> {
        let path = format!("/v1/codeq/schedule-owners/{}", path_segment(owner));
        let declaration = body(&Declaration { schedules: schedules.iter().map(named).collect() });
        let call = self.prepare(Method::PUT, &path, declaration, Repeat::Always)?;
        let answer: DeclarationAnswer = self.ask(&call).await?;
        let renew_after =
            Duration::try_from_secs_f64(answer.renew_after_seconds).map_err(|why| Error::unexpected(200, why))?;
        Ok(Declared { is_in_effect: answer.in_effect, renew_after })
    }

    /// Returns a schedule, or `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn schedule(&self, command: &str, name: &str) -> Result<Option<Schedule>, Error> {
        optional(self.ask(&self.get(&path(command, name, ""))?).await, Code::ScheduleNotFound)
    }

    /// Returns all schedules of the tenant, by queue and name.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn schedules(&self) -> Result<Vec<Schedule>, Error> {
        self.all_pages(SCHEDULES, "schedules").await
    }

    /// Pauses a schedule. It creates no tasks until it is resumed, and does not make up for them later.
    ///
    /// # Errors
    /// See [`Error`]. `schedule_not_found` if it does not exist.
    pub async fn pause_schedule(&self, command: &str, name: &str) -> Result<Schedule, Error> {
        let path = path(command, name, "/pause");
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::Always)?).await
    }

    /// Resumes a schedule with its next run.
    ///
    /// # Errors
    /// See [`Error`]. `schedule_not_found` if it does not exist.
    pub async fn resume_schedule(&self, command: &str, name: &str) -> Result<Schedule, Error> {
        let path = path(command, name, "/resume");
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::Always)?).await
    }

    /// Creates a task of a schedule now, also if it is paused.
    ///
    /// # Errors
    /// See [`Error`]. `schedule_not_found` if it does not exist.
    pub async fn run_schedule(&self, command: &str, name: &str) -> Result<Task, Error> {
        let path = path(command, name, "/run");
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::Always)?.keyed()).await
    }

    /// Deletes a schedule, if it exists. Its tasks stay.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_schedule(&self, command: &str, name: &str) -> Result<(), Error> {
        let call = self.prepare(Method::DELETE, &path(command, name, ""), Bytes::new(), Repeat::Always)?;
        self.call(&call).await.outcome.map(|_| ())
    }
}
