//! No route or command deletes more than it names. Two tenants have the same data, and a producer runs meanwhile.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::process::{eventually, request, send};
use crate::wrong_tenant::Tenants;

/// Requests and command lines whose condition is missing, null, empty or misplaced. `''` is an empty argument.
const WITHOUT_CONDITION: &[&str] = &[
    r#"POST dlq/purge {"confirm":"purge"}"#,
    r#"POST dlq/purge {"confirm":"purge","filter":null}"#,
    r#"POST dlq/purge {"confirm":"purge","filter":{}}"#,
    r#"POST dlq/purge {"confirm":"purge","filter":{"command":null}}"#,
    r#"POST dlq/purge {"confirm":"purge","filter":{"command":""}}"#,
    r#"POST dlq/purge {"confirm":"purge","filter":{"command":[]}}"#,
    r#"POST dlq/purge {"confirm":"purge","all":true,"command":"mail"}"#,
    r#"POST dlq/purge?command=mail {"confirm":"purge","all":true}"#,
    "POST queues/mail/purge {}",
    r#"POST queues/mail/purge {"confirm":"sms"}"#,
    r#"POST queues//purge {"confirm":""}"#,
    r#"POST queues/mail/purge {"confirm":"mail","filter":{"ids":null}}"#,
    r#"POST queues/mail/purge {"confirm":"mail","filter":{"ids":[]}}"#,
    r#"POST queues/mail/purge {"confirm":"mail","states":[]}"#,
    r#"POST queues/mail/purge {"confirm":"mail","dryRunId":null}"#,
    r#"POST queues/mail/purge {"confirm":"mail","filter":{"dryRun":true}}"#,
    r#"POST queues/mail/purge?dryRun=true {"confirm":"mail"}"#,
    "POST tasks/cancel {}",
    r#"POST tasks/cancel {"filter":null}"#,
    r#"POST tasks/cancel {"filter":{}}"#,
    r#"POST tasks/cancel {"filter":{"command":"mail","idempotencyKey":""}}"#,
    r#"POST tasks/cancel {"filter":{"command":"mail"},"ids":["x"]}"#,
    r#"POST tasks/cancel?label=a:b {"filter":{"command":"mail"}}"#,
    "POST admin/tasks/cleanup {}",
    r#"POST admin/tasks/cleanup {"olderThanSeconds":null,"dead":true}"#,
    r#"POST admin/tasks/cleanup {"olderThanSeconds":""}"#,
    r#"POST admin/tasks/cleanup {"olderThanSeconds":0,"command":"mail"}"#,
    r#"POST admin/tasks/cleanup?command=mail {"olderThanSeconds":0}"#,
    "POST admin/values/cleanup {}",
    r#"POST admin/values/cleanup {"olderThanSeconds":null}"#,
    r#"POST admin/values/cleanup {"olderThanSeconds":""}"#,
    r#"POST admin/values/cleanup?key=mail {"olderThanSeconds":0}"#,
    "POST values/delete {}",
    r#"POST values/delete {"key":""}"#,
    r#"POST values/delete {"key":"mail","members":null}"#,
    r#"POST values/delete {"key":"mail","members":[]}"#,
    r#"POST values/delete {"key":"mail","maxVersion":null}"#,
    r#"POST values/delete?members=a {"key":"mail"}"#,
    "POST webhooks/purge {}",
    r#"POST webhooks/purge {"urlPrefix":null}"#,
    r#"POST webhooks/purge {"urlPrefix":""}"#,
    r#"POST webhooks/purge {"all":true,"dryRun":null}"#,
    r#"POST webhooks/purge?urlPrefix=x {"all":true}"#,
    "PUT schedule-owners/app {}",
    r#"PUT schedule-owners/app {"schedules":null}"#,
    r#"PUT schedule-owners/app?command=sms {"schedules":[]}"#,
    "DELETE schedules/mail/ ",
    "DELETE schedules//rare ",
    "DELETE schedules/mail/rare?dryRun=true ",
    "DELETE admin/topics/?deletionPolicy=Delete ",
    "DELETE admin/topics/mail?deletionPolicy= ",
    "DELETE queues/ ",
    "DELETE queues/mail?purge=true ",
    "dlq purge --yes",
    "dlq purge '' --yes",
    "dlq purge mail --id '' --yes",
    "dlq purge --yes --all --label a:b",
    "dlq purge --yes -- mail --dry-run",
    "queue purge --yes",
    "queue purge '' --yes",
    "queue purge mail --label '' --yes",
    "queue purge mail --dry-run-id '' --yes",
    "queue purge mail sms --yes",
    "queue delete '' --purge --yes",
    "queue delete mail --purge --yes --tenant ''",
    "queue policy delete ''",
    "task cancel-many",
    "task cancel-many ''",
    "task cancel-many -- mail --dry-run",
    "task cancel-many mail --idempotency-key ''",
    "task cleanup --older-than ''",
    "task cleanup mail --older-than 0s",
    "value cleanup",
    "value cleanup --older-than ''",
    "schedule delete mail",
    "schedule delete mail ''",
    "webhook purge",
    "webhook purge --url-prefix ''",
];

/// Complete requests and command lines, with what each deletes of what the earlier ones have left.
const WITH_CONDITION: &[(&str, &[&str])] = &[
    (r#"POST dlq/purge {"confirm":"purge","filter":{"command":"mail"}}"#, &["mail DEAD"]),
    ("queue purge mail --yes", &["mail DELAYED"]),
    (r#"POST values/delete {"key":"mail"}"#, &["mail value"]),
    ("schedule delete mail rare", &["mail schedule"]),
    ("queue policy delete mail", &["mail policy"]),
    ("webhook purge --url-prefix http://127.0.0.1:8099/mail", &["mail subscription"]),
    ("task cancel-many sms", &["sms DELAYED"]),
    ("queue delete sms --purge --yes", &["sms DEAD", "sms schedule", "sms policy"]),
    ("task cleanup --older-than 0s", &["mail COMPLETED", "sms COMPLETED"]),
    ("value cleanup --older-than 0s", &["sms value"]),
];

fn ask(server: &Tenants, token: &str, method: &str, path: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer =
        send(method, &server.addr, &format!("/v1/codeq/{path}"), Some(token), &body).expect("the server answers");
    assert!(answer.status < 300, "{path}: {answer:?}");
    answer.json()
}

fn fill(server: &Tenants, tenant: &str) {
    let post = |path: &str, body: Value| ask(server, tenant, "POST", path, &body);
    for queue in ["mail", "sms"] {
        for (route, body) in [("nack", json!({})), ("result", json!({"status": "COMPLETED", "result": {}}))] {
            post("tasks", json!({"command": queue, "payload": 1, "maxAttempts": 1}));
            let task = post("tasks/claim", json!({"commands": [queue]}));
            post(&format!("tasks/{}/{route}", task["id"].as_str().expect("a text")), body);
        }
        post("tasks", json!({"command": queue, "payload": 1, "delaySeconds": 3_600}));
        post("values/put", json!({"key": queue, "value": 1, "ttlSeconds": 3_600}));
        let url = format!("http://127.0.0.1:8099/{queue}");
        post("workers/subscriptions", json!({"callbackUrl": url, "eventTypes": ["unused"], "ttlSeconds": 3_600}));
        server.succeed(tenant, &format!("queue policy set {queue} --max-attempts 3"));
    }
    let schedule = |queue| json!({"command": queue, "name": "rare", "cron": "0 0 29 2 *", "task": {"payload": 1}});
    ask(server, tenant, "PUT", "schedule-owners/app", &json!({"schedules": [schedule("mail"), schedule("sms")]}));
}

/// Returns a name for each thing of [`fill`] that still exists, once no operation runs.
fn inventory(server: &Tenants, tenant: &str) -> BTreeSet<String> {
    let list = |path: &str, name: &str| {
        let page = ask(server, tenant, "GET", &format!("{path}&consistency=linearizable&wait=30s"), &Value::Null);
        page[name].as_array().expect("a list").clone()
    };
    eventually("the operations end", || list("operations?state=RUNNING", "operations").is_empty().then_some(()));
    let mut found = BTreeSet::new();
    let mut add = |queue: &Value, what: &str| found.insert(format!("{} {what}", queue.as_str().expect("a text")));
    for task in list("tasks?command=mail&command=sms&state=DELAYED&state=DEAD&state=COMPLETED", "tasks") {
        add(&task["command"], task["state"].as_str().expect("a text"));
    }
    list("schedules?limit=9", "schedules").iter().for_each(|schedule| _ = add(&schedule["command"], "schedule"));
    list("admin/topics?limit=9", "topics").iter().for_each(|topic| _ = add(&topic["topicName"], "policy"));
    for queue in ["mail", "sms"] {
        let read = ask(server, tenant, "POST", "values/read", &json!({"keys": [queue]}));
        let purge = json!({"urlPrefix": format!("http://127.0.0.1:8099/{queue}"), "dryRun": true});
        let counted = ask(server, tenant, "POST", "webhooks/purge", &purge);
        for (what, number) in [("value", &read["values"][0]["version"]), ("subscription", &counted["subscriptions"])] {
            if number.as_u64() > Some(0) {
                add(&json!(queue), what);
            }
        }
    }
    found
}

/// Sends a request or runs a command line as acme, and returns its output.
fn perform(server: &Tenants, line: &str) -> String {
    match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
        [method @ ("POST" | "PUT" | "DELETE"), path, body] => {
            format!(
                "{:?}",
                send(method, &server.addr, &format!("/v1/codeq/{path}"), Some("acme"), body).expect("it answers")
            )
        }
        _ => server.run("acme", &line.replace("''", ""), &[]).output,
    }
}

#[test]
fn nothing_outside_the_named_scope_is_touched() {
    let server = Tenants::start();
    ["acme", "globex"].into_iter().for_each(|tenant| fill(&server, tenant));
    let (all, is_over, addr) = (inventory(&server, "acme"), AtomicBool::new(false), &server.addr);
    assert_eq!(all.len(), 14, "{all:?}");
    let produce = || {
        let mut count = 0;
        while !is_over.load(Ordering::Relaxed) && count < 3_000 {
            for (tenant, queue) in [("acme", "news"), ("globex", "mail")] {
                let task = json!({"command": queue, "payload": 1}).to_string();
                assert_eq!(request(addr, "/v1/codeq/tasks", Some(tenant), Some(&task)).unwrap().status, 202);
            }
            count += 1;
        }
        count
    };
    let produced = std::thread::scope(|scope| {
        let (producer, mut left) = (scope.spawn(produce), all.clone());
        for (line, deleted) in WITHOUT_CONDITION.iter().map(|line| (*line, &[][..])).chain(WITH_CONDITION.to_vec()) {
            let output = perform(&server, line);
            left.retain(|name| !deleted.contains(&name.as_str()));
            assert_eq!(inventory(&server, "acme"), left, "{line}: {output}");
            let is_deleting_command = !deleted.is_empty() && !line.starts_with("POST") && !line.contains("cancel");
            assert!(!is_deleting_command || output.matches("in the tenant acme").count() == 2, "{line}: {output}");
        }
        is_over.store(true, Ordering::Relaxed);
        producer.join().unwrap()
    });
    assert_eq!(inventory(&server, "globex"), all);
    for (tenant, queue) in [("acme", "news"), ("globex", "mail")] {
        assert_eq!(server.succeed(tenant, &format!("queue get {queue} --field ready")), produced.to_string());
    }
}
