//! `codeq credentials create`: its settings start a server with `auth.strict`, and its tokens work.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use saphyr::{LoadableYamlNode, Yaml};

use crate::cluster::stop;
use crate::process::{Codeq, End, codeq, free_ports, ready, request, run};
use crate::vocabulary::words;

/// A folder in which commands run.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Folder {
        Folder(tempfile::tempdir().expect("a folder"))
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).expect("the file exists")
    }

    fn run(&self, line: &str, environment: &[(&str, &str)]) -> End {
        let mut command = codeq(&words(line), environment);
        command.current_dir(self.0.path());
        Codeq::spawn(command).end()
    }

    fn succeed(&self, line: &str, environment: &[(&str, &str)]) -> String {
        let end = self.run(line, environment);
        assert_eq!(end.status, Some(0), "{line}: {end:?}");
        end.output
    }

    /// The variables that a server gets from a file of settings.
    fn variables(&self, name: &str) -> Vec<(String, String)> {
        let text = self.read(name);
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        if name.ends_with("codeq.env") {
            return text.lines().map(|line| owned(line.split_once('=').expect("a variable"))).collect();
        }
        if name.ends_with("codeq.yaml") {
            return vec![owned(("CODEQ_CONFIG", &self.path(name)))];
        }
        let secret = &Yaml::load_from_str(&text).expect("it is YAML")[0];
        let chart = std::fs::read_to_string("../../deploy/helm/codeq/values.yaml").expect("the file exists");
        assert_eq!(secret["kind"].as_str(), Some("Secret"));
        assert_eq!(
            secret["metadata"]["name"].as_str(),
            Yaml::load_from_str(&chart).expect("it is YAML")[0]["secretName"].as_str()
        );
        let keys = secret["stringData"].as_mapping().expect("a mapping").iter();
        keys.map(|(name, value)| owned((name.as_str().expect("a text"), value.as_str().expect("a text")))).collect()
    }

    /// Starts a server with a file of settings, which must cause no warning. Returns its address too.
    fn serve(&self, settings: &str) -> (Codeq, String) {
        let [http, peers] = free_ports().map(|port| format!("127.0.0.1:{port}"));
        let variables = self.variables(settings);
        let mut environment = Vec::from_iter(variables.iter().map(|(name, value)| (&**name, &**value)));
        environment.extend([("CODEQ_AUTH_STRICT", "true"), ("CODEQ_HTTP_ADDR", &http), ("CODEQ_RAFT_ADDR", &peers)]);
        assert_eq!(self.succeed("config check", &environment), "the settings are valid\n");
        let server = Codeq::start(&["serve", "--data-dir", &self.path("data")], &environment);
        ready(&http);
        (server, http)
    }
}

/// Goal: in each format, every token can do its work, and a producer's token cannot do that of the others. The settings
/// have the cluster secret and no token, and only the owner can read the files.
#[test]
fn each_format_starts_a_strict_server_whose_tokens_work() {
    for (format, settings) in [("config", "c/codeq.yaml"), ("env", "c/codeq.env"), ("kubernetes", "c/secret.yaml")] {
        let folder = Folder::new();
        let printed = folder.succeed(&format!("credentials create --tenant acme --format {format} --out c"), &[]);
        let mode = |name: &str| Path::new(&folder.path(name)).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(Vec::from_iter(printed.lines().map(|line| mode(words(line)[0]))), [0o600; 7], "{printed}");
        assert!(folder.read(settings).contains(folder.read("c/cluster-secret").trim()));
        for role in ["application", "producer", "worker", "admin"] {
            let token = folder.read(&format!("c/{role}.token"));
            assert!(!(folder.read(settings) + &printed).contains(token.trim()));
        }

        let (server, addr) = folder.serve(settings);
        let at = [("CODEQ_ENDPOINTS", &*addr)];
        let by = |role: &str, line: &str| folder.succeed(&format!("{line} --token-file c/{role}.token"), &at);
        let id = by("producer", "task create mail 1 --max-attempts 1 --field id");
        let id = id.trim();
        let lease = by("worker", "task claim mail --field leaseToken");
        by("worker", &format!("task nack {id} --lease-token {}", lease.trim()));
        assert_eq!(by("producer", &format!("task get {id} --field tenantId,state")), "acme\tDEAD\n");
        let scrape =
            |role: &str| request(&addr, "/metrics", Some(folder.read(&format!("c/{role}.token")).trim()), None);
        assert_eq!(["metrics", "application"].map(|role| scrape(role).unwrap().status), [200, 403]);
        for line in ["queue pause mail", "queue resume mail", "dlq redrive mail --dry-run"] {
            by("application", line);
        }
        for line in ["task claim sms", "dlq redrive mail", "queue pause mail", "snapshot save backup.tar"] {
            let refused = folder.run(&format!("{line} --token-file c/producer.token"), &at);
            assert_eq!(refused.status, Some(5), "{line}: {refused:?}");
        }
        for line in ["task create sms 1", "task claim sms", "schedule set sms nightly 1 --cron @yearly"] {
            by("application", line);
        }
        for line in ["dlq purge mail --yes", "queue policy set mail --max-attempts 1", "snapshot save backup.tar"] {
            let refused = folder.run(&format!("{line} --token-file c/application.token"), &at);
            assert_eq!(refused.status, Some(5), "{line}: {refused:?}");
        }
        for (line, role) in [("task claim sms", "producer"), ("task create sms 1", "worker")] {
            let refused = folder.run(&format!("{line} --token-file c/{role}.token"), &at);
            assert!(refused.output.contains(&format!("the token is a {role}'s")), "{refused:?}");
        }
        for line in ["dlq redrive mail", "queue pause mail", "snapshot save backup.tar"] {
            by("admin", line);
        }
        assert_eq!(by("admin", "queue get mail --field ready,paused"), "1\ttrue\n");
        stop(vec![server]);
    }
}

/// Goal: new tokens come without a cluster secret. The settings of the transition accept the old and the new tokens,
/// the final ones only the new.
#[test]
fn tokens_are_replaced_without_a_new_cluster_secret() {
    let folder = Folder::new();
    folder.succeed("credentials create --tenant acme --format env --out old", &[]);
    folder.succeed("credentials create --tenant acme --format env --only tokens --previous old --out new", &[]);
    std::fs::remove_file(folder.path("old/application.token")).unwrap();
    let refused = folder.run("credentials create --tenant acme --only tokens --previous old --out other", &[]);
    assert!(refused.status == Some(1) && refused.output.contains("application.token is missing"), "{refused:?}");
    assert!(!Path::new(&folder.path("new/cluster-secret")).exists());
    for (settings, expected) in [("new/transition-codeq.env", [0, 0]), ("new/codeq.env", [5, 0])] {
        assert!(!folder.read(settings).contains("SECRET"));
        let (server, addr) = folder.serve(settings);
        let status = |of: &str| {
            folder.run(&format!("task create mail 1 --endpoints {addr} --token-file {of}/producer.token"), &[]).status
        };
        assert_eq!(["old", "new"].map(status), expected.map(Some), "{settings}");
        stop(vec![server]);
    }
}

/// Goal: a refused command names the cause and writes nothing.
#[test]
fn nothing_is_overwritten() {
    let folder = Folder::new();
    folder.succeed("credentials create --only tokens --tenant acme --out c", &[]);
    let token = folder.read("c/admin.token");
    for (options, expected) in [
        ("", "exists already"),
        ("--tenant Acme", "invalid --tenant"),
        ("--only tokens", "--tenant"),
        ("--previous c", "requires --only tokens"),
        ("--only tokens --tenant acme --previous none", "cannot read none/application.token"),
    ] {
        let end = folder.run(format!("credentials create --out c {options}").trim(), &[]);
        assert!(end.status != Some(0) && end.output.contains(expected), "{options}: {end:?}");
    }
    assert_eq!((folder.read("c/admin.token"), std::fs::read_dir(folder.path("c")).unwrap().count()), (token, 6));
}

/// Goal: on the server's machine, `--tenant` replaces a token. `--endpoints unix:PATH` works with either.
#[test]
fn the_socket_serves_a_named_tenant() {
    let folder = Folder::new();
    folder.succeed("credentials create --tenant acme --out c", &[]);
    let (server, addr) = folder.serve("c/codeq.yaml");
    let data = folder.path("data");
    let local = [("CODEQ_DATA_DIR", &*data), ("CODEQ_HTTP_ADDR", &addr)];
    for line in ["task create mail 1", "dlq redrive mail", "queue pause mail"] {
        assert_eq!(folder.run(line, &local).status, Some(5), "{line}");
        folder.succeed(&format!("{line} --tenant acme"), &local);
    }
    let with_token = folder.run("queue resume mail --tenant acme --token-file c/producer.token", &local);
    assert_eq!(with_token.status, Some(5), "a token has only its own rights: {with_token:?}");
    let get = format!("queue get mail --field ready --endpoints unix:{data}/codeq.sock");
    for who in ["--tenant acme", "--token-file c/producer.token"] {
        assert_eq!(folder.succeed(&format!("{get} {who}"), &[]), "1\n");
    }
    let neither = run(&words(&get), &[]);
    assert!(neither.output.contains("--tenant") && neither.output.contains("token"), "{neither:?}");
    stop(vec![server]);
}
