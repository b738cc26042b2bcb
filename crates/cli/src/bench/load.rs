//! Runs a measurement: prepares the server, starts the threads and collects their results.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tokio::task::LocalSet;

use crate::bench::connection::{Role, Target};
use crate::bench::http::Worker;
use crate::bench::measurement::{Measurement, Samples};
use crate::bench::options::{BenchArgs, Workload};
use crate::bench::report::{Metrics, Report, Results};
use crate::bench::sdk;
use crate::bench::verify::{Ledger, verify};

/// Runs the workload and the verification.
pub(super) fn run(args: &BenchArgs) -> Result<Report> {
    let target = |url: &String| Target::new(url, args.token.as_deref(), args.worker_token.as_deref());
    let targets = args.url.iter().map(target).collect::<Result<Vec<_>>>()?;
    let payload = payload(args.payload);
    let shared = Arc::new(Measurement {
        targets: targets.clone(),
        args: args.clone(),
        payload,
        requests: AtomicU64::new(0),
        errors: AtomicU64::new(0),
        stop: AtomicBool::new(false),
    });
    targets.iter().try_for_each(|target| block_on_local(probe(target)))?;
    let mut all = Samples::new();
    if args.prefill > 0 {
        crate::output::note(&format!("creating {} tasks before the measurement", args.prefill));
        all.ledger = block_on_local(prefill(&shared, args.prefill))?;
    }
    let before = block_on_local(metrics(&targets));
    let start = Instant::now();
    let threads: Vec<_> = (0..args.threads)
        .map(|number| {
            let shared = shared.clone();
            std::thread::spawn(move || block_on_local(run_thread(&shared, number, start)))
        })
        .collect();
    show_progress(&shared, start);
    shared.stop.store(true, Ordering::Relaxed);
    for thread in threads {
        all.merge(thread.join().expect("a thread of the load generator panicked")?);
    }
    let elapsed = start.elapsed();
    let after = block_on_local(metrics(&targets));
    let verdict = if args.no_verify {
        None
    } else {
        crate::output::note("verifying all acknowledged tasks");
        Some(block_on_local(verify(&targets[0], &mut all.ledger))?)
    };
    Ok(Report::new(args, Results { samples: all, elapsed, before, after, verdict }))
}

fn block_on_local<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be made");
    LocalSet::new().block_on(&runtime, work)
}

/// A JSON value of about `bytes` bytes.
fn payload(bytes: usize) -> String {
    let fill = bytes.saturating_sub(8);
    format!("{{\"n\":\"{}\"}}", "x".repeat(fill))
}

async fn probe(target: &Target) -> Result<()> {
    let mut connection = target.connect().await?;
    connection.get(Role::Producer, "/healthz").await.context("the server does not respond")?;
    Ok(())
}

/// The metrics of all servers, if they are available.
async fn metrics(targets: &[Target]) -> Option<Metrics> {
    let mut all = Metrics::default();
    for target in targets {
        let mut connection = target.connect().await.ok()?;
        let answer = connection.get(Role::Producer, "/metrics").await.ok()?;
        let text = String::from_utf8_lossy(&answer.body);
        let read = |name: &str| -> Option<u64> {
            let line = text.lines().find(|line| line.split(' ').next() == Some(name))?;
            line.rsplit(' ').next()?.parse::<f64>().ok().map(|value| value as u64)
        };
        all.syncs += read("codeq_log_syncs_total")?;
        all.operations += read("codeq_operations_total")?;
        all.has_development_build |= read("codeq_build_development") == Some(1);
    }
    Some(all)
}

fn show_progress(shared: &Measurement, start: Instant) {
    let mut before = 0;
    while start.elapsed() < shared.args.duration {
        let left = shared.args.duration - start.elapsed();
        std::thread::sleep(left.min(Duration::from_secs(1)));
        let requests = shared.requests.load(Ordering::Relaxed);
        let errors = shared.errors.load(Ordering::Relaxed);
        let seconds = start.elapsed().as_secs_f64();
        crate::output::note(&format!("{seconds:6.1} s  {:8} requests/s  {errors} errors", requests - before));
        before = requests;
    }
}

async fn run_thread(shared: &Arc<Measurement>, number: u32, start: Instant) -> Result<Samples> {
    if shared.args.workload == Workload::Sdk {
        return sdk::run_thread(shared, number).await;
    }
    let samples = Rc::new(RefCell::new(Samples::new()));
    let mut tasks = Vec::new();
    for connection in (number..shared.args.connections).step_by(shared.args.threads as usize) {
        let (shared, samples) = (shared.clone(), samples.clone());
        tasks.push(tokio::task::spawn_local(async move {
            let mut worker = Worker { number: connection, shared, samples, due: None, start, sent: 0 };
            worker.run().await
        }));
    }
    for task in tasks {
        task.await.expect("a task of the load generator panicked")?;
    }
    Ok(Rc::into_inner(samples).expect("every task has ended").into_inner())
}

/// Creates tasks in batches before the measurement.
async fn prefill(shared: &Arc<Measurement>, count: u64) -> Result<Ledger> {
    let mut connection = shared.targets[0].connect().await?;
    let mut ledger = Ledger::default();
    let mut created = 0;
    while created < count {
        let batch = (count - created).min(100);
        let tasks: Vec<String> = (created..created + batch)
            .map(|number| {
                let command = number % u64::from(shared.args.commands);
                shared.new_task(&format!("bench-{command}"), number as u32)
            })
            .collect();
        let body = format!("{{\"tasks\":[{}]}}", tasks.join(","));
        let answer = connection.post(Role::Producer, "/v1/codeq/tasks/batch", body.into()).await?.expect(&[200])?;
        if !shared.args.no_verify {
            let body = String::from_utf8_lossy(&answer.body).into_owned();
            let ids = body.split("\"task\":{\"id\":\"").skip(1).filter_map(|part| part.split('"').next());
            ids.for_each(|id| ledger.created(id));
        }
        created += batch;
    }
    Ok(ledger)
}
