//! The order in which a producer and `create_all` create the tasks of an ordering key.

use std::sync::Mutex;
use std::time::Duration;

use codeq_client::{Client, Created, Error, NewTask};
use serde_json::{Value, json};

use crate::scripted::{Scripted, Seen, problem};

/// Sends the numbers below `count` with `keys` ordering keys in turn.
async fn produce(client: &Client, count: u64, keys: u64) -> Vec<Result<Created, Error>> {
    let (producer, mut tickets, mut results) = (client.producer(), Vec::new(), Vec::new());
    for number in 0..count {
        let task = NewTask::new("mail", &number).expect("it is JSON").ordering_key(&(number % keys).to_string());
        tickets.push(producer.send(task).await);
    }
    for ticket in tickets {
        results.push(ticket.await);
    }
    results
}

fn numbers(seen: &Seen) -> impl Iterator<Item = u64> {
    seen.body["tasks"].as_array().into_iter().flatten().filter_map(|task| task["payload"].as_u64())
}

/// Answers each task of a request with the error that `refusal` returns for its number, or else creates it.
fn answer(seen: &Seen, refusal: impl Fn(u64) -> Option<(u16, Value)>) -> (u16, Value) {
    let created = json!({"task": {"id": "1", "command": "mail", "createdAt": "2030-01-01T00:00:00Z"}});
    let result = |number| refusal(number).map_or_else(|| created.clone(), |(_, problem)| problem);
    (200, json!({"results": numbers(seen).map(result).collect::<Vec<_>>()}))
}

/// The server refuses the first attempt of some tasks, and one task for good.
#[tokio::test]
async fn no_task_overtakes_a_retry_of_its_key() {
    static ATTEMPTS: Mutex<Vec<u64>> = Mutex::new(Vec::new());
    let server = Scripted::start(|seen, _| {
        answer(seen, |number| {
            let mut attempts = ATTEMPTS.lock().unwrap();
            let is_full = number % 7 == 0 && !attempts.contains(&number);
            attempts.push(number);
            is_full.then(|| problem(429, "queue_full")).or((number == 5).then(|| problem(400, "invalid_field")))
        })
    });
    let server = server.await;
    let results = produce(&Client::builder([&server.url]).build().unwrap(), 600, 10).await;
    assert!(results.iter().enumerate().all(|(number, result)| result.is_ok() == (number != 5)), "{:?}", results[0]);
    for key in 0..10 {
        assert!(ATTEMPTS.lock().unwrap().iter().filter(|number| *number % 10 == key).is_sorted(), "{key}");
    }
    // Tasks with different keys share a request.
    assert!(server.seen("POST").iter().any(|seen| numbers(seen).count() > 1));
}

#[tokio::test]
async fn the_tasks_behind_one_that_no_server_accepts_are_not_sent() {
    let server =
        Scripted::start(|seen, _| answer(seen, |number| (number == 0).then(|| problem(429, "queue_full")))).await;
    let client = Client::builder([&server.url]).patience(Duration::from_secs(1)).build().unwrap();
    let results = produce(&client, 3, 1).await;
    assert!(results[1..].iter().all(|result| matches!(result, Err(Error::Unavailable(_)))), "{results:?}");
    assert!(server.seen("POST").iter().flat_map(numbers).all(|number| number == 0));
}

fn keyed(number: u64, key: &str) -> NewTask {
    NewTask::new("mail", &number).expect("it is JSON").ordering_key(key)
}

/// The server refuses task 0 once, task 3 whenever it is sent, and task 6 as invalid.
#[tokio::test]
async fn a_list_keeps_the_order_of_each_key() {
    static ATTEMPTS: Mutex<Vec<u64>> = Mutex::new(Vec::new());
    let server = Scripted::start(|seen, _| {
        answer(seen, |number| {
            let mut attempts = ATTEMPTS.lock().unwrap();
            let is_full = number == 3 || number == 0 && !attempts.contains(&0);
            attempts.push(number);
            is_full.then(|| problem(429, "queue_full")).or((number == 6).then(|| problem(400, "invalid_field")))
        })
    });
    let server = server.await;
    let client = Client::builder([&server.url]).patience(Duration::from_secs(2)).build().unwrap();
    let results = client.create_all((0..9).map(|number| keyed(number, &(number / 3).to_string()))).await;
    let outcomes: Vec<&str> = results.iter().map(|result| result.as_ref().map_or_else(Error::code, |_| "")).collect();
    assert_eq!(outcomes, ["", "", "", "queue_full", "unavailable", "unavailable", "invalid_field", "", ""]);
    let attempts = ATTEMPTS.lock().unwrap().iter().copied().filter(|number| *number != 3).collect::<Vec<_>>();
    assert_eq!(attempts, [0, 6, 0, 1, 7, 2, 8]);
}

#[tokio::test]
async fn a_stopped_key_takes_no_later_task() {
    let server =
        Scripted::start(|seen, _| answer(seen, |number| (number == 0).then(|| problem(400, "invalid_field")))).await;
    let producer = Client::builder([&server.url]).build().unwrap().producer_that_stops_keys(|_| true);
    for (number, key, is_created) in [(0, "a", false), (1, "a", false), (2, "b", true), (3, "b", true)] {
        assert_eq!(producer.send(keyed(number, key)).await.await.is_ok(), is_created, "{number}");
    }
    assert!(server.seen("POST").iter().flat_map(numbers).eq([0, 2, 3]));
}
