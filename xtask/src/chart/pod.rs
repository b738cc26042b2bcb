//! Translates a rendered pod into a container, as the kubelet would.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::chart::helm::NAMESPACE;
use crate::chart::objects::{container, list, named, text};
use crate::image::TAGS;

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

/// A pod as a container.
pub(super) struct Pod {
    pub(super) name: String,
    /// Name of the Docker container and prefix of its volumes.
    pub(super) container: String,
    /// Arguments of `docker run`.
    pub(super) arguments: Vec<String>,
    pub(super) variables: BTreeMap<String, String>,
}

/// Checks that the rendered image is one that was built, and returns its name.
pub(super) fn image(container: &Value) -> Result<String> {
    let image = text(&container["image"])?;
    ensure!(TAGS.contains(&image), "the chart uses image {image}, but only {} are built", TAGS.join(", "));
    Ok(image.into())
}

/// Translates pod number `place` of the set into arguments of `docker run`. `objects` has a folder for each Secret
/// and each existing claim that the pod mounts.
pub(super) fn pod(set: &Value, place: u64, network: &str, objects: &Path) -> Result<Pod> {
    let name = format!("{}-{place}", text(&set["metadata"]["name"])?);
    let spec = &set["spec"]["template"]["spec"];
    let containers = list(&spec["containers"]);
    ensure!(containers.len() == 1, "expected one container per pod, found {}", containers.len());
    let container = &containers[0];
    let variables = variables(set, &name)?;
    let service = format!("{}.{NAMESPACE}.svc", text(&set["spec"]["serviceName"])?);
    let docker_name = format!("{network}-{place}");
    let mut arguments: Vec<String> =
        ["--name", &docker_name, "--hostname", &name, "--network", network].map(Into::into).into();
    // A headless service resolves to every pod, and gives each pod a name of its own.
    for alias in [&service, &format!("{name}.{service}")] {
        arguments.extend(["--network-alias".into(), alias.clone()]);
    }
    for (name, value) in &variables {
        arguments.extend(["--env".into(), format!("{name}={value}")]);
    }
    let pod_rights = &spec["securityContext"];
    let rights = &container["securityContext"];
    ensure!(pod_rights["runAsNonRoot"] == true && rights["allowPrivilegeEscalation"] == false, "{pod_rights} {rights}");
    arguments.extend(["--user".into(), format!("{}:{}", pod_rights["runAsUser"], pod_rights["runAsGroup"])]);
    arguments.extend(["--security-opt".into(), "no-new-privileges".into()]);
    if rights["readOnlyRootFilesystem"] == true {
        arguments.push("--read-only".into());
    }
    for dropped in list(&rights["capabilities"]["drop"]) {
        arguments.extend(["--cap-drop".into(), text(dropped)?.into()]);
    }
    if let Some(memory) = container["resources"]["limits"]["memory"].as_str() {
        arguments.extend(["--memory".into(), memory.replace("Gi", "g").replace("Mi", "m")]);
    }
    for mount in list(&container["volumeMounts"]) {
        let (volume, path) = (text(&mount["name"])?, text(&mount["mountPath"])?);
        let source = named(&spec["volumes"], volume).unwrap_or(&Value::Null);
        let outside = [&source["secret"]["secretName"], &source["persistentVolumeClaim"]["claimName"]];
        if source["emptyDir"].is_object() {
            arguments.extend(["--tmpfs".into(), path.into()]);
        } else if let Some(object) = outside.into_iter().find_map(Value::as_str) {
            let folder = objects.join(object);
            give_to_group(&folder, source, &pod_rights["fsGroup"])?;
            let access = if mount["readOnly"] == true { "ro" } else { "rw" };
            arguments.extend(["--volume".into(), format!("{}:{path}:{access}", folder.display())]);
        } else {
            let claims = list(&set["spec"]["volumeClaimTemplates"]);
            ensure!(claims.iter().any(|claim| claim["metadata"]["name"] == volume), "no volume matches {mount}");
            arguments.extend(["--volume".into(), format!("{docker_name}-{volume}:{path}")]);
        }
    }
    arguments.push(image(container)?);
    for argument in list(&container["args"]) {
        arguments.push(text(argument)?.into());
    }
    Ok(Pod { name, container: docker_name, arguments, variables })
}

/// Returns the environment of the pod named `pod`.
pub(super) fn variables(set: &Value, pod: &str) -> Result<BTreeMap<String, String>> {
    let container = container(set);
    let mut variables: BTreeMap<String, String> = BTreeMap::new();
    for source in list(&container["envFrom"]) {
        ensure!(source["secretRef"]["name"] == "codeq", "unexpected source of variables: {source}");
        variables.extend(SECRET.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    for variable in list(&container["env"]) {
        let field = &variable["valueFrom"]["fieldRef"]["fieldPath"];
        let value = match field.as_str() {
            Some("metadata.name") => pod.to_owned(),
            Some(other) => bail!("unsupported source of a variable: {other}"),
            // Kubernetes expands references to variables that are defined earlier.
            None => variables.iter().fold(text(&variable["value"])?.to_owned(), |value, (known, is)| {
                value.replace(&format!("$({known})"), is)
            }),
        };
        ensure!(!value.contains("$("), "{} has an unresolved reference: {value}", variable["name"]);
        let name = text(&variable["name"])?;
        ensure!(variables.insert(name.into(), value).is_none(), "the variable {name} is defined twice");
    }
    Ok(variables)
}

/// Gives the folder of a volume to the pod's group, and the files of a Secret their mode.
fn give_to_group(folder: &Path, volume: &Value, group: &Value) -> Result<()> {
    let group = Some(group.as_u64().context("the pod has no fsGroup")?.try_into()?);
    chown(folder, None, group).with_context(|| format!("cannot change the group of {}", folder.display()))?;
    fs::set_permissions(folder, Permissions::from_mode(0o2770))?;
    if volume["secret"].is_object() {
        let mode = volume["secret"]["defaultMode"].as_u64().unwrap_or(0o644).try_into()?;
        for file in fs::read_dir(folder)? {
            let path = file?.path();
            chown(&path, None, group)?;
            fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
    }
    Ok(())
}
