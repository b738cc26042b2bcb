//! Wraps the functions of a program, so that the worker can call them without knowing their types.

use std::pin::Pin;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::worker::failure::{Failure, Verdict, verdict};
use crate::worker::job::Job;

/// The future of a running handler.
pub(super) type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A handler of one task.
pub(super) type Handler = Arc<dyn Fn(Job) -> Work<Verdict> + Send + Sync>;

/// A handler of many tasks. It returns one verdict for each, in their order.
pub(super) type ManyHandler = Arc<dyn Fn(&[Job]) -> Work<Vec<Verdict>> + Send + Sync>;

pub(super) fn of_one<P, R, F, W>(handler: F) -> Handler
where
    P: DeserializeOwned,
    R: Serialize,
    F: Fn(P, Job) -> W + Send + Sync + 'static,
    W: Future<Output = Result<R, Failure>> + Send + 'static,
{
    Arc::new(move |job| match payload(&job) {
        Ok(payload) => {
            let work = handler(payload, job);
            Box::pin(async move { verdict(work.await) })
        }
        Err(failure) => Box::pin(std::future::ready(failure.into())),
    })
}

/// The handler receives only the tasks with a valid payload.
pub(super) fn of_many<P, R, F, W>(handler: F) -> ManyHandler
where
    P: DeserializeOwned,
    R: Serialize,
    F: Fn(Vec<(P, Job)>) -> W + Send + Sync + 'static,
    W: Future<Output = Result<Vec<Result<R, Failure>>, Failure>> + Send + 'static,
{
    Arc::new(move |jobs| {
        let (mut valid, mut invalid) = (Vec::with_capacity(jobs.len()), Vec::new());
        for (index, job) in jobs.iter().enumerate() {
            match payload(job) {
                Ok(payload) => valid.push((payload, job.clone())),
                Err(failure) => invalid.push((index, Verdict::from(failure))),
            }
        }
        let count = valid.len();
        let work = (count > 0).then(|| handler(valid));
        Box::pin(async move {
            let mut all = match work {
                Some(work) => verdicts(work.await, count),
                None => Vec::new(),
            };
            invalid.into_iter().for_each(|(index, verdict)| all.insert(index, verdict));
            all
        })
    })
}

fn payload<P: DeserializeOwned>(job: &Job) -> Result<P, Failure> {
    job.task().payload().map_err(|why| Failure::of_json("invalid payload", &why))
}

/// Converts what a handler has returned for `count` tasks.
fn verdicts<R: Serialize>(returned: Result<Vec<Result<R, Failure>>, Failure>, count: usize) -> Vec<Verdict> {
    let failure = match returned {
        Ok(results) if results.len() == count => return results.into_iter().map(verdict).collect(),
        Ok(results) => Failure::retry(format!("the handler returned {} results for {count} tasks", results.len())),
        Err(failure) => failure,
    };
    vec![failure.into(); count]
}
