//! Runs the workload through the SDK: a producer creates tasks at the rate at which a worker completes them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use client::{Client, Failure, Job, NewTask};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::sync::{Semaphore, mpsc};

use crate::bench::measurement::{Measurement, Samples};

/// Maximum number of tasks that no handler has received, in all threads together, unless there are more slots.
const BACKLOG: usize = 2_048;

/// Maximum size of their payloads.
const BACKLOG_BYTES: usize = 2 << 20;

/// Interval at which the end of the measurement is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs a producer and a worker in this thread until the end of the measurement. A cycle is a task that was created,
/// claimed and completed, with an acknowledged completion.
pub(super) async fn run_thread(shared: &Arc<Measurement>, number: u32) -> Result<Samples> {
    let slots = (number..shared.args.connections).step_by(shared.args.threads as usize).count();
    let mut samples = Samples::new();
    if slots == 0 {
        return Ok(samples);
    }
    let url = &shared.args.url[number as usize % shared.args.url.len()];
    let client = |token: Option<&String>| {
        let builder = Client::builder([url]);
        token.map_or(builder.clone(), |token| builder.token(token)).build()
    };
    let token = shared.args.token.as_ref();
    let (producer_side, worker_side) = (client(token)?, client(shared.args.worker_token.as_ref().or(token))?);
    let command = format!("bench-sdk-{number}");
    let payload: Box<serde_json::value::RawValue> = serde_json::from_str(&shared.payload)?;
    let mut task = NewTask::new(&command, &payload)?;
    if let Some(key) = shared.args.key(number) {
        task = task.fairness_key(&key);
    }

    let left_over = producer_side.queue(&command).await.map_or(0, |counts| counts.ready + counts.in_progress);
    let backlog = BACKLOG.min(BACKLOG_BYTES / shared.payload.len().max(1));
    let room = Arc::new(Semaphore::new(slots.max(backlog / shared.args.threads as usize)));
    let done: Arc<Mutex<Vec<String>>> = Arc::default();
    let permits = room.clone();
    let completed_ids = done.clone();
    let measurement = shared.clone();
    let handle = move |jobs: &[(IgnoredAny, Job)]| {
        if !measurement.args.no_verify {
            completed_ids.lock().extend(jobs.iter().map(|(_, job)| job.task().id.clone()));
        }
        measurement.requests.fetch_add(3 * jobs.len() as u64, Ordering::Relaxed);
        permits.add_permits(jobs.len());
    };
    let worker = worker_side.worker().slots(slots);
    let worker = match shared.args.batch as usize {
        1 => worker.handle(&command, move |payload, job| {
            handle(&[(payload, job)]);
            std::future::ready(Ok::<_, Failure>(()))
        }),
        size => worker.handle_many(&command, size, Duration::ZERO, move |jobs| {
            handle(&jobs);
            std::future::ready(Ok(jobs.iter().map(|_| Ok(())).collect()))
        }),
    };
    let (tickets, mut to_await) = mpsc::unbounded_channel();
    let produce = async {
        let producer = producer_side.producer();
        // The tasks of an earlier run belong to the backlog.
        for _ in 0..left_over {
            room.acquire().await.expect("nobody closes it").forget();
        }
        loop {
            room.acquire().await.expect("nobody closes it").forget();
            tickets.send(producer.send(task.clone()).await).expect("the receiver lives longer");
        }
    };
    let (mut created, mut refused) = (Vec::new(), 0);
    let collect = async {
        while let Some(ticket) = to_await.recv().await {
            match ticket.await {
                Ok(_) if shared.args.no_verify => {}
                Ok(created_task) => created.push(created_task.task.id),
                Err(_) => refused += 1,
            }
        }
    };
    let over = async {
        while !shared.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let summary = tokio::select! {
        summary = worker.run(over) => summary?,
        ((), ()) = async { tokio::join!(produce, collect) } => unreachable!("they end with the worker"),
    };
    samples.cycles = summary.completed;
    samples.errors = refused + summary.failed + summary.retried + summary.lost;
    created.iter().for_each(|id| samples.ledger.created(id));
    done.lock().iter().for_each(|id| samples.ledger.completed(id));
    Ok(samples)
}
