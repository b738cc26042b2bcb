//! Checks that an installation of the last release's chart can be upgraded with its values.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::chart::environment::variables;
use crate::chart::helm::{CHART, Helm};
use crate::chart::objects::{container, only, parse};
use crate::chart::values::check_references;
use crate::docker::printed;
use crate::programs::Folder;
use crate::release::RELEASE;
use crate::repository::{output, root};

/// A user's values file that changes the main values of the released chart.
const CHANGED: &str = "
image: {repository: registry.example/codeq, tag: own, pullPolicy: Always}
replicas: 5
founders: 3
shards: 4
storage: {size: 50Gi, className: fast}
secretName: codeq
env: {CODEQ_LOG_LEVEL: debug, CODEQ_BACKUP_KEEP: 7}
resources: {limits: {memory: 1Gi}}
service: {type: NodePort, port: 80}
serviceMonitor: {enabled: true}
nodeSelector: {disk: ssd}
tolerations: [{key: queue, operator: Exists}]
";

/// The fields of a StatefulSet's specification that Kubernetes allows to change.
const MUTABLE: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

/// Compares the released chart with the current one.
pub(super) fn check(helm: &Helm) -> Result<()> {
    let folder = Folder::new("chart-released")?;
    let old = extract(&folder.0)?;
    // With `--reuse-values`, Helm replaces the defaults of the new chart with those of the old one.
    let reused = folder.within("reused");
    printed(Command::new("cp").arg("-R").arg(root().join(CHART)).arg(&reused))?;
    std::fs::copy(old.join("values.yaml"), reused.join("values.yaml"))?;
    let copied = std::fs::read_to_string(old.join("values.yaml"))?;
    for new in [root().join(CHART), reused] {
        for values in [&copied, CHANGED] {
            compare(helm, &old, &new, values).with_context(|| format!("upgrade from {}", RELEASE.version))?;
        }
    }
    println!("an upgrade from {} keeps the values and all immutable fields", RELEASE.version);
    Ok(())
}

/// Writes the chart of the release below `folder`, and returns its path.
pub(crate) fn extract(folder: &Path) -> Result<PathBuf> {
    let archive = folder.join("chart.tar");
    output(Command::new("git").args(["archive", RELEASE.commit, CHART, "--output"]).arg(&archive))?;
    printed(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(folder))?;
    Ok(folder.join(CHART))
}

fn compare(helm: &Helm, old: &Path, new: &Path, values: &str) -> Result<()> {
    let render = |chart| parse(&helm.text(chart, values, &["--is-upgrade"])?);
    let (old, new) = (render(old)?, render(new)?);
    check_references(&new)?;
    for object in &old {
        let is_same = |other: &&Value| other["kind"] == object["kind"] && other["metadata"] == object["metadata"];
        let now = new.iter().find(is_same).with_context(|| format!("the upgrade deletes {object}"))?;
        for field in ["/spec/clusterIP", "/spec/type", "/spec/ports/0/port", "/spec/selector", "/spec/maxUnavailable"] {
            ensure!(now.pointer(field) == object.pointer(field), "{field} has changed in {now}");
        }
    }
    let now = variables(&new, "pod")?;
    for (name, value) in variables(&old, "pod")? {
        ensure!(now.get(&name) == Some(&value), "{name} was {value}, and is {:?}", now.get(&name));
    }
    let (old, new) = (only(&old, "StatefulSet")?, only(&new, "StatefulSet")?);
    let immutable = |set: &Value| {
        let mut spec = set["spec"].as_object().cloned().unwrap_or_default();
        spec.retain(|field, _| !MUTABLE.contains(&field.as_str()));
        Value::Object(spec)
    };
    ensure!(immutable(old) == immutable(new), "{} has become {}", immutable(old), immutable(new));
    // Without a tag in the values, the image has the version of the chart.
    let image = container(old)["image"].as_str().context("the container has an image")?;
    let image = image.replace(&format!(":{}", RELEASE.version), concat!(":", env!("CARGO_PKG_VERSION")));
    ensure!(container(new)["image"] == image, "image has become {}, not {image}", container(new)["image"]);
    for field in ["imagePullPolicy", "resources", "securityContext", "volumeMounts"] {
        ensure!(container(old)[field] == container(new)[field], "{field} has become {}", container(new)[field]);
    }
    for field in ["nodeSelector", "tolerations", "affinity", "securityContext/runAsUser", "securityContext/fsGroup"] {
        let field = format!("/spec/template/spec/{field}");
        ensure!(old.pointer(&field) == new.pointer(&field), "{field} has changed");
    }
    Ok(())
}
