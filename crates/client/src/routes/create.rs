//! Creates tasks, alone and in batches.

use std::collections::HashSet;
use std::slice::{from_mut, from_ref};

use hyper::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, Problem};
use crate::ordering::{held_up, key_of, may_be_retried, rounds};
use crate::repeat::Repeat;
use crate::request::{Call, CallResult, body};
use crate::routes::BATCH_BYTES_MAX;
use crate::session::without_key;
use crate::streams::Receipt;
use crate::task::{Created, NewTask, Task};
use crate::warning::Warning;

/// Default limit of tasks in a batch on the server.
pub(crate) const CREATE_BATCH_MAX: usize = 100;

/// Adds the trace context of `task` to its request.
pub(crate) fn add_trace(call: &mut Call, task: &NewTask) {
    if let Some(value) = task.trace_parent.as_deref().and_then(|context| HeaderValue::from_str(context).ok()) {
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
    pub async fn create(&self, task: NewTask) -> Result<Created, Error> {
        let mut task = self.shared.hooks.before_create(task);
        self.warn_of_missing_key(&task);
        let (begun, mut is_first_key) = (Instant::now(), true);
        loop {
            let unsettled = self.session().add_keys(from_mut(&mut task));
            let mut call = Call { begun, ..self.post("/v1/codeq/tasks", body(&task), Repeat::Always)? };
            add_trace(&mut call, &task);
            let CallResult { outcome, maybe_done } = self.call(&call).await;
            let created =
                |answer| Ok(Created { task: self.read(&answer)?, is_replayed: answer.is_replayed && !maybe_done });
            let mut result = outcome.and_then(created);
            let again = unsettled.conclude(from_ref(&task), from_mut(&mut result), &[maybe_done]);
            if again.is_empty() || !is_first_key {
                self.shared.hooks.after_create(&task, &result);
                return result;
            }
            task = without_key(task);
            is_first_key = false;
        }
    }

    /// Creates many tasks, up to 100 in a call. Returns one result per task, in the given order. Retries tasks that no
    /// server accepted or whose creation is uncertain. If no server answers a call in time, the client does not send
    /// the remaining tasks, and they fail with `Error::Unavailable`.
    ///
    /// Tasks with the same ordering key are created in the given order, each in a call after that of the previous one.
    /// If no server accepts one of them in time, the later ones fail with `Error::Unavailable`.
    pub async fn create_all(&self, tasks: impl IntoIterator<Item = NewTask>) -> Vec<Result<Created, Error>> {
        let hooks = &self.shared.hooks;
        let (mut ended, mut failed_keys, mut is_answered) = (Vec::new(), HashSet::new(), true);
        for round in rounds(tasks.into_iter().map(|task| hooks.before_create(task))) {
            let (held, free): (Vec<_>, Vec<_>) =
                round.into_iter().partition(|(_, task)| key_of(task).is_some_and(|key| failed_keys.contains(&key)));
            ended.extend(held.into_iter().map(|(index, task)| (index, task, Err(held_up()))));
            let (indexes, mut tasks): (Vec<usize>, Vec<NewTask>) = free.into_iter().unzip();
            // A call gives its tasks idempotency keys, which must not pass for those of debounced tasks.
            let keys: Vec<_> = tasks.iter().map(key_of).collect();
            let mut results = Vec::with_capacity(tasks.len());
            while results.len() < tasks.len() && is_answered {
                let rest = &mut tasks[results.len()..];
                let length = batch_length(rest, CREATE_BATCH_MAX);
                results.extend(self.create_some(&mut rest[..length]).await);
                is_answered = !results.last().is_some_and(is_unanswered);
            }
            for (key, result) in keys.into_iter().zip(&results) {
                failed_keys.extend(key.filter(|_| result.as_ref().is_err_and(may_be_retried)));
            }
            results.resize_with(tasks.len(), not_sent);
            ended.extend(
                indexes.into_iter().zip(tasks).zip(results).map(|((index, task), result)| (index, task, result)),
            );
        }
        ended.sort_by_key(|(index, ..)| *index);
        ended.into_iter().map(|(_, task, result)| Ok(hooks.after_receipt(&task, result)?.of(task))).collect()
    }

    /// Creates tasks that fit into one message of a stream.
    pub(crate) async fn create_some(&self, tasks: &mut [NewTask]) -> Vec<Result<Receipt, Error>> {
        let begun = Instant::now();
        let (mut results, again) = self.create_in_session(tasks, begun).await;
        if !again.is_empty() {
            let mut repeated: Vec<NewTask> = again.iter().map(|index| without_key(tasks[*index].clone())).collect();
            let (later, _) = self.create_in_session(&mut repeated, begun).await;
            for ((index, task), result) in again.into_iter().zip(repeated).zip(later) {
                (tasks[index], results[index]) = (task, result);
            }
        }
        results
    }

    /// Warns of a mode that has no effect, because the task gets a random key.
    fn warn_of_missing_key(&self, task: &NewTask) {
        let mode = task.extra().idempotency_mode.as_deref().filter(|mode| *mode != "window");
        if let Some(mode) = mode.filter(|_| task.idempotency_key.is_none()) {
            let detail = format!("the mode {mode} has no effect without an idempotency key; each call creates a task");
            (self.shared.on_warning.0)(&Warning { field: "idempotencyMode".into(), detail });
        }
    }

    /// Returns the results, and the indexes of the tasks that need the key of a new session.
    async fn create_in_session(
        &self,
        tasks: &mut [NewTask],
        begun: Instant,
    ) -> (Vec<Result<Receipt, Error>>, Vec<usize>) {
        tasks.iter().for_each(|task| self.warn_of_missing_key(task));
        let unsettled = self.session().add_keys(tasks);
        let mut maybe_done = vec![false; tasks.len()];
        let mut results: Vec<Option<Result<Receipt, Error>>> = Vec::with_capacity(tasks.len());
        if let Some(open_stream) = self.producer_stream().probed(self.timeout_since(begun)).await {
            match open_stream.create(tasks, self.timeout_since(begun), &self.shared.on_warning).await {
                Ok(acks) => {
                    for (ack, maybe_done) in acks.into_iter().zip(&mut maybe_done) {
                        *maybe_done = ack.as_ref().is_err_and(|unanswered| unanswered.maybe_done);
                        results.push(ack.ok().map(Ok));
                    }
                }
                Err(unanswered) => maybe_done.fill(unanswered.maybe_done),
            }
        }
        results.resize_with(tasks.len(), || None);
        let mut open: Vec<usize> = (0..tasks.len()).filter(|index| results[*index].is_none()).collect();
        let mut tries = 0;
        while !open.is_empty() {
            tries += 1;
            let batch: Vec<&NewTask> = open.iter().map(|index| &tasks[*index]).collect();
            let items = self.create_by_trace(&batch, begun).await;
            let mut again = Vec::new();
            for (index, item) in open.into_iter().zip(items) {
                if let Err(Error::Refused(problem)) = &item
                    && !problem.is_final()
                {
                    maybe_done[index] |= !problem.definite;
                    again.push(index);
                }
                // Keep the latest result in case there is no time for another attempt.
                results[index] = Some(concluded(item, maybe_done[index]).map(Box::new).map(Receipt::Described));
            }
            open = again;
            if !open.is_empty() && !self.back_off(begun, tries).await {
                break;
            }
        }
        let mut results: Vec<_> =
            results.into_iter().map(|result| result.expect("the first attempt sets every result")).collect();
        let again = unsettled.conclude(tasks, &mut results, &maybe_done);
        (results, again)
    }

    /// Sends tasks over HTTP, where a request has only one trace context.
    async fn create_by_trace(&self, tasks: &[&NewTask], begun: Instant) -> Vec<Result<Created, Error>> {
        let mut results = Vec::with_capacity(tasks.len());
        let traces = tasks.chunk_by(|one, next| one.trace_parent == next.trace_parent);
        for tasks in traces.flat_map(|tasks| tasks.chunks(CREATE_BATCH_MAX)) {
            if results.last().is_some_and(is_unanswered) {
                break;
            }
            results.extend(self.create_once(tasks, begun).await);
        }
        results.resize_with(tasks.len(), not_sent);
        results
    }

    /// Sends tasks with the same trace context over HTTP.
    async fn create_once(&self, tasks: &[&NewTask], begun: Instant) -> Vec<Result<Created, Error>> {
        #[derive(Serialize)]
        struct Batch<'a> {
            tasks: &'a [&'a NewTask],
        }
        let all = |error: Error| tasks.iter().map(|_| Err(error.clone())).collect();
        let mut call = match self.post("/v1/codeq/tasks/batch", body(&Batch { tasks }), Repeat::Always) {
            Ok(call) => Call { begun, ..call },
            Err(error) => return all(error),
        };
        add_trace(&mut call, tasks[0]);
        let CallResult { outcome, maybe_done } = self.call(&call).await;
        match outcome.and_then(|answer| self.read::<CreatedBatch>(&answer)) {
            // A proxy or the server accepts only smaller requests.
            Err(Error::Refused(problem)) if problem.status == 413 && tasks.len() > 1 => {
                let (first, second) = tasks.split_at(tasks.len() / 2);
                let mut results = Box::pin(self.create_once(first, begun)).await;
                results.extend(Box::pin(self.create_once(second, begun)).await);
                results
            }
            Err(error) => all(error),
            Ok(batch) if batch.results.len() != tasks.len() => all(Error::Unknown(format!(
                "the server returned {} results for {} tasks",
                batch.results.len(),
                tasks.len()
            ))),
            Ok(batch) => {
                let item = |item: CreatedItem| match item.task {
                    Some(task) => Ok(Created { task, is_replayed: item.replayed && !maybe_done }),
                    None => {
                        // The refusal says nothing about an earlier attempt whose answer was lost.
                        let mut problem = item.problem;
                        problem.definite &= !maybe_done;
                        Err(Error::Refused(Box::new(problem)))
                    }
                };
                batch.results.into_iter().map(item).collect()
            }
        }
    }
}

/// Converts the result of the last attempt for a task. `maybe_done`: the outcome of some attempt is unknown.
fn concluded(result: Result<Created, Error>, maybe_done: bool) -> Result<Created, Error> {
    match result {
        Ok(created) => Ok(Created { is_replayed: created.is_replayed && !maybe_done, ..created }),
        Err(Error::Refused(problem)) if problem.is_final() => Err(Error::Refused(problem)),
        Err(error @ (Error::Refused(_) | Error::Unavailable(_))) if maybe_done => {
            Err(Error::Unknown(error.to_string()))
        }
        Err(Error::Refused(problem)) => Err(Error::unavailable(&problem)),
        Err(error) => Err(error),
    }
}

/// Whether the time of a call has passed without a usable answer.
fn is_unanswered<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(error @ (Error::Unavailable(_) | Error::Unknown(_))) if error.code() == "unavailable")
}

fn not_sent<T>() -> Result<T, Error> {
    Err(Error::unanswered("the client has not sent this task, because an earlier one failed"))
}

/// The number of tasks at the start of `tasks` that fit into one call of at most `most` tasks.
pub(crate) fn batch_length(tasks: &[NewTask], most: usize) -> usize {
    let mut bytes = 0;
    let fits = tasks.iter().take(most).take_while(|task| {
        bytes += task.bytes();
        bytes <= BATCH_BYTES_MAX
    });
    fits.count().max(1)
}
