//! The bill of materials, in the JSON format of CycloneDX.

use anyhow::Result;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::dist::dependencies::{Dependencies, Dependency};
use crate::dist::release::Release;

/// Returns the bill of materials.
///
/// # Errors
/// Fails if the time of the release is invalid.
pub(super) fn write(release: &Release, dependencies: &Dependencies) -> Result<String> {
    let id = format!("pkg:generic/codeq@{}", release.version);
    let program = json!({
        "type": "application",
        "bom-ref": id,
        "purl": id,
        "name": "codeq",
        "version": release.version,
        "licenses": [{ "expression": env!("CARGO_PKG_LICENSE") }],
    });
    let mut graph = vec![json!({ "ref": id, "dependsOn": dependencies.direct })];
    graph.extend(dependencies.all.iter().map(|(url, found)| json!({ "ref": url, "dependsOn": found.needs })));
    let components: Vec<Value> = dependencies.all.iter().map(|(url, found)| component(url, found)).collect();
    let time = OffsetDateTime::from_unix_timestamp(release.seconds.try_into()?)?;
    let bom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "timestamp": time.format(&Rfc3339)?, "component": program },
        "components": components,
        "dependencies": graph,
    });
    Ok(format!("{bom:#}\n"))
}

fn component(url: &str, dependency: &Dependency) -> Value {
    let (algorithm, checksum) = &dependency.checksum;
    json!({
        "type": "library",
        "bom-ref": url,
        "purl": url,
        "name": dependency.name,
        "version": dependency.version,
        "licenses": [{ "expression": dependency.licence }],
        "hashes": [{ "alg": algorithm, "content": checksum }],
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Goal: the graph leads from the program to every component and to nothing else. The components are the crates
    /// and the dashboard's packages in the binary, without the crates of this workspace.
    #[test]
    fn every_component_is_reached_from_the_program() {
        let release = Release { version: "1.0.0".into(), arch: "x86_64", seconds: 0 };
        let dependencies = Dependencies::read().expect("the lock files are current");
        let bom: Value = serde_json::from_str(&write(&release, &dependencies).expect("it is written")).expect("JSON");
        let list = |value: &Value| value.as_array().expect("it is a list").clone();
        let graph = list(&bom["dependencies"]);

        let program = &bom["metadata"]["component"]["bom-ref"];
        let (mut waiting, mut reached) = (vec![program.clone()], BTreeSet::new());
        while let Some(id) = waiting.pop() {
            let node = graph.iter().find(|node| node["ref"] == id).unwrap_or_else(|| panic!("{id} is not listed"));
            waiting.extend(list(&node["dependsOn"]).into_iter().filter(|need| reached.insert(need.to_string())));
        }
        let components = list(&bom["components"]);
        assert_eq!(reached, components.iter().map(|component| component["bom-ref"].to_string()).collect());
        let has = |start: &str| reached.iter().any(|url| url.contains(start));
        assert!(has("pkg:cargo/raft@") && has("pkg:npm/preact@") && has("pkg:npm/%40preact/signals-core@"));
        assert!(!has("pkg:cargo/config@") && !has("pkg:npm/vite@"));
    }
}
