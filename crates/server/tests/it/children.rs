//! The children of tasks whose attempts differ: none is lost, and none is doubled.

use std::collections::BTreeMap;

use base::rng::SplitMix;
use serde_json::{Value, json};

use crate::batches::work;
use crate::client::{Client, text};
use crate::server::Running;
use crate::workflows::{claim, report, task};

async fn start_root(client: &Client) {
    client.post("/batches", json!({"tasks": [task("root")]})).await.expect(201);
}

async fn add(client: &Client, root: &Value, body: Value) -> Value {
    report(client, root, "children", body).await.expect(200)
}

async fn save(client: &Client, root: &Value, state: Value) {
    report(client, root, "save", json!({"state": state})).await.expect(200);
}

async fn retry(client: &Client, root: &Value) -> Value {
    report(client, root, "abandon", json!({})).await.expect(200);
    claim(client, "root").await
}

async fn count(client: &Client, queue: &str) -> u64 {
    client.depths(queue).await.iter().sum()
}

fn invoices(numbers: &[u64]) -> Value {
    let tasks: Vec<Value> = numbers.iter().map(|number| json!({"command": "invoice", "payload": number})).collect();
    json!({"batch": {"name": "invoices", "tasks": tasks, "callbacks": {"succeeded": task("sent")}}})
}

/// Goal: a task that adds the same credit for each page gets one for each, wherever its attempts fail, whether they
/// number equal tasks like an SDK, and whether a page has grown or shrunk in between.
#[tokio::test]
async fn a_task_with_a_cursor_adds_the_equal_children_of_each_page_once() {
    const PAGES: u64 = 6;
    let server = Running::open().await;
    let client = server.client();
    for seed in 0..16 {
        let (mut rng, credit) = (SplitMix::new(seed), &format!("credit-{seed}"));
        start_root(&client).await;
        let (mut root, mut occurrences, mut most) = (claim(&client, "root").await, 0, BTreeMap::new());
        let mut page = 0;
        while page < PAGES {
            let credits = 1 + rng.below(3);
            let mut tasks = vec![json!({"command": "page", "payload": [seed, page]})];
            for _ in 0..credits {
                let occurrence = (seed % 2 == 1).then_some(occurrences);
                tasks.push(json!({"command": credit, "payload": 5, "occurrence": occurrence}));
                occurrences += 1;
            }
            add(&client, &root, json!({"tasks": tasks})).await;
            most.insert(page, credits.max(most.get(&page).copied().unwrap_or(0)));
            let saves = !rng.one_in(3);
            if saves {
                page += 1;
                save(&client, &root, json!({"page": page})).await;
            }
            if !saves || rng.one_in(2) {
                (root, occurrences) = (retry(&client, &root).await, 0);
            }
        }
        report(&client, &root, "result", json!({"status": "COMPLETED", "result": {}})).await.expect(200);

        assert_eq!(count(&client, credit).await, most.values().sum::<u64>(), "seed {seed}");
        assert_eq!(count(&client, "page").await, (seed + 1) * PAGES, "seed {seed}");
    }
    server.stop().await;
}

/// Goal: code outside of steps runs in each attempt. Its requests add nothing, also one that has never added anything.
#[tokio::test]
async fn a_repeated_request_adds_nothing_after_a_saved_step() {
    let server = Running::open().await;
    let client = server.client();
    start_root(&client).await;
    let mut root = claim(&client, "root").await;
    let requests = |rows: &[u64]| [json!({"tasks": vec![task("equal"); rows.len()]}), invoices(rows)];
    for (rows, saves) in [(&[1, 2, 3][..], false), (&[2, 3], true), (&[2, 3], false), (&[1, 2, 3], false)] {
        for request in requests(rows) {
            assert_eq!(add(&client, &root, request).await.get("warnings"), None, "{rows:?}");
        }
        if saves {
            save(&client, &root, json!({"step": true})).await;
        }
        root = retry(&client, &root).await;
    }

    assert_eq!([count(&client, "equal").await, count(&client, "invoice").await], [3, 3]);
    server.stop().await;
}

#[tokio::test]
async fn a_named_child_is_recognised_after_a_saved_step() {
    let server = Running::open().await;
    let client = server.client();
    start_root(&client).await;
    let (root, named) = (claim(&client, "root").await, json!({"command": "named", "payload": 1, "name": "a"}));
    add(&client, &root, json!({"tasks": [named]})).await;
    save(&client, &root, json!({"step": true})).await;

    add(&client, &retry(&client, &root).await, json!({"tasks": [named, task("other")]})).await;

    assert_eq!([count(&client, "named").await, count(&client, "other").await], [1, 1]);
    server.stop().await;
}

/// Goal: a query for unfinished rows shrinks between attempts. The first child batch has succeeded meanwhile.
#[tokio::test]
async fn a_smaller_child_batch_means_the_earlier_one() {
    let server = Running::open().await;
    let client = server.client();
    start_root(&client).await;
    let root = claim(&client, "root").await;
    let first = add(&client, &root, invoices(&[1, 2, 3, 4, 5])).await;
    for _ in 0..5 {
        work(&client, "invoice", &json!({})).await;
    }
    work(&client, "sent", &json!({})).await;

    let root = retry(&client, &root).await;
    let second = add(&client, &root, invoices(&[2, 3, 4, 5])).await;
    let repeated = add(&client, &root, invoices(&[2, 3, 4, 5])).await;

    assert_eq!([text(&second, "batchId"), text(&repeated, "batchId")], [text(&first, "batchId"); 2]);
    assert_eq!(second.get("warnings"), None);
    assert_eq!([count(&client, "invoice").await, count(&client, "sent").await], [0, 0]);
    server.stop().await;
}

/// Goal: a child batch is new unless exactly one unmatched batch since the last save shares a task with it.
#[tokio::test]
async fn a_child_batch_that_shares_a_task_with_exactly_one_extends_it() {
    let server = Running::open().await;
    let client = server.client();
    for (rows, saves, is_new) in
        [(&[2, 9][..], false, false), (&[2, 3], false, true), (&[8, 9], false, true), (&[1, 9], true, true)]
    {
        start_root(&client).await;
        let root = claim(&client, "root").await;
        let first = add(&client, &root, invoices(&[1, 2])).await;
        add(&client, &root, invoices(&[3, 4])).await;
        if saves {
            save(&client, &root, json!({"page": 2})).await;
        }

        let answer = add(&client, &retry(&client, &root).await, invoices(rows)).await;

        assert_eq!(answer["batchId"] != first["batchId"], is_new, "{rows:?}");
        assert_eq!(answer["counts"]["active"], if is_new { 2 } else { 3 }, "{rows:?}");
        assert!(answer["warnings"].is_array(), "{rows:?}");
    }
    server.stop().await;
}

/// Goal: a retry that skips one customer does not put the rows of the next one into the batch of the first.
#[tokio::test]
async fn child_batches_that_share_only_a_later_step_or_have_no_name_stay_apart() {
    let server = Running::open().await;
    let client = server.client();
    for (name, shared) in [
        (Some("rows"), json!({"command": "total", "payload": 0, "dependsOnAll": true})),
        (Some("rows"), json!({"command": "total", "payload": 0, "dependsOn": ["row"]})),
        (None, task("notify")),
    ] {
        let row = |number: u64| json!({"command": "row", "payload": number, "name": "row"});
        let of = |number| json!({"batch": {"name": name, "tasks": [row(number), shared]}});
        start_root(&client).await;
        let root = claim(&client, "root").await;
        let first = add(&client, &root, of(1)).await;

        let root = retry(&client, &root).await;
        let (second, repeated) = (add(&client, &root, of(2)).await, add(&client, &root, of(1)).await);

        assert_ne!(second["batchId"], first["batchId"], "{shared}");
        assert_eq!(repeated["batchId"], first["batchId"], "{shared}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_smaller_child_batch_beyond_those_that_are_compared_gets_a_warning() {
    let server = Running::open().await;
    let client = server.client();
    start_root(&client).await;
    let root = claim(&client, "root").await;
    let pages = 0..2 * queue::batches::COMPARED_MAX as u64;
    for page in pages.clone() {
        add(&client, &root, invoices(&[2 * page, 2 * page + 1])).await;
    }

    let (root, mut doubled) = (retry(&client, &root).await, 0);
    for page in pages.clone() {
        doubled += u64::from(add(&client, &root, invoices(&[2 * page + 1])).await["warnings"].is_array());
    }

    assert_eq!(count(&client, "invoice").await, 2 * pages.end + doubled);
    server.stop().await;
}

/// Goal: a final task can read the parts without the task that has added them.
#[tokio::test]
async fn results_are_selected_by_queue() {
    let server = Running::open().await;
    let client = server.client();
    start_root(&client).await;
    let root = claim(&client, "root").await;
    let sum = json!({"command": "sum", "payload": 1, "dependsOnAll": true});
    add(&client, &root, json!({"tasks": [task("part"), task("other"), sum]})).await;
    for task in [root, claim(&client, "part").await, claim(&client, "other").await] {
        report(&client, &task, "result", json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    }
    let path = format!("/v1/codeq/batches/{}/results", text(&claim(&client, "sum").await, "batchId"));
    let rows = async |query: &str| {
        let page = client.get(&format!("{path}{query}")).await.expect(200);
        let row = |row: &Value| format!("{} {}", text(row, "command"), row["parent"]);
        Vec::from_iter(page["results"].as_array().expect("a list").iter().map(row))
    };
    assert_eq!(rows("").await, ["root null", "part 0", "other 0"]);
    assert_eq!(rows("?command=part").await, ["part 0"]);
    assert_eq!(rows("?command=other&command=part").await, ["part 0", "other 0"]);
    server.stop().await;
}
