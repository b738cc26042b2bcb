//! An operator of the cluster works in all tenants.

use crate::process::{Codeq, Signal, codeq, eventually, free_ports, ready, run};
use crate::task::MemoryServer;
use crate::vocabulary::words;

/// The SHA-256 of the token `operator`, which has no tenant.
pub(crate) const TOKENS: &str = "operator olga 06e55b633481f7bb072957eabcf110c972e86691c3cfedabe088024bffe42f23\n";

/// Goal: lists show all tenants or the named one, a command about one task finds its tenant, and other commands ask for
/// `--tenant`.
#[test]
fn an_operator_sees_all_tenants_and_names_one() {
    let folder = tempfile::tempdir().unwrap();
    let tokens = folder.path().join("tokens");
    std::fs::write(&tokens, TOKENS).unwrap();
    let server = MemoryServer::start(&["--tokens-file", tokens.to_str().unwrap()]);
    let environment =
        |tenant| [("CODEQ_ENDPOINTS", server.url()), ("CODEQ_TOKEN", "operator"), ("CODEQ_TENANT", tenant)];
    let output = |tenant, line: &str| {
        let end = run(&words(line), &environment(tenant));
        assert_eq!(end.status, Some(0), "{line}: {end:?}");
        end.output
    };
    let id = output("", "--tenant acme task create mail 1 --field id");
    output("globex", "task create mail 2");
    for (tenant, command) in [("", "task list"), ("*", "task list"), ("", "queue list")] {
        let listed = output(tenant, command);
        let mut column: Vec<&str> = listed.lines().map(|line| words(line)[1]).collect();
        column.sort_unstable();
        assert_eq!(column, ["TENANT", "acme", "globex"], "{listed}");
    }
    let listed = output("globex", "task list --tenant acme");
    assert!(listed.contains(id.trim()) && listed.lines().count() == 2 && !listed.contains("TENANT"), "{listed}");
    for tenant in ["", "*"] {
        assert_eq!(output(tenant, &format!("task get {id} --field tenantId")), "acme\n");
        let refused = run(&["queue", "pause", "mail"], &environment(tenant));
        assert!(refused.status != Some(0) && refused.output.contains("--tenant"), "{refused:?}");
        output(tenant, "member list");
    }
    assert_eq!(run(&["task", "get", id.trim()], &environment("globex")).status, Some(10));

    // Further lines use a stream.
    std::fs::write(folder.path().join("lines"), "1\n2\n3\n").unwrap();
    let lines = std::fs::File::open(folder.path().join("lines")).unwrap();
    let created = codeq(&words("task create sms --lines"), &environment("acme")).stdin(lines).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    assert_eq!(output("acme", "queue get sms --field ready"), "3\n");
    let mut events = Codeq::start(&words("events sms --field data.tenantId"), &environment("acme"));
    eventually("an event arrives", || {
        output("acme", "task create sms 4");
        events.skip();
        events.output.contains("acme").then_some(())
    });
    events.stop(Signal::SIGTERM);
    server.stop();
}

/// Goal: a role that is not known gets a warning, and an export without payloads is refused.
#[test]
fn an_observer_cannot_export() {
    let token = |role: &str| format!(r#"{{"token":"{role}","subject":"acme","raw":{{"role":["{role}"]}}}}"#);
    let tokens = format!(r#"{{"tokens":[{},{}]}}"#, token("observer"), token("readonly"));
    let environment = [("ENV", "dev"), ("PRODUCER_AUTH_PROVIDER", "static"), ("PRODUCER_AUTH_CONFIG", &tokens)];
    let ([port], folder) = (free_ports(), tempfile::tempdir().unwrap());
    let (addr, file) = (format!("127.0.0.1:{port}"), folder.path().join("export"));
    let flags = ["serve", "--http-addr", &addr, "--storage", "memory", "--auth-allow-producer-as-worker"];
    let mut server = Codeq::start(&flags, &environment);
    server.wait_for("raw.role (unknown role");
    ready(&addr);
    let end = run(&["export", file.to_str().unwrap()], &[("CODEQ_ENDPOINTS", &addr), ("CODEQ_TOKEN", "observer")]);
    assert!(end.status == Some(1) && end.output.contains("role observer") && !file.exists(), "{end:?}");
    server.stop(Signal::SIGTERM);
}

/// Goal: a cleanup frees the stored bytes of the named tenant. It deletes keyed tasks and dead letters only on request.
#[test]
fn a_cleanup_frees_the_stored_bytes_of_a_tenant() {
    let server = MemoryServer::start(&[]);
    let dead = server.create("mail", "1", &["--max-attempts", "1", "--idempotency-key", "dead"]);
    server.line("task claim mail");
    server.line(&format!("task nack {dead}"));
    let cancelled = server.create("mail", "1", &["--idempotency-key", "cancelled"]);
    server.line(&format!("task cancel {cancelled}"));
    server.line("tenant storage * --max-bytes 100");
    let usage = server.json(&["tenant", "storage", "default"]);
    assert!(usage["maxBytes"] == 100 && usage["endedBytes"].as_u64() > Some(100), "{usage}");

    let clean_up = |flags: &str| {
        let output = server.line(&format!("task cleanup {flags}"));
        String::from_iter(output.split_inclusive('\n').filter(|line| !line.contains(" in the tenant ")))
    };
    for other in ["--older-than 1h", "--older-than 0s --tenant acme"] {
        assert_eq!(clean_up(&format!("--dead --keyed {other}")), "tasks deleted: 0\n");
    }
    let kept = clean_up("--older-than 0s");
    assert!(kept.starts_with("tasks deleted: 0\ntasks kept: 1,") && kept.contains("--keyed"), "{kept}");
    assert_eq!(clean_up("--older-than 0s --keyed"), "tasks deleted: 1\n");
    assert_eq!(server.state(&dead), "DEAD");
    assert_eq!(clean_up("--older-than 0s --keyed --dead --field deleted"), "1\n");
    let table = server.line("tenant storage default");
    assert!(words(&table).ends_with(&["all", "0", "0", "0", "100"]), "{table}");
    assert_eq!(server.json(&["tenant", "storage", "*", "--max-bytes", "none"]).get("maxBytes"), None);
    server.stop();
}

/// Goal: an operator who sees the usage of several tenants learns that a deletion needs `--tenant`.
#[test]
fn the_usage_of_several_tenants_warns_of_the_default_tenant() {
    let server = MemoryServer::start(&[]);
    server.line("task create mail 1");
    server.line("task create mail 1 --tenant acme");
    let all = eventually("both tenants are counted", || {
        Some(server.run(&["usage", "--tenant", "*"])).filter(|end| end.output.contains("acme"))
    });
    assert!(all.output.contains("add --tenant NAME"), "{all:?}");
    assert!(!server.line("usage --tenant acme").contains("--tenant"));
    server.stop();
}
