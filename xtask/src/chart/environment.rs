//! Computes the environment variables of a rendered pod.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::chart::objects::{container, list, only, text};

/// Contents of the Secret that the chart refers to. Each key becomes an environment variable.
pub(super) const SECRET: [(&str, &str); 6] = [
    ("CODEQ_CLUSTER_SECRET", "a-secret-of-the-peers-in-a-test"),
    ("PRODUCER_AUTH_PROVIDER", "static"),
    (
        "PRODUCER_AUTH_CONFIG",
        concat!(
            r#"{"tokens":[{"token":"a-token-of-producers","subject":"shop","raw":{"tenantId":"acme"}},"#,
            r#"{"token":"a-token-of-prometheus","subject":"metrics","raw":{"clusterRole":"metrics"}}]}"#,
        ),
    ),
    ("METRICS_TOKEN", "a-token-of-prometheus"),
    ("WORKER_AUTH_PROVIDER", "static"),
    (
        "WORKER_AUTH_CONFIG",
        concat!(
            r#"{"token":"a-token-of-workers","subject":"w","eventTypes":["mail"],"#,
            r#""scopes":["codeq:claim"],"raw":{"tid":"acme"}}"#,
        ),
    ),
];

/// The producers' token in [`SECRET`].
pub(super) const TOKEN: &str = "a-token-of-producers";

/// The workers' token in [`SECRET`].
pub(super) const WORKER_TOKEN: &str = "a-token-of-workers";

/// Returns the token of [`SECRET`] that Prometheus sends for the rendered `ServiceMonitor`.
pub(super) fn scrape_token(rendered: &[Value]) -> Result<&'static str> {
    let source = &only(rendered, "ServiceMonitor")?["spec"]["endpoints"][0]["authorization"]["credentials"];
    let entry = SECRET.into_iter().find(|(key, _)| source["name"] == "codeq" && source["key"] == *key);
    entry.map(|(_, token)| token).with_context(|| format!("the ServiceMonitor sends no token of the Secret: {source}"))
}

/// Returns the variables of the server in the pod named `pod`.
pub(super) fn variables(rendered: &[Value], pod: &str) -> Result<BTreeMap<String, String>> {
    let container = container(only(rendered, "StatefulSet")?);
    let mut variables: BTreeMap<String, String> = BTreeMap::new();
    for source in list(&container["envFrom"]) {
        ensure!(source["secretRef"]["name"] == "codeq", "unexpected source of variables: {source}");
        variables.extend(SECRET.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    for variable in list(&container["env"]) {
        let source = &variable["valueFrom"];
        let value = if source["fieldRef"]["fieldPath"] == "metadata.name" {
            pod.to_owned()
        } else if let Some(key) = source["configMapKeyRef"]["key"].as_str() {
            let map = only(rendered, "ConfigMap")?;
            ensure!(map["metadata"]["name"] == source["configMapKeyRef"]["name"], "no ConfigMap for {source}");
            text(&map["data"][key])?.to_owned()
        } else {
            // Kubernetes expands references to variables that are defined earlier.
            let value = text(&variable["value"])?.to_owned();
            variables.iter().fold(value, |value, (known, is)| value.replace(&format!("$({known})"), is))
        };
        ensure!(!value.contains("$("), "{} has an unresolved reference: {value}", variable["name"]);
        let name = text(&variable["name"])?;
        ensure!(variables.insert(name.into(), value).is_none(), "the variable {name} is defined twice");
    }
    Ok(variables)
}
