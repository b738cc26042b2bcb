//! Computes the environment variables of a rendered pod.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::chart::objects::{container, list, only, text};

/// Contents of the Secret that the chart refers to. Each key becomes an environment variable.
pub(super) const SECRET: [(&str, &str); 5] = [
    ("CODEQ_CLUSTER_SECRET", "a-secret-of-the-peers-in-a-test"),
    ("PRODUCER_AUTH_PROVIDER", "static"),
    (
        "PRODUCER_AUTH_CONFIG",
        r#"{"token":"a-token-of-producers","subject":"shop","raw":{"tenantId":"acme","clusterRole":"operator"}}"#,
    ),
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
