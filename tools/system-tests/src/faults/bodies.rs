//! Sends the widest and the deepest bodies to every route of a server with little memory. The routes, their fields and
//! their limits come from the server's OpenAPI document.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Answer, Client, Folder, Process, Server, ask};
use serde_json::{Value, json};

use crate::faults::run::Run;

/// The hard limit of the server's memory.
const MEMORY_BYTES: usize = 256 << 20;
/// The default of `limits.maxBodyBytes`.
const LARGE_BYTES: usize = 16 << 20;
/// The size at which the server admits the bodies of all clients at once.
const ADMITTED_BYTES: usize = 600 << 10;
const CLIENTS: usize = 20;

/// A route that takes JSON.
struct Route {
    method: String,
    path: String,
    bytes_max: usize,
    /// For each field, the texts before and after its value.
    fields: Vec<(String, String)>,
}

/// What the run has sent.
#[derive(Default)]
struct Tally {
    statuses: BTreeMap<u16, u64>,
    /// The longest time until a body above its limit was refused.
    refusal_max: Duration,
}

pub(super) fn bodies(run: &Run) -> Result<()> {
    let folder = Folder::new("bodies")?;
    let mut command = Command::new("prlimit");
    command.arg(format!("--data={MEMORY_BYTES}")).arg(&run.codeq);
    command.args(["serve", "--disk-low", "0", "--disk-critical", "0", "--http-addr", "127.0.0.1:0", "--data-dir"]);
    command.arg(folder.within("data"));
    let server = Server::ready(Process::start(command, None)?)?;
    let (addr, mut tally) = (server.addr(), Tally::default());
    let routes = routes(addr)?;
    let mut check = |what: &str, send: &mut dyn FnMut(&mut Tally) -> Result<()>| {
        let done = send(&mut tally).and_then(|()| create(addr, "alive", "1").map(drop));
        done.with_context(|| {
            format!("{what}; the last line of the server: {}", server.process.lines().pop().unwrap_or_default())
        })
    };
    for route in &routes {
        check(&format!("{} {}", route.method, route.path), &mut |tally| flood(addr, route, run.quick, tally))?;
    }
    check("batches with many dependencies", &mut |tally| batches(addr, tally))?;
    check("lists with payloads", &mut |tally| lists(addr, tally))?;
    let peak = harness::status_bytes(server.process.id(), "VmHWM")? >> 20;
    let Tally { statuses, refusal_max } = tally;
    println!("{} routes; responses by status: {statuses:?}", routes.len());
    println!("peak of resident memory: {peak} MiB; longest refusal of a body above its limit: {refusal_max:.0?}");
    Ok(())
}

fn create(addr: SocketAddr, queue: &str, payload: &str) -> Result<String> {
    let answer =
        ask(addr, "POST", "/v1/codeq/tasks", None, &format!(r#"{{"command":"{queue}","payload":{payload}}}"#))?;
    ensure!(answer.status == 202, "the server refuses a task: {answer}");
    Ok(answer.json()?["id"].as_str().unwrap_or_default().to_owned())
}

fn routes(addr: SocketAddr) -> Result<Vec<Route>> {
    let document = ask(addr, "GET", "/openapi.json", None, "")?.json()?;
    // Some routes parse the rest of their body only for a task that is leased, or for a batch that is open.
    let tasks = json!({"open": true, "tasks": [{"command": "held", "payload": 1}]}).to_string();
    let batch = ask(addr, "POST", "/v1/codeq/batches", None, &tasks)?.json()?["batchId"].clone();
    let claim = r#"{"commands":["held"],"leaseSeconds":3600,"waitSeconds":20}"#;
    let task = ask(addr, "POST", "/v1/codeq/tasks/claim", None, claim)?.json()?["id"].clone();
    let (batch, task) = batch.as_str().zip(task.as_str()).context("no batch with a leased task")?;
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().context("no paths")? {
        for (method, operation) in methods.as_object().into_iter().flatten() {
            let body = &operation["requestBody"];
            let Some(limit) = body.get("x-max-bytes") else { continue };
            let mut fields = Fields { document: &document, entered: BTreeSet::new(), places: Vec::new() };
            fields.add(&body["content"]["application/json"]["schema"], "", "");
            let keeps = ["/children", "/save", "/logs", "/tasks"].iter().any(|end| path.ends_with(end));
            let id = if !keeps {
                create(addr, "other", "1")?
            } else if path.contains("batches") {
                batch.into()
            } else {
                task.into()
            };
            let path = path.replace("{id}", &id).replace(['{', '}'], "");
            let bytes_max = limit.as_u64().map_or(LARGE_BYTES, |bytes| bytes as usize);
            routes.push(Route { method: method.to_uppercase(), path, bytes_max, fields: fields.places });
        }
    }
    ensure!(routes.len() > 40, "the document has only {} routes with a body", routes.len());
    Ok(routes)
}

/// Finds the places of the values in a body.
struct Fields<'a> {
    document: &'a Value,
    /// The schemas that were entered. The same type has the same parser in each of its places.
    entered: BTreeSet<&'a str>,
    places: Vec<(String, String)>,
}

impl<'a> Fields<'a> {
    /// Adds the place of a value with this schema, and those of the values within it.
    fn add(&mut self, schema: &'a Value, before: &str, after: &str) {
        let place = (before.to_owned(), after.to_owned());
        if !self.places.contains(&place) {
            self.places.push(place);
        }
        let named = schema["$ref"].as_str().filter(|name| self.entered.insert(name));
        let choices = ["anyOf", "oneOf", "allOf"].iter().filter_map(|name| schema[name].as_array()).flatten();
        for inner in named.and_then(|name| self.document.pointer(&name[1..])).into_iter().chain(choices) {
            self.add(inner, before, after);
        }
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            // Without the required fields, most checks would stop before they reach this one.
            let required = [("command", "q"), ("status", "FAILED"), ("payload", "p")].into_iter();
            let required = required.filter(|(other, _)| other != name && schema["properties"].get(other).is_some());
            let required: String = required.map(|(name, value)| format!("\"{name}\":\"{value}\",")).collect();
            self.add(inner, &format!("{before}{{{required}\"{name}\":"), &format!("}}{after}"));
        }
        if schema["items"].is_object() {
            self.add(&schema["items"], &format!("{before}["), &format!("]{after}"));
        }
    }
}

/// The kinds of values that take much memory when they are parsed, each as a function of its size.
const SHAPES: [fn(usize) -> String; 6] = [
    |bytes| format!("[{}{{}}]", "{},".repeat(bytes / 3)),
    |bytes| format!("{{{}\"\":0}}", (0..bytes / 11).map(|name| format!("\"{name:06x}\":0,")).collect::<String>()),
    |bytes| format!("[{}\"\"]", "\"a\",".repeat(bytes / 4)),
    |bytes| format!("\"\\n{}\"", "\u{7f}".repeat(bytes)),
    |bytes| "[".repeat(bytes / 2) + &"]".repeat(bytes / 2),
    |bytes| format!("[{}0]", "{\"a\":0},".repeat(bytes / 8)),
];

/// Sends every shape in every field alone, so that the server parses it; with `quick`, one shape in each. Then sends
/// bodies from all clients at once.
fn flood(addr: SocketAddr, route: &Route, quick: bool, tally: &mut Tally) -> Result<()> {
    let Route { method, path, bytes_max, fields } = route;
    let values = |bytes: usize| SHAPES.map(|shape| shape(bytes - 200));
    let (whole, admitted) = (values(*bytes_max), values(ADMITTED_BYTES.min(*bytes_max)));
    let body = |(before, after): &(String, String), value: &str| format!("{before}{value}{after}");
    for (number, field) in fields.iter().enumerate() {
        for (_, value) in whole.iter().enumerate().filter(|(shape, _)| !quick || *shape == number % SHAPES.len()) {
            let answers = together(addr, 1, (method, path), &body(field, value), tally);
            answers.with_context(|| format!("{}{}…", field.0, &value[..12]))?;
        }
    }
    // The first list of a body is the one with its tasks, results or queues.
    let widest = fields.iter().find(|(before, _)| fields.iter().any(|(other, _)| *other == format!("{before}[")));
    let widest = widest.unwrap_or(&fields[0]);
    for value in [&whole[0], &whole[4]].into_iter().chain(&admitted) {
        together(addr, CLIENTS, (method, path), &body(widest, value), tally)?;
    }
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| above_limit(addr, route))).collect();
        for client in clients {
            tally.refusal_max = tally.refusal_max.max(client.join().expect("it does not panic")?);
        }
        Ok(())
    })
}

/// Announces one byte more than the limit. The refusal must not wait for the body. Returns how long it takes.
fn above_limit(addr: SocketAddr, Route { method, path, bytes_max, .. }: &Route) -> Result<Duration> {
    let (mut client, begun) = (Client::connect(addr)?, Instant::now());
    let answer = client.announce(method, path, bytes_max + 1)?;
    ensure!(answer.status == 413 && answer.text().contains(&format!("at most {bytes_max} bytes")), "{answer}");
    Ok(begun.elapsed())
}

/// Sends a request from several clients at once. Each must get a response that is no fault of the server.
fn together(
    addr: SocketAddr,
    clients: usize,
    (method, path): (&str, &str),
    body: &str,
    tally: &mut Tally,
) -> Result<Vec<Answer>> {
    let answers: Result<Vec<Answer>> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..clients).map(|_| scope.spawn(|| ask(addr, method, path, None, body))).collect();
        clients.into_iter().map(|client| client.join().expect("it does not panic")).collect()
    });
    for answer in answers.iter().flatten() {
        ensure!(![500, 507].contains(&answer.status), "{answer}");
        ensure!(
            answer.status < 400 || answer.body.len() < 16 << 10,
            "an error has {} bytes: {answer}",
            answer.body.len()
        );
        *tally.statuses.entry(answer.status).or_default() += 1;
    }
    answers
}

/// Sends batches whose tasks pass all checks of the server, and depend on a task that does not exist.
fn batches(addr: SocketAddr, tally: &mut Tally) -> Result<()> {
    for (tasks, names) in [(10_000, 1), (1_300, 100), (2_500, 100), (10_000, 100), (10_000, 250)] {
        let task = json!({"command": "q", "payload": 1, "dependsOn": vec!["a"; names]});
        let body = json!({"tasks": vec![task; tasks]}).to_string();
        for clients in [1, CLIENTS] {
            let answers = together(addr, clients, ("POST", "/v1/codeq/batches"), &body, tally)?;
            ensure!(answers.iter().all(|answer| [400, 503].contains(&answer.status)), "{}", answers[0]);
        }
    }
    Ok(())
}

/// Reads large tasks from many clients at once.
fn lists(addr: SocketAddr, tally: &mut Tally) -> Result<()> {
    let payload = format!("\"{}\"", "x".repeat(1_000_000));
    let ids = (0..20).map(|_| create(addr, "large", &payload)).collect::<Result<Vec<_>>>()?;
    let list = "/v1/codeq/tasks?command=large&include=payload&consistency=linearizable";
    for path in [list, &format!("/v1/codeq/tasks/{}", ids[0])].repeat(3) {
        let answers = together(addr, 5 * CLIENTS, ("GET", path), "", tally)?;
        ensure!(answers.iter().all(|answer| [200, 503].contains(&answer.status)), "{path} was refused");
        ensure!(answers.iter().any(|answer| answer.body.len() > payload.len()), "no client has read {path}");
    }
    Ok(())
}
