//! Generates the pages in `docs/reference/` from the tables of routes, settings, error codes and metrics. The tests
//! fail if a page is out of date. `cargo xtask reference` regenerates the pages.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write as _;

use api::Code;
use config::show;
use observe::families::FAMILIES;
use serde_json::Value;

/// Compares a page with the generated text.
fn check(page: &str, text: &str) {
    let mut mint = goldenfile::Mint::new("../../docs/reference");
    let mut file = mint.new_goldenfile(page).expect("the folder is there");
    file.write_all(text.as_bytes()).expect("a page can be written");
}

#[test]
fn the_page_of_settings_is_what_the_table_says() {
    check("settings.md", &show::reference());
}

#[test]
fn the_page_of_errors_is_what_the_codes_say() {
    let mut page = String::from(
        "# Error codes\n\n\
         Errors are problem details as in RFC 9457 (`application/problem+json`). Programs should use `code`, which is \
         never renamed or\n\
         reused. The texts in `title` and `detail` can change. If `definite` is true, the request had no effect, \
         unless `detail` says\n\
         otherwise. It is false only for `outcome_unknown`. If the error has `retryAfterMs`, retry the request after \
         that time.\n\n\
         | code | status | title | description |\n|---|---|---|---|\n",
    );
    for code in Code::ALL {
        writeln!(page, "| `{}` | {} | {} | {} |", code.name(), code.status(), code.title(), code.meaning())
            .expect("writing to a string cannot fail");
    }
    check("errors.md", &page);
}

#[test]
fn the_page_of_metrics_is_what_the_families_say() {
    let mut page = String::from(
        "# Metrics\n\n\
         Each node serves its own metrics at `GET /metrics`, in the Prometheus text format. Counters and histograms \
         restart at 0 with\n\
         the process. Queues beyond `metrics.maxCommands` are counted as `other`. `deploy/monitoring/` has alert rules \
         and a\n\
         dashboard.\n\n\
         | name | type | labels | description |\n|---|---|---|---|\n",
    );
    for family in FAMILIES {
        let labels: Vec<String> = family.labels.iter().map(|label| format!("`{label}`")).collect();
        let (name, kind) = (family.name, family.kind.name());
        writeln!(page, "| `{name}` | {kind} | {} | {} |", labels.join(", "), family.help)
            .expect("writing to a string cannot fail");
    }
    check("metrics.md", &page);
}

/// Headings of the page of routes, each with its OpenAPI tags.
const CHAPTERS: &[(&str, &[&str])] = &[
    ("Tasks", &["tasks"]),
    ("Events", &["events"]),
    ("Queues", &["queues", "admin", "tenants", "usage"]),
    ("Schedules", &["schedules", "schedule-owners"]),
    ("Batches", &["batches"]),
    ("Dead letters", &["dlq"]),
    ("Webhooks", &["webhooks"]),
    ("For Celery", &["values", "channels"]),
    ("Bulk operations", &["operations"]),
    ("Live figures and the dashboard", &["overview", "stream", "workers", "ui"]),
    ("Identity and API description", &["whoami", "openapi.json"]),
    ("Health and metrics", &["healthz", "livez", "readyz", "metrics"]),
    ("Cluster", &["cluster", "raft"]),
    ("Web pages and compatibility", &["page", "web", "api"]),
];

#[test]
fn the_page_of_routes_is_what_the_document_says() {
    let document = http_api::openapi_document();
    let mut page = String::from(
        "# Routes\n\n\
         Every server provides this reference as an OpenAPI 3.1 document at `/openapi.json`. Bodies are JSON. Errors \
         have a\n\
         [code](errors.md). Every `GET` route also supports `HEAD`.\n\n\
         Field names can also be written in snake_case (`delay_seconds`) or in another letter case (`DelaySeconds`), \
         parameters in\n\
         snake_case. A misspelled name such as `delay` or `retries` is refused, and the error contains the correct \
         name. Other\n\
         unknown fields are ignored in requests that create or process tasks, and refused elsewhere. An answer lists \
         the\n\
         values that the server has changed in [`warnings`](../use/producers.md#warnings). This page describes the\n\
         native [dialect](../coming-from/codeq.md#the-dialect).\n\n\
         The header `Codeq-Tenant`, or the parameter `tenant`, names a tenant. Operators of the cluster can name any \
         tenant, and use its\n\
         routes like one of its administrators.\n",
    );
    let (mut parameters, mut tags) = (BTreeSet::new(), BTreeSet::new());
    for (title, of) in CHAPTERS {
        write!(
            page,
            "\n## {title}\n\n| request | description | access | parameters | body | responses |\n\
             |---|---|---|---|---|---|\n"
        )
        .expect("writing to a string cannot fail");
        for (path, method, operation) in operations(&document) {
            let tag = operation["tags"][0].as_str().expect("every route has a tag");
            tags.insert(tag);
            if !of.contains(&tag) {
                continue;
            }
            let named = list(&operation["parameters"]).filter(|parameter| parameter["in"] == "query");
            let mut names = Vec::new();
            for parameter in named {
                let name = parameter["name"].as_str().expect("a parameter has a name");
                names.push(format!("`{name}`"));
                parameters.insert((name, cell(&shape(&parameter["schema"])), cell(description(parameter))));
            }
            let body = content(&operation["requestBody"]);
            let is_optional = operation["requestBody"]["required"] == false;
            let body = if is_optional { format!("{body}, optional") } else { body };
            let access = operation["description"].as_str().unwrap_or_default().trim_end_matches('.');
            let summary = operation["summary"].as_str().unwrap_or_default();
            let call = format!("`{} {path}`", method.to_ascii_uppercase());
            let cells =
                [call, summary.into(), access.into(), names.join(" "), body, responses(&operation["responses"])];
            writeln!(page, "| {} |", cells.map(|text| cell(&text)).join(" | "))
                .expect("writing to a string cannot fail");
        }
    }
    let known: BTreeSet<&str> = CHAPTERS.iter().flat_map(|(_, tags)| tags.iter().copied()).collect();
    assert_eq!(known, tags, "every tag has its chapter");
    page.push_str("\n## Parameters\n\n| name | value | description |\n|---|---|---|\n");
    for (name, value, description) in &parameters {
        writeln!(page, "| `{name}` | {value} | {description} |").expect("writing to a string cannot fail");
    }
    page.push_str("\n## Bodies\n\nFields in bold are always present.\n");
    for (name, schema) in document["components"]["schemas"].as_object().expect("there are schemas") {
        write!(page, "\n### {name}\n\n").expect("writing to a string cannot fail");
        if !description(schema).is_empty() {
            write!(page, "{}\n\n", description(schema)).expect("writing to a string cannot fail");
        }
        let Some(members) = schema["properties"].as_object().filter(|members| !members.is_empty()) else {
            writeln!(page, "{}", capital(&shape(schema))).expect("writing to a string cannot fail");
            continue;
        };
        page.push_str("| field | value | description |\n|---|---|---|\n");
        for (member, schema_of) in members {
            let is_required = list(&schema["required"]).any(|name| name == member);
            let bold = if is_required { "**" } else { "" };
            let value = cell(&shape(schema_of));
            writeln!(page, "| {bold}`{member}`{bold} | {value} | {} |", cell(description(schema_of)))
                .expect("writing to a string cannot fail");
        }
    }
    check("routes.md", &page);
}

/// Path, method and description of each route, sorted by path.
fn operations(document: &Value) -> impl Iterator<Item = (&String, &String, &Value)> {
    let paths = document["paths"].as_object().expect("there are paths");
    paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("a path has methods");
        methods.iter().map(move |(method, operation)| (path, method, operation))
    })
}

fn responses(responses: &Value) -> String {
    let known = responses.as_object().expect("a route has answers").iter().filter(|(status, _)| *status != "default");
    let shown = known.map(|(status, answer)| format!("{status} {}", content(answer)).trim_end().to_owned());
    shown.collect::<Vec<_>>().join(", ")
}

/// Describes the body of a request or response. Empty if it has none.
fn content(body: &Value) -> String {
    let kinds = body["content"].as_object().into_iter().flatten();
    let kinds = kinds.filter(|(kind, _)| *kind != "application/problem+json").map(|(kind, content)| {
        let schema = &content["schema"];
        match kind.as_str() {
            "application/x-ndjson" => format!("lines of {}", shape(schema)),
            "text/event-stream" => {
                format!("events: {}", list(&schema["anyOf"]).map(event).collect::<Vec<_>>().join(", "))
            }
            _ if kind.starts_with("application/json") => shape(schema),
            _ => format!("`{kind}`"),
        }
    });
    kinds.collect::<Vec<_>>().join(" or ")
}

/// Describes a server-sent event.
fn event(schema: &Value) -> String {
    let name = &schema["properties"]["event"];
    let prefix = || name["pattern"].as_str().unwrap_or_default().replace(['^', '\\'], "") + "*";
    let name = name["const"].as_str().map_or_else(prefix, str::to_owned);
    format!("`{name}` {}", shape(&schema["properties"]["data"]["contentSchema"]))
}

fn description(described: &Value) -> &str {
    described["description"].as_str().unwrap_or_default()
}

/// Describes the values that a schema allows.
fn shape(schema: &Value) -> String {
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        return format!("[{name}](#{})", name.to_ascii_lowercase());
    }
    if !schema["enum"].is_null() {
        return list(&schema["enum"])
            .map(|value| format!("`{}`", value.as_str().unwrap_or("null")))
            .collect::<Vec<_>>()
            .join(" ");
    }
    if !schema["anyOf"].is_null() {
        return list(&schema["anyOf"]).map(shape).collect::<Vec<_>>().join(" or ");
    }
    let kinds: Vec<&str> = match &schema["type"] {
        Value::String(kind) => vec![kind],
        kinds => list(kinds).filter_map(Value::as_str).collect(),
    };
    if kinds.is_empty() {
        return "any value".into();
    }
    kinds.iter().map(|kind| of_kind(kind, schema)).collect::<Vec<_>>().join(" or ")
}

fn of_kind(kind: &str, schema: &Value) -> String {
    let bound = |least: &str, most: &str| match (&schema[least], &schema[most]) {
        (Value::Null, Value::Null) => String::new(),
        (least, Value::Null) => format!(", {least} or more"),
        (Value::Null, most) => format!(", at most {most}"),
        (least, most) => format!(", {least} to {most}"),
    };
    match kind {
        "array" if schema["items"].is_null() => "list".into(),
        "array" => format!("list of {}{}", shape(&schema["items"]), bound("minItems", "maxItems")),
        "string" if schema["format"] == "date-time" => "time, RFC 3339".into(),
        "string" if !schema["pattern"].is_null() => format!("`{}`", schema["pattern"].as_str().unwrap_or_default()),
        "string" => format!("string{}", bound("minLength", "maxLength")),
        "object" => match schema["properties"].as_object() {
            Some(members) if !members.is_empty() => {
                let members = members.iter().map(|(name, schema)| format!("`{name}`: {}", shape(schema)));
                format!("object of {}", members.collect::<Vec<_>>().join("; "))
            }
            Some(_) => "object without members".into(),
            None if schema["additionalProperties"].is_object() => {
                format!("object of names with {}", shape(&schema["additionalProperties"]))
            }
            None => "object".into(),
        },
        "integer" | "number" => {
            let above = &schema["exclusiveMinimum"];
            let above = if above.is_null() { String::new() } else { format!(", more than {above}") };
            format!("{kind}{above}{}", bound("minimum", "maximum"))
        }
        other => other.into(),
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Escapes a text for a table cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}

fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect::<String>() + ".").unwrap_or_default()
}
