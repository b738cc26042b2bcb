//! Checks the objects that the chart renders for given values, and the values that it refuses.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use crate::chart::environment::variables;
use crate::chart::helm::Helm;
use crate::chart::objects::{container, list, named, only, text};
use crate::docker::printed;
use crate::documents::blocks;
use crate::programs::Folder;

/// The page whose values files must render.
const PAGE: &str = "docs/operate/kubernetes.md";

/// Values, the kind of an object, a JSON pointer into it, and the expected value. `POD` stands for the pod's
/// specification, and `SERVER` for its container.
const RENDERED: &[(&str, &str, &str, &str)] = &[
    ("", SET, "SERVER/image", concat!("codeq:", env!("CARGO_PKG_VERSION"))),
    ("{image: {tag: latest}, enabled: true, global: {a: b}}", SET, "SERVER/image", "codeq:latest"),
    ("imagePullSecrets: [{name: registry}]", SET, "POD/imagePullSecrets/0/name", "registry"),
    ("podAnnotations: {team: mail}", SET, "/spec/template/metadata/annotations/team", "mail"),
    ("podLabels: {team: mail, app.kubernetes.io/name: other}", SET, "/spec/template/metadata/labels/team", "mail"),
    ("", SET, "POD/topologySpreadConstraints/0/whenUnsatisfiable", "ScheduleAnyway"),
    ("spread: {zones: required}", SET, "POD/topologySpreadConstraints/0/whenUnsatisfiable", "DoNotSchedule"),
    (
        "spread: {nodes: required}",
        SET,
        "POD/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/0/topologyKey",
        "kubernetes.io/hostname",
    ),
    ("nodeAffinity: {a: b}", SET, "POD/affinity/nodeAffinity/a", "b"),
    ("priorityClassName: high", SET, "POD/priorityClassName", "high"),
    ("serviceAccountName: own", SET, "POD/serviceAccountName", "own"),
    ("terminationGracePeriodSeconds: 90", SET, "POD/terminationGracePeriodSeconds", "90"),
    ("podSecurityContext: {runAsNonRoot: true}", SET, "POD/securityContext", r#"{"runAsNonRoot":true}"#),
    ("securityContext: {runAsUser: 7}", SET, "SERVER/securityContext", r#"{"runAsUser":7}"#),
    ("extraVolumes: [{name: more, emptyDir: {}}]", SET, "POD/volumes/1/name", "more"),
    ("extraVolumeMounts: [{name: tmp, mountPath: /more}]", SET, "SERVER/volumeMounts/2/mountPath", "/more"),
    ("env: {A: {valueFrom: {secretKeyRef: {name: a}}}}", SET, "SERVER/env/12/valueFrom/secretKeyRef/name", "a"),
    ("", "PodDisruptionBudget", "/spec/maxUnavailable", "1"),
    ("{replicas: 5, podDisruptionBudget: {maxUnavailable: 2}}", "PodDisruptionBudget", "/spec/maxUnavailable", "2"),
    ("", "Service", "/spec/ports/1/appProtocol", "kubernetes.io/h2c"),
    ("service: {port: 50051}", "Service", "/spec/ports/1", "null"),
    ("service: {annotations: {a: b}}", "Service", "/metadata/annotations/a", "b"),
    (HTTPS, "Service", "/spec/ports/0/appProtocol", "https"),
    (HTTPS, SET, "SERVER/readinessProbe/httpGet/scheme", "HTTPS"),
    (HTTPS, SET, "POD/volumes/1/secret/secretName", "queue-codeq-http-tls"),
    (HTTPS, SET, "POD/volumes/1/secret/defaultMode", "288"),
    (HTTPS, "Certificate", "/spec/secretName", "queue-codeq-http-tls"),
    (HTTPS, "Certificate", "/spec/dnsNames/6", "queue.example.com"),
    (HTTPS, "ServiceMonitor", "/spec/endpoints/0/tlsConfig/serverName", "queue-codeq.demo.svc"),
    (HTTPS, "ServiceMonitor", "/spec/endpoints/0/interval", "15s"),
    (HTTPS, "ServiceMonitor", "/metadata/labels/release", "prometheus"),
    (
        "{secretName: own, serviceMonitor: {enabled: true}}",
        "ServiceMonitor",
        "/spec/endpoints/0/authorization/credentials",
        r#"{"name":"own","key":"METRICS_TOKEN"}"#,
    ),
    (
        "serviceMonitor: {enabled: true, endpoint: {bearerTokenSecret: {name: a, key: b}}}",
        "ServiceMonitor",
        "/spec/endpoints/0/authorization",
        "null",
    ),
    ("{replicas: 11, tls: {peers: {issuerRef: {name: ca}}}}", "Certificate", "/spec/dnsNames/10", "queue-codeq-10"),
];

const SET: &str = "StatefulSet";

const HTTPS: &str = "tls: {http: {issuerRef: {name: ca}, dnsNames: [queue.example.com]}}
serviceMonitor: {enabled: true, labels: {release: prometheus}, endpoint: {interval: 15s}}";

/// Values, a variable, and its expected text. The server must accept these settings.
const VARIABLES: &[(&str, &str, &str)] = &[
    ("env: {CODEQ_LIMITS_MAX_LIVE_TASKS: 5000000}", "CODEQ_LIMITS_MAX_LIVE_TASKS", "5000000"),
    ("env: {CODEQ_TRACING_SAMPLE_RATIO: 0.25}", "CODEQ_TRACING_SAMPLE_RATIO", "0.25"),
    ("env: {CODEQ_METRICS_ENABLED: false}", "CODEQ_METRICS_ENABLED", "false"),
    ("env: {CODEQ_DRAIN_DELAY: 9s}", "CODEQ_DRAIN_DELAY", "9s"),
    ("replicas: 1", "CODEQ_BOOTSTRAP_EXPECT", "1"),
    ("replicas: 4", "CODEQ_BOOTSTRAP_EXPECT", "4"),
    ("{replicas: 5, founders: 3}", "CODEQ_BOOTSTRAP_EXPECT", "3"),
    ("replicas: 0", "CODEQ_BOOTSTRAP_EXPECT", "3"),
    ("shards: '4'", "CODEQ_SHARDS", "4"),
];

/// Values that the chart refuses, and a word of its reason.
const REFUSED: &[(&str, &str)] = &[
    ("replicas: three", "replicas"),
    ("commonLabels: {team: a}", "commonLabels"),
    ("storage: {class: ssd}", "class"),
    ("image: {digest: latest}", "digest"),
    ("env: {LARGE: 9007199254740993}", "LARGE"),
    ("env: {LIST: [a]}", "LIST"),
    ("tls: {enabled: true}", "enabled"),
    ("tls: {http: {clientCaSecretName: ca}}", "requires HTTPS"),
    ("tls: {http: {secretName: own, dnsNames: [a]}}", "requires tls.http.issuerRef"),
    ("tls: {peers: {perPod: true}}", "requires tls.peers.secretName"),
    ("{tls: {http: {secretName: a, clientCaSecretName: b}}, serviceMonitor: {enabled: true}}", "client certificate"),
    ("backup: {keep: 3}", "require backup.volume"),
    ("podDisruptionBudget: {maxUnavailable: 2}", "majority"),
    ("spread: {zones: always}", "zones"),
    ("backup: {upload: {schedule: '@daily'}}", "requires backup.upload.image"),
    ("backup: {upload: {schedule: '@daily', destination: /tmp/backups}}", "destination"),
    ("recovery: {claim: data-queue-codeq-0}", "requires replicas=0"),
];

/// Runs all cases.
pub(super) fn check(helm: &Helm, program: &Path) -> Result<()> {
    for (values, kind, pointer, expected) in RENDERED {
        check_rendered(helm, values, kind, pointer, expected).with_context(|| format!("with the values {values:?}"))?;
    }
    let digest = format!("sha256:{}", "0".repeat(64));
    let pinned = format!("image: {{tag: old, digest: '{digest}'}}");
    check_rendered(helm, &pinned, SET, "SERVER/image", &format!("codeq@{digest}"))?;
    let without = helm.render("podDisruptionBudget: {enabled: false}")?;
    ensure!(only(&without, "PodDisruptionBudget").is_err(), "the disruption budget cannot be disabled");

    let data = Folder::new("chart-data")?;
    for (values, name, expected) in VARIABLES {
        let rendered = helm.render(values)?;
        let variables = variables(&rendered, "queue-codeq-0")?;
        ensure!(variables[*name] == *expected, "with the values {values:?}, {name} is {}", variables[*name]);
        let mut command = Command::new(program);
        printed(command.args(["config", "check"]).env_clear().envs(variables).env("CODEQ_DATA_DIR", &data.0))?;
    }
    for (values, reason) in REFUSED {
        let Err(error) = helm.render(values) else { bail!("the chart accepts the values {values:?}") };
        ensure!(error.to_string().contains(reason), "{values:?} is refused without {reason:?}: {error}");
    }
    for block in blocks(PAGE)?.iter().filter(|block| block.language == "yaml") {
        let rendered = helm.render(&block.text).with_context(|| format!("{PAGE}:{}", block.line))?;
        check_references(&rendered)?;
    }
    println!(
        "{} sets of values render as expected, and {} are refused",
        RENDERED.len() + VARIABLES.len(),
        REFUSED.len()
    );
    Ok(())
}

/// Compares a part of the first object of `kind` with `expected`, which is JSON or else a text.
fn check_rendered(helm: &Helm, values: &str, kind: &str, pointer: &str, expected: &str) -> Result<()> {
    let rendered = helm.render(values)?;
    check_references(&rendered)?;
    let object = rendered.iter().find(|object| object["kind"] == kind).with_context(|| format!("no {kind}"))?;
    let pointer = pointer.replace("SERVER", "POD/containers/0").replace("POD", "/spec/template/spec");
    let found = object.pointer(&pointer).unwrap_or(&Value::Null);
    let expected = serde_json::from_str(expected).unwrap_or_else(|_| json!(expected));
    ensure!(*found == expected, "{pointer} of the {kind} is {found}, not {expected}");
    Ok(())
}

/// Checks that the names by which the objects refer to each other exist.
pub(super) fn check_references(rendered: &[Value]) -> Result<()> {
    let set = only(rendered, SET)?;
    for mount in list(&container(set)["volumeMounts"]).iter().filter(|mount| mount["name"] != "data") {
        named(&set["spec"]["template"]["spec"]["volumes"], text(&mount["name"])?)?;
    }
    check_services(rendered)
}

/// Checks that the services select the pods, use ports that the pods have, and include the headless service.
fn check_services(rendered: &[Value]) -> Result<()> {
    let set = only(rendered, "StatefulSet")?;
    let pod = &set["spec"]["template"];
    let labels = &pod["metadata"]["labels"];
    let ports = list(&container(set)["ports"]);
    let mut names = Vec::new();
    for service in rendered.iter().filter(|object| object["kind"] == "Service") {
        let name = text(&service["metadata"]["name"])?;
        let chosen = service["spec"]["selector"].as_object().context("the service has no selector")?;
        ensure!(
            chosen.iter().all(|(label, value)| labels[label] == *value),
            "service {name} does not select the pods: {service}"
        );
        for port in list(&service["spec"]["ports"]) {
            let is_there = ports.iter().any(|known| known["name"] == port["targetPort"]);
            ensure!(is_there, "service {name} targets port {port}, which the pods do not have");
        }
        names.push(name);
    }
    let headless = text(&set["spec"]["serviceName"])?;
    ensure!(names.contains(&headless), "the StatefulSet's serviceName {headless} is not among the services {names:?}");
    Ok(())
}
