//! Configuration: sources of settings and their precedence, codeQ's names, combinations, and the texts of all errors.
//!
//! Each file in `testdata/config/` is one test. `UPDATE_GOLDENFILES=1 cargo test -p config` replaces the expected
//! output with the current output. Review the difference before you commit it. [`Script::run`] explains the commands.

use std::collections::BTreeMap;
use std::error::Error;
use std::os::unix::fs::PermissionsExt;

use config::kinds::Kind;
use config::settings::Settings;
use config::table::{Default, Setting, settings};
use config::{Inputs, Origin, show};
use goldenscript::{Block, Command, Context};
use saphyr::{LoadableYamlNode, Yaml};
use tls::{Authority, Usage, Validity};

struct Script {
    inputs: Inputs,
    folder: tempfile::TempDir,
}

impl Script {
    fn new() -> Script {
        Script { inputs: Inputs::default(), folder: tempfile::tempdir().expect("a folder can be made") }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    /// Runs a command. Each block starts without settings. `@` in a value stands for the script's folder.
    ///
    /// - `flag NAME=VALUE…`, `env NAME=VALUE…`: set flags, without their dashes, and environment variables
    /// - `file NAME TEXT`: write a file and use it as the configuration file; `write NAME TEXT`: only write the file
    /// - `identity`: make the folder a data directory of node-a with 4 shards in SQLite, from the test data of the
    ///   storage crate
    /// - `share NAME`: let other users read a file
    /// - `held NAME…`: print the effective values of settings
    /// - `start`: print the warnings for the operator and, if the settings are refused, the errors
    /// - `access`: print the address on which the server would listen, and who may use it
    /// - `dialect`: print the line about the dialect that the server logs
    /// - `log`: print the filter of the log
    /// - `meets`: print how the node finds other nodes
    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let here = self.folder.path().display().to_string();
        let mut out = String::new();
        match command.name.as_str() {
            name @ ("flag" | "env") => {
                while let Some((key, value)) = args.next_key() {
                    let (key, value) = (key.to_owned(), value.replace('@', &here));
                    match name {
                        "flag" => self.inputs.flags.push((key, value)),
                        _ => self.inputs.environment.push((key, value.into())),
                    }
                }
            }
            name @ ("file" | "write") => {
                let path = self.path(args.next_pos().ok_or("a name")?);
                std::fs::write(&path, args.next_pos().ok_or("a text")?.replace('@', &here))?;
                std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
                if name == "file" {
                    self.inputs.flags.push(("config".into(), path));
                }
            }
            "identity" => {
                std::fs::copy("../storage/testdata/identity-v1.txt", self.path("identity"))?;
            }
            "share" => {
                let path = self.path(args.next_pos().ok_or("a name")?);
                std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))?;
            }
            "held" => {
                let values = self.inputs.read().values;
                while let Some(name) = args.next_pos() {
                    out.push_str(&format!("{name} = {} ({})\n", values.shown(name), values.get(name).origin));
                }
            }
            "start" => match self.inputs.read().configuration() {
                Ok(configuration) => {
                    for notice in configuration.notices {
                        out.push_str(if notice.is_warning { "warning: " } else { "info: " });
                        out.push_str(&notice.text);
                        out.push('\n');
                    }
                }
                Err(refused) => out = refused.0.iter().map(|problem| format!("refused: {problem}\n")).collect(),
            },
            "access" => match self.inputs.read().configuration() {
                Ok(configuration) => {
                    let settings = configuration.settings;
                    let who = match (&settings.auth.open, &settings.auth.producer, &settings.auth.worker) {
                        (Some(open), None, None) if open.names.is_empty() => "open".into(),
                        (Some(open), None, None) => format!("open, also as {}", open.names.join(", ")),
                        (None, Some(_), Some(_)) => "tokens of producers and workers".into(),
                        (None, Some(_), None) => "tokens of producers".into(),
                        (None, None, Some(_)) => "tokens of workers".into(),
                        _ => "nobody, or both".into(),
                    };
                    out = format!("{}: {who}\n", settings.http.addr);
                }
                Err(refused) => out = refused.0.iter().map(|problem| format!("refused: {problem}\n")).collect(),
            },
            "meets" => match self.inputs.read().configuration() {
                Ok(configuration) => out = meets(&configuration.settings),
                Err(refused) => out = refused.0.iter().map(|problem| format!("refused: {problem}\n")).collect(),
            },
            "dialect" => {
                if let Some(notice) = self.inputs.read().configuration()?.dialect {
                    out = format!("{}: {}\n", if notice.is_warning { "warning" } else { "info" }, notice.text);
                }
            }
            "log" => out = format!("{}\n", self.inputs.read().configuration()?.log.filter),
            other => return Err(format!("there is no command {other}").into()),
        }
        args.reject_next()?;
        Ok(out.replace(&format!("{here}/"), "").replace(&here, "@"))
    }

    fn end_block(&mut self, _: &Block) -> Result<String, Box<dyn Error>> {
        self.inputs = Inputs::default();
        Ok(String::new())
    }
}

/// Describes how a node finds other nodes, one setting a line.
fn meets(settings: &Settings) -> String {
    let node = &settings.node;
    let given = if node.name_is_given { "" } else { ", unless its directory has another name" };
    // Replace the machine's name, which differs between machines.
    let host = gethostname::gethostname().to_string_lossy().into_owned();
    let mut out = format!("name {}{given}\nurl {}\n", node.name, node.url);
    if let Some(peers) = &node.peers {
        let secret = if peers.secret.is_some() { ", with a secret" } else { "" };
        out += &format!("peers {} at {}, label {}{secret}\n", peers.listen, peers.advertise, peers.label);
        let bootstrap = if peers.bootstrap { ", proposes" } else { "" };
        out += &format!("plan {:?}{bootstrap}; greets {}\n", peers.plan, peers.addresses.join(", "));
        let open = if peers.admits_anybody { "anybody" } else { "nobody else" };
        let listed: Vec<&str> = peers.listed.iter().map(String::as_str).collect();
        out += &format!("admits {} and {open}\n", listed.join(", "));
    }
    out.replace(&format!(" {host}:"), " HOST:").replace(&format!("/{host}:"), "/HOST:")
}

macro_rules! scripts {
    ($($file:ident),* $(,)?) => {
        $(#[test]
        fn $file() {
            let path = concat!("testdata/config/", stringify!($file));
            goldenscript::run(&mut Script::new(), path).expect("the output is the expected one");
        })*

        #[test]
        fn every_script_is_run() {
            let mut listed = vec![$(stringify!($file).to_owned()),*];
            let found = std::fs::read_dir("testdata/config").expect("the folder exists");
            let mut found: Vec<_> =
                found.map(|file| file.expect("it can be listed").file_name().to_string_lossy().into_owned()).collect();
            listed.sort();
            found.sort();
            assert_eq!(found, listed);
        }
    };
}

scripts! {
    ranks, values, files, unknown, secrets, codeq, dialect, access, cluster, combinations, tokens, log_levels, issuers,
    ineffective, sso, opentelemetry
}

/// Goal: after a change of the configuration, the settings that a reload does not apply are known by name.
#[test]
fn changes_that_need_a_restart_are_named() {
    let values = |flags: &[(&str, &str)]| {
        let flags = flags.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Inputs { flags, environment: Vec::new() }.read().values
    };
    let changed = values(&[("log-level", "debug"), ("backup-keep", "3"), ("shards", "1")]);
    assert_eq!(changed.needing_restart(&values(&[])), ["backup.keep"]);
}

/// Goal: the only effect of `defaults` is to refuse a configuration that relies on other defaults.
#[test]
fn other_defaults_prevent_the_start() {
    let flags = |value: &str| vec![("defaults".to_owned(), value.to_owned())];
    assert!(with(&flags("auto")).is_some() && with(&flags("0.5")).is_some());
    let refused = Inputs { flags: flags("0.4"), ..Inputs::default() }.read().problems().0;
    assert!(refused.concat().contains("these defaults no longer exist"), "{refused:?}");
}

/// The effective settings with only these flags. `None`: they are refused.
fn with(flags: &[(String, String)]) -> Option<String> {
    let inputs = Inputs { flags: flags.to_vec(), ..Inputs::default() };
    Some(format!("{:?}", inputs.read().configuration().ok()?))
}

/// The flags that make a node a member of a cluster of three.
fn three() -> Vec<(&'static str, String)> {
    let list = "a=127.0.0.1:7001,b=127.0.0.1:7002,c=127.0.0.1:7003".to_owned();
    vec![("node-id", "a".into()), ("initial-cluster", list)]
}

/// A value that differs from the default, and the other flags that the setting needs to have an effect.
fn another(setting: &Setting, file: &str) -> (String, Vec<(&'static str, String)>) {
    let config = file.to_owned();
    let pem = || file.replace(".json", ".pem");
    let traced = |value: &str, pems: &[&'static str]| {
        let flags = pems.iter().map(|flag| (*flag, pem())).chain([("tracing-enabled", "true".into())]);
        (value.to_owned(), flags.collect())
    };
    match setting.name {
        "env" => {
            ("live".into(), vec![("auth-producer-provider", "static".into()), ("auth-producer-config-file", config)])
        }
        "auth.mode" => ("open".into(), Vec::new()),
        "auth.producer.provider" => ("static".into(), vec![("auth-producer-config-file", config)]),
        "auth.producer.config" => (config, vec![("auth-producer-provider", "static".into())]),
        "auth.worker.provider" => ("static".into(), vec![("auth-worker-config-file", config)]),
        "auth.worker.config" => (config, vec![("auth-worker-provider", "static".into())]),
        "auth.issuers" => (ISSUER.into(), Vec::new()),
        "auth.tokensFile" => (file.replace(".json", ".tokens"), Vec::new()),
        "auth.defaultTenant" => ("acme".into(), issuer("")),
        "auth.adminIsOperator" => ("true".into(), issuer("")),
        "auth.clockSkew" => ("7s".into(), issuer("")),
        "auth.producer.jwks.url" | "auth.worker.jwks.url" => ("https://id/keys".into(), issuer(setting.name)),
        "auth.producer.jwks.issuer" | "auth.worker.jwks.issuer" => ("https://id".into(), issuer(setting.name)),
        "auth.producer.jwks.audience" | "auth.worker.jwks.audience" => ("tasks".into(), issuer(setting.name)),
        "storage.bufferedSyncInterval" => ("7ms".into(), vec![("storage-durability", "buffered".into())]),
        "cluster.nodeId" => ("another-node".into(), Vec::new()),
        "http.advertise" => ("queue.example.com:80".into(), Vec::new()),
        "publicUrl" => ("https://queue.example.com".into(), Vec::new()),
        "cluster.bootstrap" | "cluster.initialClusterState" => {
            let value = if setting.name == "cluster.bootstrap" { "true" } else { "existing" };
            (value.into(), three())
        }
        "cluster.initialCluster" => ("a=127.0.0.1:7001,b=127.0.0.1:7002".into(), vec![("node-id", "a".into())]),
        "cluster.peerHttp" => ("a=http://a:8080".into(), vec![("node-id", "a".into())]),
        "cluster.raftAddr" => ("127.0.0.1:7001".into(), Vec::new()),
        "cluster.raftAdvertise" => ("127.0.0.1:7001".into(), Vec::new()),
        "cluster.clusterToken" => ("another".into(), three()),
        "cluster.clusterSecret" | "cluster.acceptedSecret" => (config, three()),
        "cluster.joinToken" => {
            let token = format!("{file}.token");
            let text = format!("codeq_join_{:016x}_{}", 1, "7".repeat(64));
            (write_private(token, &text), three())
        }
        "cluster.replica" => ("true".into(), three()),
        "cluster.bootstrapExpect" => ("3".into(), vec![("raft-addr", "127.0.0.1:7001".into())]),
        "cluster.join" => ("127.0.0.1:7002".into(), vec![("raft-addr", "127.0.0.1:7001".into())]),
        "cluster.promoteLag" => ("5".into(), three()),
        "cluster.promoteAfter" => ("5s".into(), three()),
        "cluster.healthInterval" => ("1s".into(), three()),
        "cluster.zone" => ("dc2".into(), three()),
        "cluster.electionTimeout" => ("700ms".into(), Vec::new()),
        "cluster.heartbeat" => ("50ms".into(), Vec::new()),
        "queue.backoff.max" => ("20m".into(), Vec::new()),
        "queue.lease.default" => ("4m".into(), Vec::new()),
        "queue.lease.max" => ("10h".into(), Vec::new()),
        "limits.maxBodyBytes" => ("17MiB".into(), Vec::new()),
        "http.addr" => ("127.0.0.1:0".into(), Vec::new()),
        "sso.issuer" => ("https://id".into(), sso_flags(setting.name)),
        "sso.clientId" | "sso.scopes" => ("openid".into(), sso_flags(setting.name)),
        "sso.clientSecret" => (config, sso_flags("")),
        "sso.parameters" => ("prompt=consent".into(), sso_flags("")),
        "sso.token" => ("access".into(), sso_flags("")),
        "http.trustedProxies" => ("10.0.0.0/8".into(), Vec::new()),
        "webhook.hmacSecret" | "webhook.tenantKeys" => (config, Vec::new()),
        "webhook.previousSecrets" => {
            (write_private(file.replace(".json", ".previous"), "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"), Vec::new())
        }
        "webhook.tenantSecrets" => {
            let path = file.replace(".json", ".secrets");
            (write_private(path, "acme whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"), Vec::new())
        }
        "webhook.targets" => ("any".into(), Vec::new()),
        "webhook.proxy" => ("http://proxy:3128".into(), Vec::new()),
        "tracing.serviceName" => traced("another", &[]),
        "tracing.resourceAttributes" => traced("team=mail", &[]),
        "tracing.otlpProtocol" => traced("http/protobuf", &[]),
        "tracing.otlpEndpoint" | "tracing.otlpTracesEndpoint" => traced("collector:4317", &[]),
        "tracing.otlpHeaders" => traced(&file.replace("config.json", "headers"), &[]),
        "tracing.otlpTimeout" => traced("3s", &[]),
        "tracing.otlpCompression" => traced("gzip", &[]),
        "tracing.otlpCa" => traced(&pem(), &[]),
        "tracing.otlpCert" => traced(&pem(), &["tracing-otlp-ca", "tracing-otlp-key"]),
        "tracing.otlpKey" => traced(&pem(), &["tracing-otlp-ca", "tracing-otlp-cert"]),
        "tracing.otlpInsecure" => traced("true", &[]),
        "tracing.sampleRatio" => traced("0", &[]),
        "tracing.followParent" => traced("false", &[]),
        "webhook.backoffMax" => ("2m".into(), Vec::new()),
        "http.clientAddr" => ("127.0.0.1:2379".into(), Vec::new()),
        "http.cert" => (pem(), vec![("http-key", pem())]),
        "http.key" => (pem(), vec![("http-cert", pem())]),
        "http.clientCa" => (pem(), vec![("http-cert", pem()), ("http-key", pem())]),
        "cluster.peerCert" => (
            pem(),
            vec![
                ("node-id", "node-a".into()),
                ("raft-addr", "127.0.0.1:7001".into()),
                ("peer-key", pem()),
                ("peer-ca", pem()),
            ],
        ),
        "cluster.peerKey" => (
            pem(),
            vec![
                ("node-id", "node-a".into()),
                ("raft-addr", "127.0.0.1:7001".into()),
                ("peer-cert", pem()),
                ("peer-ca", pem()),
            ],
        ),
        "cluster.peerCa" => (
            pem(),
            vec![
                ("node-id", "node-a".into()),
                ("raft-addr", "127.0.0.1:7001".into()),
                ("peer-cert", pem()),
                ("peer-key", pem()),
            ],
        ),
        "memory.budget" => ("65MiB".into(), Vec::new()),
        "storage.diskLow" => ("12%".into(), Vec::new()),
        "grpc.maxReceiveBytes" | "grpc.maxReplyBytes" => ("8MiB".into(), Vec::new()),
        "storage.diskCritical" => ("2%".into(), Vec::new()),
        name if name.starts_with("rateLimit.") => {
            let other = match name.strip_suffix("requestsPerMinute") {
                Some(bucket) => format!("{bucket}burstSize"),
                None => name.replace("burstSize", "requestsPerMinute"),
            };
            ("5".into(), vec![(flag_of(&other), "5".into())])
        }
        _ => match (setting.kind, setting.default) {
            (Kind::Bool, Default::Is(default)) => ((default != "true").to_string(), Vec::new()),
            (Kind::Bool, _) => ("true".into(), Vec::new()),
            (Kind::Int(min, _), Default::Is(default)) if default == min.to_string() => {
                ((min + 1).to_string(), Vec::new())
            }
            (Kind::Int(min, _), _) => (min.to_string(), Vec::new()),
            (Kind::Duration(min, _), _) => (format!("{}ms", min + 1), Vec::new()),
            (Kind::Size(min, _), _) => ((min + 1).to_string(), Vec::new()),
            // Its choices have one meaning.
            _ if setting.name == "defaults" => ("0.5".into(), Vec::new()),
            (Kind::Choice(words), Default::Is(default)) => {
                let other = words.known.iter().find(|(_, meaning)| *meaning != default).expect("there is a choice");
                (other.0.into(), Vec::new())
            }
            (Kind::Choice(words), _) => (words.known[0].0.into(), Vec::new()),
            (Kind::Levels, _) => ("trace".into(), Vec::new()),
            (Kind::Path, _) => ("./elsewhere".into(), Vec::new()),
            (Kind::Addr, _) => ("127.0.0.1:7003".into(), Vec::new()),
            other => panic!("{}: no other value is known for {other:?}", setting.name),
        },
    }
}

/// The flag of a setting. Leaked, because the flags of the other settings are constants.
fn flag_of(name: &str) -> &'static str {
    config::table::setting(name).expect("it is in the table").flag().leak()
}

/// The flags of a key set of the same side as a setting, without that setting.
fn issuer(but: &str) -> Vec<(&'static str, String)> {
    let side = if but.starts_with("auth.worker") { "worker" } else { "producer" };
    let parts = [("url", "https://id/keys"), ("issuer", "https://id"), ("audience", "tasks")];
    let parts = parts.map(|(part, value)| (format!("auth.{side}.jwks.{part}"), value));
    parts.iter().filter(|(name, _)| name != but).map(|(name, value)| (flag_of(name), (*value).to_owned())).collect()
}

/// The flags of single sign-on, without one setting.
fn sso_flags(but: &str) -> Vec<(&'static str, String)> {
    let own = [("sso.issuer", "https://id"), ("sso.clientId", "tasks")].into_iter().filter(|(name, _)| *name != but);
    own.chain([("auth.issuers", ISSUER)]).map(|(name, value)| (flag_of(name), value.to_owned())).collect()
}

const ISSUER: &str = r#"{"issuer": "https://id", "rules": [{"role": "viewer"}]}"#;

const FOR_A_DAY: Validity = Validity { from: 0, to: 1 };

/// Goal: every setting has an effect: another value changes the settings with which the server runs.
#[test]
fn every_setting_reaches_the_server() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = write(&folder, "config.json", r#"{"token": "a-long-enough-token", "raw": {"tenantId": "acme"}}"#);
    write(&folder, "config.tokens", &format!("operator alice {}", "5e".repeat(32)));
    let pem = Authority::new("an authority", FOR_A_DAY).and_then(|authority| {
        let member = authority.issue(&["node-a"], Usage::Member, FOR_A_DAY)?;
        Ok(member.certificate + &member.key + &authority.own().certificate)
    });
    write(&folder, "config.pem", &pem.expect("certificates can be issued"));
    write(&folder, "headers", "x-key=1");
    // The files of 0.6 can have the last two, with the only values that remain.
    let others = ["config", "defaults", "metrics.requireToken", "grpc.enforceTokenExpiry"];
    for setting in settings().filter(|setting| !others.contains(&setting.name)) {
        let (value, others) = another(setting, &file);
        let others: Vec<(String, String)> = others.into_iter().map(|(flag, value)| (flag.to_owned(), value)).collect();
        // Some settings are refused without their other half, such as a provider without its configuration.
        let without = with(&others).or_else(|| with(&[]));
        let mut flags = others;
        flags.push((setting.flag(), value.clone()));
        assert!(with(&flags).is_some(), "{} = {value} is refused", setting.name);
        assert_ne!(with(&flags), without, "{} = {value} changes nothing", setting.name);
    }
}

/// Goal: every setting can be set by flag, by environment variable and in the file, under the names that the table
/// derives.
#[test]
fn every_setting_is_read_from_everywhere() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let secret = folder.path().join("config.json");
    std::fs::write(&secret, "\"a-long-enough-token\"").expect("it can be written");
    std::fs::write(secret.with_file_name("headers"), "x-key=1").expect("it can be written");
    let secret = secret.display().to_string();
    for setting in settings().filter(|setting| setting.name != "config") {
        let (value, _) = another(setting, &secret);
        let origin = |inputs: &Inputs| {
            let reading = inputs.read();
            assert_eq!(reading.problems().0, Vec::<String>::new(), "{}", setting.name);
            let held = reading.values.get(setting.name);
            assert!(held.value.is_some());
            held.origin.clone()
        };
        let flags = vec![(setting.flag(), value.clone())];
        assert_eq!(origin(&Inputs { flags, ..Inputs::default() }), Origin::Flag(setting.flag()));
        let direct = if setting.kind.is_secret() { "\"a-long-enough-token\"".to_owned() } else { value.clone() };
        let environment = vec![(setting.variable(), direct.clone().into())];
        assert_eq!(origin(&Inputs { environment, ..Inputs::default() }), Origin::Environment(setting.variable()));
        if let (Some(variable), Some(key)) = (setting.file_variable(), setting.file_key()) {
            let environment = vec![(variable.clone(), value.clone().into())];
            assert_eq!(origin(&Inputs { environment, ..Inputs::default() }), Origin::Environment(variable));
            let file = write(&folder, "by_file.yaml", &format!("{key}: {value}"));
            let flags = vec![("config".to_owned(), file.clone())];
            assert_eq!(origin(&Inputs { flags, ..Inputs::default() }), Origin::File(file.into(), 1));
        }
        let file = write(&folder, "direct.yaml", &format!("# first\n{}: '{direct}'", setting.name));
        let flags = vec![("config".to_owned(), file.clone())];
        assert_eq!(origin(&Inputs { flags, ..Inputs::default() }), Origin::File(file.into(), 2));
    }
}

fn write(folder: &tempfile::TempDir, name: &str, text: &str) -> String {
    write_private(folder.path().join(name).display().to_string(), text)
}

fn write_private(path: String, text: &str) -> String {
    std::fs::write(&path, text).expect("it can be written");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).expect("the file is ours");
    path
}

/// Goal: the configuration template changes no setting. With all its settings uncommented, it sets the defaults.
#[test]
fn the_template_holds_the_defaults() {
    let template = show::template();
    let folder = tempfile::tempdir().expect("a folder can be made");
    let read = |text: &str| {
        let file = write(&folder, "codeq.yaml", text);
        let flags = vec![("config".to_owned(), file)];
        let reading = Inputs { flags, ..Inputs::default() }.read();
        assert_eq!(reading.problems().0, Vec::<String>::new());
        reading
    };
    let origins = |text: &str| {
        let reading = read(text);
        let of = |setting: &'static Setting| (setting.name, reading.values.get(setting.name).origin.clone());
        settings().filter(|setting| setting.name != "config").map(of).collect::<BTreeMap<_, _>>()
    };
    assert!(origins(&template).values().all(|origin| *origin == Origin::Default));
    let setting_of = |line: &str| line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')).map(str::to_owned);
    let filled: Vec<String> = template.lines().map(|line| setting_of(line).unwrap_or_else(|| line.into())).collect();
    let filled = filled.join("\n");
    for (name, origin) in origins(&filled) {
        let default = config::table::setting(name).expect("it is in the table").default;
        assert_eq!(matches!(origin, Origin::File(..)), matches!(default, Default::Is(_)), "{name}");
    }
    assert_eq!(show::table(&read(&filled).values, false).lines().skip(1).collect::<Vec<_>>(), {
        let shown = show::table(&Inputs::default().read().values, false);
        shown.lines().skip(1).map(str::to_owned).collect::<Vec<_>>()
    });
}

/// Goal: the displayed configuration has every setting. For a secret, it shows only that the secret is set.
#[test]
fn secrets_are_never_shown() {
    let secret = ("CODEQ_AUTH_PRODUCER_CONFIG".to_owned(), "\"hidden-token\"".into());
    let inputs = Inputs { environment: vec![secret], ..Inputs::default() };
    let shown = show::table(&inputs.read().values, true);
    assert_eq!(shown.lines().count(), settings().count());
    let line = shown.lines().find(|line| line.starts_with("auth.producer.config ")).expect("every setting has a line");
    assert!(line.contains(" set ") && line.ends_with("env CODEQ_AUTH_PRODUCER_CONFIG"), "{line}");
    assert!(!shown.contains("hidden"));
}

/// Goal: a node of the compose template for a cluster starts without warnings.
#[test]
fn the_compose_template_starts_without_a_warning() {
    let text = std::fs::read_to_string("../../deploy/docker-compose/raft-cluster/compose.yaml").expect("it is there");
    let documents = Yaml::load_from_str(&text).expect("it is YAML");
    let variables = |environment: &Yaml<'_>| -> Vec<(String, String)> {
        let pairs = environment.as_mapping().expect("it has names").iter();
        pairs.filter_map(|(name, value)| Some((name.as_str()?.to_owned(), default_of(value.as_str()?)))).collect()
    };
    let own = variables(&documents[0]["services"]["node-a"]["environment"]);
    let environment = variables(&documents[0]["x-environment"]).into_iter().chain(own);
    let environment: Vec<_> = environment.map(|(name, value)| (name, value.into())).collect();
    assert!(environment.len() > 10, "{environment:?}");
    let configuration = Inputs { environment, ..Inputs::default() }.read().configuration().expect("it is accepted");
    let warnings: Vec<_> = configuration.notices.iter().filter(|notice| notice.is_warning).collect();
    assert!(warnings.is_empty(), "{warnings:?}");
}

/// The value in a compose file if no variable is set: `VALUE` for `${NAME:-VALUE}`.
fn default_of(text: &str) -> String {
    let Some((before, rest)) = text.split_once("${") else { return text.into() };
    let (variable, after) = rest.split_once('}').expect("it is closed");
    let (_, value) = variable.split_once(":-").expect("it has a default");
    format!("{before}{value}{}", default_of(after))
}

/// Goal: the nodes of all compose files restart after a reboot of the host, and keep their data in named volumes.
#[test]
fn nodes_of_compose_files_survive_a_reboot() {
    for folder in std::fs::read_dir("../../deploy/docker-compose").expect("the folder is there") {
        let path = folder.expect("it can be listed").path().join("compose.yaml");
        let text = std::fs::read_to_string(&path).expect("each folder has one");
        let documents = Yaml::load_from_str(&text).expect("it is YAML");
        let services = documents[0]["services"].as_mapping().expect("there are services");
        for (name, service) in services {
            let of_all = service.as_mapping_get("<<");
            let of = |key| service.as_mapping_get(key).or_else(|| of_all?.as_mapping_get(key));
            let place = format!("{name:?} in {}", path.display());
            assert_eq!(of("restart").and_then(Yaml::as_str), Some("unless-stopped"), "{place}");
            let volumes = of("volumes").and_then(Yaml::as_vec).expect("a node has volumes");
            for volume in volumes {
                let named = volume.as_str().and_then(|volume| volume.split_once(':'));
                let is_known = named.is_some_and(|(name, _)| documents[0]["volumes"].contains_mapping_key(name));
                assert!(is_known, "{volume:?} of {place}");
            }
        }
    }
}

/// Goal: the URL of the collector follows OpenTelemetry's rules, and the service name its precedence.
#[test]
fn the_collector_and_the_service_follow_opentelemetry() {
    let tracing = |variables: &[(&str, &str)]| {
        let environment = variables.iter().map(|(name, value)| (format!("OTEL_{name}"), value.into())).collect();
        let reading = Inputs { flags: vec![("tracing-enabled".into(), "true".into())], environment }.read();
        reading.configuration().expect("it is valid").settings.tracing.expect("it is on")
    };
    let http = ("EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    let base = ("EXPORTER_OTLP_ENDPOINT", "https://collector/otlp/");
    let complete = ("EXPORTER_OTLP_TRACES_ENDPOINT", "https://other/spans");
    for (variables, url) in [
        (&[][..], "https://localhost:4317"),
        (&[base], "https://collector:4317"),
        (&[http], "http://localhost:4318/v1/traces"),
        (&[http, base], "https://collector/otlp/v1/traces"),
        (&[http, base, complete], "https://other/spans"),
    ] {
        assert_eq!(tracing(variables).collector.url, url);
    }
    let attributes = ("RESOURCE_ATTRIBUTES", "service.name=a%20b");
    for (variables, name) in [(&[][..], "codeq"), (&[attributes], "a b"), (&[attributes, ("SERVICE_NAME", "c")], "c")] {
        assert_eq!(tracing(variables).resource.pop(), Some(("service.name".into(), name.into())));
    }
}
