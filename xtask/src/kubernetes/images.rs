//! Builds the images that the manual names, and imports them into containerd. This needs no registry and no Docker,
//! whose daemon would change the machine's network.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::Result;
use harness::printed;
use serde_json::{Value, json};

use crate::image::Rootfs;
use crate::kubernetes::shell::bash;
use crate::programs::Folder;
use crate::release::RELEASE;
use crate::tools::{AGE, RCLONE};

/// Imports the images of `program`, of the last release, of the backup job and of the pods' sandbox.
pub(super) fn import(program: &Path) -> Result<()> {
    // As in deploy/Dockerfile.scratch.
    let server = json!({
        "Env": ["PATH=/usr/local/bin", "CODEQ_CONFIG=/etc/codeq/codeq.toml"],
        "User": "65532:65532",
        "WorkingDir": "/var/lib/codeq",
        "Entrypoint": ["codeq"],
    });
    for (version, program) in [(env!("CARGO_PKG_VERSION"), program), (RELEASE.version, &RELEASE.program())] {
        import_one(&format!("codeq:{version}"), &server, |rootfs| rootfs.fill(program))?;
    }
    import_one("pause:1", &json!({ "Entrypoint": ["/bin/sleep", "365d"] }), add_shell)?;
    import_one("age-rclone:1", &json!({ "Env": ["PATH=/bin"] }), |rootfs| {
        add_shell(rootfs)?;
        for tool in [AGE, RCLONE] {
            rootfs.copy(&tool.path()?, &Path::new("/bin").join(tool.program))?;
        }
        // Both need the loader, which `ldd` does not list for them.
        rootfs.copy_libraries(program).map(drop)
    })
}

fn add_shell(rootfs: &Rootfs) -> Result<()> {
    let busybox = Path::new("/bin/busybox");
    rootfs.copy(busybox, busybox)?;
    Ok(["sh", "date", "sleep"].iter().try_for_each(|name| symlink("busybox", rootfs.0.join("bin").join(name)))?)
}

/// Imports an image with one layer, in the format of `docker save`.
fn import_one(name: &str, config: &Value, fill: impl FnOnce(&Rootfs) -> Result<()>) -> Result<()> {
    let folder = Folder::below(Path::new("/var/lib"), "image")?;
    fill(&Rootfs(folder.within("rootfs")))?;
    let digest = printed(&mut bash(&folder.0, "tar -cf layer.tar -C rootfs .; sha256sum layer.tar | head -c 64"))?;
    let image = json!({
        "os": "linux",
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "config": config,
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{digest}")] },
    });
    let tag = format!("registry.example/{name}");
    let manifest = json!([{ "Config": "image.json", "RepoTags": [tag], "Layers": ["layer.tar"] }]);
    fs::write(folder.within("image.json"), image.to_string())?;
    fs::write(folder.within("manifest.json"), manifest.to_string())?;
    printed(&mut bash(&folder.0, "tar -c *.json layer.tar | ctr --namespace k8s.io images import -")).map(drop)
}
