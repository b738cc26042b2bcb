//! Creates tasks, alone and in batches.

use hyper::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, Problem};
use crate::repeat::Repeat;
use crate::request::{Call, body};
use crate::routes::BATCH_BYTES_MAX;
use crate::task::{Created, NewTask, Task};

/// Default limit of tasks in a batch on the server.
pub(crate) const CREATE_BATCH_MAX: usize = 100;

/// Adds the trace context of the tasks to their request, if they have the same one.
fn add_trace(call: &mut Call, tasks: &[&NewTask]) {
    let Some(context) = tasks.first().and_then(|task| task.trace_parent.as_deref()) else { return };
    let is_shared = tasks.iter().all(|task| task.trace_parent.as_deref() == Some(context));
    if let Some(value) = HeaderValue::from_str(context).ok().filter(|_| is_shared) {
        call.header(HeaderName::from_static("traceparent"), value);
    }
}

/// The result of one task of a batch.
#[derive(Deserialize)]
struct CreatedItem {
    task: Option<Task>,
    #[serde(default)]
    replayed: bool,
    #[serde(flatten)]
    problem: Problem,
}

#[derive(Deserialize)]
struct CreatedBatch {
    results: Vec<CreatedItem>,
}

impl Client {
    /// Creates a task. Generates an idempotency key if the task has none, so that retries create only one task.
    ///
    /// # Errors
    /// See [`Error`]. `idempotency_conflict` if another task was created with the same key.
    pub async fn create(&self, mut task: NewTask) -> Result<Created, Error> {
        let _unsettled = self.session().add_keys(std::slice::from_mut(&mut task));
        let mut call = self.post("/v1/codeq/tasks", body(&task), Repeat::Always)?;
        add_trace(&mut call, &[&task]);
        let result = self.call(&call).await;
        let answer = result.outcome?;
        Ok(Created { task: answer.json()?, is_replayed: answer.is_replayed && !result.maybe_done })
    }

    /// Creates many tasks, up to 100 in a call. Returns one result per task, in the given order. Retries tasks that no
    /// server accepted or whose creation is uncertain.
    pub async fn create_all(&self, tasks: impl IntoIterator<Item = NewTask>) -> Vec<Result<Created, Error>> {
        let mut tasks: Vec<NewTask> = tasks.into_iter().collect();
        let mut results = Vec::with_capacity(tasks.len());
        while results.len() < tasks.len() {
            let rest = &mut tasks[results.len()..];
            let length = batch_length(rest);
            results.extend(self.create_some(&mut rest[..length]).await);
        }
        results
    }

    /// Creates the tasks with one request.
    pub(crate) async fn create_some(&self, tasks: &mut [NewTask]) -> Vec<Result<Created, Error>> {
        let _unsettled = self.session().add_keys(tasks);
        let begun = Instant::now();
        let mut maybe_done = false;
        let mut results: Vec<Option<Result<Created, Error>>> = Vec::new();
        if let Some(open_stream) = self.producer_stream().get() {
            match open_stream.create(tasks, self.timeout()).await {
                Ok(created) => results.extend(created.into_iter().map(|created| created.map(Ok))),
                Err(unanswered) => maybe_done = unanswered.maybe_done,
            }
        }
        results.resize_with(tasks.len(), || None);
        let mut open: Vec<usize> = (0..tasks.len()).filter(|index| results[*index].is_none()).collect();
        let mut tries = 0;
        while !open.is_empty() {
            tries += 1;
            let batch: Vec<&NewTask> = open.iter().map(|index| &tasks[*index]).collect();
            let items = self.create_once(&batch, begun, maybe_done).await;
            let mut again = Vec::new();
            for (index, item) in open.into_iter().zip(items) {
                let is_open = matches!(&item, Err(Error::Refused(problem)) if !problem.is_final());
                // Keep the latest result in case there is no time for another attempt.
                results[index] = Some(item.map_err(unsettled));
                if is_open {
                    again.push(index);
                }
            }
            open = again;
            if !open.is_empty() && !self.back_off(begun, tries).await {
                break;
            }
        }
        results.into_iter().map(|result| result.expect("the first attempt sets every result")).collect()
    }

    /// Sends a batch over HTTP. `maybe_done`: an earlier attempt may have created the tasks.
    async fn create_once(&self, tasks: &[&NewTask], begun: Instant, maybe_done: bool) -> Vec<Result<Created, Error>> {
        #[derive(Serialize)]
        struct Batch<'a> {
            tasks: &'a [&'a NewTask],
        }
        let all = |error: Error| tasks.iter().map(|_| Err(error.clone())).collect();
        let call = match self.post("/v1/codeq/tasks/batch", body(&Batch { tasks }), Repeat::Always) {
            Ok(mut call) => {
                call.patience = Some(self.patience().saturating_sub(begun.elapsed()));
                add_trace(&mut call, tasks);
                call
            }
            Err(error) => return all(error),
        };
        let result = self.call(&call).await;
        let maybe_done = maybe_done || result.maybe_done;
        match result.outcome.and_then(|answer| answer.json::<CreatedBatch>()) {
            Err(error) => all(error),
            Ok(batch) if batch.results.len() != tasks.len() => all(Error::Unknown(format!(
                "the server returned {} results for {} tasks",
                batch.results.len(),
                tasks.len()
            ))),
            Ok(batch) => {
                let item = |item: CreatedItem| match item.task {
                    Some(task) => Ok(Created { task, is_replayed: item.replayed && !maybe_done }),
                    None => Err(Error::Refused(Box::new(item.problem))),
                };
                batch.results.into_iter().map(item).collect()
            }
        }
    }
}

/// Converts the error of a batch item that is not a final refusal.
fn unsettled(error: Error) -> Error {
    match error {
        Error::Refused(problem) if !problem.definite => Error::Unknown(problem.to_string()),
        Error::Refused(problem) if !problem.is_final() => Error::unavailable(&problem),
        other => other,
    }
}

/// The number of tasks at the start of `tasks` that fit into one call.
pub(crate) fn batch_length(tasks: &[NewTask]) -> usize {
    let mut bytes = 0;
    let fits = tasks.iter().take(CREATE_BATCH_MAX).take_while(|task| {
        bytes += task.bytes();
        bytes <= BATCH_BYTES_MAX
    });
    fits.count().max(1)
}
