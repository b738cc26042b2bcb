//! Tests work that runs again: the children of a later attempt, reruns, skips and retries.

use codeq_client::{
    BatchState, BatchTask, Bulk, Children, Claim, Client, NewBatch, NewTask, Outcome, Paging, ResultsOf, SavedState,
    State, Task, TaskEdit, TaskFilter,
};
use codeq_testserver::TestServer;
use harness::{PATIENCE, until};
use serde_json::value::RawValue;

use crate::worker::create;

fn task(command: &str, number: u32) -> BatchTask {
    NewTask::new(command, &number).expect("it is JSON").into()
}

async fn claim(client: &Client, command: &str) -> Task {
    client.claim(&Claim::of([command]).wait(PATIENCE).lease(PATIENCE)).await.expect("the server answers").remove(0)
}

async fn finish(client: &Client, task: &Task, outcome: Outcome) {
    client.finish(&task.id, &task.lease_token, outcome).await.expect("the lease is valid");
}

/// The second attempt has one more task at the start of a long list, so all its requests differ.
#[tokio::test]
async fn a_later_attempt_adds_only_new_children() {
    let server = TestServer::start().await;
    let client = server.client();
    let id = client.create_batch(&NewBatch::new().task(task("root", 0))).await.unwrap().batch_id;
    for attempt in 0..2 {
        let root = claim(&client, "root").await;
        let rows = (0..attempt).map(|_| task("row", 1)).chain(vec![task("row", 0); 1_001]);
        let child = NewBatch::new().task(task("sum", attempt).key("sum").after_all());
        let keyed = Children::tasks([task("clock", attempt).key("now")]);
        for children in [Children::tasks(rows), keyed, Children::batch(child).batch_key("child")] {
            client.add_children(&root.id, &root.lease_token, children).await.unwrap();
        }
        client.release(&root.id, &root.lease_token).await.unwrap();
    }
    let counts = client.batch(&id).await.unwrap().counts;
    assert_eq!(counts.waiting + counts.active, 1 + 1_002 + 1 + 1);

    finish(&client, &claim(&client, "sum").await, Outcome::completed(&7).unwrap()).await;
    let results = async || client.batch_results_with(&id, &[ResultsOf::Children], &Paging::default()).await.unwrap();
    let page = until("the child batch ends", results, |page| !page.items.is_empty()).await;
    assert_eq!(page.items[0].value::<u32>().unwrap(), 7);
    server.stop().await;
}

#[tokio::test]
async fn a_failed_task_is_rerun_and_then_skipped() {
    let server = TestServer::start().await;
    let client = server.client();
    let batch = NewBatch::new().task(task("first", 0).named("a")).task(task("last", 0).after("a"));
    let id = client.create_batch(&batch).await.unwrap().batch_id;
    let last = client.tasks(&TaskFilter::new().waiting(), &Paging::default()).await.unwrap().items.remove(0);
    assert_eq!(last.waiting.as_ref().unwrap().depends_on, [format!("{id}.0")]);
    for reruns in 0..2 {
        finish(&client, &claim(&client, "first").await, Outcome::Failed("no".into())).await;
        let state = async || client.batch_details(&id).await.unwrap().state;
        until("the batch fails", state, |state| *state == BatchState::Failed).await;
        let first = client.batch_members(&id, &Paging::first(1)).await.unwrap().items.remove(0);
        assert_eq!((first.reruns, first.error.as_str()), (reruns, "no"));
        if reruns == 0 {
            client.rerun_batch(&id, "a").await.unwrap();
        }
    }
    assert_eq!(client.skip_in_batch(&id, 0_u32).await.unwrap().counts.skipped, 1);
    let claimed = claim(&client, "last").await;
    let started = client.task_details(&last.id).await.unwrap().unwrap();
    assert_eq!(started.id, claimed.id);
    assert!(started.depends_on[0].value::<Option<u32>>().unwrap_err().to_string().contains("skipped"));
    server.stop().await;
}

#[tokio::test]
async fn a_retry_keeps_or_clears_the_saved_state() {
    let server = TestServer::start().await;
    let client = server.client();
    let id = create(&client, "long", 1).await;
    let save_and_fail = async || {
        let task = claim(&client, "long").await;
        assert!(client.task_details(&id).await.unwrap().unwrap().saved_state.is_empty());
        client.save(&id, &task.lease_token, "step", RawValue::TRUE).await.unwrap();
        finish(&client, &task, Outcome::Failed("no".into())).await;
    };
    save_and_fail().await;
    client.redrive_with(&id, SavedState::Clear).await.unwrap();
    save_and_fail().await;
    client.retry_tasks(&Bulk::of(TaskFilter::new().state(State::Failed)).saved_state(SavedState::Clear)).await.unwrap();
    save_and_fail().await;
    client.redrive(&id).await.unwrap();
    client.edit(&id, &TaskEdit::new().payload(&2).unwrap().saved_state(SavedState::Keep)).await.unwrap();
    assert_eq!(client.task_details(&id).await.unwrap().unwrap().saved_state.len(), 1);
    server.stop().await;
}
