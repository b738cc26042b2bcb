//! The web dashboard: its files below any path, signing in, and the figures that it shows live.

use config::settings::{DashboardMode, Settings};
use serde_json::{Value, json};

use crate::client::{Client, Response, text};
use crate::events::{Event, Stream};
use crate::server::{Running, settings, settings_with_tokens};

const ADMIN: &str =
    r#"{"token": "p-token", "subject": "boss", "raw": {"tenantId": "acme", "role": "admin", "clusterRole": "viewer"}}"#;

/// A client that sends what the dashboard sends with each request.
pub(crate) fn page(server: &Running, client: &Client) -> Client {
    client.header("X-Codeq-UI", "1").header("Origin", &format!("http://{}", server.addr()))
}

/// The cookie that a response sets, and its attributes.
fn cookie(response: &Response) -> (String, String) {
    let (cookie, attributes) =
        response.header("set-cookie").and_then(|cookie| cookie.split_once("; ")).expect("a cookie");
    (cookie.to_owned(), attributes.to_owned())
}

/// The next event of this kind.
async fn next(stream: &mut Stream, kind: &str) -> Event {
    loop {
        let event = stream.next().await.expect("the stream continues");
        if event.kind == kind {
            return event;
        }
    }
}

/// Goal: browsers get the page for every view, with a policy that allows nothing from elsewhere. Other clients of `/`
/// get the status page.
#[tokio::test]
async fn the_page_is_served_for_every_view() {
    let server = Running::open().await;
    let client = server.client();
    for path in ["/ui/", "/ui/queues/mail.v2?order=-ready", "/ui/index.html"] {
        let page = client.get(path).await;
        assert_eq!(page.status, 200, "{path}");
        assert!(page.text().contains("<base href=\"/ui/\""), "{path}");
        let policy = page.header("content-security-policy").expect("a policy");
        assert!(
            policy.starts_with("default-src 'none'; script-src 'self';") && policy.ends_with("trusted-types 'none'")
        );
        assert_eq!(page.header("cache-control"), Some("no-cache"));
        let again = client.header("If-None-Match", page.header("etag").expect("a tag")).get(path).await;
        assert_eq!((again.status, again.body.len()), (304, 0));
    }
    assert_eq!(client.get("/ui").await.header("location"), Some("/ui/"));
    client.get("/ui/assets/missing-1a2b.js").await.problem(404, "route_not_found");
    let browser = client.header("Accept", "text/html,application/xhtml+xml").get("/").await;
    assert_eq!((browser.status, browser.header("location")), (303, Some("/ui/")));
    for other in [&client, &client.header("Accept", "*/*")] {
        assert!(other.get("/").await.text().contains("codeq on n1"));
    }
    server.stop().await;
}

/// Goal: below a path, the page, its redirects and its cookie stay below that path, whether the proxy keeps the path or
/// removes it, and only a trusted proxy can name one.
#[tokio::test]
async fn the_page_works_below_any_path() {
    let mut settings = settings_with_tokens(Some(ADMIN), None);
    settings.node.url = "https://queue.example/codeq".into();
    settings.dashboard.trusted_proxies = vec!["127.0.0.2/32".parse().expect("a network")];
    let server = Running::start(settings).await;
    let client = server.client();
    for path in ["/codeq/ui/", "/ui/"] {
        assert!(client.get(path).await.text().contains("<base href=\"/codeq/ui/\""), "{path}");
    }
    assert_eq!(client.get("/codeq/healthz").await.status, 200);
    let proxied = client.header("X-Forwarded-Prefix", "/tools/queue");
    assert!(proxied.get("/ui/").await.text().contains("<base href=\"/codeq/ui/\""));
    let proxied = proxied.from([127, 0, 0, 2]);
    assert!(proxied.get("/ui/").await.text().contains("<base href=\"/tools/queue/ui/\""));
    let browser = proxied.header("Accept", "text/html");
    assert_eq!(browser.get("/").await.header("location"), Some("/tools/queue/ui/"));
    let page = proxied.header("X-Codeq-UI", "1").header("Origin", "https://queue.example");
    let signed_in = page.send("POST", "/ui/login", Some(br#"{"token": "p-token"}"#)).await;
    signed_in.expect(200);
    assert_eq!(cookie(&signed_in).1, "Path=/tools/queue/; HttpOnly; SameSite=Strict; Secure");
    server.stop().await;
}

/// Goal: the cookie identifies the user for reads, and for changes only if the dashboard itself requests them.
#[tokio::test]
async fn a_cookie_counts_only_for_the_dashboard() {
    let server = Running::start(settings_with_tokens(Some(ADMIN), None)).await;
    let client = server.client();
    let page = page(&server, &client);
    let sign_in = async |client: &Client, body: &str| client.send("POST", "/ui/login", Some(body.as_bytes())).await;
    // A script that is refused must not open the browser's password dialog.
    for request in
        [page.request("POST", "/ui/login", Some(br#"{"token": "other"}"#)), page.request("GET", "/ui/me", None)]
    {
        let refused = page.raw(&request).await;
        let offer = refused.header("www-authenticate").expect("an offer");
        assert!(refused.status == 401 && offer.starts_with("Bearer "), "{refused:?}");
    }
    sign_in(&page, r#"{"token": " "}"#).await.problem(400, "invalid_body");
    let long = sign_in(&page, &json!({"token": "x".repeat(11_401)}).to_string()).await;
    assert!(text(&long.problem(400, "token_too_long"), "detail").contains("11401 bytes"));
    sign_in(&client, r#"{"token": "p-token"}"#).await.problem(403, "origin_not_allowed");
    let signed_in = sign_in(&page, r#"{"token": "p-token"}"#).await;
    let me = signed_in.expect(200);
    let (cookie, attributes) = cookie(&signed_in);
    assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Strict");
    assert!(cookie.starts_with(&format!("codeq-{}=", text(&me, "clusterId"))), "{cookie}");

    let by_cookie = client.header("Cookie", &format!("theme=dark; {cookie}"));
    assert_eq!(by_cookie.get("/ui/me").await.expect(200), me);
    by_cookie.get("/v1/codeq/queues").await.expect(200);
    let task = json!({"command": "mail", "payload": 1});
    by_cookie.post("/tasks", task.clone()).await.problem(403, "origin_not_allowed");
    let elsewhere = by_cookie.header("X-Codeq-UI", "1").header("Origin", "http://evil.example");
    elsewhere.post("/tasks", task.clone()).await.problem(403, "origin_not_allowed");
    let page_by_cookie = crate::dashboard::page(&server, &by_cookie);
    page_by_cookie.post("/tasks", task).await.expect(202);

    let out = page_by_cookie.send("POST", "/ui/logout", None).await;
    assert_eq!(out.status, 204);
    assert!(crate::dashboard::cookie(&out).1.ends_with("; Max-Age=0"));
    server.stop().await;
}

/// Goal: the dashboard learns what a token permits, with the reason for what it does not, and the server decides the
/// same way.
#[tokio::test]
async fn permissions_have_reasons() {
    let allowed = |me: &Value| {
        let permissions = me["permissions"].as_object().expect("permissions").iter();
        let allowed = permissions.filter(|(_, permission)| permission["allowed"] == true);
        allowed.map(|(name, _)| name.clone()).collect::<Vec<_>>()
    };
    let server = Running::start(settings_with_tokens(Some(ADMIN), None)).await;
    let me = server.with_token("p-token").get("/ui/me").await.expect(200);
    assert_eq!(
        allowed(&me),
        ["administer", "clusterView", "delete", "inspect", "operate", "produce", "view", "viewPayloads"]
    );
    assert_eq!((text(&me, "signIn"), text(&me, "subject"), text(&me, "tenantId")), ("header", "boss", "acme"));
    assert!(text(&me["permissions"]["clusterOperate"], "reason").contains("operator or admin"), "{me}");
    server.stop().await;

    let mut read_only = settings();
    read_only.dashboard.mode = DashboardMode::ReadOnly;
    let server = Running::start(read_only).await;
    let me = server.client().get("/ui/me").await.expect(200);
    assert_eq!(
        (allowed(&me), text(&me, "signIn")),
        (vec!["clusterView".into(), "inspect".into(), "view".into(), "viewPayloads".into()], "none")
    );
    let task = json!({"command": "mail", "payload": 1});
    page(&server, &server.client()).post("/tasks", task.clone()).await.problem(403, "dashboard_read_only");
    server.client().post("/tasks", task).await.expect(202);
    server.stop().await;

    let mut off = settings();
    off.dashboard.mode = DashboardMode::Off;
    let server = Running::start(off).await;
    for path in ["/ui/", "/ui/me"] {
        server.client().get(path).await.problem(404, "route_not_found");
    }
    assert_eq!(server.client().header("Accept", "text/html").get("/").await.status, 200);
    server.stop().await;
}

/// Goal: a dashboard sees tasks in the counts of the overview, in the row of their queue and by themselves, and can
/// resume without a gap.
#[tokio::test]
async fn figures_follow_the_tasks() {
    let server = Running::open().await;
    let client = server.client();
    let mut stream = Stream::begin(&server, "/stream?topics=sample,rows,alarm,operation&order=-ready", &[]).await;
    let hello = stream.next().await.expect("the first event");
    assert_eq!((hello.kind.as_str(), text(&hello.data, "node")), ("hello", "n1"));
    let columns = |topic: &str| {
        let columns = hello.data["columns"][topic].as_array().expect("columns").iter();
        columns.map(|name| name.as_str().expect("a name").to_owned()).collect::<Vec<_>>()
    };
    let (of_sample, of_row) = (columns("sample"), columns("rows"));
    let value = |columns: &[String], row: &Value, name: &str| {
        row[columns.iter().position(|known| known == name).expect("a column")].clone()
    };

    // From the first sample on, the node observes what happens.
    next(&mut stream, "sample").await;
    let task = client.create(json!({"command": "mail", "payload": "a", "priority": 3})).await;
    let mut of_task = Stream::begin(&server, &format!("/stream?topics=task&task={task}"), &[]).await;
    let shown = next(&mut of_task, "task").await.data;
    assert_eq!((text(&shown["task"], "state"), shown["task"].get("payload")), ("READY", None));

    // The events of different topics arrive in any order.
    let (mut created, mut is_shown) = (0, false);
    while !(created == 1 && is_shown) {
        let event = stream.next().await.expect("the stream continues");
        match event.kind.as_str() {
            "sample" => {
                let rows = event.data["rows"].as_array().expect("rows");
                created +=
                    rows.iter().map(|row| value(&of_sample, row, "created").as_u64().expect("a count")).sum::<u64>();
            }
            "rows" => {
                let row = event.data["rows"].as_array().expect("rows").iter().find(|row| row[0] == "mail");
                is_shown |= row.is_some_and(|row| value(&of_row, row, "ready") == 1);
            }
            "alarm" => assert_eq!(event.data["alarms"], json!([])),
            other => panic!("{other} was not expected"),
        }
    }
    let seen = next(&mut stream, "sample").await;
    drop(stream);

    let claimed = client.post("/tasks/claim", json!({})).await.expect(200);
    assert_eq!(next(&mut of_task, "task").await.data["task"]["state"], "LEASED");
    client
        .post(&format!("/tasks/{}/result", text(&claimed, "id")), json!({"status": "COMPLETED", "result": {}}))
        .await
        .expect(200);
    let mut stream = Stream::begin(&server, "/stream", &[("Last-Event-ID", &seen.id)]).await;
    let mut at = value(&of_sample, &seen.data["rows"][0], "at").as_u64().expect("a time");
    let mut completed = 0;
    while completed == 0 {
        for row in next(&mut stream, "sample").await.data["rows"].as_array().expect("rows") {
            let now = value(&of_sample, row, "at").as_u64().expect("a time");
            assert!(now > at, "each sample comes once");
            at = now;
            completed += value(&of_sample, row, "completed").as_u64().expect("a count");
            if completed > 0 {
                assert!(
                    value(&of_sample, row, "runP50").is_u64() && value(&of_sample, row, "waitP99").is_u64(),
                    "{row}"
                );
            }
        }
    }
    let overview = client.get("/v1/codeq/overview").await.expect(200);
    assert_eq!((&overview["queues"], text(&overview, "scope")), (&json!(1), "tenant"));
    assert!(overview["rows"].as_array().is_some_and(|rows| !rows.is_empty()));
    server.stop().await;
}

/// Goal: queues can be sorted and searched, pages follow each other, and a queue shows its activity and the ages of its
/// tasks.
#[tokio::test]
async fn queues_are_sorted_and_searched() {
    let server = Running::open().await;
    let client = server.client();
    let mut stream = Stream::begin(&server, "/stream", &[]).await;
    next(&mut stream, "sample").await;
    for (command, count) in [("mail", 2), ("Report.daily", 3), ("report.weekly", 1), ("sms", 0)] {
        for _ in 0..count {
            client.create(json!({"command": command, "payload": 1})).await;
        }
    }
    client.post("/queues/sms/pause", json!({})).await.expect(200);
    let names = |page: &Value| {
        let queues = page["queues"].as_array().expect("queues").iter();
        queues.map(|queue| text(queue, "command").to_owned()).collect::<Vec<_>>()
    };
    // A linearizable read waits for figures that show everything before it.
    let list =
        async |query: &str| client.get(&format!("/v1/codeq/queues?consistency=linearizable&{query}")).await.expect(200);
    let first = list("order=-ready&limit=3").await;
    assert_eq!(names(&first), ["Report.daily", "mail", "report.weekly"]);
    let rest = list(&format!("order=-ready&limit=3&cursor={}", text(&first, "nextCursor"))).await;
    assert_eq!((names(&rest), rest.get("nextCursor")), (vec!["sms".to_owned()], None));
    assert_eq!(names(&list("search=REPORT&order=-ready").await), ["Report.daily", "report.weekly"]);
    assert_eq!(names(&list("search=report&nonEmpty=true&prefix=r").await), ["report.weekly"]);
    assert_eq!(names(&list("order=oldest&paused=true").await), ["sms"]);
    client.get("/v1/codeq/queues?order=ready").await.problem(400, "invalid_filter");
    client
        .get(&format!("/v1/codeq/queues?order=-dead&cursor={}", text(&first, "nextCursor")))
        .await
        .problem(400, "invalid_cursor");

    // A point ends every 5 seconds of real time, possibly between the two creations.
    let queue = async || client.get("/v1/codeq/queues/mail?include=series,ages").await.expect(200);
    let points = |queue: &Value, name: &str| -> Vec<u64> {
        queue["series"][name].as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
    };
    let has_both = |queue: &Value| points(queue, "created").iter().sum::<u64>() >= 2;
    let queue = harness::until("the series has both tasks", queue, has_both).await;
    let created = points(&queue, "created");
    assert_eq!((created.iter().sum::<u64>(), points(&queue, "ready").last()), (2, Some(&2)));
    let rated = &created[created.len().saturating_sub(2)..];
    assert_eq!(queue["inPerSecond"].as_f64(), Some(rated.iter().sum::<u64>() as f64 / (5 * rated.len()) as f64));
    assert_eq!((&queue["outPerSecond"], &queue["shard"]), (&json!(0), &json!(0)));
    let ages = queue["readyAges"].as_array().expect("ages");
    assert_eq!((ages.len(), ages.iter().filter_map(|age| age["count"].as_u64()).sum::<u64>()), (8, 2));
    server.stop().await;
}

/// Goal: workers are listed with their program, their tasks and their waiting claims, and a list of tasks can show how
/// each payload begins.
#[tokio::test]
async fn workers_and_payloads_are_shown() {
    let worker = json!({
        "token": "w-token", "subject": "w-1", "eventTypes": ["*"], "scopes": ["codeq:claim"],
        "raw": {"tenantId": "acme"},
    });
    let server = Running::start(settings_with_tokens(Some(ADMIN), Some(&worker.to_string()))).await;
    let (boss, worker) =
        (server.with_token("p-token"), server.with_token("w-token").header("User-Agent", "codeq-python/1.2"));
    let long = "ü".repeat(200);
    boss.create(json!({"command": "mail", "payload": long})).await;
    let listed = boss.get("/v1/codeq/tasks?include=preview&consistency=linearizable").await.expect(200);
    let task = &listed["tasks"][0];
    assert_eq!(text(task, "payloadPreview"), format!("\"{}", "ü".repeat(119)));
    assert_eq!((task.get("payload"), &task["payloadBytes"]), (None, &json!(402)));
    worker.post("/tasks/claim", json!({"commands": ["mail", "sms"]})).await.expect(200);
    let waiting = tokio::spawn(async move {
        worker.post("/tasks/claim", json!({"commands": ["mail"], "waitSeconds": 30})).await.status
    });
    boss.until_waiting(1).await;
    let listed = boss.get("/v1/codeq/workers?command=mail").await.expect(200);
    assert_eq!((listed["workers"].as_array().map(Vec::len), &listed["missing"]), (Some(1), &json!([])));
    let worker = &listed["workers"][0];
    assert_eq!((text(worker, "workerId"), text(worker, "agent")), ("w-1", "codeq-python/1.2"));
    assert_eq!((&worker["tasks"], &worker["waiting"], &worker["nodes"]), (&json!(1), &json!(1), &json!(["n1"])));
    crate::client::time(worker, "lastClaimAt");
    assert_eq!(boss.get("/v1/codeq/workers?command=push").await.expect(200)["workers"], json!([]));
    server.stop().await;
    assert_eq!(waiting.await.expect("it is answered"), 503);
}

/// Goal: a stream names the topics that its token does not permit, says goodbye when the server stops, and is limited
/// in number.
#[tokio::test]
async fn a_stream_has_limits_and_an_end() {
    let settings =
        settings_with_tokens(Some(r#"{"token": "p-token", "subject": "maker", "raw": {"tenantId": "acme"}}"#), None);
    let mut settings = Settings { ..settings };
    settings.dashboard.streams_max = 1;
    let server = Running::start(settings).await;
    let token = [("Authorization", "Bearer p-token")];
    let mut stream = Stream::begin(&server, "/stream?topics=sample,cluster,operation", &token).await;
    let hello = stream.next().await.expect("the first event").data;
    assert_eq!(hello["topics"], json!(["sample"]));
    assert!(
        text(&hello["refused"], "cluster").contains("cluster role")
            && text(&hello["refused"], "operation").contains("admin")
    );
    let client = server.with_token("p-token");
    client.get("/v1/codeq/stream").await.problem(503, "overloaded");
    for (query, code) in
        [("topics=x", "invalid_filter"), ("after=x", "invalid_cursor"), ("topics=task", "invalid_filter")]
    {
        client.get(&format!("/v1/codeq/stream?{query}")).await.problem(400, code);
    }
    let (_, bye) = tokio::join!(server.stop(), next(&mut stream, "bye"));
    assert_eq!(text(&bye.data, "reason"), "n1 is shutting down");
    assert_eq!(stream.next().await, None);
}
