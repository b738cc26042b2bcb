//! A command acts in the tenant that its user means, or is refused.

use serde_json::json;

use crate::process::{Codeq, End, ready, run};

/// A server with the administrators `acme` and `globex`, and with an `operator` whose own tenant is acme.
pub(crate) struct Tenants {
    _server: Codeq,
    pub(crate) addr: String,
    folder: tempfile::TempDir,
}

impl Tenants {
    pub(crate) fn start() -> Tenants {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let scopes = ["codeq:claim", "codeq:heartbeat", "codeq:nack", "codeq:result", "codeq:subscribe"];
        let [acme, globex] = ["acme", "globex"].map(|name| {
            json!({"token": name, "subject": name, "raw": {"tenantId": name, "role": "admin"}, "scopes": scopes,
                "eventTypes": ["*"]})
        });
        let tokens = json!([
            acme, globex,
            {"token": "operator", "raw": {"tenantId": "acme", "role": "admin", "clusterRole": "operator"}},
        ]);
        let provider = json!({"provider": "static", "config": {"tokens": tokens}});
        let auth = json!({"producer": provider, "worker": provider});
        let file = folder.path().join("codeq.yaml");
        std::fs::write(&file, json!({"env": "dev", "webhook": {"targets": "127.0.0.1/32"}, "auth": auth}).to_string())
            .expect("it is written");
        let data = folder.path().join("data");
        let (_server, addr) =
            Codeq::serve(data.to_str().expect("it is text"), &["--config", file.to_str().expect("it is text")]);
        ready(&addr);
        Tenants { _server, addr, folder }
    }

    /// Runs a command line, in which `DIR` stands for the folder of the test.
    pub(crate) fn run(&self, token: &str, line: &str, more: &[(&str, &str)]) -> End {
        let folder = self.folder.path().to_str().expect("it is text");
        let environment = [("CODEQ_ENDPOINTS", &*self.addr), ("CODEQ_TOKEN", token), ("CODEQ_CONFIG_DIR", folder)];
        run(&Vec::from_iter(line.replace("DIR", folder).split(' ')), &[&environment[..], more].concat())
    }

    #[track_caller]
    pub(crate) fn succeed(&self, token: &str, line: &str) -> String {
        let end = self.run(token, line, &[]);
        assert_eq!(end.status, Some(0), "{line}: {end:?}");
        end.output.trim_end().to_owned()
    }

    #[track_caller]
    fn refuse(&self, token: &str, line: &str, more: &[(&str, &str)], reason: &str) {
        let end = self.run(token, line, more);
        assert!(end.status != Some(0) && end.output.contains(reason), "{line}: {end:?}");
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).expect("it is written");
    }

    /// Returns the numbers of tasks of acme and globex.
    fn tasks(&self) -> [usize; 2] {
        ["acme", "globex"].map(|token| self.succeed(token, "task list --state READY --field id").lines().count())
    }
}

#[test]
fn a_named_profile_supplies_its_own_token() {
    let server = Tenants::start();
    server.write("token", "globex");
    let token = server.folder.path().join("token");
    let profile = format!("[globex]\nendpoints = ['{}']\ntoken-file = '{}'", server.addr, token.display());
    server.write("profiles.toml", &profile);
    server.succeed("acme", "task create mail 1");
    server.succeed("acme", "task create mail 1 --profile globex");
    assert_eq!(server.tasks(), [1, 1]);
    let line = format!("queue purge mail --yes --endpoints {}", server.addr);
    server.refuse("acme", &line, &[("CODEQ_PROFILE", "globex")], "both CODEQ_PROFILE and CODEQ_TOKEN are set");
    server.succeed("acme", "queue purge mail --yes --profile globex");
    assert_eq!(server.tasks(), [1, 0]);

    // In codeQ's form of a command, and in the program of a worker.
    let create = "task create --event mail --payload {} --profile";
    server.refuse("acme", &format!("{create} unknown"), &[], "no profile \"unknown\"");
    server.refuse("acme", &format!("{create} globex"), &[("CODEQ_PRODUCER_TOKEN", "acme")], "differs from the named");
    server.succeed("acme", &format!("{create} globex"));
    server.write("program", &format!("{} task create next 1", env!("CARGO_BIN_EXE_codeq")));
    server.succeed("acme", "worker run mail --tasks 1 --profile globex -- sh DIR/program");
    assert_eq!(server.succeed("globex", "task list --state READY --field command"), "next");
    assert_eq!(server.tasks(), [1, 1]);
}

#[test]
fn an_operator_names_the_tenant_of_a_deletion_if_there_are_several() {
    let server = Tenants::start();
    server.succeed("acme", "task create mail 1");
    server.succeed("operator", "queue purge mail --yes");
    server.succeed("acme", "task create mail 1");
    server.succeed("globex", "task create mail 1");
    for line in [
        "queue delete mail --purge --yes",
        "queue purge mail --yes",
        "dlq purge mail --yes",
        "task cancel-many mail",
        "task cleanup --older-than 0s",
        "value cleanup --older-than 0s",
        "schedule delete mail nightly",
        "queue policy delete mail",
    ] {
        server.refuse("operator", line, &[], "name the tenant with --tenant");
    }
    let headers = [("Authorization", "Bearer operator"), ("Codeq-Tenant", "acme")];
    let mut client = harness::Client::connect(server.addr.parse().unwrap()).unwrap();
    let path = "/v1/codeq/queues/mail/purge?tenant=globex";
    let ambiguous = client.send_with("POST", path, &headers, r#"{"confirm": "mail"}"#).unwrap();
    assert!(ambiguous.text().contains("names different tenants"), "{}", ambiguous.text());
    assert_eq!(server.tasks(), [1, 1]);
    server.succeed("operator", "queue delete mail --purge --yes --tenant globex");
    assert_eq!(server.tasks(), [1, 0]);
    server.succeed("acme", "queue purge mail --yes");
    assert_eq!(server.tasks(), [0, 0]);
}

#[test]
fn an_import_keeps_the_tenant_unless_the_flag_names_another() {
    let (old, new) = (Tenants::start(), Tenants::start());
    old.succeed("globex", "task create mail 1");
    old.succeed("operator", "export --tenant globex DIR/file");
    let file = std::fs::read_to_string(old.folder.path().join("file")).unwrap();
    new.write("file", &file);
    let unnamed = file.replace(r#","tenant":"globex""#, "");
    new.write("unnamed", &unnamed);
    new.write("mixed", &format!("{file}{unnamed}"));
    new.write("blank", &file.replace(r#""globex""#, r#""""#));

    new.refuse("operator", "import DIR/blank", &[], "a tenant with an empty name");
    new.refuse("acme", "import DIR/file", &[], "the tenant globex, in which the token has no role");
    new.refuse("operator", "import DIR/file", &[("CODEQ_TENANT", "acme")], "but CODEQ_TENANT is acme");
    new.refuse("operator", "import DIR/unnamed", &[], "the file does not name its tenant");
    new.refuse("operator", "import DIR/mixed", &[], "does not name its tenant; import that part separately");
    assert_eq!(new.tasks(), [0, 0]);
    assert!(new.succeed("operator", "import DIR/file").contains("importing into the tenant globex"));
    assert!(new.succeed("globex", "import DIR/unnamed").contains("imported: nothing"));
    assert_eq!(new.tasks(), [0, 1]);
    new.succeed("operator", "import DIR/file --tenant acme");
    assert_eq!(new.tasks(), [1, 1]);
}
