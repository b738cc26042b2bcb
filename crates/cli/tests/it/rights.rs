//! The rights of tokens as the operator of a real server meets them: in exports, and in the audit trail.

use serde_json::{Value, json};

use crate::process::{Codeq, eventually, run, send};

/// Starts a server that knows `both` as an administrator and as a worker of `mail`, and `mailer` only as that worker.
fn start(folder: &std::path::Path) -> (Codeq, String) {
    let worker = |token| json!({"token": token, "scopes": ["codeq:claim"], "eventTypes": ["mail"]});
    let admin = json!({"token": "both", "subject": "ann", "raw": {"role": "admin", "clusterRole": "admin"}});
    let auth = json!({
        "defaultTenant": "acme",
        "producer": {"provider": "static", "config": admin},
        "worker": {"provider": "static", "config": {"tokens": [worker("both"), worker("mailer")]}},
    });
    let file = folder.join("codeq.yaml");
    std::fs::write(&file, json!({"env": "dev", "auth": auth, "log": {"format": "json"}}).to_string())
        .expect("it is written");
    Codeq::serve(folder.join("data").to_str().expect("a text"), &["--config", file.to_str().expect("a text")])
}

/// Goal: an export has all queues, or fails. A further role takes none away.
#[test]
fn an_export_is_complete_or_fails() {
    let folder = tempfile::tempdir().unwrap();
    let (_server, addr) = start(folder.path());
    let as_token = |token, args: &[&str]| run(args, &[("CODEQ_ENDPOINTS", &addr), ("CODEQ_TOKEN", token)]);
    for queue in ["mail", "pay", "pay"] {
        assert_eq!(as_token("both", &["task", "create", queue, "1"]).status, Some(0));
    }
    let file = folder.path().join("export.jsonl");
    let refused = as_token("mailer", &["export", file.to_str().unwrap()]);
    assert!(refused.status != Some(0) && refused.output.contains("reads only the queues mail"), "{refused:?}");
    assert!(!file.exists());
    let exported = as_token("both", &["export", file.to_str().unwrap()]);
    assert!(exported.output.contains("exported: tasks 3"), "{exported:?}");
}

/// Goal: each request to a route that the table marks as audited writes one line, with subject, tenant and object.
#[test]
fn each_audited_request_writes_one_line() {
    let folder = tempfile::tempdir().unwrap();
    let (mut server, addr) = start(folder.path());
    let document = send("GET", &addr, "/openapi.json", None, "").unwrap().json();
    let mut requests = Vec::new();
    for (template, methods) in document["paths"].as_object().unwrap() {
        for (method, _) in methods.as_object().unwrap().iter().filter(|(_, route)| route["x-audited"] == true) {
            let (method, path) = (method.to_uppercase(), template.replace("{tenant}", "acme").replace(['{', '}'], ""));
            // A download is not text, so the request only begins it.
            let method = if method == "GET" { "HEAD".into() } else { method };
            let body =
                if path.ends_with("/dlq/purge") { r#"{"filter": {"command": "mail"}, "dryRun": true}"# } else { "{}" };
            let mut client = harness::Client::connect(addr.parse().unwrap()).unwrap();
            client.send_with(&method, &path, &[("Authorization", "Bearer both")], body).unwrap();
            requests.push((format!("{method} {path}"), template.contains('{')));
        }
    }
    assert!(requests.len() > 40, "{requests:?}");
    let lines = eventually("all lines are written", || {
        server.skip();
        let all = server.output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let lines: Vec<Value> = all.filter(|line| line["event"] == "admin.action").collect();
        (lines.len() >= requests.len()).then_some(lines)
    });
    for (request, has_parameter) in &requests {
        let own: Vec<&Value> = lines.iter().filter(|line| line["action"] == **request).collect();
        let [line] = own[..] else { panic!("{request} has the lines {own:?}") };
        let object = line["object"].as_str().unwrap();
        assert!(["ann", "static"].contains(&line["who"].as_str().unwrap()) && line["tenant"] == "acme", "{line}");
        let named = object.rsplit(' ').next().unwrap();
        assert!(!object.is_empty() && (!has_parameter || object.contains('(') || request.contains(named)), "{line}");
        assert!(!request.ends_with("/dlq/purge") || object.contains("queues mail, dry run, operation "), "{line}");
    }
}
