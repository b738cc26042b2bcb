//! Checks the manual's triggers for KEDA against a real server: reads the numbers as the scalers `metrics-api` and
//! `prometheus` do, while the tasks of a queue change their states.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Process, Server, ask, eventually};
use serde_json::{Value, json};

use crate::chart::environment::{SECRET, TOKEN, WORKER_TOKEN, scrape_token};
use crate::chart::helm::{Helm, NAMESPACE};
use crate::chart::objects::{list, named, only, parse, text};
use crate::documents::blocks;
use crate::programs::Folder;

const PAGE: &str = "docs/operate/autoscaling.md";

/// Time limit for a number to follow a change.
const CHANGE_MAX: Duration = Duration::from_secs(20);

/// The page's triggers, and the server that they read.
struct Scalers {
    /// The path and the field of each trigger in the formula, which is their sum.
    terms: Vec<(String, String)>,
    query: String,
    /// The token with which the chart lets Prometheus read the metrics.
    scrape_token: &'static str,
    addr: SocketAddr,
}

/// Checks that both scalers count the ready and the leased tasks of the queue `mail`, and no others.
pub(super) fn check(helm: &Helm, program: &Path) -> Result<()> {
    let data = Folder::new("autoscaling")?;
    let mut command = Command::new(program);
    command.args(["serve", "--disk-low", "0", "--disk-critical", "0", "--http-addr", "127.0.0.1:0", "--data-dir"]);
    command.arg(&data.0).envs(SECRET);
    let server = Server::ready(Process::start(command, None)?)?;
    let scalers = Scalers::of_page(helm, server.addr())?;
    let post = |path: &str, token: &str, body: Value| {
        let answer = ask(server.addr(), "POST", &format!("/v1/codeq/{path}"), Some(token), &body.to_string())?;
        ensure!(answer.status < 300, "{answer}");
        answer.json()
    };
    let claim =
        |seconds: u32| post("tasks/claim", WORKER_TOKEN, json!({ "commands": ["mail"], "leaseSeconds": seconds }));

    scalers.read(0, "a queue that never had a task")?;
    post("tasks", TOKEN, json!({ "command": "other", "payload": 1 }))?;
    post("tasks", TOKEN, json!({ "command": "mail", "payload": 1, "delaySeconds": 3600 }))?;
    scalers.read(0, "a delayed task, and one in another queue")?;
    post("tasks", TOKEN, json!({ "command": "mail", "payload": 1, "delaySeconds": 1, "maxAttempts": 1 }))?;
    scalers.read(1, "a task that becomes due without a worker")?;
    claim(1)?;
    scalers.read(0, "a dead letter, after its worker has died")?;
    for _ in 0..3 {
        post("tasks", TOKEN, json!({ "command": "mail", "payload": 1 }))?;
    }
    for leased in 1..=3 {
        claim(600)?;
        scalers.read(3, &format!("three tasks, {leased} of them leased"))?;
    }
    println!("the triggers in {PAGE} count the ready and the leased tasks");
    Ok(())
}

impl Scalers {
    fn of_page(helm: &Helm, addr: SocketAddr) -> Result<Scalers> {
        let mut objects = Vec::new();
        for block in blocks(PAGE)?.iter().filter(|block| block.language == "yaml") {
            objects.extend(parse(&block.text)?);
        }
        let rendered = helm.render("serviceMonitor: {enabled: true}")?;
        let service = rendered.iter().find(|object| object["kind"] == "Service").context("there is no service")?;
        let port = &named(&service["spec"]["ports"], "http")?["port"];
        let origin = format!("http://{}.{NAMESPACE}.svc:{port}", text(&service["metadata"]["name"])?);

        let scaled = &only(&objects, "ScaledObject")?["spec"];
        let mut terms = Vec::new();
        for name in text(&scaled["advanced"]["scalingModifiers"]["formula"])?.split(" + ") {
            let trigger = &named(&scaled["triggers"], name)?["metadata"];
            let path = text(&trigger["url"])?.strip_prefix(&origin);
            let path = path.with_context(|| format!("the trigger {name} does not use the service {origin}"))?;
            terms.push((path.to_owned(), text(&trigger["valueLocation"])?.to_owned()));
        }
        let mut triggers = objects.iter().flat_map(|object| list(&object["triggers"]));
        let prometheus = triggers.find(|trigger| trigger["type"] == "prometheus").context("no trigger has a query")?;
        let query = text(&prometheus["metadata"]["query"])?.to_owned();
        Ok(Scalers { terms, query, scrape_token: scrape_token(&rendered)?, addr })
    }

    /// Waits until both scalers read `expected`.
    fn read(&self, expected: u64, state: &str) -> Result<()> {
        eventually(CHANGE_MAX, || {
            let numbers = [self.of_api()?, self.of_metrics()?];
            ensure!(numbers == [expected; 2], "with {state}, the scalers read {numbers:?}, not {expected}");
            Ok(())
        })
    }

    /// KEDA accepts only status 200, and a field that exists.
    fn of_api(&self) -> Result<u64> {
        let term = |(path, field): &(String, String)| {
            let answer = ask(self.addr, "GET", path, Some(WORKER_TOKEN), "")?;
            ensure!(answer.status == 200, "{answer}");
            answer.json()?[field].as_u64().with_context(|| format!("no number {field} in {answer}"))
        };
        self.terms.iter().map(term).sum()
    }

    /// Evaluates the query for one node, where it is the sum of the selected series. Patterns must be plain
    /// alternatives.
    fn of_metrics(&self) -> Result<u64> {
        let selector = self.query.strip_prefix("sum(max by (queue) (").and_then(|rest| rest.strip_suffix("}))"));
        let (metric, matchers) = selector.and_then(|it| it.split_once('{')).context("the query has another form")?;
        let matches = |line: &str, matcher: &str| {
            matcher.split_once('=').is_some_and(|(label, pattern)| {
                pattern.trim_matches(['~', '"']).split('|').any(|value| line.contains(&format!("{label}=\"{value}\"")))
            })
        };
        let answer = ask(self.addr, "GET", "/metrics", Some(self.scrape_token), "")?;
        ensure!(answer.status == 200, "the scrape of the chart fails: {answer}");
        let metrics = answer.text();
        let series = metrics.lines().filter(|line| line.starts_with(&format!("{metric}{{")));
        let selected = series.filter(|line| matchers.split(", ").all(|matcher| matches(line, matcher)));
        selected.map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?)).sum()
    }
}
