//! Tests batches that grow, their lists and results, and named steps.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use codeq_client::{
    BatchFilter, BatchState, BatchTask, Bulk, Children, Failure, IfFailed, Job, NewBatch, NewTask, Paging, State,
};
use codeq_testserver::TestServer;
use harness::until;

use crate::worker::{create, finished};

fn task(command: &str, number: u32) -> BatchTask {
    NewTask::new(command, &number).expect("it is JSON").into()
}

/// An attempt fails for good after it has added more children than one request takes. After the redrive of the batch,
/// the next one adds none, and the last task sums each result once.
#[tokio::test]
async fn children_are_added_once() {
    let server = TestServer::start().await;
    let client = server.client();
    let cleanup = task("leaf", 7).after_or("root", IfFailed::Run);
    let batch = NewBatch::new().name("tree").label("by", "test").task(task("sum", 0).after_all());
    let id = client.create_batch(&batch.task(task("root", 0).named("root")).open()).await.unwrap().batch_id;
    client.add_in_parts(&id, (0..1_001).map(|_| task("leaf", 1)).chain([cleanup])).await.unwrap();
    client.seal_batch(&id).await.unwrap();
    let runs = Arc::new(AtomicU32::new(0));
    let root = move |_: u32, job: Job| {
        let is_first = runs.fetch_add(1, Ordering::SeqCst) == 0;
        async move {
            job.add(Children::tasks((0..1_001).map(|_| task("leaf", 1_000)))).await?;
            job.add(Children::batch(NewBatch::new().task(task("leaf", job.attempt()))).key("child")).await?;
            if is_first { Err(Failure::permanent("not yet")) } else { Ok(0) }
        }
    };
    let sum = |_: u32, job: Job| async move {
        let (mut sum, mut next) = (0, Some(Paging::first(500)));
        while let Some(paging) = next {
            let page = job.client().batch_results(&job.task().batch_id, &paging).await?;
            sum += page.items.iter().filter_map(|result| result.value::<u32>().ok()).sum::<u32>();
            next = page.next;
        }
        Ok::<_, Failure>(sum)
    };
    let worker =
        client.worker().slots(64).handle("leaf", |number: u32, _: Job| async move { Ok::<_, Failure>(number) });
    let scenario = async {
        let state = async || client.batch_details(&id).await.unwrap().state;
        until("the batch fails", state, |state| *state == BatchState::Failed).await;
        client.redrive_batch(&id, &Bulk::default()).await.unwrap();
        let filter = BatchFilter::new().state(BatchState::Succeeded).search("TRE").label("by", "test");
        let listed = async || client.batches(&filter, &Paging::default()).await.unwrap().items;
        until("the batch succeeds", listed, |listed| !listed.is_empty()).await;
    };
    worker.handle("root", root).handle("sum", sum).run(scenario).await.unwrap();
    let last = &client.batch_members(&id, &Paging::first(1)).await.unwrap().items[0];
    assert_eq!(finished(&client, &last.task_id).await.result.value::<u32>().unwrap(), 1_001 + 7 + 1_001_000);
    assert_eq!(client.batch_details(&id).await.unwrap().counts.completed, 2_006);
    server.stop().await;
}

/// A finished step does not run again. A repeated name and a value beyond the limit fail the task for good.
#[tokio::test]
async fn a_finished_step_does_not_run_again() {
    let server = TestServer::with(&[("queue.backoff.policy", "fixed"), ("queue.backoff.base", "1ms")]).await;
    let client = server.client();
    let mut ids = Vec::new();
    for plan in ["retry", "twice", "large"] {
        ids.push(create(&client, "steps", plan).await);
    }
    let worker = client.worker().handle("steps", |plan: String, job: Job| async move {
        let first = job.step("first", async { Ok(job.attempt()) }).await?;
        match &*plan {
            "twice" => drop(job.step("first", async { Ok(0) }).await?),
            "large" => job.save("large", &"x".repeat(70_000)).await?,
            _ if job.saved::<bool>("tried").await?.is_none() => {
                job.save("tried", &true).await?;
                return Err(Failure::retry("once more"));
            }
            _ => {}
        }
        Ok((first, job.step("second", async { Ok(job.attempt()) }).await?))
    });
    let mut ended = Vec::new();
    let scenario = async {
        for id in &ids {
            ended.push(finished(&client, id).await);
        }
    };
    worker.run(scenario).await.unwrap();
    assert_eq!(ended[0].result.value::<(u32, u32)>().unwrap(), (1, 2));
    for (ended, cause) in ended[1..].iter().zip(["two steps", "64 KiB"]) {
        assert!(ended.task.state == State::Failed && ended.task.error.contains(cause), "{ended:?}");
    }
    server.stop().await;
}
